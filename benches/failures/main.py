#!/usr/bin/env python3
"""Measures how soon lookups react to each fault, and prints the table that opens docs/failures.md.

Each fault and run gets a new isolated sandbox with the profile `lan`. The hosts `a`, `b` and `c` run the service `web`.
The service `db` has its primary on `a` and its standby on `b`. Faults affect `a`, and `caller` does the lookups. In a
partition, the fifth host is on the same side as `a`. It needs root for the system tests' harness.
"""

import argparse
import signal
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from statistics import median
from threading import Lock
from typing import Any

sys.path.append(str(Path(__file__).resolve().parents[2] / "tests"))

from system.harness import Sandbox
from system.isolation.users import ORDINARY_UID, PYTHON, User

HOSTS = ("caller", "a", "b", "c", "other")
PORTS = {"web": 80, "db": 81, "bare": 82}
CHECK_INTERVAL_S = 2
CHECK_TIMEOUT_S = 1
PORT_CHECK_INTERVAL_S = 10
# Every agent has probed every other by then, as in a cluster that has been running for a while.
SETTLE_S = 5
# Long enough for an agent to be marked as failed, and for two rounds of port checks.
WATCH_S = 20
WATCH_INTERVAL_S = 0.1
PARTITION_S = 10
TIMEOUT_S = 60
# `shoal run` forwards both signals.
EXIT, HANG = signal.SIGUSR1, signal.SIGUSR2
SERVER = f"""
import os, signal, socket, sys, time
signal.signal({EXIT:d}, lambda *_: os._exit(1))
signal.signal({HANG:d}, lambda *_: time.sleep(3600))
listener = socket.create_server(("0.0.0.0", int(sys.argv[1])))
while True:
    try:
        with listener.accept()[0] as connection:
            if connection.recv(4096):
                connection.sendall(b"HTTP/1.0 200 OK\\r\\n\\r\\n")
    except OSError:
        pass
"""


@dataclass(frozen=True)
class Lookup:
    """A service, and the hosts that the caller's lookup returns for it."""

    service: str
    hosts: Sequence[str]


ALL_THREE = Lookup("web", ["a", "b", "c"])
OTHER_TWO = Lookup("web", ["b", "c"])
NO_INSTANCE = Lookup("web", [])
PRIMARY = Lookup("db", ["a"])
STANDBY = Lookup("db", ["b"])


class Testbed:
    """A sandbox in which both services are running."""

    def __init__(self, cluster: Any, phase: float) -> None:
        self.cluster = cluster
        # From 0 to 1. Each run has another, so that faults fall at different times between two checks.
        self.phase = phase
        self.caller, self.victim, b, c, self.other = cluster.hosts
        self.victim_server = start_instance(self.victim, "web")
        start_instance(b, "web")
        start_instance(c, "web")
        self.primary = start_instance(self.victim, "db")
        start_instance(b, "db", "--priority=1")
        for lookup in ALL_THREE, PRIMARY:
            self.caller.wait_for(lookup.service, on=lookup.hosts)

    def time_until(self, *lookups: Lookup, after: Callable[[], object]) -> list[float]:
        """Returns the seconds from the start of `after` until the caller gets each of these results."""
        start = time.monotonic()
        after()

        def wait(lookup: Lookup) -> float:
            self.caller.wait_for(lookup.service, on=lookup.hosts, timeout=TIMEOUT_S)
            return time.monotonic() - start

        with ThreadPoolExecutor(len(lookups)) as pool:
            return list(pool.map(wait, lookups))

    def share_changed(self, *, after: Callable[[], object]) -> list[float]:
        """Returns the share of lookups of `web` that lack an instance, during `after` and until `WATCH_S` are over."""
        end = time.monotonic() + WATCH_S
        changed = []
        with ThreadPoolExecutor(1) as pool:
            fault = pool.submit(after)
            while time.monotonic() < end:
                changed.append(len(self.caller.client.resolve("web")) != len(ALL_THREE.hosts))
                time.sleep(WATCH_INTERVAL_S)
            fault.result()
        return [sum(changed) / len(changed)]


