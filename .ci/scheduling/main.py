"""Follows docs/nomad.md on three hosts with Shoal alone. Each `check_` method of `Cluster` says what has to hold."""

from __future__ import annotations

import shutil
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from agents import Failure, poll
from hosts import run
from load import get, lossless
from nomad_host import HTTP_PORTS, NOMAD_PATIENCE_S, NomadHost, blocks

# The page's `count`.
INSTANCES = 3
RELEASES = Path("/srv/web")


def wait(what: str, holds: Callable[[], object]) -> None:
    """Polls slowly enough to leave the CPU to Nomad."""

    def attempt() -> bool:
        if holds():
            return True
        time.sleep(0.2)
        return False

    poll(what, attempt, NOMAD_PATIENCE_S)


def expect(what: str, found: object, expected: object) -> None:
    """Fails unless both are equal."""
    if found != expected:
        raise Failure(f"{what}: {found}, expected {expected}")


def install_application() -> None:
    """Installs two versions. The self-test of an allocation fails while a file has the allocation's ID as its name."""
    for version in ("v1", "v2"):
        directory = RELEASES / version
        directory.mkdir(parents=True)
        shutil.copy(Path(__file__).with_name("server.py"), directory / "server")
        (directory / "self-test").write_text(f'#!/bin/sh\n[ ! -e "{RELEASES}/$NOMAD_ALLOC_ID" ] || exit 2\n')
        (directory / "self-test").chmod(0o755)


