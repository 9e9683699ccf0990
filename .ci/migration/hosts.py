"""Hosts with a network of their own, on which Consul, Shoal and `shoal consul` run."""

from __future__ import annotations

import ctypes
import http.client
import json
import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from agents import Failure, poll

# Longer than an election among Consul's servers takes on a busy machine.
PATIENCE_S = 90.0
CLONE_NEWNET = 0x40000000


def run(line: str) -> None:
    """Runs a command that must succeed."""
    subprocess.run(line.split(), check=True)


class Host:
    """A host on the bridge `switch`. A directory's DNS port is 100 above its HTTP port."""

    def __init__(self, work: Path, shoal: Path, name: str, address: str) -> None:
        self.name, self.address, self.program = name, address, shoal
        self.home = work / name
        self.home.mkdir()
        self.consul_port, self.shoal_port = 8500, 8520
        self.consul_settings: dict[str, Any] = {}
        self.consul_hcl = ""
        self.shoal_settings = ""
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        self.environment = {"PATH": os.environ["PATH"], "SHOAL_SOCKET": str(self.home / "agent.sock")}
        run(f"ip netns add {name}")
        run(f"ip link add to-{name} type veth peer name eth0 netns {name}")
        run(f"ip link set to-{name} master switch up")
        for command in (f"addr add {address}/24 dev eth0", "link set eth0 up", "link set lo up"):
            run(f"ip -n {name} {command}")

    @contextmanager
    def inside(self) -> Iterator[None]:
        """Sockets that this thread opens meanwhile belong to the host."""
        with Path("/proc/thread-self/ns/net").open() as outer, Path("/run/netns", self.name).open() as own:
            ctypes.CDLL(None).setns(own.fileno(), CLONE_NEWNET)
            try:
                yield
            finally:
                ctypes.CDLL(None).setns(outer.fileno(), CLONE_NEWNET)

    def connection(self, port: int) -> http.client.HTTPConnection:
        """To the host's loopback."""
        return http.client.HTTPConnection("127.0.0.1", port, timeout=30)

    def request(self, port: int, method: str, path: str, body: object = None, token: str = "") -> tuple[int, str]:
        """The status and the text of an answer on the host's loopback."""
        connection = self.connection(port)
        try:
            with self.inside():
                connection.connect()
            text = None if body is None else json.dumps(body)
            connection.request(method, path, text, {"X-Consul-Token": token} if token else {})
            answer = connection.getresponse()
            return answer.status, answer.read().decode()
        finally:
            connection.close()

    def ask(self, port: int, method: str, path: str, body: object = None, token: str = "") -> Any:
        """The JSON of an answer that must succeed."""
        status, text = self.request(port, method, path, body, token)
        if status != http.HTTPStatus.OK:
            raise Failure(f"{self.name}:{port}: {method} {path}: {status} {text}")
        return json.loads(text or "null")

    def command(self, *words: str, port: int = 0) -> subprocess.CompletedProcess[str]:
        """Runs `shoal` or `consul`, for which Consul is at `port`."""
        line, environment = self._line(words, port)
        return subprocess.run(line, env=environment, capture_output=True, text=True, timeout=PATIENCE_S)

    def _line(self, words: tuple[str, ...], port: int = 0) -> tuple[list[str], dict[str, str]]:
        program = str(self.program) if words[0] == "shoal" else words[0]
        environment = {**self.environment, "CONSUL_HTTP_ADDR": f"127.0.0.1:{port or self.consul_port}"}
        return ["ip", "netns", "exec", self.name, program, *words[1:]], environment

    def start(self, what: str) -> None:
        """Starts `consul`, `shoal` or `copier`. Returns when an agent answers."""
        if what == "consul":
            ports = {"http": self.consul_port, "dns": self.consul_port + 100, **self.consul_settings.get("ports", {})}
            own = {"node_name": self.name, "bind_addr": self.address, "data_dir": str(self.home / "consul")}
            settings = {**own, "disable_update_check": True, **self.consul_settings, "ports": ports}
            (self.home / "consul.json").write_text(json.dumps(settings))
            words = ["consul", "agent", f"-config-file={self.home}/consul.json", f"-hcl={self.consul_hcl}"]
        elif what == "shoal":
            (self.home / "shoal.toml").write_text(
                f'node = "{self.name}"\ncluster = "dc1"\nbind = "{self.address}"\nallow_plaintext = true\n'
                f'data_dir = "{self.home}/shoal"\nhttp = "127.0.0.1:{self.shoal_port}"\n'
                f'dns = "127.0.0.1:{self.shoal_port + 100}"\n{self.shoal_settings}'
            )
            words = ["shoal", "agent", f"--config={self.home}/shoal.toml"]
        else:
            words = ["shoal", "consul", "--format=table"]
        line, environment = self._line(tuple(words))
        with (self.home / f"{what}.log").open("ab") as log:
            self.processes[what] = subprocess.Popen(line, env=environment, stdout=log, stderr=log)
        if what != "copier":
            port = self.consul_port if what == "consul" else self.shoal_port
            poll(f"{what} on {self.name} answers", lambda: self._answers(port), PATIENCE_S)

    def _answers(self, port: int) -> bool:
        try:
            return bool(self.request(port, "GET", "/v1/agent/self"))
        except OSError:
            return False

    def kill(self, what: str) -> None:
        """Ends a process with SIGKILL."""
        process = self.processes.pop(what)
        process.kill()
        process.wait()

    def stop_shoal(self) -> None:
        """Ends the agent as `systemctl restart` does."""
        self.command("shoal", "stop").check_returncode()
        self.processes.pop("shoal").wait(PATIENCE_S)

    def log(self, what: str) -> str:
        """All that a program has written."""
        return (self.home / f"{what}.log").read_text()