def start_instance(host: Any, service: str, *flags: str) -> Any:
    """Starts a server under `shoal run`, with an HTTP check."""
    port = PORTS[service]
    check = [
        f"--check-http=http://127.0.0.1:{port}/",
        f"--interval={CHECK_INTERVAL_S}s",
        f"--timeout={CHECK_TIMEOUT_S}s",
    ]
    return host.run("shoal", "run", service, f"--port={port}", *check, *flags, "--", PYTHON, "-S", "-c", SERVER, port)


def format_seconds(seconds: Sequence[float]) -> str:
    """The median and the range."""
    digits = 2 if median(seconds) < 0.1 else 1
    return f"{median(seconds):.{digits}f} s ({min(seconds):.{digits}f} to {max(seconds):.{digits}f})"


def format_changed(shares: Sequence[float]) -> str:
    """Says that no lookup changed, or else gives the range of the share that did."""
    if not any(shares):
        return "no change"
    return f"no fixed time; it was missing from {min(shares) * 100:.0f} to {max(shares) * 100:.0f} % of lookups"


@dataclass(frozen=True)
class Scenario:
    """Rows of the table, as pairs of the fault and what callers get, and a function that measures a value for each."""

    rows: Sequence[tuple[str, str]]
    measure: Callable[[Testbed], list[float]]
    format: Callable[[Sequence[float]], str] = format_seconds


def failover_rows(fault: str) -> list[tuple[str, str]]:
    """The rows for `OTHER_TWO` and `STANDBY`."""
    return [(fault, "the other two instances"), ("", "the standby instead of the primary")]


def exit_without_agent(testbed: Testbed) -> list[float]:
    """Lets the primary exit between two port checks."""
    testbed.victim.kill_agent()
    time.sleep(SETTLE_S + testbed.phase * PORT_CHECK_INTERVAL_S)
    return testbed.time_until(STANDBY, after=lambda: testbed.primary.send_signal(EXIT))


def exit_without_holder(testbed: Testbed, *flags: str) -> list[float]:
    """Kills one of three servers that `shoal register` has registered."""
    hosts = testbed.cluster.hosts[1:4]
    servers = [host.run(PYTHON, "-S", "-c", SERVER, PORTS["bare"]) for host in hosts]
    for host in hosts:
        host.run("shoal", "register", "bare", f"--port={PORTS['bare']}", *flags)
    testbed.caller.wait_for("bare", on=ALL_THREE.hosts)
    time.sleep(SETTLE_S + testbed.phase)
    return testbed.time_until(Lookup("bare", OTHER_TWO.hosts), after=lambda: servers[0].send_signal(EXIT))


def partition_and_heal(testbed: Testbed) -> list[float]:
    """Separates two hosts from the other three for `PARTITION_S`."""
    cluster = testbed.cluster
    split = testbed.time_until(OTHER_TWO, STANDBY, after=lambda: cluster.partition([testbed.victim, testbed.other]))
    time.sleep(max(PARTITION_S - max(split), 0))
    return [*split, max(testbed.time_until(ALL_THREE, PRIMARY, after=cluster.heal))]


