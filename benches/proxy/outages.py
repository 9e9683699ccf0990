#!/usr/bin/env python3
"""Measures what faults do to ten client libraries with their defaults, and prints tables for docs/internals/results.md.

Each trial gets a new cluster, in which the libraries meet the same fault directly, through HAProxy, through
`shoal proxy --listen` and by name. An outage is the longest time that one worker goes without a successful request, so
a pool cannot hide a stuck request behind its other connections. It needs root for the system tests' harness.
"""

import argparse
import shutil
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Iterable
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2] / "tests"))

from cluster import WORKERS, CallerEvent, Cluster, Route
from injections import FAULTS, Fault, has_running_process
from libraries import LIBRARIES, Installation, Library, install

from system.harness import Sandbox, isolate

# A request counts as stuck if it has waited this long at the end of a trial.
STUCK_S = 15
# A worker that has not succeeded for this long at the end of a trial has not recovered.
RECOVERED_S = 2


@dataclass(frozen=True)
class Impact:
    """What a fault did to some workers."""

    outage_s: float
    has_recovered: bool
    failed: int
    stuck: int

    @staticmethod
    def of_worker(events: list[CallerEvent], start: float, end: float) -> "Impact":
        """Judges one worker's events between the start of the fault and the end of the trial."""
        events = [event for event in events if event.unix_s <= end]
        during = [event for event in events if event.unix_s >= start]
        successes = [start, *(event.unix_s for event in during if event.kind == "ok")]
        return Impact(
            outage_s=max(later - earlier for earlier, later in pairwise([*successes, end])),
            has_recovered=end - successes[-1] < RECOVERED_S,
            failed=sum(event.kind == "error" for event in during),
            stuck=int(events[-1].kind == "start" and end - events[-1].unix_s >= STUCK_S),
        )

    @staticmethod
    def total(impacts: Iterable["Impact"]) -> "Impact":
        """The longest outage, and the sums of the counts."""
        parts = list(impacts)
        return Impact(
            outage_s=max(part.outage_s for part in parts),
            has_recovered=all(part.has_recovered for part in parts),
            failed=sum(part.failed for part in parts),
            stuck=sum(part.stuck for part in parts),
        )

    def __str__(self) -> str:
        outage = f"{self.outage_s:.1f}" if self.has_recovered else f"over {self.outage_s:.0f}"
        return outage + (f", {self.stuck} stuck" if self.stuck else "")


@dataclass(frozen=True)
class RouteResult:
    """One route in one trial. `closed` counts the connections from before the fault that did not survive it."""

    impacts: dict[Library, Impact]
    connections: int
    closed: int


Trial = dict[Route, RouteResult]


def run_trial(sandbox: Sandbox, installation: Installation, fault: Fault) -> Trial:
    """Starts a cluster, injects the fault, and watches."""
    cluster = Cluster(sandbox, installation, fault.host_count)
    cluster.start()
    before = {route: cluster.connections(route) for route in Route}
    start = time.time()
    fault.inject(cluster)
    time.sleep(max(0, start + fault.watch_s - time.time()))
    end = time.time()
    after = {route: cluster.connections(route) for route in Route}
    survivors = [f"survived: {connection}\n" for route in Route for connection in before[route] & after[route]]
    (sandbox.home / "trial.log").write_text(f"{fault.label}: from {start:.3f} to {end:.3f}\n" + "".join(survivors))
    # Job control can continue stopped processes, for example when the shell that started the benchmark exits.
    assert not (fault.is_lasting and has_running_process(cluster.victim)), "the fault ended before the trial did"

    events = defaultdict(list)
    for event in cluster.events():
        events[event.target, event.worker].append(event)

    def impact(target: str) -> Impact:
        return Impact.total(Impact.of_worker(events[target, worker], start, end) for worker in range(WORKERS))

    return {
        route: RouteResult(
            impacts={library: impact(route.target(library)) for library in LIBRARIES},
            connections=len(before[route]),
            closed=len(before[route] - after[route]),
        )
        for route in Route
    }


def print_row(*cells: object) -> None:
    """Prints a row of a Markdown table."""
    print("| " + " | ".join(map(str, cells)) + " |", flush=True)


def print_heading(title: str, first_column: str) -> None:
    """Starts a table with a column for each route."""
    print(f"\n{title}\n")
    print_row(first_column, *(route.value for route in Route))
    print("|---|" + "---:|" * len(Route))


def print_libraries(fault: Fault, trials: list[Trial]) -> None:
    """Prints each library's result for one fault."""
    print_heading(f"{fault.label}: the longest outage in seconds, and the stuck and failed requests", "library")
    for library in LIBRARIES:
        impacts = [Impact.total(trial[route].impacts[library] for trial in trials) for route in Route]
        print_row(library.name, *(f"{impact}, {impact.failed} failed" for impact in impacts))


def print_summary(results: dict[Fault, list[Trial]]) -> None:
    """Prints each fault's result for all libraries together."""
    print_heading("All libraries: the longest outage in seconds, the requests, and the closed connections", "fault")
    for fault, trials in results.items():
        cells = []
        for route in Route:
            impact = Impact.total(impact for trial in trials for impact in trial[route].impacts.values())
            closed = sum(trial[route].closed for trial in trials)
            connections = sum(trial[route].connections for trial in trials)
            cells.append(f"{impact}, {impact.failed} failed, {closed} of {connections} closed")
        print_row(fault.label, *cells)


def save_logs(sandbox: Sandbox, directory: Path) -> None:
    """Copies the logs of the trial and its hosts."""
    directory.mkdir(parents=True, exist_ok=True)
    for log in *sandbox.home.glob("*.log"), *sandbox.home.glob("*/*.log"):
        shutil.copy(log, directory / "-".join(log.relative_to(sandbox.home).parts))


def main() -> None:
    """Runs the trials, and prints the tables."""
    faults = {fault.name: fault for fault in FAULTS}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("shoal", type=Path, help="an optimised binary")
    parser.add_argument(
        "--faults", nargs="+", choices=faults, default=list(faults), metavar="FAULT", help="%(choices)s"
    )
    parser.add_argument("--runs", type=int, default=1, help="trials of each fault; counts are summed over them")
    parser.add_argument("--logs", type=Path, help="a directory for every trial's requests and logs")
    arguments = parser.parse_args()

    isolate()
    results: dict[Fault, list[Trial]] = defaultdict(list)
    with tempfile.TemporaryDirectory() as work:
        with Sandbox(arguments.shoal) as sandbox:
            installation = install(sandbox, Path(work))
        print("\n".join(installation.versions), flush=True)
        for fault in (faults[name] for name in arguments.faults):
            for run in range(1, arguments.runs + 1):
                with Sandbox(arguments.shoal) as sandbox:
                    results[fault].append(run_trial(sandbox, installation, fault))
                    if arguments.logs:
                        save_logs(sandbox, arguments.logs / f"{fault.name}-{run}")
            print_libraries(fault, results[fault])
    print_summary(results)


if __name__ == "__main__":
    main()
