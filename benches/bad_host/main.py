#!/usr/bin/env python3
"""Measures what one bad host costs each kind of caller.

Each fault and run gets a new isolated sandbox with the profile `lan`. All callers run concurrently on one host, and one
of three instances fails while they send requests. The calm part measures how they spread requests without a fault.
It needs root for the system tests' harness.
"""

import argparse
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from itertools import product
from pathlib import Path
from statistics import median
from typing import Any

sys.path.append(str(Path(__file__).resolve().parents[2] / "tests"))

from callers import CALLERS, CallerPrograms, RequestResult, Row
from servers import SERVICE, start_instance

from system.harness import PATIENCE_S, ROOT, Sandbox, poll, programs
from system.isolation.users import User, run_on

INTERVAL_MS = 100
# Callers open the connections that they keep during this time.
FAULT_AFTER_S = 2
SLOW_S = 1
TRY_TIMEOUT_MS = 500
# A connection and a request take two round trips, so these callers allow for them.
SLOW_LINK, SLOW_LINK_TRY_TIMEOUT_MS = "800 ms link", 2500
# The caller's zone has only the instance that fails.
SECOND_ZONE = "power cut, second zone"
WEIGHTS = {"a": 1, "b": 3, "c": 6}
STANDBY_REQUESTS = 1000
FAULT_ROWS: list[Row] = list(product(CALLERS, ("new", "kept")))
# DNS chooses an instance only when it connects.
CALM_ROWS: list[Row] = [(name, "new" if name == "DNS" else "kept") for name in CALLERS]


@dataclass(frozen=True)
class Testbed:
    """A sandbox with the callers' host, and the host that a fault affects."""

    cluster: Any
    caller: Any
    victim: Any
    victim_server: Any
    try_timeout_ms: int


def deploy(testbed: Testbed) -> None:
    """Drains the instance, stops it, and starts a new one on the same port."""
    testbed.victim_server.terminate()
    testbed.victim_server.wait(PATIENCE_S)
    start_instance(testbed.victim)
    testbed.caller.wait_for(SERVICE, on=testbed.cluster.hosts[1:])


FAULTS: dict[str, Callable[[Testbed], None]] = {
    "power cut": lambda testbed: testbed.victim.power_off(),
    "hang": lambda testbed: testbed.victim.hang(),
    "cut from the caller": lambda testbed: testbed.cluster.cut(testbed.caller, testbed.victim),
    "30 % loss": lambda testbed: testbed.victim.lose(0.3),
    "deployment": deploy,
    SLOW_LINK: lambda testbed: testbed.caller.slow(0.8),
    SECOND_ZONE: lambda testbed: testbed.victim.power_off(),
}