SCENARIOS = [
    Scenario(
        [("A server exits under `shoal run`", "the other two instances")],
        lambda bed: bed.time_until(OTHER_TWO, after=lambda: bed.victim_server.send_signal(EXIT)),
    ),
    Scenario(
        [("A server exits without `shoal run`, with a default check", "the other two instances")],
        lambda bed: exit_without_holder(bed, f"--check-http=http://127.0.0.1:{PORTS['bare']}/"),
    ),
    Scenario([("A server exits without `shoal run`, with no check", "the other two instances")], exit_without_holder),
    Scenario(
        [("A server hangs, and its check times out", "the other two instances")],
        lambda bed: bed.time_until(OTHER_TWO, after=lambda: bed.victim_server.send_signal(HANG)),
    ),
    Scenario(
        failover_rows("A host loses power"),
        lambda bed: bed.time_until(OTHER_TWO, STANDBY, after=bed.victim.power_off),
    ),
    Scenario(
        failover_rows("A host is frozen"),
        lambda bed: bed.time_until(OTHER_TWO, STANDBY, after=bed.victim.freeze),
    ),
    Scenario(
        failover_rows("A host is hung"),
        lambda bed: bed.time_until(OTHER_TWO, STANDBY, after=bed.victim.hang),
    ),
    Scenario(
        [("An agent restarts", "all three instances")],
        lambda bed: bed.share_changed(after=bed.victim.restart_agent),
        format_changed,
    ),
    Scenario(
        [("An agent crashes", "the other two instances, and still the primary")],
        lambda bed: bed.time_until(OTHER_TWO, PRIMARY, after=bed.victim.kill_agent)[:1],
    ),
    Scenario([("A primary exits while its agent is down", "the standby instead of the primary")], exit_without_agent),
    Scenario(
        [
            *failover_rows("A partition cuts off two hosts"),
            ("The partition heals", "all three instances, and the primary"),
        ],
        partition_and_heal,
    ),
    Scenario(
        [("The caller's own host is cut off", "the same instances at first, then none")],
        lambda bed: bed.time_until(NO_INSTANCE, after=lambda: bed.cluster.partition([bed.caller])),
    ),
    Scenario(
        [("The link from the caller to one host is cut", "all three, even the unreachable one")],
        lambda bed: bed.share_changed(after=lambda: bed.cluster.cut(bed.caller, bed.victim)),
        format_changed,
    ),
    Scenario(
        [("A host loses 30 % of its packets", "the lossy instance too, on and off")],
        lambda bed: bed.share_changed(after=lambda: bed.victim.lose(0.3)),
        format_changed,
    ),
]


class Benchmark:
    """Runs the scenarios, each in a sandbox of its own."""

    def __init__(self, sandbox: Sandbox) -> None:
        self._user = User(sandbox, ORDINARY_UID)
        # `start_cluster` rewrites a launcher script, so two calls must not overlap.
        self._starting = Lock()

    def measure(self, scenario: Scenario, phase: float) -> list[float]:
        """Runs a scenario once."""
        with self._start(phase) as testbed:
            time.sleep(SETTLE_S + phase * CHECK_INTERVAL_S)
            return scenario.measure(testbed)

    @contextmanager
    def _start(self, phase: float) -> Iterator[Testbed]:
        with self._starting:
            cluster = self._user.start_cluster(*HOSTS, profile="lan")
        with cluster:
            yield Testbed(cluster, phase)


def main() -> None:
    """Prints the table, and each row's runs on standard error. It does not judge them."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("shoal", type=Path, help="an optimised binary")
    parser.add_argument("--runs", type=int, default=5, help="runs of each fault (default: 5)")
    parser.add_argument("--jobs", type=int, default=8, help="sandboxes that run at once (default: 8)")
    options = parser.parse_args()
    if options.runs < 1 or options.jobs < 1:
        parser.error("expected at least one run and one job")
    phases = [run / options.runs for run in range(options.runs)]
    table = ["| fault | what callers get | after how long |", "|---|---|---|"]
    with Sandbox(options.shoal) as sandbox, ThreadPoolExecutor(options.jobs) as pool:
        benchmark = Benchmark(sandbox)
        pending = [[pool.submit(benchmark.measure, scenario, phase) for phase in phases] for scenario in SCENARIOS]
        for scenario, runs in zip(SCENARIOS, pending, strict=True):
            values_by_row = zip(*(run.result() for run in runs), strict=True)
            for (fault, result), values in zip(scenario.rows, values_by_row, strict=True):
                print(f"{fault or 'the same'}, {result}:", *(f"{value:.3f}" for value in values), file=sys.stderr)
                table.append(f"| {fault} | {result} | {scenario.format(values)} |".replace("|  |", "| |"))
    print("\n".join(table))


if __name__ == "__main__":
    main()
