#!/usr/bin/env python3
"""Measures what callers get from Shoal and from Consul under the same faults. Needs root.

Seven hosts each run an agent and one instance; the services have four, two and one instances. Three hosts are also
Consul's servers. Every host looks up every service over HTTP and DNS, which makes 42 callers. A seed chooses the order
of the faults, their victims and their durations. The results are seconds, summed over all callers:

  empty  no instance was returned, although one had been usable for 5 s
  stale  a returned instance had been stopped, frozen, failing, drained, deregistered or unreachable for 3 s
  alone  the same, but the service had no usable instance, so no result could have helped the caller
  error  the local agent was running, but returned an error or did not respond within 2 s
"""

from __future__ import annotations

import argparse
import json
import subprocess
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from statistics import mean

sys.path.append(str(Path(__file__).resolve().parents[2] / "tests"))

from callers import COLUMNS
from faults import BY_NAME, MEASURED
from hosts import Product

from system.harness import ROOT, isolate

# Caller-seconds by fault and column.
Trial = dict[str, dict[str, float]]


def run_trial(product: Product, work: Path, faults: list[str], seed: int) -> Trial:
    """Runs one cluster in namespaces of its own."""
    directory = work / f"{product.name}-{seed}"
    directory.mkdir(parents=True)
    python = ["env", f"PYTHONPATH={ROOT}/tests", sys.executable, "-B"]
    arguments = [Path(__file__).with_name("trial.py"), product.name, product.binary, directory, seed, *faults]
    trial: Trial = json.loads(subprocess.check_output([*python, *map(str, arguments)]))
    totals = ", ".join(f"{column} {total(trial, column):.0f}" for column in COLUMNS)
    print(f"{product.name}, seed {seed}: {totals}", file=sys.stderr)
    return trial


def total(trial: Trial, column: str) -> float:
    """The sum over all faults."""
    return sum(row[column] for row in trial.values())


def print_table(results: dict[str, list[Trial]], faults: list[str]) -> None:
    """Prints the means over the seeds as Markdown."""
    columns = [(product, column) for product in results for column in COLUMNS]
    rows = [["fault", *(f"{product.title()}: {column}" for product, column in columns)]]
    rows.append(["---", *("---:" for _ in columns)])
    for fault in faults:
        means = (mean(trial[fault][column] for trial in results[product]) for product, column in columns)
        rows.append([str(BY_NAME[fault].__doc__), *(f"{seconds:.1f}" for seconds in means)])
    totals = [[total(trial, column) for trial in results[product]] for product, column in columns]
    rows.append(["all faults (range)", *(f"{mean(each):.0f} ({min(each):.0f} to {max(each):.0f})" for each in totals)])
    for row in rows:
        print("|", " | ".join(row), "|")


def main() -> None:
    """Measures one product after the other."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("shoal", type=Path, help="Shoal's binary")
    parser.add_argument("consul", type=Path, nargs="?", help="Consul's binary")
    parser.add_argument("--seeds", type=int, nargs="+", default=range(1, 7))
    parser.add_argument("--jobs", type=int, default=1, help="number of clusters that run at once")
    parser.add_argument("--faults", nargs="+", choices=BY_NAME, default=[fault.__name__ for fault in MEASURED])
    parser.add_argument("--keep", type=Path, help="a new directory in which to keep the logs")
    parser.add_argument("--self-test", action="store_true", help="only check that the callers count correctly")
    options = parser.parse_args()
    if options.self_test:
        options.faults = ["calm", "sabotage"]
        options.seeds = [1]
    isolate()
    results = {}
    with tempfile.TemporaryDirectory() as temporary, ThreadPoolExecutor(options.jobs) as pool:
        work = Path(options.keep or temporary).resolve()
        for name, binary in (("shoal", options.shoal), ("consul", options.consul)):
            if binary:
                product = Product(name, binary.resolve(strict=True))
                results[name] = list(pool.map(partial(run_trial, product, work, options.faults), options.seeds))
    print_table(results, options.faults)
    if options.self_test:
        for name, [trial] in results.items():
            if any(trial["calm"].values()) or not all(trial["sabotage"].values()):
                sys.exit(f"storm: {name} counted {trial}: expected only zeros for calm, and no zero for sabotage")


if __name__ == "__main__":
    main()
