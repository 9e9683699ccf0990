"""An autoscaling group without a fixed address: `main.py PATH-OF-SHOAL HOSTS REST_SECONDS`.

All agents share one configuration, in which `join` names only a script that stands for a cloud API. This has to hold:

1. Agents that start at once form one cluster.
2. While every host is replaced twice, no lookup fails, not even a new host's first. Connections fail only to hosts that
   vanish without notice, as spot instances do.
3. Afterwards every agent lists exactly the current hosts as alive, and returns exactly their instances.
4. The agents run the script rarely, because cloud APIs have rate limits: a few times for a host that starts, and about
   once a minute in the whole cluster at rest.
"""

from __future__ import annotations

import math
import sys
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import TypeVar

from agents import Failure, poll
from cloud import Cloud
from load import Call, Load
from machine import WEB_PORT, Machine

CONVERGENCE_PATIENCE_S = 60.0
DRAIN_S = 1.0
VANISH_EVERY = 5
# The runs of a host's start are those until it has joined, and those in this period.
START_PERIOD_S = 10.0
RUNS_PER_START_MAX = 3
RUNS_PER_MINUTE_MIN, RUNS_PER_MINUTE_MAX = 0.5, 2.0

Item = TypeVar("Item", str, tuple[str, int])


def concurrently(actions: list[Callable[[], None]]) -> None:
    """Runs each action in a thread of its own, and raises the first error."""
    with ThreadPoolExecutor(len(actions)) as pool:
        for future in [pool.submit(action) for action in actions]:
            future.result()


def wait_for_views(what: str, fleet: list[Machine], view: Callable[[Machine], set[Item]], expected: set[Item]) -> None:
    """Waits until one pass over all agents finds the expected view on each."""
    difference = ""

    def agree() -> bool:
        nonlocal difference
        for machine in fleet:
            if (found := view(machine)) != expected:
                difference = f"{machine.name} lacks {sorted(expected - found)} and has {sorted(found - expected)} extra"
                difference += f"\n{machine.last_words()}"
                return False
        return True

    try:
        poll(what, agree, CONVERGENCE_PATIENCE_S)
    except Failure as failure:
        raise Failure(f"{failure}: {difference}") from None


def wait_for_members(fleet: list[Machine]) -> None:
    """Waits until every agent lists exactly these hosts as alive."""
    wait_for_views("all agents list the current hosts", fleet, Machine.alive_members, {it.name for it in fleet})


def wait_for_instances(fleet: list[Machine]) -> None:
    """Waits until every agent returns exactly the instances of these hosts."""
    instances = {(it.address, WEB_PORT) for it in fleet}
    wait_for_views("all agents return the current instances", fleet, lambda it: set(it.look_up()), instances)


def form_cluster(shoal: Path, fleet: list[Machine]) -> None:
    """Starts all agents at once, and then their servers."""
    began = time.monotonic()
    concurrently([partial(machine.start, shoal) for machine in fleet])
    for machine in fleet:
        machine.wait_for_socket()
    wait_for_members(fleet)
    print(f"{len(fleet)} hosts formed one cluster in {time.monotonic() - began:.1f} s")
    for machine in fleet:
        machine.wait_until_joined()
        machine.serve()
    wait_for_instances(fleet)


def scale_out(shoal: Path, machine: Machine, load: Load) -> None:
    """Boots a host. Its first lookup precedes its registration, because its own instance would hide an empty view."""
    machine.start(shoal)
    machine.wait_for_socket()
    load.add(machine)
    machine.serve()
    machine.wait_until_joined()


def scale_in(machine: Machine, turn: int) -> None:
    """Terminates a host. The ways to do so take turns."""
    if turn % VANISH_EVERY == VANISH_EVERY - 1:
        machine.vanish()
        return
    machine.put("/v1/agent/maintenance?enable=true" if turn % 2 else "/v1/agent/service/deregister/web")
    # A fixed period, as in a real shutdown script, which cannot ask the other agents what they return.
    time.sleep(DRAIN_S)
    machine.shut_down()


