"""A cluster with the default timings, whose host `app` calls the hosts `a` and `b` through proxies."""

from __future__ import annotations

import re
import signal
import socket
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import count
from pathlib import Path

from system.harness import Agent, Host, Network, Process, Sandbox, concurrently, faults, poll, poll_equal, programs

from .callers import Connection

ORDINARY_UID = 4321
AS_ORDINARY_USER = ("setpriv", f"--reuid={ORDINARY_UID}", f"--regid={ORDINARY_UID}", "--clear-groups")
GOSSIP_PORT = 7946
# While it waits for ARP, the kernel holds packets back for up to 3 s, and no reset can recall them.
ARP_QUEUE_S = 4
SERVER = Path(__file__).with_name("server.py")
LISTEN = """
import socket, sys
family = socket.AF_INET6 if ":" in sys.argv[1] else socket.AF_INET
socket.create_server((sys.argv[1], int(sys.argv[2])), family=family, reuse_port=True)
"""
# The switch drops the frames of each port in the set, so neither end gets an error.
SWITCH = """
table bridge switch {
    set cut { type ifname; flags timeout; }
    chain forward { type filter hook forward priority 0; iifname @cut drop; oifname @cut drop; }
}
"""


class Node:
    """A host with its agent and its servers."""

    def __init__(self, host: Host, *flags: str) -> None:
        self.host = host
        self.name = host.name
        self.address = host.address
        self.agent = Agent(host, "--bind", host.address, *flags)
        self.servers: dict[int, Process] = {}

    def serve(self, port: int, address: str = "0.0.0.0") -> None:
        """Starts `server.py`."""
        self.servers[port] = self.host.spawn(f"server-{port}", sys.executable, "-S", SERVER, address, str(port))
        self.servers[port].wait_until("the server listens", lambda: self.host.run("ss", "-Hltn", f"sport = {port}"))

    def received(self, port: int) -> list[str]:
        """The requests that a server has executed."""
        return self.servers[port].log.read_text().splitlines()

    def sessions(self, port: int) -> int:
        """The number of a server's established connections."""
        return len(self.host.run("ss", "-Htn", "state", "established", f"sport = {port}").splitlines())

    def sockets_to(self, port: int, *filters: str) -> str:
        """What `ss` says about the connections to this port of any host."""
        return self.host.run("ss", "-Htnoi", *filters, f"dport = {port}")

    def source_ports(self, server: Node, port: int) -> set[int]:
        """The local ports of the established connections to a server."""
        sockets = self.host.run("ss", "-Htn", "state", "established", f"dst {server.address}:{port}")
        return {int(found) for found in re.findall(rf"{self.address}:(\d+)", sockets)}

    def can_listen(self, address: str, port: int) -> bool:
        """Whether a user other than the proxy's gets this port, with all options for sharing it."""
        other_user = ("setpriv", f"--reuid={ORDINARY_UID + 1}", f"--regid={ORDINARY_UID + 1}", "--clear-groups")
        # Debian's interpreter is one that every user may run.
        done = self.host.attempt(*other_user, "/usr/bin/python3", "-S", "-c", LISTEN, address, str(port))
        assert done.returncode == 0 or "Address already in use" in done.stderr, done.stderr
        return done.returncode == 0

    def tune(self, setting: str, value: str) -> None:
        """Changes a setting of the kernel, given as a path below /proc/sys/net."""
        with self.host.inside():
            Path("/proc/sys/net", setting).write_text(value)

    def disconnect(self, duration_ms: int | None = None) -> None:
        """Drops all of the host's packets. The kernel ends a timed cut, so a busy machine cannot lengthen it."""
        timeout = f"timeout {duration_ms}ms" if duration_ms else ""
        self.host.sandbox.run("nft", f'create element bridge switch cut {{ "{self.host.uplink}" {timeout} }}')

    def reconnect(self) -> None:
        """Ends a cut that has no duration."""
        self.host.sandbox.run("nft", f'delete element bridge switch cut {{ "{self.host.uplink}" }}')

    @contextmanager
    def cut_off(self) -> Iterator[None]:
        """The host keeps running, but no packet reaches or leaves it."""
        self.disconnect()
        yield
        self.reconnect()

    @contextmanager
    def link_down(self) -> Iterator[None]:
        """The host's interface is down, so its kernel has no route, and knows that no packet leaves."""
        self.host.ip("link set eth0 down")
        yield
        self.host.ip("link set eth0 up")

    def power_off(self) -> None:
        """The host vanishes without a packet."""
        self.disconnect()
        self.agent.kill()
        for server in self.servers.values():
            server.stop(signal.SIGKILL)

    def power_on(self) -> None:
        """Boots the host, which is still disconnected and runs nothing."""
        # The sockets of the killed servers would otherwise send their FIN once the host is back.
        self.tune("ipv4/tcp_orphan_retries", "1")
        ports = " or ".join(f"sport = {port}" for port in self.servers)
        poll("the servers' sockets are gone", lambda: not self.host.run("ss", "-Htn", ports), 60, interval_s=0.25)
        self.host.boot()

    def hang(self) -> None:
        """Suspends the agent and the servers. The kernel still acknowledges everything."""
        for process in (self.agent.process, *self.servers.values()):
            process.send_signal(signal.SIGSTOP)


