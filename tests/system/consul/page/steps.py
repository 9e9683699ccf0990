"""A site with applications and callers, and the page's steps on it."""

from __future__ import annotations

import http.client
import itertools
import json
import subprocess
import threading
import time
from collections.abc import Callable
from functools import partial

from system.harness import Network

from .. import manual
from ..hosts import wait
from ..services import by_dns, by_http, serve
from .applications import Nomad, Patroni
from .hosts import APPLICATION, COPIER, SERVERS, PackagedHost, create_tokens

CACHE_PORT = 6379


class Gaps:
    """The longest time for which each kind of question had no answer."""

    def __init__(self) -> None:
        self.longest: dict[str, float] = {}
        self.empty: list[str] = []
        self.is_switching = False
        self._stopped = threading.Event()
        self._threads: list[threading.Thread] = []

    def watch(self, kind: str, what: str, ask: Callable[[], object]) -> None:
        """Asks five times a second until `stop`."""

        def repeat() -> None:
            answered, was_switching = time.monotonic(), False
            while not self._stopped.is_set():
                was_switching |= self.is_switching
                try:
                    is_answered = bool(ask())
                    if not is_answered and not (kind != "lookup" and was_switching):
                        self.empty.append(f"{time.strftime('%T', time.gmtime())} {what}")
                except (OSError, http.client.HTTPException):
                    is_answered = False
                self.longest[kind] = max(self.longest.get(kind, 0), time.monotonic() - answered)
                if is_answered:
                    answered, was_switching = time.monotonic(), False
                time.sleep(0.2)

        self._threads.append(threading.Thread(target=repeat))
        self._threads[-1].start()

    def stop(self) -> None:
        """Waits for the last requests."""
        self._stopped.set()
        for thread in self._threads:
            thread.join()