class Benchmark:
    """Runs the scenarios, each in a sandbox of its own."""

    def __init__(self, sandbox: Sandbox, rust_caller: Path) -> None:
        # The HAProxy example changes its user and its root directory.
        self._user = User(sandbox, 0)
        self._programs = CallerPrograms(sandbox, rust_caller)

    def measure_fault(self, fault: str, seconds: int) -> dict[Row, list[RequestResult]]:
        """Sends requests at a fixed rate, and injects the fault after `FAULT_AFTER_S`."""
        hosts, returned = (["a:x", "b:y"], "a") if fault == SECOND_ZONE else (["a", "b", "c"], "abc")
        try_timeout_ms = SLOW_LINK_TRY_TIMEOUT_MS if fault == SLOW_LINK else TRY_TIMEOUT_MS
        with self._start(dict.fromkeys(hosts, ()), returned, try_timeout_ms=try_timeout_ms) as testbed:

            def inject() -> None:
                time.sleep(FAULT_AFTER_S)
                FAULTS[fault](testbed)

            return self._send(testbed, FAULT_ROWS, seconds * 1000 // INTERVAL_MS, INTERVAL_MS, inject)

    def measure_executions(self) -> dict[Row, int]:
        """Counts how often one request runs if every instance executes it, and then drops the connection."""
        log, counts = self._user.home / "dropped.log", {}
        with self._start(dict.fromkeys("abc", ()), "abc", drop_log=log) as testbed:
            for row in FAULT_ROWS:
                log.write_text("")
                self._send(testbed, [row], 1, 0)
                counts[row] = log.read_text().count('"GET / ')
        return counts

    def measure_weights(self, count: int) -> dict[Row, list[RequestResult]]:
        """Sends requests to instances with `WEIGHTS`."""
        flags = {host: [f"--weight={weight}"] for host, weight in WEIGHTS.items()}
        with self._start(flags, returned=WEIGHTS) as testbed:
            return self._send(testbed, CALM_ROWS, count, 0)

    def measure_standby(self, count: int) -> dict[Row, list[RequestResult]]:
        """Sends requests to a single writer. Its standby would serve them, but is critical, as a database's is."""
        flags = {"primary": ["--single-writer"], "standby": ["--single-writer", "--status=critical"]}
        with self._start(flags, returned=["primary"]) as testbed:
            return self._send(testbed, CALM_ROWS, count, 0)

    @contextmanager
    def _start(
        self,
        flags: Mapping[str, Sequence[str]],
        returned: Iterable[str],
        drop_log: Path | None = None,
        try_timeout_ms: int = TRY_TIMEOUT_MS,
    ) -> Iterator[Testbed]:
        """Starts an instance on each `HOST[:ZONE]` in `flags`, and waits until lookups return those in `returned`."""
        # Lookups assume that each zone's traffic is proportional to its hosts, so the other zone gets an idle one.
        first, *last = ["caller:x", "idle:y"] if any(":" in name for name in flags) else ["caller"]
        with self._user.start_cluster(first, *flags, *last, profile="lan") as cluster:
            try:
                caller, *hosts = cluster.hosts[: len(flags) + 1]
                pairs = zip(hosts, flags.values(), strict=True)
                servers = [start_instance(host, *options, drop_log=drop_log) for host, options in pairs]
                caller.wait_for(SERVICE, on=list(returned))
                listing = ("shoal", "services", SERVICE)
                poll("the caller knows all instances", lambda: all(h.ip in run_on(caller, *listing) for h in hosts))
                yield Testbed(cluster, caller, hosts[0], servers[0], try_timeout_ms)
            except Exception as error:
                error.add_note("\n".join(f"== {title}\n{log[-1000:]}" for title, log in cluster.logs().items() if log))
                raise

    def _send(
        self,
        testbed: Testbed,
        rows: list[Row],
        count: int,
        interval_ms: int,
        meanwhile: Callable[[], None] | None = None,
    ) -> dict[Row, list[RequestResult]]:
        limits = count, interval_ms, testbed.try_timeout_ms
        callers = {row: self._programs.start(testbed.caller, row, *limits) for row in rows}
        for caller in callers.values():
            caller.wait_until_ready()
        for caller in callers.values():
            caller.begin()
        # A caller would block on a full pipe if its output were read after that of another.
        with ThreadPoolExecutor(len(rows)) as readers:
            results = {row: readers.submit(caller.results) for row, caller in callers.items()}
            if meanwhile:
                meanwhile()
        return {row: result.result() for row, result in results.items()}


def count_failed(results: list[RequestResult]) -> int:
    """The number of requests without a successful response in time."""
    return sum(result.host is None for result in results)


def count_slow(results: list[RequestResult]) -> int:
    """The number of requests that succeeded after more than `SLOW_S`."""
    return sum(result.host is not None and result.seconds > SLOW_S for result in results)


def print_table(labels: Sequence[str], columns: Sequence[str], rows: Iterable[Sequence[str]]) -> None:
    """Prints Markdown, in which `columns` are aligned to the right."""
    print(f"| {' | '.join([*labels, *columns])} |\n|{'---|' * len(labels)}{'---:|' * len(columns)}")
    for row in rows:
        print(f"| {' | '.join(row)} |")
    print(flush=True)


def report_faults(benchmark: Benchmark, runs: int, seconds: int) -> None:
    """Prints the medians, and each run's cells on standard error."""
    table = {row: list(row) for row in FAULT_ROWS}
    for fault in FAULTS:
        measured = []
        for run in range(runs):
            measured.append(benchmark.measure_fault(fault, seconds))
            cells = (f"{' '.join(row)} {count_failed(r)} + {count_slow(r)}" for row, r in measured[-1].items())
            print(f"{fault}, run {run + 1}: {', '.join(cells)}", file=sys.stderr)
        for row in FAULT_ROWS:
            failed = median(count_failed(results[row]) for results in measured)
            slow = median(count_slow(results[row]) for results in measured)
            table[row].append(f"{failed:g} + {slow:g}")
    for row, executions in benchmark.measure_executions().items():
        table[row].append(str(executions))
    print(f"Failed + slower than {SLOW_S} s, of {seconds * 1000 // INTERVAL_MS} requests (median, runs: {runs}):\n")
    print_table(["caller", "connections"], [*FAULTS, "executions"], table.values())


def report_calm(benchmark: Benchmark, count: int) -> None:
    """Prints each instance's share of the requests, and the standby's requests."""
    standby_count = min(count, STANDBY_REQUESTS)
    weighted, single_writer = benchmark.measure_weights(count), benchmark.measure_standby(standby_count)
    expected = {host: count * weight / sum(WEIGHTS.values()) for host, weight in WEIGHTS.items()}
    table = []
    for row in CALM_ROWS:
        served = Counter(result.host for result in weighted[row])
        deviation = max(abs(served[host] / expected[host] - 1) for host in WEIGHTS)
        to_standby = sum(result.host == "standby" for result in single_writer[row])
        failed = count_failed(weighted[row] + single_writer[row])
        table.append([row[0], *(f"{served[host]:,}" for host in WEIGHTS), f"{deviation * 100:.1f} %"])
        table[-1] += [str(to_standby), str(failed)]
    print(f"Without a fault, of {count:,} requests to three instances and {standby_count:,} to a single writer:\n")
    weights = [f"weight {weight}" for weight in WEIGHTS.values()]
    print_table(["caller"], [*weights, "largest deviation", "to the standby", "failed"], table)


def main() -> None:
    """Prints the tables. It does not judge them."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("shoal", type=Path, help="an optimised binary")
    parser.add_argument(
        "--rust-caller",
        type=Path,
        default=ROOT / "target/release/examples/bad_host_caller",
        help="the result of `cargo build --release --example bad_host_caller` (default: in target/release/examples)",
    )
    parser.add_argument("--only", choices=["faults", "calm"], help="print only this table")
    parser.add_argument("--runs", type=int, default=3, help="runs of each fault (default: 3)")
    parser.add_argument("--seconds", type=int, default=20, help="duration of a run (default: 20)")
    parser.add_argument("--calm-requests", type=int, default=10_000, help="for each caller (default: 10000)")
    options = parser.parse_args()
    if not options.rust_caller.is_file():
        parser.error(f"{options.rust_caller} does not exist: run `cargo build --release --example bad_host_caller`")
    if options.runs < 1 or options.calm_requests < 1 or options.seconds <= FAULT_AFTER_S:
        parser.error(f"expected at least one run, one request, and more than {FAULT_AFTER_S} seconds")
    rust_caller = options.rust_caller.resolve()
    programs.debian("haproxy", "nginx:nginx-light", "socat", "go:golang-go")
    with Sandbox(options.shoal) as sandbox:
        benchmark = Benchmark(sandbox, rust_caller)
        if options.only != "calm":
            report_faults(benchmark, options.runs, options.seconds)
        if options.only != "faults":
            report_calm(benchmark, options.calm_requests)


if __name__ == "__main__":
    main()
