"""Prints the values that differ between two releases or programs under the same seeded faults.

`sequences.py` draws the events, and `replay.py` records one program's values. `tests/releases/README.md` has the rules.
"""

from __future__ import annotations

import argparse
import json
import re
import subprocess
import sys
import time
import tomllib
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import cache
from pathlib import Path
from typing import Any, NamedTuple

from system.harness import ROOT, programs

from .observations import Observations
from .sequences import sequence

SEEDS = [1, 2, 3]
CONCURRENT_RUNS = 3
ABSENT = "(absent)"

# A `reason`, and regular expressions for fields of a `Difference`.
Rule = dict[str, str]


class Difference(NamedTuple):
    """A value that differs after an event."""

    after: str
    what: str
    was: str
    now: str


def value_differences(path: str, old: Any, new: Any) -> Iterator[tuple[str, str, str]]:
    """Each differing path with both values. New fields are allowed, but new elements of a list are not."""
    if isinstance(old, dict) and isinstance(new, dict):
        for key in sorted(old.keys() | {key for key in new if key.startswith("[")}):
            yield from value_differences(f"{path} {key}".lstrip(), old.get(key, ABSENT), new.get(key, ABSENT))
    elif old != new or isinstance(old, bool) != isinstance(new, bool):
        yield path, old if isinstance(old, str) else json.dumps(old), new if isinstance(new, str) else json.dumps(new)


@cache
def record(program: Path, seed: int) -> list[Observations]:
    """Replays a sequence in another process, because a process can have only one sandbox."""
    command = [sys.executable, "-m", f"{__package__}.replay", str(program), str(seed)]
    done = subprocess.run(command, cwd=ROOT / "tests", capture_output=True, text=True)
    assert done.returncode == 0, f"{program}, seed {seed}:\n{done.stderr}"
    return list(json.loads(done.stdout))


def find_program(name: str) -> Path:
    """Unpacks a release. Any other name is a path."""
    if name in ["newest", *programs.releases()]:
        return programs.release(name)
    if not Path(name).is_file():
        raise argparse.ArgumentTypeError(f"{name}: expected a release or the path of a program")
    return Path(name).resolve()


def compare(old: Path, new: Path, seeds: list[int]) -> dict[Difference, str]:
    """Each difference with the place where it first occurred."""
    started = time.monotonic()
    differences: dict[Difference, str] = {}
    count = 0
    with ThreadPoolExecutor(CONCURRENT_RUNS) as pool:
        runs = {seed: [pool.submit(record, program, seed) for program in (old, new)] for seed in seeds}
        for seed, (old_run, new_run) in runs.items():
            steps = zip(sequence(seed), old_run.result(), new_run.result(), strict=True)
            for step, (event, old_values, new_values) in enumerate(steps):
                count += len(old_values)
                for found in value_differences("", old_values, new_values):
                    differences.setdefault(Difference(str(event), *found), f"seed {seed} step {step}")
    print(f"{old} to {new}: {count} results, {len(differences)} differences, {time.monotonic() - started:.0f} s")
    return differences


def read_rules(name: str) -> list[Rule]:
    """The lines of a list of differences in tests/releases."""
    path = ROOT / "tests/releases" / name
    rules: list[Rule] = tomllib.loads(path.read_text()).get("differences", [])
    for rule in rules:
        is_valid = rule.get("reason") and rule.get("what") and rule.keys() <= {"reason", *Difference._fields}
        assert is_valid, f"{path}: {rule}: expected `what` and `reason`, and optionally `after`, `was` and `now`"
    return rules


def matches(rule: Rule, difference: Difference) -> bool:
    """Whether each of the rule's patterns matches its whole field."""
    return all(re.fullmatch(rule.get(key, ".*"), value, re.DOTALL) for key, value in difference._asdict().items())


def unmatched_rules(rules: list[Rule], differences: dict[Difference, str]) -> list[str]:
    """A complaint for each rule that matches nothing."""
    return [f"MATCHES NOTHING: {rule}" for rule in rules if not any(matches(rule, found) for found in differences)]


def unlisted_differences(rules: list[Rule], differences: dict[Difference, str]) -> list[str]:
    """A complaint for each difference without a rule. A difference that outlasts its event is reported once."""
    complaints: dict[tuple[str, ...], str] = {}
    for found, place in differences.items():
        if not any(matches(rule, found) for rule in rules):
            text = f"DIFFERS: {place}, after {found.after}: {found.what}: was {found.was!r}, now {found.now!r}"
            complaints.setdefault((found.what, found.was, found.now), text)
    return list(complaints.values())


def main() -> None:
    """Exits with status 1 if a difference is not accepted."""
    parser = argparse.ArgumentParser(description=__doc__)
    mode = parser.add_mutually_exclusive_group(required=True)
    mode.add_argument("program", nargs="?", type=find_program, help="a path or a release")
    mode.add_argument("--events", action="store_true", help="print the sequences")
    parser.add_argument("--old", type=find_program, help="use this instead of the newest release, and accept nothing")
    parser.add_argument("--seeds", type=int, nargs="+", default=SEEDS)
    options = parser.parse_args()
    if options.events:
        for seed in options.seeds:
            for step, event in enumerate(sequence(seed)):
                print(f"seed {seed} step {step}: {event} {event.data or ''}")
        return
    rules = [] if options.old else read_rules("accepted.toml")
    differences = compare(options.old or programs.release("newest"), options.program, options.seeds)
    if complaints := unlisted_differences(rules, differences):
        sys.exit("\n".join(complaints))


if __name__ == "__main__":
    main()