class Proxy:
    """`shoal proxy`, run by an ordinary user. With an empty address, it is given a bare port."""

    def __init__(self, node: Node, service: str, address: str, port: int, *flags: str) -> None:
        self.node = node
        self.address = address or "127.0.0.1"
        self.port = port
        listen = f"[{address}]:{port}" if ":" in address else f"{address}:{port}".removeprefix(":")
        words = [*AS_ORDINARY_USER, "shoal", "proxy", service, "--listen", listen, *flags]
        self.process = node.host.spawn(f"proxy-{service}-{port}", *words)
        self.process.wait_until("the proxy listens", lambda: "forwarding" in self.log())

    def log(self) -> str:
        """All of its output."""
        return self.process.log.read_text()

    def failovers(self) -> list[str]:
        """The log's lines about failovers, from the old server's node on."""
        return re.findall(r"resetting the connections to \S+ on (.*)", self.log())

    def assert_one_failover(self, pattern: str) -> None:
        """The log has exactly one failover, which matches."""
        (line,) = poll("a failover is logged", self.failovers)
        assert re.fullmatch(pattern, line), line

    def connect(self) -> Connection:
        """A new connection, which has sent nothing."""
        return Connection(self.node.host, self.address, self.port)

    def ask(self, line: str = "hello") -> str:
        """Makes a request on a new connection, and returns the name of the server's host."""
        connection = self.connect()
        name = connection.ask(line)
        connection.close()
        return name

    def handshake(self) -> str:
        """What becomes of a new connection's first SYN: `accepted`, `refused`, or `waits`."""
        with self.node.host.inside():
            try:
                socket.create_connection((self.address, self.port), timeout=0.5).close()
            except ConnectionRefusedError:
                return "refused"
            except TimeoutError:
                return "waits"
        return "accepted"

    def connect_to(self, node: Node) -> Connection:
        """Opens connections until one reaches this node."""

        def attempt() -> Connection | None:
            connection = self.connect()
            if connection.ask() == node.name:
                return connection
            connection.close()
            return None

        return poll(f"a connection reaches {node.name}", attempt)


class Service:
    """A service whose instances all have one port."""

    def __init__(self, cluster: Cluster, name: str, port: int) -> None:
        self.name = name
        self.port = port
        self._cluster = cluster

    def add(self, node: Node, *flags: str) -> None:
        """Starts and registers a server."""
        node.serve(self.port)
        self.register(node, *flags)

    def register(self, node: Node, *flags: str, address: str = "") -> None:
        """Registers an instance, and waits until the agent on `app` has it."""
        node.agent.cli("register", self.name, f"{address}:{self.port}" if address else str(self.port), *flags)

        def has_arrived() -> bool:
            entries = self._cluster.app.agent.get(f"/v1/catalog/service/{self.name}")
            return node.name in [entry["Node"] for entry in entries]

        poll(f"{self.name} on {node.name} arrives", has_arrived)

    def deregister(self, node: Node) -> None:
        """Removes an instance, and leaves its server running."""
        node.agent.put(f"/v1/agent/service/deregister/{self.name}")

    def drain(self, node: Node, *, enable: bool = True) -> None:
        """Begins or ends the maintenance of an instance."""
        node.agent.put(f"/v1/agent/service/maintenance/{self.name}?enable={str(enable).lower()}")

    def returned(self) -> set[str]:
        """The nodes whose instances lookups on `app` return."""
        found = self._cluster.app.agent.find(f"/v1/shoal/resolve/{self.name}") or []
        return {entry["node"] for entry in found}

    def wait_for(self, *nodes: Node, patience_s: float = 60) -> None:
        """Waits until lookups on `app` return exactly these."""
        poll_equal(f"lookups of {self.name}", self.returned, {node.name for node in nodes}, patience_s)

    def proxy(self, *flags: str, address: str = "127.0.0.1") -> Proxy:
        """Starts a proxy on `app`."""
        return Proxy(self._cluster.app, self.name, address, self._cluster.next_port(), *flags)


