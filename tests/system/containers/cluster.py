"""The agents, `shoal containers` alongside the first one, and what clients of the last one see."""

import json
import signal
from dataclasses import dataclass
from typing import Any

from system.harness import Agent, Sandbox, poll, poll_equal


@dataclass(frozen=True)
class Instance:
    """An instance as an agent shows it."""

    service: str
    port: int
    status: str = "passing"
    tags: tuple[str, ...] = ()


class Cluster:
    """Agents on loopback. The containers run on the host of `local`, and clients use `remote`."""

    def __init__(self, sandbox: Sandbox, count: int = 2) -> None:
        self.sandbox = sandbox
        self.agents = []
        for number in range(1, count + 1):
            # An agent in Shoal's image has another user.
            flags = ["--allow-plaintext", "--join=127.0.0.1", f"--dns=127.0.0.{number}:53"]
            self.agents.append(Agent.on_loopback(sandbox, f"host-{number}", number, *flags).start(wait=False))
        self.local = self.agents[0]
        self.remote = self.agents[-1]
        for agent in self.agents:
            agent.wait_ready()
        poll("all agents are members", lambda: all(len(agent.members()) == count for agent in self.agents))

    def start_registrar(self) -> None:
        """Starts `shoal containers`."""
        self._registrar = self.sandbox.spawn("containers", "shoal", "containers", "--socket", self.local.socket)

    def kill_registrar(self) -> None:
        """Kills `shoal containers`, which must still be running."""
        assert self._registrar.poll() is None, "shoal containers has exited"
        self._registrar.stop(signal.SIGKILL)

    def instances(self) -> dict[str, Instance]:
        """All instances in the remote agent's view, by ID."""
        with self.remote.open("/v1/shoal/watch") as stream:
            snapshot = next(json.loads(line[5:]) for line in stream if line.startswith(b"data:"))
        found = {}
        for shown in snapshot["instances"]:
            service = shown["service"]
            tags = tuple(service["Tags"])
            found[service["ID"]] = Instance(service["Service"], service["Port"], shown["status"], tags)
        return found

    def wait_for(self, expected: dict[str, Instance]) -> None:
        """Waits until the remote agent has these instances and no others."""
        poll_equal("instances", self.instances, expected)

    def rows(self, *words: str) -> Any:
        """The JSON output of a `shoal` command on the remote agent."""
        return json.loads(self.remote.cli(*words, "--format=json"))

    def fetch(self, endpoint: str) -> str:
        """The page of the web server at ADDRESS:PORT."""
        address, port = endpoint.split(":")
        return self.sandbox.api(int(port), address).text("GET", "/").strip()
