"""The faults. Each takes the hosts in random order, victims first. Its docstring is its row in the results.

A fault may leave instances defective; they are repaired once the cluster has settled. No instance becomes usable behind
a partition, because no product could know that.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from math import inf
from random import Random
from time import monotonic, sleep

from fleet import Fleet, Instance
from hosts import StormHost

from system.harness import Process
from system.harness.faults import frozen

Fault = Callable[[Fleet, list[StormHost], Random], None]


def _restart_agents(hosts: list[StormHost], rng: Random, *, crash: bool, longest_s: float) -> None:
    def restart(host: StormHost, down_s: float) -> None:
        with host.agent_down(crash=crash):
            sleep(down_s)

    with ThreadPoolExecutor(len(hosts)) as pool:
        list(pool.map(restart, hosts, [rng.uniform(1, longest_s) for _ in hosts]))


def routine(fleet: Fleet, hosts: list[StormHost], rng: Random) -> None:
    """instances crash, are drained and are replaced"""
    crashing, drained, replaced = (fleet.instance_on(host) for host in hosts[:3])
    fleet.set_defect(crashing, "stopped")
    fleet.set_defect(drained, "drained")
    fleet.deploy(replaced.host, replaced.service)
    sleep(rng.uniform(2, 4))
    fleet.set_defect(replaced, "deregistered")
    sleep(1)
    fleet.set_defect(replaced, "stopped")


def restart(_: Fleet, hosts: list[StormHost], rng: Random) -> None:
    """an agent restarts"""
    _restart_agents(hosts[:1], rng, crash=False, longest_s=4)


def restart_all(_: Fleet, hosts: list[StormHost], rng: Random) -> None:
    """all agents restart at once"""
    _restart_agents(hosts, rng, crash=False, longest_s=4)


def crash(_: Fleet, hosts: list[StormHost], rng: Random) -> None:
    """an agent crashes"""
    _restart_agents(hosts[:1], rng, crash=True, longest_s=12)


def unchecked(fleet: Fleet, hosts: list[StormHost], rng: Random) -> None:
    """an agent crashes, and its instance then returns errors"""
    with hosts[0].agent_down(crash=True):
        fleet.set_defect(fleet.instance_on(hosts[0]), "failing")
        sleep(rng.uniform(8, 12))


def reboot(fleet: Fleet, hosts: list[StormHost], rng: Random) -> None:
    """a host loses power and boots"""
    # The network goes down first and comes up first. Otherwise the kernel would report the agent's closed port.
    with ExitStack() as outage, fleet.partition(hosts[:1]):
        outage.enter_context(hosts[0].agent_down(crash=True))
        fleet.set_defect(fleet.instance_on(hosts[0]), "stopped")
        sleep(rng.uniform(8, 12))
        hosts[0].boot()


def firewall(fleet: Fleet, hosts: list[StormHost], rng: Random) -> None:
    """a firewall separates agents but not services, and an agent restarts"""
    with fleet.partition(hosts[: rng.choice([1, 3])], services_cross=True):
        sleep(rng.uniform(3, 6))
        _restart_agents(hosts[:1], rng, crash=rng.random() < 0.5, longest_s=2)
        sleep(rng.uniform(5, 7))


def partition(fleet: Fleet, hosts: list[StormHost], rng: Random) -> None:
    """a partition cuts off three hosts, whose instances then go away"""
    with fleet.partition(hosts[:3]):
        sleep(rng.uniform(7, 9))
        with ThreadPoolExecutor() as pool:
            instances = [fleet.instance_on(host) for host in hosts[:3]]
            changes = pool.map(fleet.set_defect, instances, rng.sample(["stopped", "drained", "deregistered"], 3))
            sleep(rng.uniform(8, 9))
            list(changes)


@contextmanager
def _sick(fleet: Fleet, host: StormHost) -> Iterator[tuple[Process, Instance]]:
    assert host.agent
    instance = fleet.instance_on(host)
    host.sick_until = inf
    fleet.set_defect(instance, "frozen")
    yield host.agent, instance
    fleet.repair(instance)
    host.sick_until = monotonic()


def hang(fleet: Fleet, hosts: list[StormHost], rng: Random) -> None:
    """a host's agent and server hang"""
    with _sick(fleet, hosts[0]) as (agent, _), frozen(agent):
        sleep(rng.uniform(14, 18))


def thrash(fleet: Fleet, hosts: list[StormHost], _: Random) -> None:
    """a host's agent and server run for 0.3 s in every 5 s"""
    with _sick(fleet, hosts[0]) as (agent, instance):
        for _stall in range(4):
            instance.is_scheduled.clear()
            with frozen(agent):
                sleep(4.7)
            instance.is_scheduled.set()
            sleep(0.3)


def unchecked_hang(fleet: Fleet, hosts: list[StormHost], rng: Random) -> None:
    """an agent crashes, and its server then hangs"""
    instance = fleet.instance_on(hosts[0])
    with hosts[0].agent_down(crash=True):
        sleep(rng.uniform(4, 8))
        fleet.set_defect(instance, "frozen")
        sleep(16)
        fleet.repair(instance)


def calm(_fleet: Fleet, _hosts: list[StormHost], _rng: Random) -> None:
    """nothing happens, so every column must be zero"""


def sabotage(fleet: Fleet, _hosts: list[StormHost], _rng: Random) -> None:
    """the benchmark causes wrong results itself, so no column may be zero"""
    web, *_, solo = fleet.instances
    fleet.set_defect(web, "drained")
    web.host.call("PUT", f"/v1/agent/service/maintenance/{web.port}?enable=false")
    solo.host.call("PUT", f"/v1/agent/service/maintenance/{solo.port}?enable=true")
    sleep(5)
    solo.host.call("PUT", f"/v1/agent/service/maintenance/{solo.port}?enable=false")
    fleet.repair(web)
    fleet.set_defect(solo, "drained")
    solo.host.call("PUT", f"/v1/agent/service/maintenance/{solo.port}?enable=false")
    sleep(5)
    fleet.repair(solo)
    assert web.host.agent
    with frozen(web.host.agent):
        sleep(3)


MEASURED: list[Fault] = [routine, restart, restart_all, crash, unchecked, reboot, firewall, partition]
MEASURED += [hang, thrash, unchecked_hang]
BY_NAME: dict[str, Fault] = {fault.__name__: fault for fault in [*MEASURED, calm, sabotage]}