class Cluster:
    """Three hosts. Each check starts from the state that the previous one left."""

    def __init__(self, work: Path) -> None:
        run("ip link add switch up type bridge")
        self.hosts = [NomadHost(work, number) for number in (1, 2, 3)]
        self.first = self.hosts[0]
        self.first.shell(*blocks("Set up"))
        for host in self.hosts:
            host.start_shoal()
        for host in self.hosts:
            host.start_nomad()

    def _live(self) -> dict[str, str]:
        return self.first.instances("web", "live")

    def _running(self, job: str = "web") -> dict[str, Any]:
        allocations = self.first.nomad(f"job/{job}/allocations")
        return {allocation["ID"]: allocation for allocation in allocations if allocation["ClientStatus"] == "running"}

    def _restarts(self) -> dict[str, int]:
        running = self._running() | self._running("proxy")
        return {key: sum(task["Restarts"] for task in running[key]["TaskStates"].values()) for key in running}

    def _any_instance(self) -> tuple[NomadHost, str, str]:
        """Its host, its endpoint and the ID of its allocation."""
        endpoint, service_id = min(self._live().items())
        (host,) = (host for host in self.hosts if endpoint.startswith(f"{host.address}:"))
        (allocation,) = (key for key in self._running() if key in service_id)
        return host, endpoint, allocation

    def _all_route_to(self, endpoints: set[str]) -> bool:
        return all(set(host.instances("web", "live")) == host.upstreams() == endpoints for host in self.hosts)

    def _settle(self) -> None:
        def is_settled() -> bool:
            live = set(self._live())
            registered = self.first.ask(self.first.shoal_port, "GET", "/v1/catalog/service/web")
            return len(live) == len(registered) == len(self._running()) == INSTANCES and self._all_route_to(live)

        wait("Nomad, the catalog and the templates have the same instances", is_settled)
        wait("the proxies pass their TCP checks", lambda: len(self.first.instances("proxy")) == len(self.hosts))

    def check_discovery(self) -> None:
        """Servers and clients find each other without join addresses, and pass their own checks."""
        count = len(self.hosts)
        wait("the servers' HTTP, RPC and Serf ports pass", lambda: len(self.first.instances("nomad")) == 3 * count)
        wait("the clients pass", lambda: len(self.first.instances("nomad-client")) == count)
        wait("the clients are ready", lambda: [n["Status"] for n in self.first.nomad("nodes")] == ["ready"] * count)
        expect("Raft peers", len(self.first.nomad("status/peers")), count)

    def check_jobs(self) -> None:
        """Services of groups and of tasks become healthy, and appear in DNS and in templates."""
        (self.first.home / "web.nomad").write_text(*blocks("Run a service", "hcl"))
        output = self.first.shell(*blocks("Run a service"))
        expect("SRV records", output.count(".dc1.consul."), INSTANCES)
        (self.first.home / "proxy.nomad").write_text(*blocks("Look services up", "hcl"))
        self.first.shell(*blocks("Look services up"))
        self._settle()

    def check_canary(self) -> None:
        """A canary gets no live traffic until it is promoted, and the deployment loses no request."""
        deploy, promote, _ = blocks("Deploy and drain")

        def is_healthy() -> bool:
            group = self.first.nomad("job/web/deployment")["TaskGroups"]["web"]
            return bool(group["PlacedCanaries"] and group["HealthyAllocs"])

        with lossless("canary deployment", self.hosts) as versions:
            self.first.shell(deploy)
            wait("the canary is healthy", is_healthy)
            (canary,) = self.first.instances("web", "canary")
            expect("the canary's version", get(self.first, canary), "v2")
            expect("live versions before the promotion", set(versions), {"v1"})
            self.first.shell(promote)
            wait("the deployment succeeds", lambda: self.first.nomad("job/web/deployment")["Status"] == "successful")
            self._settle()
        expect("live versions", {get(self.first, endpoint) for endpoint in self._live()}, {"v2"})
        expect("the canary is live", canary in self._live(), True)
        expect("canaries", self.first.instances("web", "canary"), {})

    def check_shoal_restarts(self) -> None:
        """A restart of Shoal, clean or not, loses no request and restarts no task. Nomad refills an empty agent."""
        host, _, _ = self._any_instance()
        before = self._live(), self._restarts()

        def start_once_missed() -> None:
            refused = f"127.0.0.1:{host.shoal_port}: connect: connection refused"
            seen = host.log("client").count(refused)
            wait("Nomad misses the agent", lambda: host.log("client").count(refused) > seen + 3)
            host.start_shoal()
            self._settle()

        with lossless("restart and crash of Shoal", self.hosts, no_lookups_on=host):
            host.stop_shoal()
            start_once_missed()
            host.kill("shoal")
            start_once_missed()
        host.stop_shoal()
        shutil.rmtree(host.home / "shoal")
        host.start_shoal()
        self._settle()
        self.check_discovery()
        expect("instances and restarts", (self._live(), self._restarts()), before)

    def check_script_check(self) -> None:
        """Lookups and templates exclude an instance while its script check fails."""
        _, endpoint, allocation = self._any_instance()
        others = set(self._live()) - {endpoint}
        (RELEASES / allocation).touch()
        wait("the instance is excluded", lambda: self._all_route_to(others))
        (RELEASES / allocation).unlink()
        self._settle()

    def check_drain(self) -> None:
        """A drain moves a host's instances, and loses no request."""
        host, _, _ = self._any_instance()
        *_, drain = blocks("Deploy and drain")
        with lossless("drain", self.hosts):
            host.shell(drain)
            self._settle()
        expect("instances on the drained host", [at for at in self._live() if at.startswith(f"{host.address}:")], [])

    def check_no_reregistration(self) -> None:
        """Nomad reads back what it registered, so a periodic synchronisation writes nothing."""

        def counts(message: str) -> list[int]:
            return [host.log(role).count(message) for host in self.hosts for role in HTTP_PORTS]

        began, wrote = "execute sync: reason=periodic", "sync complete: registered_services="
        syncs, writes = counts(began), counts(wrote)
        expect("every agent has logged its earlier writes", all(writes), True)
        # The start of the second one shows that the first has finished.
        wait("two synchronisations", lambda: all(new >= old + 2 for new, old in zip(counts(began), syncs, strict=True)))
        expect("synchronisations with writes", counts(wrote), writes)

    def check_unhealthy_task_restarts(self) -> None:
        """`check_restart` restarts the task whose HTTP check fails, and no other."""
        host, endpoint, allocation = self._any_instance()
        expected = self._restarts() | {allocation: 1}
        get(host, endpoint, "/break")
        wait("the instance is excluded", lambda: endpoint not in self._live())
        wait("Nomad restarts the task", lambda: self._restarts() == expected)
        self._settle()
        expect("restarts", self._restarts(), expected)

    def check_keys(self) -> None:
        """In a template, `keyOrDefault` returns the default and `key` blocks."""
        for name, text in {"optional": '{{ keyOrDefault "a" "default" }}', "required": '{{ key "a" }}'}.items():
            template = {"EmbeddedTmpl": text, "DestPath": "local/value"}
            task = {"Name": name, "Driver": "raw_exec", "Config": {"command": "/bin/true"}, "Templates": [template]}
            job = {"ID": name, "Type": "batch", "Datacenters": ["dc1"], "TaskGroups": [{"Name": name, "Tasks": [task]}]}
            self.first.ask(HTTP_PORTS["client"], "PUT", "/v1/jobs", {"Job": job})
        wait("the default", lambda: any(host.task_file("optional", "value") == "default" for host in self.hosts))
        wait("the key is missing", lambda: "Missing: kv.block(a)" in str(self.first.nomad("job/required/allocations")))


def main() -> None:
    """Runs the checks, and shows the logs if one fails."""
    work, began = Path(tempfile.mkdtemp()), time.monotonic()
    install_application()
    try:
        cluster = Cluster(work)
        for check in (
            cluster.check_discovery,
            cluster.check_jobs,
            cluster.check_canary,
            cluster.check_shoal_restarts,
            cluster.check_script_check,
            cluster.check_drain,
            cluster.check_no_reregistration,
            cluster.check_unhealthy_task_restarts,
            cluster.check_keys,
        ):
            check()
            print(f"{time.monotonic() - began:4.0f} s  {check.__doc__}", flush=True)
    except BaseException:
        for log in sorted(work.glob("*/*.log")):
            lines = [line for line in log.read_text().splitlines() if "[TRACE]" not in line and "[DEBUG]" not in line]
            print(f"== {log}", *lines[-10:], sep="\n")
        raise
    print("nomad: all well")


if __name__ == "__main__":
    main()
