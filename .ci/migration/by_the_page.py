"""Moves three hosts from Consul to Shoal and back with the commands of docs/consul.md. `.ci/consul-page` starts it.

Patroni runs `db`, Nomad runs `web`, and a definition file has `cache`. Callers on each host look them up over HTTP and
DNS. They may go without an answer for as long as the page says. After each step, every host must return exactly the
instances that run, and listen at no new address. With `--https-only`, no host has plain HTTP.
"""

from __future__ import annotations

import http.client
import itertools
import json
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path

import page
from agents import Failure, poll
from applications import Nomad, Patroni
from callers import by_dns, by_http, serve
from hosts import PATIENCE_S, run
from machines import APPLICATION, COPIER, SERVERS, Machine, create_tokens

CACHE_PORT = 6379


class Gaps:
    """The longest time for which each kind of question had no answer."""

    def __init__(self) -> None:
        self.longest: dict[str, float] = {}
        self.empty: list[str] = []
        self.is_switching = False

    def watch(self, kind: str, what: str, ask: Callable[[], object]) -> None:
        """Asks five times a second from now on."""

        def repeat() -> None:
            answered, was_switching = time.monotonic(), False
            while True:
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

        threading.Thread(target=repeat, daemon=True).start()


class Site:
    """Consul's servers, and three hosts with applications."""

    def __init__(self, work: Path, has_http: bool) -> None:
        for command in ("ca create", "cert create -server", "cert create -client"):
            subprocess.run(["consul", "tls", *command.split()], cwd=work, check=True, capture_output=True)
        subprocess.run(["shoal", "keygen", work / "gossip.key"], check=True, capture_output=True)
        self.servers = [Machine(work, f"s{n}", address, has_http) for n, address in enumerate(SERVERS, 1)]
        self.clients = one, two, three = [Machine(work, f"c{n}", f"10.0.0.1{n}", has_http) for n in (1, 2, 3)]
        # No server is restarted, so the setting for that is left out.
        policy, variables, servers, _ = page.blocks("Before you start", "hcl ini toml")
        for host in self.servers:
            host.run("systemctl enable --now consul")
        create_tokens(self.servers[0], policy)
        self.caches = [one, three]
        for host in self.caches:
            serve(host, "cache", CACHE_PORT)
            check = {"tcp": f"127.0.0.1:{CACHE_PORT}", "interval": "2s"}
            service = {"name": "cache", "port": CACHE_PORT, "token": APPLICATION, "check": check}
            host.file("/etc/consul.d/cache.json").write_text(json.dumps({"service": service}))
        for host in self.clients:
            host.run("systemctl enable --now consul")
        for host in self.servers + self.clients:
            host.write_secret("/etc/shoal/consul.token", COPIER)
            host.file("/etc/default/shoal-consul").write_text(variables)
            host.file("/etc/shoal/servers.toml").write_text(servers)
            poll(f"{host.name} has joined", partial(host.find, 8500, f"/v1/catalog/node/{host.name}"), PATIENCE_S)
        self.nomad, self.webs, self.version = Nomad([two, three]), [two, three], "v1"
        self.nomad.deploy(self.version)
        self.patroni = Patroni([one, two])
        self.gaps = Gaps()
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
            time.sleep(0.2 if wrong else 0)
            return bool(primary) and not wrong

        try:
            poll(what, is_right, PATIENCE_S)
        except Failure as failure:
            raise Failure("\n".join([str(failure), *wrong])) from None
        if what:
            for host in self.clients:
                host.check_closed()
            print(f"{time.monotonic() - self.began:4.0f} s  {what}", flush=True)

    def compare(self, host: Machine, what: str) -> str:
        """Step 2, until it finds no difference. Returns its warnings."""
        (command,) = page.blocks("2.")
        self.settle(f"{what} on {host.name}")
        results: list[subprocess.CompletedProcess[str]] = []

        def is_same() -> bool:
            results.append(host.attempt(command))
            return results[-1].returncode == 0

        try:
            poll("no difference", is_same, PATIENCE_S)
        except Failure:
            raise Failure(f"{what}: {results[-1].stdout}{results[-1].stderr}") from None
        self.settle("")
        return results[-1].stderr

    def switch_away_from(self, host: Machine) -> None:
        """Moves the primary to the other host if this one has it."""
        self.gaps.is_switching = True
        if self.patroni.switch_away_from(host):
            self.settle(f"switchover from {host.name}")
        self.gaps.is_switching = False

    def swap_ports(self, command: str) -> None:
        """Step 3, or its way back."""
        for host in self.clients:
            self.switch_away_from(host)
            host.run(command)
            self.compare(host, "ports")

    def move_registrations(self, add_file: str, remove_file: str) -> None:
        """Step 4, or its way back."""
        for host in self.clients:
            self.switch_away_from(host)
            self.patroni.restart(host)
            if host in self.caches:
                host.run(add_file)
                poll("cache passes", partial(host.find, 8500, "/v1/agent/health/service/id/cache"), PATIENCE_S)
                host.run(remove_file)
            poll("all have moved", partial(self.has_moved, host), PATIENCE_S)

    def has_moved(self, host: Machine) -> bool:
        """Whether step 2 lists no registration of the host."""
        return "has the registrations" not in self.compare(host, "registrations")

    @staticmethod
    def has_no_sessions(host: Machine) -> bool:
        """Whether step 2 lists no session of the host."""
        time.sleep(1)
        return "the sessions" not in host.run(*page.blocks("2."))

    def deploy(self, version: str) -> None:
        """Changes the job, which must reach all callers."""
        self.version = version
        self.nomad.deploy(version)
        self.settle(f"web {version}")

    def migrate(self) -> None:
        """Steps 1 to 5."""
        for host in self.servers + self.clients:
            host.run(*page.blocks("1."))
        self.compare(self.clients[0], "installed")
        self.swap_ports("".join(page.blocks("3.")))
        self.deploy("v2")
        self.move_registrations(*page.blocks("4."))
        deregister, leave = page.blocks("5.")
        for host in self.clients:
            poll(f"{host.name} has no sessions", partial(self.has_no_sessions, host), PATIENCE_S)
        self.servers_have_services = False
        for host in self.clients:
            if warnings := host.run(deregister):
                raise Failure(f"{host.name}: {warnings}")
            host.run(leave)
        self.settle("Shoal alone")
        self.switch_away_from(self.patroni.primary() or self.clients[0])
        self.deploy("v3")

    def go_back(self) -> None:
        """The way back."""
        start, ports, add_file, remove_file, uninstall = page.blocks("The way back")
        for host in self.clients:
            host.run(start)
        self.servers_have_services = True
        self.compare(self.clients[0], "Consul is back")
        self.swap_ports(ports)
        self.move_registrations(add_file, remove_file)
        for host in self.clients + self.servers:
            if "has the registrations" in (warnings := host.run(uninstall)):
                raise Failure(f"{host.name}: {warnings}")
        self.deploy("v4")

    def judge(self) -> None:
        """Prints the gaps, and compares them with the page."""
        lookup, switchover = page.seconds("fail for up to"), page.seconds("no primary for up to")
        longest = self.gaps.longest
        print(
            f"longest time without an answer: {longest['lookup']:.1f} s; without a primary for callers: "
            f"{longest['primary']:.1f} s; without a leader of Patroni: {longest['leader']:.1f} s"
        )
        if self.gaps.empty:
            raise Failure("\n".join(["empty answers:", *self.gaps.empty[:30]]))
        if longest["lookup"] > lookup or max(longest["primary"], longest["leader"]) > switchover:
            raise Failure(f"the page allows {lookup} s for lookups, and {switchover} s for a switchover")


def main() -> None:
    """Goes there and back."""
    work = Path("/run/work")
    work.mkdir()
    run("ip link add switch up type bridge")
    try:
        site = Site(work, has_http="--https-only" not in sys.argv)
        site.start_callers()
        site.migrate()
        site.go_back()
        site.judge()
    except BaseException:
        for log in sorted(work.glob("c?/*.log")):
            print(f"== {log}", *(line[:250] for line in log.read_text().splitlines()[-8:]), sep="\n")
        raise
    print("consul-page: all well")


if __name__ == "__main__":
    main()
