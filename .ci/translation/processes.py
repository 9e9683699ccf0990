"""Consul, and Shoal's agent with the privileges of its packaged unit."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from agents import PATIENCE_S, poll
from settings import WORK

CASE = WORK / "case"
CONSUL_DIRECTORY = CASE / "consul.d"
SHOAL_HOME = CASE / "shoal"
NOBODY = 65534
SHOAL_FLAGS = [
    *(f"--config={CASE}/from-consul.toml", f"--key-file={WORK}/gossip.key"),
    *(f"--socket={SHOAL_HOME}/agent.sock", f"--data-dir={SHOAL_HOME}/data"),
]


class Refused(Exception):
    """A program has exited with an error."""


def shoal(*words: str | Path) -> str:
    """The output of a command that has to succeed."""
    variables = {"PATH": os.environ["PATH"], "SHOAL_SOCKET": f"{SHOAL_HOME}/agent.sock"}
    done = subprocess.run(["shoal", *words], env=variables, capture_output=True, text=True, timeout=PATIENCE_S)
    if done.returncode:
        raise Refused(done.stderr.strip())
    return done.stdout


@contextmanager
def running(name: str, line: list[str], is_ready: Callable[[str], bool]) -> Iterator[str]:
    """Yields the log of a program once that is ready, and kills the program afterwards."""
    log = CASE / f"{name}.log"
    with log.open("wb") as file:
        process = subprocess.Popen(line, env={"PATH": os.environ["PATH"]}, stdout=file, stderr=file)

    def has_failed() -> bool:
        # Shoal waits a minute for an address that is missing.
        return process.poll() is not None or "this host has" in log.read_text()

    try:
        poll(f"{name} is ready", lambda: has_failed() or is_ready(log.read_text()))
        if has_failed():
            raise Refused("\n".join(log.read_text().strip().splitlines()[-2:]))
        yield log.read_text()
    finally:
        process.kill()
        process.wait()


@contextmanager
def consul_agent(has_acls: bool) -> Iterator[str]:
    """Yields the log."""
    words = ["Consul agent running!", *["Created ACL anonymous token"] * has_acls]
    line = ["consul", "agent", f"-config-dir={CONSUL_DIRECTORY}"]
    with running("consul", line, lambda log: all(it in log for it in words)) as log:
        yield log


@contextmanager
def shoal_agent(may_bind_low_ports: bool) -> Iterator[None]:
    """Runs the translated configuration."""

    def responds(_log: str) -> bool:
        try:
            return (SHOAL_HOME / "agent.sock").exists() and bool(shoal("info"))
        except Refused:
            return False

    capabilities = "-all" + ",+net_bind_service" * may_bind_low_ports
    user = [f"--reuid={NOBODY}", f"--regid={NOBODY}", "--clear-groups", "--no-new-privs"]
    limits = [f"--{kind}={capabilities}" for kind in ("bounding-set", "inh-caps", "ambient-caps")]
    with running("shoal", ["setpriv", *user, *limits, "shoal", "agent", *SHOAL_FLAGS], responds):
        yield
