"""The Postgres pair of docs/integrations/primary.md under steady writes, with Shoal or Consul as the directory."""

from __future__ import annotations

import json
import shutil
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import partial
from itertools import groupby
from pathlib import Path
from typing import Any

from system.harness import Page, Sandbox, concurrently, programs

from .blocks import Block, follow
from .datacenter import Datacenter, Server, poll_slowly

GUIDE = Page.read("docs/integrations/primary.md")
PRODUCTION = Page.read("docs/production.md")
WRITER_UNIT = """[Service]
Type=exec
ExecStart=/usr/bin/python3 /root/writer.py
StandardOutput=append:/root/writes
StandardError=append:/root/errors
[Install]
WantedBy=multi-user.target
"""
CONSUL_UNIT = """[Unit]
After=network-online.target
Wants=network-online.target
[Service]
User=shoal
StateDirectory=consul
ExecStart=/usr/bin/consul agent -config-dir /etc/consul -data-dir /var/lib/consul
[Install]
WantedBy=multi-user.target
"""


def step(heading: str) -> list[Block]:
    """The blocks below a heading of the guide."""
    return Block.all_of(GUIDE.section(heading, level=3))


def start_cluster(sandbox: Sandbox, shoal: Path) -> Datacenter:
    """db-1, db-2 and app-1 as the guide expects them, with the HTTP API for the writers."""
    datacenter = Datacenter(sandbox, shoal, names=["db-1", "db-2", "app-1"])
    places = {"all": datacenter.hosts, "web-1": datacenter.hosts[:1]}
    for host in datacenter.hosts:
        host.write("/etc/shoal/http.toml", 'http = "127.0.0.1:8500"\n')
    for heading in ("1.", "2.", "3.", "5."):
        follow(Block.all_of(PRODUCTION.section(heading))[:1], places)
    return datacenter


def install_postgres(datacenter: Datacenter) -> None:
    """Makes db-1 the primary and db-2 its standby, for promotion by hand."""
    places = {"db": datacenter.hosts[:2], **{host.name: [host] for host in datacenter.hosts}}
    for heading in ("Install Postgres", "Keep an old primary", "Register the two", "Add or rebuild"):
        follow(step(heading), places)


@dataclass
class Incident:
    """What the clients did while `old` must not get writes, and `new` should."""

    name: str
    old: str
    new: str
    # When `new` has become the primary.
    promoted_at: float = field(default_factory=time.time)
    attempts: dict[str, list[dict[str, Any]]] = field(default_factory=dict)

    def strays(self, *, saw_successor: bool) -> int:
        """The writes that reached the old primary after the promotion."""
        return sum(
            attempt["reached"] == self.old and (self.new in (attempt["passing"] or [])) == saw_successor
            for attempts in self.attempts.values()
            for attempt in attempts
            if attempt["at"] >= self.promoted_at
        )

    def conflict_s(self) -> float:
        """The longest time for which a client's agent saw two instances pass."""
        lengths = [0.0]
        for attempts in self.attempts.values():
            for has_two, run in groupby(attempts, lambda attempt: len(attempt["passing"] or []) > 1):
                times = [attempt["at"] for attempt in run]
                lengths += [times[-1] - times[0]] if has_two else []
        return max(lengths)

    def resumed_after_s(self) -> float:
        """From the promotion, or the moment when the old primary stopped passing, to the next write of app-1."""
        attempts = self.attempts["app-1"]
        ready_at = max([self.promoted_at] + [it["at"] for it in attempts if self.old in (it["passing"] or [])])
        done = (it["at"] for it in attempts if it["at"] >= ready_at and it["committed"] and it["reached"] == self.new)
        return float(next(done) - ready_at)

    def row(self) -> str:
        """A row of the table that `-s` prints."""
        strays = f"{self.strays(saw_successor=True)} | {self.strays(saw_successor=False)}"
        return f"| {self.name} | {strays} | {self.conflict_s():.1f} s | {self.resumed_after_s():.2f} s |"


