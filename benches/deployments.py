#!/usr/bin/env python3
"""Measures what deployments and restarts cost callers, and prints tables for docs/internals/results.md. Needs root.

Each scenario gets a new cluster, in which all routes carry POSTs at a fixed rate while `shoal run` commands stop and
start. Deployments and stops should fail no request, because a healthy server runs all the time. A restart of all
instances must fail some, so its measure is the gap: the longest time between two successful responses.
"""

import argparse
import statistics
import sys
import time
from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from functools import partial
from itertools import pairwise
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "tests"))

from system.harness import Sandbox, concurrently, isolate, poll
from system.proxies.deployments import SETTLE_S, DeploymentCluster, Route, WebInstance
from system.proxies.load import Load


def deploy(instances: list[WebInstance]) -> list[WebInstance]:
    """Replaces each instance with one on the other port."""
    return [instance.deploy() for instance in instances]


def stop_one(instances: list[WebInstance]) -> list[WebInstance]:
    """Stops the first instance for a while. It comes back last, so that the hosts take turns."""
    first, *others = instances
    first.process.stop()
    time.sleep(SETTLE_S)
    return [*others, first.start_again()]


def restart_all(instances: list[WebInstance]) -> list[WebInstance]:
    """Stops all instances at once, and starts each as soon as it has exited, as a supervisor does."""

    def restart(instance: WebInstance) -> WebInstance:
        instance.process.stop()
        return instance.start_again()

    return concurrently([partial(restart, instance) for instance in instances])


@dataclass(frozen=True)
class Scenario:
    """A row of a table. `step` takes the running instances, and returns those that run afterwards."""

    label: str
    host_count: int
    step: Callable[[list[WebInstance]], list[WebInstance]]
    flags: tuple[str, ...] = ()

    @property
    def routes(self) -> list[Route]:
        """nginx reads only addresses from DNS, so it cannot follow a deployment to another port."""
        return [route for route in Route if not (route is Route.NGINX_DNS and self.step is deploy)]


SCENARIOS = {
    "blue-green": Scenario("blue-green deployments", 1, deploy),
    "id": Scenario("blue-green deployments with `--id`", 1, deploy, ("--id", "web")),
    "stop": Scenario("stops of one of two instances", 2, stop_one),
    "restart-one": Scenario("restart of an only instance", 1, restart_all),
    "restart-both": Scenario("two hosts restart together", 2, restart_all),
}


def wait_for_recovery(loads: Sequence[Load]) -> None:
    """Pauses, and then waits for a success on every route."""
    time.sleep(SETTLE_S)
    now_s = time.monotonic()
    poll("every route recovers", lambda: all(load.last_success_s > now_s for load in loads))


def gaps(load: Load, starts_s: list[float]) -> list[float]:
    """For each step, the longest time between two successes that ended before the next step began."""
    successes = sorted(result.monotonic_s for result in load.results() if not result.error)
    return [
        max(later - earlier for earlier, later in pairwise(successes) if start < later <= end)
        for start, end in pairwise([*starts_s, time.monotonic()])
    ]


def measure(
    shoal: Path, scenario: Scenario, steps: int, flags: Sequence[str], *, has_systemd: bool
) -> dict[Route, str]:
    """Runs a scenario and returns its cells. Prints each route's errors to standard error."""
    with Sandbox(shoal) as sandbox, ExitStack() as running:
        cluster = DeploymentCluster(sandbox)
        hosts = cluster.web_hosts[: scenario.host_count]
        instances = [
            WebInstance.start(host, flags=[*scenario.flags, *flags], has_systemd=has_systemd) for host in hosts
        ]
        loads = cluster.start_routes(scenario.routes)
        started = [running.enter_context(load) for load in loads.values()]
        poll("every route has a success", lambda: all(load.last_success_s for load in started))
        starts_s = []
        for _ in range(steps):
            starts_s.append(time.monotonic())
            instances = scenario.step(instances)
            wait_for_recovery(started)
        for load in started:
            load.stop()

    cells = {}
    for route, load in loads.items():
        if scenario.step is restart_all:
            gaps_s = gaps(load, starts_s)
            cells[route] = f"{statistics.median(gaps_s):.1f} ({min(gaps_s):.1f} to {max(gaps_s):.1f})"
        else:
            cells[route] = f"{len(load.errors())} of {len(load.results()):,}"
        print(f"{shoal}, {scenario.label}, {route.value}:", dict(Counter(load.errors())), file=sys.stderr)
    return cells


def print_row(*cells: object) -> None:
    """Prints a row of a Markdown table."""
    print("| " + " | ".join(map(str, cells)) + " |", flush=True)


def main() -> None:
    """Runs each scenario with each binary in turn, so that a change in the machine's load affects them alike."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("shoal", type=Path, nargs="+", help="the binaries to compare")
    parser.add_argument(
        "--scenarios", nargs="+", choices=SCENARIOS, default=list(SCENARIOS), metavar="NAME", help="%(choices)s"
    )
    parser.add_argument("--steps", type=int, default=6, help="deployments, stops or restarts in each scenario")
    parser.add_argument("--drain", metavar="TIME", help="pass this --drain to `shoal run`, to compare with the default")
    parser.add_argument(
        "--without-systemd", action="store_true", help="start `shoal run` as a script does, so it drains less"
    )
    arguments = parser.parse_args()
    flags = ["--drain", arguments.drain] if arguments.drain else []

    isolate()
    for title, is_gap in (f"Failed requests in {arguments.steps} steps", False), ("The gap in seconds", True):
        scenarios = [SCENARIOS[name] for name in arguments.scenarios if (SCENARIOS[name].step is restart_all) == is_gap]
        if not scenarios:
            continue
        print(f"\n{title}\n")
        print_row("scenario", "binary", *(route.value for route in Route))
        print("|---|---|" + "---:|" * len(Route))
        for scenario in scenarios:
            for shoal in arguments.shoal:
                cells = measure(shoal, scenario, arguments.steps, flags, has_systemd=not arguments.without_systemd)
                print_row(scenario.label, shoal, *(cells.get(route, "") for route in Route))


if __name__ == "__main__":
    main()
