"""A host whose servers are threads of the test, so that a case can afford dozens of them."""

import errno
import socket
import threading
from contextlib import closing, suppress
from itertools import count
from pathlib import Path

from system.harness import PATIENCE_S, Host, Machine, Sandbox, poll
from system.proxy.cluster import Node


class LabelledServer:
    """Responds like `proxy/server.py`, but with a label in place of the host's name."""

    def __init__(self, host: Host, label: str, port: int, address: str = "0.0.0.0") -> None:
        self.label = label
        self.port = port
        self.received: list[str] = []
        with host.inside():
            self._listener = socket.create_server((address, port), backlog=1024)
        host.sandbox.cleanup.callback(self._listener.shutdown, socket.SHUT_RDWR)
        threading.Thread(target=self._accept, daemon=True).start()

    def _accept(self) -> None:
        with self._listener, suppress(OSError):
            while True:
                threading.Thread(target=self._serve, args=[self._listener.accept()[0]], daemon=True).start()

    def _serve(self, connection: socket.socket) -> None:
        with connection, connection.makefile("rb") as reader, suppress(OSError):
            for line in reader:
                self.received.append(line.decode().strip())
                connection.sendall(f"{self.label} ".encode() + line)


class AppHost(Node):
    """A host with a running agent that every user may call. `settings` are added to the agent's configuration."""

    def __init__(self, host: Host, settings: str = "") -> None:
        file = host.home / "agent.toml"
        file.write_text(f'socket_mode = "0666"\n{settings}')
        super().__init__(host, "--config", str(file), "--allow-plaintext")
        self._ports = count(7001)
        self.agent.start()

    def server(self, label: str, port: int = 0, address: str = "0.0.0.0") -> LabelledServer:
        """Starts a server, by default on a port that no other one has."""
        return LabelledServer(self.host, label, port or next(self._ports), address)

    def register(self, service: str, instance: str, **fields: object) -> None:
        """Registers an instance with these fields of the API."""
        self.agent.put("/v1/agent/service/register", {"Name": service, "ID": instance, **fields})

    def add(self, service: str, label: str = "", *flags: str) -> LabelledServer:
        """Starts a server, and registers it with these flags. Its label is also the instance's ID."""
        server = self.server(label or service)
        self.agent.cli("register", service, f"--id={server.label}", f"--port={server.port}", *flags)
        poll(f"{server.label} passes", lambda: server.port in [port for _, port in self.agent.instances(service)])
        return server


def call(machine: Machine, address: str, port: int = 80, *, line: str = "hello", timeout_s: float = PATIENCE_S) -> str:
    """The label of the server that responds. Otherwise `timeout`, `closed`, or an error such as `ENETUNREACH`."""
    try:
        with machine.inside():
            connection = socket.create_connection((address, port), timeout_s)
        with closing(connection):
            connection.sendall(f"{line}\n".encode())
            return connection.recv(1000).decode().partition(" ")[0] or "closed"
    except TimeoutError:
        return "timeout"
    except OSError as error:
        return errno.errorcode[error.errno or 0]


def replace_in_etc(sandbox: Sandbox, files: dict[str, str]) -> None:
    """Replaces files of /etc for all hosts. Install Debian's programs before this."""
    sandbox.overlay("/etc")
    for name, text in files.items():
        # It may be a link that leads out of the overlay.
        Path("/etc", name).unlink(missing_ok=True)
        Path("/etc", name).write_text(text)
