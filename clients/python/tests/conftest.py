"""Real agents for the tests: each with its own directory and socket, on free ports of loopback."""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Callable

import pytest

from shoal.sandbox import Host, Sandbox

PATIENCE = 30.0


def until(condition: Callable[[], object]) -> None:
    """Wait until something holds."""
    deadline = time.monotonic() + PATIENCE
    while not condition():
        assert time.monotonic() < deadline, "it does not happen in time"
        time.sleep(0.02)


def program(text: str) -> subprocess.Popen[str]:
    """Start a Python program that uses the agent of the test."""
    command = [sys.executable, "-W", "error::ResourceWarning", "-c", text]
    pipe = subprocess.PIPE
    return subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=pipe, text=True)


def read_line(running: subprocess.Popen[str]) -> str:
    """Wait for the next line that a program prints."""
    assert running.stdout
    line = running.stdout.readline()
    assert line, result(running)
    return line


def result(running: subprocess.Popen[str]) -> tuple[int, str, str]:
    """Wait for the end of a program. Return its exit code, its output and its errors."""
    out, err = running.communicate(timeout=PATIENCE)
    return running.returncode, out, err


class RealAgent:
    """An agent in its own process, for tests that need flags, signals or lost state."""

    def __init__(self, binary: str, directory: Path, name: str, flags: tuple[str, ...]) -> None:
        """Start the agent, and wait until it answers."""
        self.socket = directory / f"{name}.sock"
        self.data = directory / name
        self._output = directory / f"{name}.out"
        self._command = [binary, "agent", "--node", name, "--profile", "local", "--bind", "127.0.0.1:0"]
        self._command += ["--socket", str(self.socket), "--data-dir", str(self.data), *flags]
        self.start()

    def start(self) -> None:
        """Start the agent, also again after `kill`."""
        with self._output.open("w") as out, self._output.with_suffix(".log").open("a") as log:
            self._process = subprocess.Popen(self._command, stdout=out, stderr=log)
        until(lambda: self.printed("join") or self._process.poll() is not None)
        assert self._process.poll() is None, self._output.with_suffix(".log").read_text()

    def printed(self, word: str) -> str:
        """Return what the agent printed after this word, such as its `gossip` address."""
        lines = (line.split(maxsplit=1) for line in self._output.read_text().splitlines())
        return next((line[1] for line in lines if line[0] == word), "")

    def signal(self, number: signal.Signals) -> None:
        """Send a signal to the agent."""
        self._process.send_signal(number)

    def is_stopped(self) -> bool:
        """Return whether SIGSTOP has taken effect."""
        return "State:\tT" in Path(f"/proc/{self._process.pid}/status").read_text()

    def kill(self, *, forget: bool = False) -> None:
        """Kill the agent without a warning, and with `forget` also delete its state."""
        self._process.kill()
        self._process.wait()
        if forget:
            shutil.rmtree(self.data)


StartAgent = Callable[..., RealAgent]


@pytest.fixture
def start_agent(request: pytest.FixtureRequest) -> Iterator[StartAgent]:
    """Start agents with a name and further flags. They end with the test."""
    binary = shutil.which(request.config.getoption("--shoal-binary"))
    assert binary, "there is no such program: pass --shoal-binary PATH"
    agents = []
    # pytest's own directories can have names that are too long for a socket.
    with tempfile.TemporaryDirectory(prefix="shoal-") as directory:

        def start(name: str, *flags: str) -> RealAgent:
            agents.append(RealAgent(binary, Path(directory), name, flags))
            return agents[-1]

        yield start
        for agent in agents:
            agent.kill()


@pytest.fixture
def agent(start_agent: StartAgent, monkeypatch: pytest.MonkeyPatch) -> RealAgent:
    """Start an agent, at the default address of this process and of its children."""
    for name in [name for name in os.environ if name.startswith("SHOAL_")]:
        monkeypatch.delenv(name)
    agent = start_agent("n1")
    monkeypatch.setenv("SHOAL_SOCKET", str(agent.socket))
    return agent


@pytest.fixture
def host(shoal_sandbox_factory: Callable[..., Sandbox], monkeypatch: pytest.MonkeyPatch) -> Host:
    """Start a sandbox of one host, whose agent is the default of this process and of its children."""
    [only] = shoal_sandbox_factory(1).hosts
    monkeypatch.setenv("SHOAL_SOCKET", only.socket)
    return only
