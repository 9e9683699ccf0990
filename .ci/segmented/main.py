"""Follows docs/segments.md on a hub with two spokes, and checks what callers get: `main.py PATH-OF-SHOAL`.

- Every host resolves what its linked clusters export, and no other service of theirs. Spokes do not see each other.
- The router drops nothing at rest, and `shoal doctor` finds no problem.
- Lookups follow changes after each gateway host of the hub and of a spoke is killed, and after it restarts.
- No member is suspected, except while it is killed.
"""

from __future__ import annotations

import itertools
import json
import sys
import tempfile
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path

from agents import Failure, poll
from network import GATEWAYS, HOSTS, SegmentHost, build, dropped_packets
from page import Recipe

HUB = "inside"
# The services of each cluster. They run on its last host, which is not a gateway host.
SERVICES = {"inside": ["api", "ldap", "db"], "dmz": ["web", "waf"], "branch": ["printer", "camera"]}
# What the first cluster sees of the second. Other pairs are not linked.
VISIBLE = {
    ("inside", "dmz"): ["web"],
    ("inside", "branch"): ["printer"],
    ("dmz", "inside"): ["api"],
    ("branch", "inside"): ["api", "ldap"],
}
# About ten seconds of a gateway host's idle traffic on one link, in which probes cover most pairs of hosts.
IDLE_DATAGRAMS = 30


def expect(what: str, actual: object, expected: object) -> None:
    """Fails unless both are equal."""
    if actual != expected:
        raise Failure(f"{what}: got {actual!r}, expected {expected!r}")


def wait_for(what: str, observe: Callable[[], object], expected: object) -> None:
    """Polls until the observation is as expected. A failure shows the last one."""
    try:
        poll(what, lambda: observe() == expected)
    except Failure as failure:
        raise Failure(f"{failure}: got {observe()!r}, expected {expected!r}") from None


def count_members(host: SegmentHost, status: str) -> int:
    """The number of members that the host shows with this status."""
    return sum(member["status"] == status for member in host.get("/v1/shoal/members"))


def gateways(host: SegmentHost) -> dict[str, set[str]]:
    """For each linked cluster that responds, the gateway hosts at both ends of the link."""
    links = [link for link in host.get("/v1/shoal/links") if link["is_heard"]]
    return {link["cluster"]: {*link["through"], *(it["node"] for it in link["speakers"])} for link in links}


def datagrams_received(host: SegmentHost) -> int:
    """The number of datagrams that the host has received over its quietest link."""
    return min(int(link["here"]["datagrams_received"]) for link in host.get("/v1/shoal/links"))


