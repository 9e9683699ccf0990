"""Proxies that can be restarted and reloaded, and the ways to a service through them."""

from __future__ import annotations

import re
import signal
import socket
import struct
from collections.abc import Mapping
from pathlib import Path
from typing import Self

from system.harness import PATIENCE_S, Process, Sandbox
from system.proxy.cluster import AS_ORDINARY_USER, Node, Proxy

from .hosts import call

RANGE = "244.0.0.0/6"
NAME_SERVER = "244.0.0.2"
USER = "nobody"
RESPONSE_CODES = {2: "SERVFAIL", 3: "NXDOMAIN", 5: "REFUSED"}
RELOAD_RESULT = re.compile(r"(?:reloaded: |cannot reload|not reloading).*\n")


def is_running(pid: int) -> bool:
    """Whether the process exists and is no zombie."""
    try:
        return "State:\tZ" not in Path(f"/proc/{pid}/status").read_text()
    except (FileNotFoundError, ProcessLookupError):
        return False


class ReloadableProxy:
    """`shoal proxy`, started through a link that `install` can point to another program. Each start has its own log."""

    process: Process

    def __init__(self, node: Node, name: str, *flags: str, wrapper: tuple[str, ...] = ()) -> None:
        self.node = node
        self._name = name
        self._starts = 0
        self._link = node.host.home / f"{name}-program"
        self.command = [*wrapper, str(self._link), "proxy", *flags]
        self.install()

    def install(self, program: Path = Sandbox.bin / "shoal") -> None:
        """Chooses the program for the next start or reload."""
        self._link.unlink(missing_ok=True)
        self._link.symlink_to(program)

    def start(self, env: Mapping[str, str] = {}) -> Self:
        """Starts the proxy, and waits until it accepts callers."""
        self._starts += 1
        self.process = self.node.host.spawn(f"{self._name}-{self._starts}", *self.command, env=env)
        self.wait_for_log("forwarding")
        return self

    def log(self) -> str:
        """The output since the latest start."""
        return self.process.log.read_text()

    def wait_for_log(self, text: str) -> None:
        """Waits until the log contains this."""
        self.process.wait_until(f"the log has {text!r}", lambda: text in self.log())

    def reload_results(self) -> list[str]:
        """The log's line for each reload."""
        return RELOAD_RESULT.findall(self.log())

    def attempt_reload(self) -> str:
        """Sends SIGUSR2, and returns the result from the log."""
        before = len(self.reload_results())
        self.process.send_signal(signal.SIGUSR2)
        self.process.wait_until("the reload has a result", lambda: self.reload_results()[before:], 2 * PATIENCE_S)
        return self.reload_results()[before]

    def reload(self) -> int:
        """Returns the ID of the successor, which must take over."""
        result = self.attempt_reload()
        found = re.match(r"reloaded: process (\d+) of version \S+ accepts new connections", result)
        assert found, result
        return int(found[1])

    def successors(self) -> set[int]:
        """The IDs of the leader's children."""
        return set(map(int, self.node.host.sandbox.attempt("pgrep", "-P", str(self.process.pid)).stdout.split()))


class NamesProxy(ReloadableProxy):
    """`shoal proxy --names`. Its methods take a name without `.consul`, and add `.virtual` if that is missing."""

    def __init__(self, node: Node, *flags: str, name_server: str = NAME_SERVER) -> None:
        self.data = node.host.home / "names"
        self.table = self.data / "names"
        self._name_server = name_server
        self._account = [f"--user={USER}", f"--data-dir={self.data}"]
        super().__init__(node, "names", "--names", *self._account, *flags)

    def resolve(self, name: str) -> str:
        """The address from the proxy's name server, or a response code such as `SERVFAIL`. It never asks twice."""
        labels = [*name.split("."), *([] if "virtual" in name else ["virtual"]), "consul", ""]
        question = b"".join(bytes([len(label)]) + label.encode() for label in labels) + struct.pack("!HH", 1, 1)
        with self.node.host.inside(), socket.socket(type=socket.SOCK_DGRAM) as client:
            client.settimeout(PATIENCE_S)
            client.connect((self._name_server, 53))
            client.send(struct.pack("!6H", 1, 0x100, 1, 0, 0, 0) + question)
            response = client.recv(512)
        _, flags, _, *records = struct.unpack_from("!6H", response)
        if code := flags & 15:
            return RESPONSE_CODES[code]
        assert records == [1, 0, 0], f"{name}: expected one answer"
        return socket.inet_ntoa(response[-4:])

    def address_of(self, name: str) -> str:
        """The address of a name that must resolve."""
        address = self.resolve(name)
        assert address not in RESPONSE_CODES.values(), f"{name}: {address}"
        return address

    def call(self, name: str, port: int = 80, timeout_s: float = PATIENCE_S) -> str:
        """Resolves the name, and returns the result of `hosts.call`."""
        return call(self.node.host, self.address_of(name), port, timeout_s=timeout_s)

    def hosts_line(self, name: str, *flags: str) -> str:
        """Reserves a name, and returns its line for /etc/hosts."""
        return self.node.host.run("shoal", "proxy", name, "--hosts-line", *self._account, *flags)

    def entrance(self, name: str) -> Entrance:
        """Port 80 of a name."""
        return Entrance(self, self.address_of(name), 80)


class Entrance(Proxy):
    """An address and a port of a running proxy, with the callers' methods of `Proxy`."""

    def __init__(self, proxy: ReloadableProxy, address: str, port: int) -> None:
        self.proxy = proxy
        self.node = proxy.node
        self.process = proxy.process
        self.address = address
        self.port = port


def start_proxy(mode: str, node: Node, service: str, *flags: str, env: Mapping[str, str] = {}) -> Entrance:
    """Starts a proxy with `--names` or with `--listen`, and returns its way to the service."""
    if mode == "--names":
        return NamesProxy(node, *flags).start(env).entrance(service)
    proxy = ReloadableProxy(node, "listen", service, "--listen=9000", *flags, wrapper=AS_ORDINARY_USER)
    return Entrance(proxy.start(env), "127.0.0.1", 9000)
