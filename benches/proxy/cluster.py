"""The hosts, servers, forwarders and callers of one trial.

Every library runs four times on the host `app`: directly by DNS name, through HAProxy, and through both kinds of
`shoal proxy`. All connect to the servers on `victim`, because an equal replacement is registered only afterwards.
"""

import re
import shutil
import time
from dataclasses import dataclass
from enum import Enum
from functools import partial

from libraries import LIBRARIES, PORTS, Installation, Library

from system.harness import Agent, Host, Network, Process, Sandbox, concurrently, poll, poll_equal

WORKERS = 2
TICK_MS = 200
START_PATIENCE_S = 120
# By then pools have filled, HAProxy knows the replacement, and every agent has probed every other.
SETTLE_S = 6
# The manual's resolver settings, and the option that closes the connections to a server that is down.
HAPROXY_COMMON = """
defaults
    mode tcp
    timeout connect 1s
    timeout client 1h
    timeout server 1h
    retries 2
    option redispatch 1
    default-server resolvers shoal init-addr none check inter 1s on-marked-down shutdown-sessions
resolvers shoal
    nameserver agent 127.0.0.1:53
    accepted_payload_size 8192
    hold other 1d
    hold timeout 1d
"""


class Route(Enum):
    """How a library reaches its service. The value is its heading in the tables."""

    DIRECT = "directly"
    HAPROXY = "HAProxy"
    PROXY = "`--listen`"
    NAMES = "by name"

    def host(self, service: str) -> str:
        """The host that the library dials."""
        names = {Route.DIRECT: f"{service}.service.consul", Route.NAMES: f"{service}.virtual.consul"}
        return names.get(self, "127.0.0.1")

    def port(self, service: str) -> int:
        """The port that the library dials. A name takes any port, and this one tells its connections apart."""
        return PORTS[service] + {Route.DIRECT: 0, Route.HAPROXY: 10000, Route.PROXY: 20000, Route.NAMES: 21000}[self]

    def target(self, library: Library) -> str:
        """The caller's argument for a library on this route."""
        return f"{library.name},{self.host(library.service)},{self.port(library.service)}"


@dataclass(frozen=True)
class CallerEvent:
    """A line of a caller's output."""

    target: str
    worker: int
    unix_s: float
    kind: str


