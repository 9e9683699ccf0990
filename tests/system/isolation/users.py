"""Runs isolated sandboxes, commands and pytest as a given user, with the checkout's Python client."""

import importlib
import os
import shlex
import subprocess
import sys
from functools import cache
from pathlib import Path
from typing import Any

from system.harness import PATIENCE_S, ROOT, Machine, Sandbox, programs

# Not 65534, which is what an unmapped user looks like in a user namespace.
ORDINARY_UID = 4321
# The tests' own interpreter can be in a directory that only root can enter.
PYTHON = "/usr/bin/python3"
PYTEST = (PYTHON, "-m", "pytest", "-q", "-p", "shoal.pytest_plugin", "-p", "no:cacheprovider")
CLIENT_SOURCE = ROOT / "clients/python/src"

sys.path.append(str(CLIENT_SOURCE))
client: Any = importlib.import_module("shoal.sandbox")


@cache
def _packages() -> Path:
    """The directory that contains the pinned pytest."""
    return next(programs.venv(ROOT / "tests/system/requirements.txt").glob("lib/*/site-packages"))


class User(Machine):
    """A user of the harness's sandbox, with a home directory and read access to the client and to pytest."""

    def __init__(self, sandbox: Sandbox, uid: int) -> None:
        super().__init__(f"user-{uid}", sandbox.address, sandbox.home / "user")
        self.uid = uid
        self._sandbox = sandbox
        self.home.mkdir()
        os.chown(self.home, uid, uid)
        libraries = {"/run/client": CLIENT_SOURCE, "/run/packages": _packages()}
        for target, source in libraries.items():
            sandbox.run("mount", "--mkdir", "--bind", "-o", "ro", source, target)
        (sandbox.bin / "python").symlink_to(PYTHON)
        self.environment = sandbox.environment | {
            "HOME": str(self.home),
            "PATH": f"{sandbox.bin}:/usr/sbin:/usr/bin:/sbin:/bin",
            "PYTHONPATH": ":".join(libraries),
        }

    def wrap(self, *words: str | Path) -> list[str]:
        """The command line that executes these words as this user."""
        return super().wrap("setpriv", f"--reuid={self.uid}", f"--regid={self.uid}", "--clear-groups", *words)

    def start_cluster(self, *names: str, profile: str = "local") -> Any:
        """Returns a `shoal.sandbox.Sandbox` whose agents and applications run as this user."""
        variables = [f"{name}={value}" for name, value in self.environment.items()]
        prefix = self.wrap("env", f"--chdir={self.home}", *variables)
        launcher = self._sandbox.home / "launcher"
        launcher.write_text(f'#!/bin/sh\nexec {shlex.join(prefix)} shoal "$@"\n')
        launcher.chmod(0o755)
        # Production's profile is for measurements, which need its damping too.
        settings = self.home / f"settings-{profile}"
        settings.mkdir(exist_ok=True)
        (settings / "damping.toml").write_text("hold_min = '30s'\ncheck_hold_min = '5s'" if profile == "lan" else "")
        directories = {name.partition(":")[0]: settings for name in names}
        cluster = client.Sandbox(names, isolate=True, profile=profile, config_dirs=directories, binary=launcher)
        self._sandbox.cleanup.enter_context(cluster)
        for host in cluster.hosts:
            host._exec = prefix + host._exec
        return cluster


def attempt_on(host: Any, *command: str | Path) -> tuple[int, str]:
    """Runs a command on an isolated host, and returns its exit status and all of its output."""
    process = host.run(*command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    output, _ = process.communicate(timeout=PATIENCE_S)
    return process.returncode, output.strip()


def run_on(host: Any, *command: str | Path) -> str:
    """The output of a command that must succeed on an isolated host."""
    status, output = attempt_on(host, *command)
    assert status == 0, f"{host}: {command}: status {status}\n{output}"
    return output