class Pair:
    """db-1 is the primary and db-2 its standby, before and after each incident. Clients run on db-1 and app-1."""

    unit = "shoal"

    def __init__(self, datacenter: Datacenter) -> None:
        self.datacenter = datacenter
        self.first, self.second, self.app = datacenter.hosts
        self.places = {"db": [self.first, self.second], **{host.name: [host] for host in datacenter.hosts}}
        self.incidents: list[Incident] = []
        install_postgres(datacenter)
        statements = "CREATE USER app PASSWORD 'app'; CREATE TABLE writes (at timestamptz); GRANT ALL ON writes TO app"
        self.first.output("runuser -u postgres -- psql", statements)
        for host in (self.first, self.app):
            shutil.copy(Path(__file__).with_name("writer.py"), host.root / "root")
            host.write("/etc/systemd/system/writer.service", WRITER_UNIT)
            host.output("apt-get install -y python3-psycopg2; systemctl enable --now writer")

    def attempts(self, host: Server, since: float) -> list[dict[str, Any]]:
        """The attempts of a client, in the order in which they began."""
        lines = (host.root / "root/writes").read_text().split("\n")[:-1]
        return sorted((it for it in map(json.loads, lines) if it["at"] >= since), key=lambda it: it["at"])

    def wait_for_writes(self, primary: Server) -> None:
        """Waits until the last 20 writes of app-1 have reached only this server."""
        since = time.time()

        def is_steady() -> bool:
            last = self.attempts(self.app, since)[-20:]
            return len(last) == 20 and all(it["committed"] and it["reached"] == primary.address for it in last)

        poll_slowly(f"writes reach {primary.name}", is_steady)

    def wait_for_two_writers(self) -> None:
        """Waits until app-1 has made 60 attempts while two instances passed, which is how long an operator takes."""
        since = time.time()
        poll_slowly(
            "two instances pass",
            lambda: sum(len(it["passing"] or []) > 1 for it in self.attempts(self.app, since)) > 60,
        )

    @contextmanager
    def incident(self, name: str, old: Server, new: Server) -> Iterator[Incident]:
        """Records what the clients do until their writes reach `new`."""
        incident, began = Incident(name, old.address, new.address), time.time()
        yield incident
        self.wait_for_writes(new)
        incident.attempts = {host.name: self.attempts(host, began) for host in (self.first, self.app)}
        self.incidents.append(incident)

    def promote(self, host: Server) -> float:
        """Returns the time of the promotion."""
        step("Switch over")[1].run(host)
        return time.time()

    def rebuild(self, host: Server) -> None:
        """Makes a host a standby of the writer."""
        step("Add or rebuild")[0].run(host)
        self.set_drained(host, is_drained=False)
        poll_slowly("it is a standby", lambda: host.succeeds("runuser -u shoal -- psql -c '' postgresql:///postgres"))

    def set_drained(self, host: Server, *, is_drained: bool) -> None:
        """Resolves a conflict as the guide says, or ends that."""
        if is_drained:
            step("Resolve a conflict")[0].run(host)
        else:
            host.output("shoal maintenance off || true")

    def switch_back(self) -> None:
        """Makes db-1 the primary again."""
        self.rebuild(self.first)
        step("Switch over")[0].run(self.second)
        self.promote(self.first)
        self.wait_for_writes(self.first)
        self.rebuild(self.second)

    def prepare_clone(self) -> Server:
        """Boots db-3 with a copy of db-1's configuration and database. Neither server runs yet."""
        clone = self.datacenter.create_host(4, "db-3")
        clone.boot()
        shutil.copy(self.datacenter.package, clone.root / "root")
        clone.output("apt-get install -y ./shoal-*.deb postgresql; systemctl stop shoal postgresql@15-main")
        copied = "etc/shoal etc/postgresql var/lib/postgresql/.pgpass"
        clone.output(
            f"ssh 10.0.0.1 tar -C / -c {copied} | tar -C / -x; rm -r /var/lib/postgresql/15/main /var/lib/shoal/*\n"
            "runuser -u postgres -- pg_basebackup -h 10.0.0.1 -U replicator -D /var/lib/postgresql/15/main -c fast"
        )
        return clone

    def run_incidents(self) -> list[Incident]:
        """The five incidents of that table."""
        first, second = self.first, self.second
        self.wait_for_writes(first)
        with self.incident("planned switchover", first, second) as incident:
            step("Switch over")[0].run(first)
            incident.promoted_at = self.promote(second)
        self.switch_back()

        first.output("echo auto > /etc/postgresql/15/main/start.conf")
        with self.incident("power cut and promotion", first, second) as incident:
            first.cut_power()
            incident.promoted_at = self.promote(second)
        with self.incident("old primary boots again", first, second):
            first.boot()
            self.wait_for_two_writers()
            self.set_drained(first, is_drained=True)
        self.switch_back()

        clone = self.prepare_clone()
        with self.incident("clone of the primary", clone, first):
            clone.output(f"systemctl start postgresql@15-main {self.unit}")
            self.wait_for_two_writers()
            self.set_drained(clone, is_drained=True)

        first.write(f"/etc/systemd/system/{self.unit}.service.d/stay-dead.conf", "[Service]\nRestart=no\n")
        first.output("systemctl daemon-reload")
        with self.incident("demotion while its agent is dead", first, second) as incident:
            first.output(
                f"systemctl kill --signal=KILL {self.unit}; touch /var/lib/postgresql/15/main/standby.signal\n"
                "systemctl restart postgresql@15-main"
            )
            incident.promoted_at = self.promote(second)
            self.wait_for_writes(second)
            first.output(f"systemctl start {self.unit}")
        for host in (first, self.app):
            assert "Traceback" not in host.output("cat /root/errors"), f"{host.name}: the client has lost attempts"
        return self.incidents