def switched_network(sandbox: Sandbox) -> Network:
    """A network whose switch can cut a `Node` off."""
    programs.debian("nft:nftables")
    network = Network(sandbox)
    sandbox.run("nft", "-f", "-", stdin=SWITCH)
    return network


class Cluster:
    """The hosts `app`, `a` and `b`. Further clusters on a `switched_network` need a `number` for their names."""

    def __init__(self, network: Network, number: int = 0) -> None:
        settings = network.sandbox.home / f"agent-{number}.toml"
        settings.write_text('socket_mode = "0666"\n')
        first = 10 * number + 1
        flags = ["--config", str(settings), "--allow-plaintext", f"--join={network.prefix}.{first}"]
        names = [f"{role}{number or ''}" for role in ("app", "a", "b")]
        self.nodes = [Node(network.host(name, position), *flags) for position, name in enumerate(names, first)]
        self.app, self.a, self.b = self.nodes
        self._ports = count(7001)
        self.app.agent.start()
        concurrently([self.a.agent.start, self.b.agent.start])
        self.wait_for_members()

    def wait_for_members(self) -> None:
        """Waits until each agent has all others as live members."""
        names = {node.name for node in self.nodes}
        for node in self.nodes:
            poll_equal(f"live members on {node.name}", node.agent.members, names, 60)

    def wait_until_probed(self) -> None:
        """Members check the ports of a failed agent only if it has answered one of their probes."""

        def answered_probes(node: Node) -> int:
            metrics = node.agent.text("GET", "/metrics")
            return int(re.findall(r"^shoal_probes_sampled_total (\d+)", metrics, re.MULTILINE)[0])

        # Any three probes in a row reach both other members, because each round probes every member once.
        wanted = {node: answered_probes(node) + 3 for node in self.nodes}
        poll(
            "each agent has probed the others",
            lambda: all(answered_probes(node) >= wanted[node] for node in wanted),
            interval_s=0.25,
        )

    def next_port(self) -> int:
        """A port that no host uses."""
        return next(self._ports)

    def service(self, name: str, *nodes: Node) -> Service:
        """A service with an equal instance on each of these nodes."""
        service = Service(self, name, self.next_port())
        for node in nodes:
            service.add(node)
        service.wait_for(*nodes)
        return service

    def service_with_standby(self, name: str) -> Service:
        """A service with its primary on `a` and its standby on `b`."""
        service = self.service(name, self.a)
        service.add(self.b, "--priority=1")
        return service

    @contextmanager
    def cut_link(self) -> Iterator[None]:
        """Cuts `app` from `a`. Both still reach `b`, so lookups do not change."""
        with faults.partition([self.app.host], [self.a.host]):
            yield

    @contextmanager
    def forgotten_connections(self, port: int) -> Iterator[None]:
        """A firewall before `a` has lost its table: it drops the open connections to a port, and admits new ones."""
        forgotten = ", ".join(map(str, self.app.source_ports(self.a, port)))
        faults.filter_input(self.a.host, [f"tcp sport {{ {forgotten} }} tcp dport {port} drop"])
        faults.filter_input(self.app.host, [f"tcp sport {port} tcp dport {{ {forgotten} }} drop"])
        yield
        for node in (self.app, self.a):
            faults.filter_input(node.host, [])


class ThreeStates:
    """Connections to one server, in the states that a fault can find them in."""

    def __init__(self, proxy: Proxy, node: Node, port: int, prefix: str = "") -> None:
        self.idle, self.waiting, self.sending = (proxy.connect_to(node) for _ in range(3))
        self.all = {f"{prefix}idle": self.idle, f"{prefix}waiting": self.waiting, f"{prefix}sending": self.sending}
        waits = node.received(port).count("wait")
        self.waiting.send("wait")
        poll("the request arrives", lambda: node.received(port).count("wait") > waits)
        # Until the server's delayed ACK, that connection would still have data in flight.
        poll("the request is acknowledged", lambda: "unacked" not in proxy.node.sockets_to(port))

    def send(self) -> None:
        """Puts data in flight. Call it once the fault has begun."""
        self.sending.send("in flight")

    def assert_usable(self, node: Node) -> None:
        """The data in flight arrives, and each connection serves another request."""
        assert self.sending.receive("in flight") == node.name
        assert [connection.ask() for connection in self.all.values()] == [node.name] * len(self.all)


@contextmanager
def timed(what: str) -> Iterator[None]:
    """Prints how long the block takes."""
    began = time.monotonic()
    yield
    print(f"{what}: {time.monotonic() - began:.2f} s")