class Segments:
    """The running clusters of the recipe."""

    def __init__(self, clusters: dict[str, list[SegmentHost]]) -> None:
        self.clusters = clusters
        self.hosts = [host for hosts in clusters.values() for host in hosts]
        self.ports = itertools.count(8080)
        # For each host that was killed, the Unix times between which others may suspect it.
        self.outages: dict[str, tuple[float, float]] = {}
        for host in self.hosts:
            host.start_agent()

    def wait_until_whole(self) -> None:
        """Waits until every cluster is complete, and exactly the tagged hosts carry its links."""
        for host in self.hosts:
            wait_for(f"live members on {host.name}", partial(count_members, host, "alive"), HOSTS)
            tagged = {
                other: {it.name for it in self.clusters[own] + self.clusters[other] if it.is_gateway}
                for own, other in VISIBLE
                if own == host.cluster
            }
            wait_for(f"gateway hosts on {host.name}", partial(gateways, host), tagged)

    def check_changes_propagate(self) -> None:
        """Moves every service to a new port, and waits until all running hosts that may see it have followed."""
        port = next(self.ports)
        for cluster, services in SERVICES.items():
            for service in services:
                self.clusters[cluster][-1].shoal("register", service, f"--id={service}", f"--port={port}")
        for (own, other), services in VISIBLE.items():
            expected = [f"{self.clusters[other][-1].address}:{port}"]
            for host, service in itertools.product(self.clusters[own], services):
                if host.processes:
                    wait_for(f"{service} of {other} on {host.name}", partial(host.instances, service, other), expected)

    def check_visibility(self) -> None:
        """Looks up every service of every other cluster with HTTP, DNS and the CLI."""
        for host, (other, services) in itertools.product(self.hosts, SERVICES.items()):
            if other == host.cluster:
                continue
            visible = VISIBLE.get((host.cluster, other), [])
            listed = host.get(f"/v1/catalog/services?dc={other}")
            expect(f"services of {other} on {host.name}", listed and sorted(listed), visible or None)
            if host.is_gateway:
                continue
            for service, name in itertools.product(services, (other, "any")):
                what = f"{service} of {name} on {host.name}"
                expected = [self.clusters[other][-1].address] if service in visible else []
                expect(f"DNS: {what}", host.dig(f"{service}.service.{name}.consul"), expected)
                resolved = host.command("shoal", "resolve", service, f"--cluster={name}").stdout.split()
                expect(f"CLI: {what}", [it.rpartition(":")[0] for it in resolved], expected)

    def check_documented_lookups(self, script: str) -> None:
        """Runs the page's lookups on a DMZ host. Each must print the address of `api`."""
        for line in script.splitlines():
            output = self.clusters["dmz"][-1].command(*line.split()).stdout
            if self.clusters[HUB][-1].address not in output:
                raise Failure(f"{line}: printed {output!r}")

    def check_nodes_are_visible(self) -> None:
        """The page warns that the DMZ can list all nodes of the hub, including those without an exported service."""
        host = self.clusters["dmz"][-1]
        expected = {it.name for it in self.clusters[HUB]}
        wait_for("nodes of the hub", lambda: {it["Node"] for it in host.get(f"/v1/catalog/nodes?dc={HUB}")}, expected)

    def check_idle_traffic_passes(self) -> None:
        """The router drops nothing while every gateway host receives a good number of datagrams."""
        before = dropped_packets()
        targets = {host: datagrams_received(host) + IDLE_DATAGRAMS for host in self.hosts if host.is_gateway}
        poll("idle traffic", lambda: all(datagrams_received(host) >= target for host, target in targets.items()))
        expect("packets that the router dropped", dropped_packets() - before, 0)

    def check_doctor(self) -> None:
        """`shoal doctor` exits with status 0 on every host."""
        for host in self.hosts:
            host.shoal("doctor")

    def check_gateway_failures(self, victims: list[SegmentHost]) -> None:
        """Kills the agents of these hosts, and restarts them once they are marked failed."""
        began = time.time()
        for victim in victims:
            victim.kill("shoal")
        self.check_changes_propagate()
        for victim in victims:
            witness = self.clusters[victim.cluster][-1]
            wait_for(f"failed members on {witness.name}", partial(count_members, witness, "failed"), 1)
        for victim in victims:
            victim.start_agent()
        self.check_changes_propagate()
        self.wait_until_whole()
        self.outages |= {victim.name: (began, time.time()) for victim in victims}
        # The restarted hosts have their former roles again.
        self.check_changes_propagate()

    def check_no_false_suspicions(self) -> None:
        """No host's history has a suspicion or failure of a member that was running."""
        for host in self.hosts:
            for event in json.loads(host.shoal("history", "--format=json")):
                began, ended = self.outages.get(event["node"], (0, 0))
                is_excused = began <= event["at_unix_ms"] / 1000 <= ended
                if event["event"] in ("member-suspect", "member-failed") and not is_excused:
                    raise Failure(f"{host.name}: {event['at']}: {event['event']} {event['node']}")


def main() -> None:
    """Runs the checks, and shows the agents' logs if one fails."""
    work, recipe = Path(tempfile.mkdtemp()), Recipe.read()
    try:
        segments = Segments(build(work, Path(sys.argv[1]), recipe))
        segments.wait_until_whole()
        segments.check_changes_propagate()
        segments.check_visibility()
        segments.check_documented_lookups(recipe.lookups)
        segments.check_nodes_are_visible()
        segments.check_idle_traffic_passes()
        segments.check_doctor()
        # One gateway host on each side copies the data, and the API does not say which, so each gets its turn.
        for n in range(GATEWAYS):
            segments.check_gateway_failures([segments.clusters[HUB][n], segments.clusters["dmz"][n]])
        segments.check_visibility()
        segments.check_doctor()
        segments.check_no_false_suspicions()
    except BaseException:
        for log in sorted(work.glob("*/*.log")):
            print(f"== {log}", *log.read_text().splitlines()[-6:], sep="\n")
        raise
    print("segments: all well")


if __name__ == "__main__":
    main()
