"""Hosts that run an agent of Shoal or Consul. Each host is a network namespace on one bridge."""

from __future__ import annotations

import base64
import contextlib
import ctypes
import json
import os
import signal
import subprocess
import time
import uuid
from collections.abc import Iterator
from dataclasses import dataclass
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from typing import Any

HOSTS = 7
# Every agent joins these hosts, which are also Consul's servers.
SEEDS = ["10.77.0.1", "10.77.0.2", "10.77.0.3"]
HTTP_PORT = 8500
DNS_PORT = 8600
TIMEOUT_S = 2.0
REQUEST_ERRORS = (OSError, HTTPException)

GOSSIP_KEY = base64.b64encode(os.urandom(32)).decode()
CLONE_NEWNET = 0x40000000
THREAD_NAMESPACE = "/proc/thread-self/ns/net"
LIBC = ctypes.CDLL(None, use_errno=True)


def ip(*commands: str) -> None:
    """Runs commands of `ip` in the calling thread's namespace."""
    subprocess.run(["ip", "-batch", "-"], input="\n".join(commands), text=True, check=True)


def check_errno(result: int) -> None:
    """Raises the error of a failed system call."""
    if result != 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))


def request(connection: HTTPConnection, method: str, path: str, body: Any = None) -> Any:
    """Returns the response's JSON. Any status other than 200 raises one of `REQUEST_ERRORS`."""
    connection.request(method, path, body and json.dumps(body))
    response = connection.getresponse()
    text = response.read()
    if response.status != 200:
        raise OSError(f"{method} {path}: status {response.status}: {text[:80]!r}")
    return json.loads(text or "null")


@dataclass(frozen=True)
class Product:
    """`shoal` or `consul`, with its binary."""

    name: str
    binary: Path

    def restart_signal(self) -> signal.Signals:
        """Stops an agent without removing it from the cluster."""
        return signal.SIGUSR2 if self.name == "shoal" else signal.SIGTERM

    def configure(self, host: Host) -> list[str]:
        """Writes the agent's files, and returns its command."""
        if self.name == "shoal":
            key = host.home / "key"
            key.touch(mode=0o600)
            key.write_text(GOSSIP_KEY)
            flags = [f"--node={host.name}", f"--bind={host.address}", f"--key-file={key}"]
            flags += [f"--data-dir={host.home}/data", f"--socket={host.home}/socket"]
            flags += [f"--http=127.0.0.1:{HTTP_PORT}", f"--dns=127.0.0.1:{DNS_PORT}"]
            return [str(self.binary), "agent", *flags, *(f"--join={seed}" for seed in SEEDS)]
        is_server = host.address in SEEDS
        settings = {
            "node_name": host.name,
            "bind_addr": host.address,
            "data_dir": f"{host.home}/data",
            "encrypt": GOSSIP_KEY,
            "server": is_server,
            "bootstrap_expect": len(SEEDS) if is_server else 0,
            "retry_join": SEEDS,
            "disable_update_check": True,
            # These three make Consul recover sooner than its defaults would.
            "retry_interval": "1s",
            "leave_on_terminate": False,
            "performance": {"raft_multiplier": 1},
        }
        file = host.home / "consul.json"
        file.write_text(json.dumps(settings))
        return [str(self.binary), "agent", f"-config-file={file}"]


class Host:
    """A machine with its own network, boot ID and uptime. The bridge `hub` must exist."""

    def __init__(self, product: Product, work: Path, number: int) -> None:
        self.product = product
        self.name = f"n{number}"
        self.address = f"10.77.0.{number}"
        self.home = work / self.name
        self.home.mkdir()
        self.agent: subprocess.Popen[bytes] | None = None
        self.agent_started = 0.0
        self._hub = os.open(THREAD_NAMESPACE, os.O_RDONLY)
        check_errno(LIBC.unshare(CLONE_NEWNET))
        self._namespace = os.open(THREAD_NAMESPACE, os.O_RDONLY)
        with self.inside():
            ip(
                f"link add eth0 type veth peer name {self.name} netns /proc/{os.getpid()}/fd/{self._hub}",
                f"address add {self.address}/24 dev eth0",
                "link set eth0 up",
                "link set lo up",
            )
        ip(f"link set {self.name} master hub up")
        self.boot()

    @contextlib.contextmanager
    def inside(self) -> Iterator[None]:
        """Sockets and processes that the calling thread creates belong to this host."""
        check_errno(LIBC.setns(self._namespace, CLONE_NEWNET))
        try:
            yield
        finally:
            check_errno(LIBC.setns(self._hub, CLONE_NEWNET))

    def boot(self) -> None:
        """Makes the next agent see a host that has just booted."""
        (self.home / "boot_id").write_text(f"{uuid.uuid4()}\n")
        self._booted = int(time.clock_gettime(time.CLOCK_BOOTTIME))

    def start_agent(self) -> None:
        """Returns without waiting for the agent."""
        script = 'mount --bind "$0" /proc/sys/kernel/random/boot_id && exec "$@"'
        wrapper = ["unshare", "--mount", "--time", f"--boottime=-{self._booted}", "sh", "-c", script]
        command = [*wrapper, f"{self.home}/boot_id", *self.product.configure(self)]
        with self.inside(), (self.home / "log").open("ab") as log:
            self.agent_started = time.monotonic()
            self.agent = subprocess.Popen(command, stdout=log, stderr=log, env={"PATH": os.environ["PATH"]})

    @contextlib.contextmanager
    def agent_down(self, *, crash: bool) -> Iterator[None]:
        """Stops the agent, and starts it again afterwards."""
        agent, self.agent = self.agent, None
        assert agent, "concurrent faults have different victims"
        agent.send_signal(signal.SIGKILL if crash else self.product.restart_signal())
        yield
        # A slow shutdown must not give one product a different schedule.
        agent.kill()
        agent.wait()
        self.start_agent()

    def filter_input(self, rules: list[str]) -> None:
        """Replaces the host's firewall with these rules of nftables."""
        chain = "; ".join(["type filter hook input priority 0", *rules])
        with self.inside():
            subprocess.run(["nft", f"flush ruleset; table ip storm {{ chain input {{ {chain}; }}; }}"], check=True)

    def call(self, method: str, path: str, body: Any = None, timeout_s: float = TIMEOUT_S) -> Any:
        """Sends one request to the agent."""
        with self.inside(), contextlib.closing(HTTPConnection("127.0.0.1", HTTP_PORT, timeout_s)) as connection:
            return request(connection, method, path, body)

    def sees_whole_cluster(self) -> bool:
        """Whether the agent knows a leader, and lists no host as left or failed."""
        try:
            present = [member for member in self.call("GET", "/v1/agent/members") if member["Status"] in (1, 2)]
            return len(present) == HOSTS and bool(self.call("GET", "/v1/status/leader"))
        except REQUEST_ERRORS:
            return False