class ConsulPair(Pair):
    """The same with Consul's defaults and the same leader-only check. Its only server runs on app-1."""

    unit = "consul"

    def __init__(self, datacenter: Datacenter) -> None:
        super().__init__(datacenter)
        self.binary = programs.conda("consul=1.7.3") / "bin/consul"
        concurrently([partial(self.replace_shoal, host) for host in datacenter.hosts])

    def replace_shoal(self, host: Server, *, starts: bool = True) -> None:
        """Consul takes over Shoal's ports, so the resolver's configuration stays."""
        check = {"args": ["psql", "dbname=postgres target_session_attrs=primary", "-c", ""], "interval": "1s"}
        role = {"service": {"name": "pg", "port": 5432, "check": check}, "enable_local_script_checks": True}
        if host is self.app:
            role = {"server": True, "bootstrap_expect": 1}
        settings = {"bind_addr": host.address, "retry_join": [self.app.address], "disable_update_check": True}
        host.write("/etc/consul/consul.json", json.dumps(settings | role))
        host.write("/etc/systemd/system/consul.service", CONSUL_UNIT)
        shutil.copy(self.binary, host.root / "usr/bin")
        # The guide's commands restart Shoal, which must not take the ports back.
        host.write("/etc/systemd/system/shoal.service", "[Service]\nType=oneshot\nExecStart=true\n")
        host.output("systemctl stop shoal; systemctl daemon-reload; systemctl enable consul")
        if starts:
            host.output("systemctl start consul")

    def set_drained(self, host: Server, *, is_drained: bool) -> None:
        """Consul's version of the guide's commands."""
        host.output(
            "consul maint -enable; systemctl stop postgresql@15-main" if is_drained else "consul maint -disable"
        )

    def prepare_clone(self) -> Server:
        """The clone has a Consul agent of its own."""
        clone = super().prepare_clone()
        self.replace_shoal(clone, starts=False)
        return clone