class Cluster:
    """Four hosts, or only `app` and `victim`. With two hosts, the replacement is on `app`."""

    def __init__(self, sandbox: Sandbox, installation: Installation, host_count: int) -> None:
        self._installation = installation
        network = Network(sandbox)
        names = ("app", "victim", "spare", "witness")[:host_count]
        self.hosts = {name: network.host(name, number) for number, name in enumerate(names, 1)}
        self.app = self.hosts["app"]
        self.victim = self.hosts["victim"]
        self._replacement = self.hosts.get("spare", self.app)
        (sandbox.home / "agent.toml").write_text('socket_mode = "0666"\n')
        flags = ["--bind=eth0", "--allow-plaintext", f"--join={self.app.address}", "--dns=127.0.0.1:53"]
        flags.append(f"--config={sandbox.home}/agent.toml")
        self.agents = {name: Agent(host, *flags) for name, host in self.hosts.items()}
        self._callers: list[Process] = []
        self._forwarders: list[Process] = []
        (sandbox.home / "resolv.conf").write_text("nameserver 127.0.0.1\n")
        sandbox.run("mount", "--bind", sandbox.home / "resolv.conf", "/etc/resolv.conf")

    def start(self) -> None:
        """Returns when every library is working against `victim`, and the replacement is in lookups."""
        concurrently([partial(self._start_servers, host) for host in (self.victim, self._replacement)])
        for agent in self.agents.values():
            agent.start()
        for agent in self.agents.values():
            poll_equal("live members", agent.members, set(self.hosts))
        self._register(self.victim, instances=1)
        self._start_forwarders()
        self._start_names()
        self._start_callers()
        self._register(self._replacement, instances=2)
        time.sleep(SETTLE_S)

    def _start_servers(self, host: Host) -> None:
        postgres = self._installation.postgres_bin
        data = host.home / "postgres"
        data.mkdir()
        shutil.chown(data, "postgres")
        as_postgres = ["setpriv", "--reuid=postgres", "--regid=postgres", "--clear-groups"]
        host.run(*as_postgres, postgres / "initdb", "--no-sync", "--auth=trust", "--encoding=UTF8", data)
        (data / "pg_hba.conf").write_text("host all all all trust\n")
        host.spawn("postgres", *as_postgres, postgres / "postgres", "-D", data, "-h", "0.0.0.0", "-k", data)
        host.spawn("redis", "redis-server", "--protected-mode", "no", "--save", "")
        # Without accounts and InnoDB, MariaDB starts from an empty directory.
        (host.home / "mysql").mkdir()
        mariadb = ["--no-defaults", "--user=root", f"--datadir={host.home}/mysql", f"--socket={host.home}/mysql.sock"]
        mariadb += ["--skip-grant-tables", "--skip-name-resolve", "--skip-innodb", "--default-storage-engine=MyISAM"]
        host.spawn("mariadb", "mariadbd", *mariadb)
        host.spawn("node", *self._installation.node_server)
        _wait_for_ports(host, set(PORTS.values()))

    def _register(self, host: Host, instances: int) -> None:
        for service, port in PORTS.items():
            self.agents[host.name].cli("register", service, str(port), "--check-ttl=1h")
        for service in PORTS:
            poll_equal(f"instances of {service}", partial(self.instance_count, service), instances)

    def instance_count(self, service: str) -> int:
        """The passing instances that `app` knows."""
        return len(self.agents["app"].instances(service))

    def _start_forwarders(self) -> None:
        configuration = HAPROXY_COMMON
        for service in PORTS:
            configuration += f"listen {service}\n    bind 127.0.0.1:{Route.HAPROXY.port(service)}\n"
            configuration += f"    server-template server 2 _{service}._tcp.service.consul\n"
            proxy = ["shoal", "proxy", service, "--listen", str(Route.PROXY.port(service))]
            self._forwarders.append(self.app.spawn(f"proxy-{service}", *proxy))
        (self.app.home / "haproxy.cfg").write_text(configuration)
        self._forwarders.append(self.app.spawn("haproxy", self._installation.haproxy, "-db", "-f", "haproxy.cfg"))
        _wait_for_ports(self.app, {route.port(name) for route in (Route.HAPROXY, Route.PROXY) for name in PORTS})

    def _start_names(self) -> None:
        flags = ["--user=nobody", f"--data-dir={self.app.home}/names"]
        proxy = self.app.spawn("proxy-names", "shoal", "proxy", "--names", *flags)
        proxy.wait_until("the proxy serves names", lambda: "forwarding" in proxy.log.read_text())
        self._forwarders.append(proxy)
        lines = [self.app.run("shoal", "proxy", service, "--hosts-line", *flags) for service in PORTS]
        (self.app.home / "hosts").write_text("\n".join(["127.0.0.1 localhost", *lines, ""]))
        self.app.sandbox.run("mount", "--bind", self.app.home / "hosts", "/etc/hosts")

    def _start_callers(self) -> None:
        for language, command in self._installation.callers.items():
            targets = [route.target(each) for each in LIBRARIES if each.language == language for route in Route]
            self._callers.append(self.app.spawn(f"caller-{language}", *command, str(WORKERS), str(TICK_MS), *targets))

        def all_workers_succeed() -> bool:
            workers = {(event.target, event.worker) for event in self.events() if event.kind == "ok"}
            return len(workers) == len(LIBRARIES) * len(Route) * WORKERS

        poll("every worker succeeds", all_workers_succeed, START_PATIENCE_S, interval_s=1)

    def events(self) -> list[CallerEvent]:
        """All that the callers have recorded. Fails if a caller or a forwarder has exited."""
        for process in *self._callers, *self._forwarders:
            assert process.poll() is None, f"{process.log.stem} exited with status {process.returncode}"
        return [
            CallerEvent(target, int(worker), int(unix_ms) / 1000, kind)
            for caller in self._callers
            for target, worker, unix_ms, kind in re.findall(r"@ (\S+) (\d+) (\d+) (\w+).*\n", caller.log.read_text())
        ]

    def connections(self, route: Route) -> set[str]:
        """The libraries' established connections on a route, each as its two endpoints."""
        ports = {route.port(service) for service in PORTS}
        found = set()
        for line in self.app.run("ss", "-Htnp", "state", "established").splitlines():
            _, _, local, peer, *_ = line.split()
            is_callers = any(f"pid={caller.pid}," in line for caller in self._callers)
            if is_callers and _port(peer) in ports:
                found.add(f"{local} {peer}")
        return found


def _port(endpoint: str) -> int:
    return int(endpoint.rpartition(":")[2])


def _wait_for_ports(host: Host, ports: set[int]) -> None:
    def all_listen() -> bool:
        return ports <= {_port(line.split()[3]) for line in host.run("ss", "-Htln").splitlines()}

    poll(f"{host.name} listens on {sorted(ports)}", all_listen, START_PATIENCE_S, interval_s=0.25)
