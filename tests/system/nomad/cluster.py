"""Three hosts with Shoal and Nomad, and the page's jobs on them."""

from __future__ import annotations

import shutil
from collections.abc import Callable
from pathlib import Path
from typing import Any

from system.harness import Network, poll

from .hosts import NOMAD_PATIENCE_S, SHOAL_PORT, NomadHost, blocks

# The page's `count`.
INSTANCES = 3
RELEASES = Path("/srv/web")


def wait(what: str, holds: Callable[[], object]) -> None:
    """Polls slowly enough to leave the CPU to Nomad."""
    poll(what, holds, NOMAD_PATIENCE_S, interval_s=0.2)


def install_application() -> None:
    """Installs two versions. The self-test of an allocation fails while a file has the allocation's ID as its name."""
    for version in ("v1", "v2"):
        directory = RELEASES / version
        directory.mkdir(parents=True)
        shutil.copy(Path(__file__).with_name("server.py"), directory / "server")
        (directory / "self-test").write_text(f'#!/bin/sh\n[ ! -e "{RELEASES}/$NOMAD_ALLOC_ID" ] || exit 2\n')
        (directory / "self-test").chmod(0o755)


class Cluster:
    """Call `wait_for_discovery`, and then `run_jobs`."""

    def __init__(self, network: Network, release: str) -> None:
        self.hosts = [NomadHost(network, number) for number in (1, 2, 3)]
        self.first = self.hosts[0]
        self.first.shell("".join(blocks("Set up")))
        for host in self.hosts:
            host.start_shoal()
        for host in self.hosts:
            host.start_nomad(release)

    def live(self) -> dict[str, str]:
        """The IDs of the instances that get live traffic, by endpoint."""
        return self.first.instances("web", "live")

    def running(self, job: str = "web") -> dict[str, Any]:
        """A job's running allocations, by ID."""
        allocations = self.first.nomad(f"job/{job}/allocations")
        return {allocation["ID"]: allocation for allocation in allocations if allocation["ClientStatus"] == "running"}

    def restarts(self) -> dict[str, int]:
        """The number of task restarts in each running allocation."""
        running = self.running() | self.running("proxy")
        return {key: sum(task["Restarts"] for task in running[key]["TaskStates"].values()) for key in running}

    def any_instance(self) -> tuple[NomadHost, str, str]:
        """Its host, its endpoint and the ID of its allocation."""
        endpoint, service_id = min(self.live().items())
        (host,) = (host for host in self.hosts if endpoint.startswith(f"{host.address}:"))
        (allocation,) = (key for key in self.running() if key in service_id)
        return host, endpoint, allocation

    def all_route_to(self, endpoints: set[str]) -> bool:
        """Whether the lookups and templates of all hosts have exactly these instances."""
        return all(set(host.instances("web", "live")) == host.upstreams() == endpoints for host in self.hosts)

    def settle(self) -> None:
        """Waits until all instances and proxies are healthy, and all hosts know them."""

        def is_settled() -> bool:
            live = set(self.live())
            registered = self.first.api(SHOAL_PORT).get("/v1/catalog/service/web")
            return len(live) == len(registered) == len(self.running()) == INSTANCES and self.all_route_to(live)

        wait("Nomad, the catalog and the templates have the same instances", is_settled)
        wait("the proxies pass their TCP checks", lambda: len(self.first.instances("proxy")) == len(self.hosts))

    def wait_for_discovery(self) -> None:
        """Waits until servers and clients have found each other, and pass their own checks."""
        count = len(self.hosts)
        wait("the agent has the catalog", lambda: self.first.api(SHOAL_PORT).get("/v1/shoal/status")["ready"])
        wait("the servers' HTTP, RPC and Serf ports pass", lambda: len(self.first.instances("nomad")) == 3 * count)
        wait("the clients pass", lambda: len(self.first.instances("nomad-client")) == count)
        wait("the clients are ready", lambda: [n["Status"] for n in self.first.nomad("nodes")] == ["ready"] * count)
        assert len(self.first.nomad("status/peers")) == count

    def run_jobs(self) -> None:
        """Waits until the services of groups and of tasks are healthy, and appear in DNS and in templates."""
        (self.first.home / "web.nomad").write_text(*blocks("Run a service", "hcl"))
        output = self.first.shell("".join(blocks("Run a service")))
        assert output.count(".dc1.consul.") == INSTANCES
        (self.first.home / "proxy.nomad").write_text(*blocks("Look services up", "hcl"))
        self.first.shell("".join(blocks("Look services up")))
        self.settle()