class Site:
    """Consul's servers, and three hosts with applications."""

    def __init__(self, network: Network, has_http: bool) -> None:
        network.sandbox.run("shoal", "keygen", "gossip.key")
        self.servers = [PackagedHost(network, f"s{n}", address, has_http) for n, address in enumerate(SERVERS, 1)]
        self.clients = one, two, three = [PackagedHost(network, f"c{n}", f"10.0.0.1{n}", has_http) for n in (1, 2, 3)]
        # No server is restarted, so the setting for that is left out.
        policy, variables, servers, _ = manual.blocks("Before you start", "hcl ini toml")
        for host in self.servers:
            host.operate("systemctl enable --now consul")
        create_tokens(self.servers[0], policy)
        self.caches = [one, three]
        for host in self.caches:
            serve(host, "cache", CACHE_PORT)
            check = {"tcp": f"127.0.0.1:{CACHE_PORT}", "interval": "2s"}
            service = {"name": "cache", "port": CACHE_PORT, "token": APPLICATION, "check": check}
            host.file("/etc/consul.d/cache.json").write_text(json.dumps({"service": service}))
        for host in self.clients:
            host.operate("systemctl enable --now consul")
        for host in self.servers + self.clients:
            host.write_secret("/etc/shoal/consul.token", COPIER)
            host.file("/etc/default/shoal-consul").write_text(variables)
            host.file("/etc/shoal/servers.toml").write_text(servers)
            wait(f"{host.name} has joined", partial(host.find, 8500, f"/v1/catalog/node/{host.name}"))
        self.nomad, self.webs, self.version = Nomad([two, three]), [two, three], "v1"
        self.nomad.deploy(self.version)
        self.patroni = Patroni([one, two])
        self.gaps = Gaps()
        network.sandbox.cleanup.callback(self.gaps.stop)
        # Whether Consul's callers still get all services.
        self.servers_have_services = True
        self.began = time.monotonic()
        self.settle("Consul alone")

    def start_callers(self) -> None:
        """They always use the ports 8500 and 8600."""
        for host, look_up in itertools.product(self.clients, (by_http, by_dns)):
            for kind, service in (("lookup", "web"), ("lookup", "cache"), ("primary", "primary.db")):
                self.gaps.watch(
                    kind, f"{host.name} {look_up.__name__} {service}", partial(look_up, host, 8500, service)
                )
        leader = partial(self.servers[0].find, 8500, "/v1/kv/service/db/leader")
        self.gaps.watch("leader", "the leader key", leader)

    def settle(self, what: str) -> None:
        """Waits until the callers of every host, and those of Consul's servers, get exactly what runs."""
        wrong: list[str] = []

        def is_right() -> bool:
            primary = self.patroni.primary()
            expected = {
                **{"web": self.webs, f"{self.version}.web": self.webs, "cache": self.caches, "db": self.patroni.hosts},
                "primary.db": [primary] if primary else [],
            }
            wrong.clear()
            for host in self.clients + self.servers[: self.servers_have_services]:
                for service, hosts in expected.items():
                    tag, _, name = service.rpartition(".")
                    found = host.find(8500, f"/v1/health/service/{name}" + (f"?tag={tag}" if tag else "")) or []
                    passes = all(check["Status"] == "passing" for it in found for check in it["Checks"])
                    if not passes or [it.name for it in hosts] != sorted(it["Node"]["Node"] for it in found):
                        wrong.append(f"{host.name} {service}: {[it['Service']['ID'] for it in found]}, {passes=}")
            return bool(primary) and not wrong

        try:
            wait(what, is_right, interval_s=0.2)
        except AssertionError as failure:
            raise AssertionError("\n".join([str(failure), *wrong])) from None
        if what:
            for host in self.clients:
                host.check_closed()
            print(f"{time.monotonic() - self.began:4.0f} s  {what}", flush=True)

    def compare(self, host: PackagedHost, what: str) -> str:
        """Step 2, until it finds no difference. Returns its warnings."""
        (command,) = manual.blocks("2.")
        self.settle(f"{what} on {host.name}")
        results: list[subprocess.CompletedProcess[str]] = []

        def is_same() -> bool:
            results.append(host.try_to_operate(command))
            return results[-1].returncode == 0

        try:
            wait("no difference", is_same, interval_s=0.5)
        except AssertionError:
            raise AssertionError(f"{what}: {results[-1].stdout}{results[-1].stderr}") from None
        self.settle("")
        return results[-1].stderr

    def switch_away_from(self, host: PackagedHost) -> None:
        """Moves the primary to the other host if this one has it."""
        self.gaps.is_switching = True
        if self.patroni.switch_away_from(host):
            self.settle(f"switchover from {host.name}")
        self.gaps.is_switching = False

    def swap_ports(self, command: str) -> None:
        """Step 3, or its way back."""
        for host in self.clients:
            self.switch_away_from(host)
            host.operate(command)
            self.compare(host, "ports")

    def move_registrations(self, add_file: str, remove_file: str) -> None:
        """Step 4, or its way back."""
        for host in self.clients:
            self.switch_away_from(host)
            self.patroni.restart(host)
            if host in self.caches:
                host.operate(add_file)
                wait("cache passes", partial(host.find, 8500, "/v1/agent/health/service/id/cache"))
                host.operate(remove_file)
            wait("all have moved", partial(self.has_moved, host), interval_s=1)

    def has_moved(self, host: PackagedHost) -> bool:
        """Whether step 2 lists no registration of the host."""
        return "has the registrations" not in self.compare(host, "registrations")

    @staticmethod
    def has_no_sessions(host: PackagedHost) -> bool:
        """Whether step 2 lists no session of the host."""
        return "the sessions" not in host.operate(*manual.blocks("2."))

    def deploy(self, version: str) -> None:
        """Changes the job, which must reach all callers."""
        self.version = version
        self.nomad.deploy(version)
        self.settle(f"web {version}")

    def migrate(self) -> None:
        """Steps 1 to 5."""
        for host in self.servers + self.clients:
            host.operate(*manual.blocks("1."))
        self.compare(self.clients[0], "installed")
        self.swap_ports("".join(manual.blocks("3.")).replace("consul config", "consul config --access open"))
        self.deploy("v2")
        self.move_registrations(*manual.blocks("4."))
        deregister, leave = manual.blocks("5.")
        for host in self.clients:
            wait(f"{host.name} has no sessions", partial(self.has_no_sessions, host), interval_s=1)
        self.servers_have_services = False
        for host in self.clients:
            assert host.operate(deregister) == "", host.name
            host.operate(leave)
        self.settle("Shoal alone")
        self.switch_away_from(self.patroni.primary() or self.clients[0])
        self.deploy("v3")

    def go_back(self) -> None:
        """The way back."""
        start, ports, add_file, remove_file, uninstall = manual.blocks("The way back")
        for host in self.clients:
            host.operate(start)
        self.servers_have_services = True
        self.compare(self.clients[0], "Consul is back")
        self.swap_ports(ports)
        self.move_registrations(add_file, remove_file)
        for host in self.clients + self.servers:
            assert "has the registrations" not in host.operate(uninstall), host.name
        self.deploy("v4")
