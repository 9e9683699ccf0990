"""Two agents, and servers that are registered with the second one. So every client learns of them by gossip."""

from __future__ import annotations

import signal
import socket
import subprocess
import sys
from pathlib import Path
from typing import Any

from agents import PATIENCE_S, Agent, Failure, free_network, poll

SERVER = Path(__file__).parent / "server.py"


def free_ports(count: int) -> list[int]:
    """Ports of 127.0.0.1 that nobody uses."""
    ports: set[int] = set()
    while len(ports) < count:
        ports.add(int(subprocess.check_output([Path(__file__).parent.parent / "free-port"])))
    return list(ports)


def listens(port: int) -> bool:
    """Whether a port of 127.0.0.1 accepts connections."""
    try:
        socket.create_connection(("127.0.0.1", port), PATIENCE_S).close()
    except ConnectionRefusedError:
        return False
    return True


class Server:
    """A process that answers requests with its name."""

    def __init__(self, protocol: str, name: str) -> None:
        self.name = name
        self.port = free_ports(1)[0]
        address = f"127.0.0.1:{self.port}"
        self._process = subprocess.Popen([sys.executable, str(SERVER), protocol, name, address])
        poll(f"server {name} listens", lambda: listens(self.port))

    def end(self, how: signal.Signals = signal.SIGTERM) -> None:
        """Ends the process and waits until it is gone."""
        self._process.send_signal(how)
        self._process.wait(PATIENCE_S)


class Cluster:
    """The agents and the servers."""

    def __init__(self, work: Path, program: Path, log_level: str = "info") -> None:
        here, there = free_network(2)
        self.program = program
        flags = ["--profile", "local", "--log-level", log_level]
        self.near = Agent(work / "near", "near", here, flags)
        self.far = Agent(work / "far", "far", there, [*flags, "--join", here])
        self.servers: dict[str, Server] = {}
        for agent in (self.near, self.far):
            agent.start(program)
            agent.wait_ready()

    def start(self, protocol: str, service: str, name: str, **more: Any) -> Server:
        """Starts a server, and registers it when it listens."""
        server = Server(protocol, name)
        self.servers[name] = server
        self.register(service, name, server.port, **more)
        return server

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

    def expect_no_rejection(self) -> None:
        """Fails if a client has rejected a resource."""
        if "shoal_xds_rejected_total 0\n" not in self.near.get_text("/metrics"):
            raise Failure(f"a client rejected a resource\n{self.near.last_words()}")

    def end(self) -> None:
        """Ends everything that was started here."""
        for server in self.servers.values():
            server.end(signal.SIGKILL)
        for agent in (self.near, self.far):
            agent.end()


def example(text: str) -> str:
    """The code block of docs/xds.md that contains a text."""
    return subprocess.check_output([Path(__file__).parent.parent / "example", "docs/xds.md", text], text=True)
