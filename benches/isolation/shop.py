#!/usr/bin/env python3
"""Times `shoal sandbox FILE` from the command to a healthy example shop, and with ten times as many hosts."""

import argparse
import os
import shutil
import subprocess
import tempfile
import time
from pathlib import Path
from statistics import median

SHOP = Path(__file__).resolve().parents[2] / "examples/shop"
REPLICAS = '["a", "b"]'


def start_s(shoal: Path, file: Path) -> float:
    """The time until the sandbox has printed its line."""
    command = [str(shoal), "sandbox", str(file), "--format=json"]
    environment = os.environ | {"PATH": f"{shoal.parent}:{os.environ['PATH']}"}
    began = time.monotonic()
    with subprocess.Popen(
        command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, env=environment
    ) as sandbox:
        if sandbox.stdout is None or not sandbox.stdout.readline():
            raise SystemExit(f"{file} did not start: run it with `shoal sandbox` to see why")
        return time.monotonic() - began


def main() -> None:
    """Alternates between the two sizes, so that the machine's load affects both."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("shoal", type=Path, help="the program, which must be named shoal")
    parser.add_argument("--runs", type=int, default=5)
    args = parser.parse_args()
    with tempfile.TemporaryDirectory() as directory:
        shop = Path(shutil.copytree(SHOP, Path(directory) / "shop"))
        files = {3: shop / "sandbox.toml", 30: shop / "large.toml"}
        files[30].write_text(files[3].read_text().replace(REPLICAS, str([f"r{number}" for number in range(29)])))
        runs = [{hosts: start_s(args.shoal.resolve(), file) for hosts, file in files.items()} for _ in range(args.runs)]
    for hosts in files:
        times = [run[hosts] for run in runs]
        print(f"{hosts} hosts: {median(times):.1f} s ({min(times):.1f} to {max(times):.1f})")


if __name__ == "__main__":
    main()
