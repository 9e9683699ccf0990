"""Two agents, and servers that are registered with the second one. So every client learns of them by gossip."""

from __future__ import annotations

import itertools
import socket
import sys
from pathlib import Path
from typing import Any

from system.harness import PATIENCE_S, Agent, Page, Process, Sandbox

SERVER = Path(__file__).parent / "server.py"
# Unused ports in the sandbox, below the ephemeral range.
PORTS = itertools.count(10_000)


def listens(port: int) -> bool:
    """Whether a port of 127.0.0.1 accepts connections."""
    try:
        socket.create_connection(("127.0.0.1", port), PATIENCE_S).close()
    except ConnectionRefusedError:
        return False
    return True


class Cluster:
    """The agents and the servers."""

    def __init__(self, sandbox: Sandbox) -> None:
        self.sandbox = sandbox
        self.near = Agent.on_loopback(sandbox, "near", 2, "--profile=local").start()
        self.far = Agent.on_loopback(sandbox, "far", 3, "--profile=local", "--join", self.near.address).start()
        self.servers: dict[str, Process] = {}

    def serve(self, protocol: str, name: str, count: int = 1) -> list[int]:
        """Starts a process that responds with its name, and returns its ports."""
        ports = [next(PORTS) for _ in range(count)]
        addresses = [f"127.0.0.1:{port}" for port in ports]
        self.servers[name] = self.sandbox.spawn(name, sys.executable, SERVER, protocol, name, *addresses)
        self.servers[name].wait_until(f"server {name} listens", lambda: listens(ports[-1]))
        return ports

    def start(self, protocol: str, service: str, name: str, **more: Any) -> None:
        """Starts a server, and registers it when it listens."""
        (port,) = self.serve(protocol, name)
        self.register(service, name, port, **more)

    def register(self, service: str, name: str, port: int, **more: Any) -> None:
        """Registers an instance with the agent that clients do not ask."""
        check = {"TCP": f"127.0.0.1:{port}", "Interval": "1s", "Status": "passing"}
        instance = {"Name": service, "ID": name, "Address": "127.0.0.1", "Port": port, "Check": check, **more}
        self.far.put("/v1/agent/service/register", instance)

    def deregister(self, name: str) -> None:
        """Removes an instance."""
        self.far.put(f"/v1/agent/service/deregister/{name}")

    def drain(self, name: str) -> None:
        """Sets an instance to maintenance."""
        self.far.put(f"/v1/agent/service/maintenance/{name}?enable=true")

    def usable(self, service: str) -> set[str]:
        """The instances that the agent of the clients shows as passing."""
        entries = self.near.get(f"/v1/health/service/{service}?passing")
        return {entry["Service"]["ID"] for entry in entries}


def example(text: str) -> str:
    """The code block of docs/integrations/xds.md that contains a text."""
    return next(block for block in Page.read("docs/integrations/xds.md").blocks("python", "yaml") if text in block)
