#!/usr/bin/env python3
"""Runs an instrumented program through what agents usually do, so that the compiler can arrange the code for that.

    packaging/train.py PROGRAM

The compiler optimises all that is not run here for size, so each interface needs some load. The processes write their
profiles where LLVM_PROFILE_FILE says, but only if they exit by themselves. It needs no privileges, and only loopback.
"""

import json
import signal
import socket
import socketserver
import struct
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from http.client import HTTPConnection
from pathlib import Path

HOSTS = 12
CHANGES = 200
LOOKUPS = 1500
LARGE_SERVICE = 300
PATIENCE_S = 60
SCENARIO = Path(__file__).resolve().parents[1] / "simulations/three_nodes.toml"
LOOKUP_PATHS = (
    "/v1/health/service/{}?passing",
    "/v1/health/service/{}?tag=v1&filter=Service.Port%3D%3D80",
    "/v1/catalog/service/{}",
    "/v1/shoal/resolve/{}",
)
OTHER_PATHS = ("/v1/catalog/services", "/v1/catalog/nodes", "/v1/health/state/any", "/v1/shoal/services", "/metrics")


def free_port() -> int:
    """A port that is free now."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return int(listener.getsockname()[1])


def wait_until(what: str, holds: Callable[[], bool]) -> None:
    """Polls a condition, which may fail to connect."""
    deadline = time.monotonic() + PATIENCE_S
    while time.monotonic() < deadline:
        with suppress(OSError):
            if holds():
                return
        time.sleep(0.05)
    sys.exit(f"train: expected that {what} within {PATIENCE_S} s")


def start(stack: ExitStack, *words: str) -> subprocess.Popen[bytes]:
    """Starts a process, which gets SIGTERM when the stack closes."""
    process = stack.enter_context(subprocess.Popen(words, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL))
    stack.callback(process.terminate)
    return process


class Host:
    """One agent."""

    def __init__(self, stack: ExitStack, program: str, home: Path, number: int, first: "Host | None") -> None:
        self.gossip, self.http, self.dns = free_port(), free_port(), free_port()
        self.socket = f"--socket={home}/{number}.sock"
        flags = [f"--node=n{number}", f"--data-dir={home}/{number}", f"--key-file={home}/key", self.socket]
        ports = {"bind": self.gossip, "http": self.http, "dns": self.dns, "join": (first or self).gossip}
        self.process = start(stack, program, "agent", *flags, *(f"--{k}=127.0.0.1:{v}" for k, v in ports.items()))
        wait_until(f"n{number} responds", lambda: bool(self.call("/v1/shoal/status")))

    def connect(self) -> HTTPConnection:
        """A new connection to the API."""
        return HTTPConnection("127.0.0.1", self.http, timeout=PATIENCE_S)

    def call(self, path: str, body: object = None) -> bytes:
        """Makes a GET, or with a body a PUT."""
        with closing(self.connect()) as connection:
            connection.request("GET" if body is None else "PUT", path, None if body is None else json.dumps(body))
            response = connection.getresponse()
            if response.status != 200:
                raise OSError(f"{path}: status {response.status}")
            return response.read()

    def register(self, service: str, number: int, **fields: object) -> None:
        """Registers an instance."""
        instance = {"Name": service, "ID": f"{service}-{number}", "Port": 80, "Tags": ["v1"], "Meta": {"v": "1"}}
        self.call("/v1/agent/service/register", instance | fields)

    def block(self, service: str) -> HTTPConnection:
        """Sends a blocking query."""
        connection, path = self.connect(), f"/v1/health/service/{service}"
        connection.request("GET", path)
        response = connection.getresponse()
        response.read()
        connection.request("GET", f"{path}?index={response.getheader('X-Consul-Index')}&wait=2s")
        return connection


def spread_changes(hosts: list[Host]) -> None:
    """Registers, fails and deregisters instances, while every host waits for the change."""
    for number in range(CHANGES):
        round_, step = divmod(number, 4)
        owner, service = hosts[round_ % len(hosts)], f"s{round_ % 20}"
        waiting = [host.block(service) for host in hosts]
        if step < 2:
            owner.register(service, number, Check={"TTL": "1h", "Status": "passing"})
        else:
            action = "check/fail/service:" if step == 2 else "service/deregister/"
            owner.call(f"/v1/agent/{action}{service}-{number - 2}", {})
        for connection in waiting:
            with closing(connection):
                connection.getresponse().read()


def look_up(host: Host, owner: Host) -> None:
    """Asks for a small and a large service over HTTP and DNS, while both change now and then."""
    with closing(host.connect()) as connection, socket.socket(type=socket.SOCK_DGRAM) as resolver:
        resolver.settimeout(PATIENCE_S)
        for number in range(LOOKUPS):
            service = "large" if number % 10 == 0 else f"s{number % 20}"
            if number % 25 == 0:
                owner.register(service, 1000 + number)
            path = OTHER_PATHS[number // 15 % 5] if number % 15 == 0 else LOOKUP_PATHS[number // 20 % 4]
            connection.request("GET", path.format(service))
            connection.getresponse().read()
            name = b"".join(bytes([len(label)]) + label.encode() for label in (service, "service", "consul", ""))
            for kind in 1, 28, 33:
                query = struct.pack("!6H", number, 0x100, 1, 0, 0, 0) + name + struct.pack("!HH", kind, 1)
                resolver.sendto(query, ("127.0.0.1", host.dns))
                resolver.recv(4096)


class Echo(socketserver.BaseRequestHandler):
    """Returns what it receives."""

    def handle(self) -> None:
        """Serves one connection."""
        with suppress(OSError):
            while data := self.request.recv(1 << 20):
                self.request.sendall(data)


def forward(stack: ExitStack, program: str, host: Host) -> None:
    """Sends requests, new connections and megabytes through a proxy."""
    server, target = stack.enter_context(socketserver.ThreadingTCPServer(("127.0.0.1", 0), Echo)), free_port()
    server.daemon_threads = True
    threading.Thread(target=server.serve_forever, daemon=True).start()
    host.register("echo", 0, Address="127.0.0.1", Port=server.server_address[1])
    start(stack, program, "proxy", "echo", f"--listen={target}", host.socket)

    def call(size: int) -> bool:
        with socket.create_connection(("127.0.0.1", target), PATIENCE_S) as caller, caller.makefile("rb") as reader:
            for _ in range(4):
                sent = pool.submit(caller.sendall, bytes(size))
                reader.read(size)
                sent.result()
        return True

    with ThreadPoolExecutor(1) as pool:
        wait_until("the proxy forwards", lambda: call(1))
        for number in range(1500):
            call(1_000_000 if number % 100 == 0 else 100)


def count_members(host: Host, status: str) -> int:
    """How many members have this status."""
    return sum(member["status"] == status for member in json.loads(host.call("/v1/shoal/members")))


def main() -> None:
    """Runs all workloads."""
    (program,) = sys.argv[1:]
    with tempfile.TemporaryDirectory() as directory, ExitStack() as stack:
        home = Path(directory)
        subprocess.run([program, "keygen", home / "key"], check=True, capture_output=True)
        first = Host(stack, program, home, 0, None)
        hosts = [first, *(Host(stack, program, home, number, first) for number in range(1, HOSTS))]
        wait_until("the cluster forms", lambda: all(count_members(host, "alive") == HOSTS for host in hosts))
        api = f"127.0.0.1:{first.http}"
        for number, target in enumerate([{"TCP": api}, {"HTTP": f"http://{api}/v1/status/leader"}]):
            hosts[1].register("checked", number, Check={"Interval": "1s", **target})
        spread_changes(hosts)
        for number in range(LARGE_SERVICE):
            hosts[number % HOSTS].register("large", number, Address=f"127.1.{number // 200}.{1 + number % 200}")
        look_up(first, hosts[2])
        forward(stack, program, first)
        for command in ["services"], ["members"], ["resolve", "large"], ["history"], ["status"], ["callers", "large"]:
            subprocess.run([program, *command, first.socket], check=True, capture_output=True)
        hosts[-1].process.send_signal(signal.SIGKILL)
        wait_until("the killed host is marked as failed", lambda: count_members(first, "failed") == 1)
        subprocess.run([program, "simulate", SCENARIO], check=True, capture_output=True, cwd=home)


if __name__ == "__main__":
    main()