def replace_twice(shoal: Path, cloud: Cloud, fleet: list[Machine], pending: list[Machine], load: Load) -> list[Machine]:
    """Replaces the oldest hosts in batches of the size of `pending`, and returns the final hosts.

    The script always lists the next batch, which has no agents yet, and the last two that were terminated.
    """
    began, batch, total = time.monotonic(), len(pending), 2 * len(fleet)
    terminated: list[Machine] = []
    while pending:
        new, old = pending, fleet[: len(pending)]
        pending = cloud.create(min(batch, total - len(terminated) - len(old)))
        concurrently([partial(scale_out, shoal, machine, load) for machine in new])
        concurrently([partial(scale_in, machine, turn) for turn, machine in enumerate(old, len(terminated))])
        fleet = fleet[len(old) :] + new
        terminated += old
        cloud.delist(terminated[: -2 * batch])
    ended, vanished = time.monotonic(), sum(it.vanished_at is not None for it in terminated)
    print(f"replaced {total} hosts in batches of {batch} in {ended - began:.1f} s; {vanished} of them vanished")
    wait_for_members(fleet)
    wait_for_instances(fleet)
    print(f"all agents had exactly the current hosts and instances {time.monotonic() - ended:.1f} s later")
    cloud.delist(terminated)
    return fleet


def check_calls(calls: list[Call]) -> list[str]:
    """Prints the numbers of the load, and returns the problems."""
    failed = [call for call in calls if call.error]
    lookups = [call for call in failed if not call.target]
    connections = [call for call in failed if call.target and not call.target.vanished_at]
    delays_s = [call.at - call.target.vanished_at for call in failed if call.target and call.target.vanished_at]
    print(f"{len(calls)} lookups, of which {len(lookups)} failed")
    latest = f", the latest {max(delays_s):.1f} s after its host vanished" if delays_s else ""
    print(f"failed connections: {len(connections)} to hosts that did not vanish, {len(delays_s)} to the others{latest}")
    problems = [f"failed lookup: {call}\n{call.caller.last_words()}" for call in lookups[:5]]
    return problems + [f"failed connection: {call}" for call in connections[:5]]


def check_runs_at_start(cloud: Cloud) -> list[str]:
    """Prints how often the hosts ran the script when they started, and returns the problems."""
    ends = {it.name: max(it.joined_at, it.started_at + START_PERIOD_S) for it in cloud.by_address.values()}
    time.sleep(max(0, max(ends.values()) - time.time()))
    runs = cloud.script_runs()
    counts = {name: sum(host == name and at <= end for at, host in runs) for name, end in ends.items()}
    at_start = sum(counts.values())
    print(
        f"script runs: {at_start} for {len(counts)} starts, at most {max(counts.values())} for one;"
        f" {len(runs) - at_start} by hosts that had been up for longer"
    )
    wrong = {name: count for name, count in counts.items() if not 1 <= count <= RUNS_PER_START_MAX}
    return [f"script runs at the start: {wrong}: expected 1 to {RUNS_PER_START_MAX} for each host"] if wrong else []


def check_runs_at_rest(cloud: Cloud, rest_s: int) -> list[str]:
    """Prints how often the whole cluster runs the script while nothing changes, and returns the problems."""
    before = len(cloud.script_runs())
    time.sleep(rest_s)
    hosts = [host for _, host in cloud.script_runs()[before:]]
    rate = len(hosts) * 60 / rest_s
    print(f"script runs at rest: {len(hosts)} on {len(set(hosts))} hosts in {rest_s} s, {rate:.2f} a minute")
    if RUNS_PER_MINUTE_MIN <= rate <= RUNS_PER_MINUTE_MAX:
        return []
    return [f"script runs at rest: {rate:.2f} a minute: expected {RUNS_PER_MINUTE_MIN} to {RUNS_PER_MINUTE_MAX}"]


def main(shoal: Path, hosts: int, rest_s: int) -> None:
    """Runs the test. Its processes, networks and files end with the namespaces that `.ci/fleet` creates."""
    cloud = Cloud(Path(tempfile.mkdtemp()), shoal)
    fleet, pending = cloud.create(hosts), cloud.create(math.ceil(hosts / 10))
    form_cluster(shoal, fleet)
    load = Load(cloud, fleet)
    try:
        fleet = replace_twice(shoal, cloud, fleet, pending, load)
    finally:
        problems = check_calls(load.stop())
    problems += check_runs_at_start(cloud)
    if rest_s:
        problems += check_runs_at_rest(cloud, rest_s)
    wait_for_members(fleet)
    wait_for_instances(fleet)
    if problems:
        raise Failure("\n".join(problems))
    print("fleet: all well")


if __name__ == "__main__":
    program, hosts, rest = sys.argv[1:]
    if not (hosts.isdecimal() and int(hosts) >= 2 and rest.isdecimal()):
        sys.exit(f"fleet: HOSTS = {hosts}, REST_SECONDS = {rest}: expected whole numbers, and at least 2 hosts")
    try:
        main(Path(program), int(hosts), int(rest))
    except Failure as failure:
        sys.exit(f"fleet: {failure}")
