"""Real clients of xDS: `main.py PATH-OF-SHOAL [ROUNDS]`. `.ci/clients/xds` installs what they need."""

from __future__ import annotations

import asyncio
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

import definitions
import envoy_proxy
import grpc_client
from agents import Failure
from services import Cluster

# Enough for the median. The 99th percentile needs more.
ROUNDS = 20


def main() -> None:
    """Runs all tests on one pair of agents."""
    program, *rounds = sys.argv[1:]
    with tempfile.TemporaryDirectory() as name:
        work = Path(name)
        cluster = Cluster(work, Path(program).resolve())
        tests: list[Callable[[], str]] = [
            lambda: definitions.test(cluster),
            lambda: grpc_client.test_changes(cluster),
            lambda: grpc_client.test_selection(cluster),
            lambda: grpc_client.test_delay(cluster, int(rounds[0]) if rounds else ROUNDS),
            lambda: asyncio.run(grpc_client.test_calls_in_flight(cluster)),
            lambda: envoy_proxy.test(cluster, work),
            lambda: envoy_proxy.test_example(cluster, work),
        ]
        try:
            grpc_client.configure(cluster, work)
            for test in tests:
                began = time.monotonic()
                print(f"clients/xds: {test()} ({time.monotonic() - began:.0f} s)", flush=True)
            cluster.expect_no_rejection()
            print(f"clients/xds: {grpc_client.test_without_cluster(cluster)}")
        except Failure as failure:
            sys.exit(f"clients/xds: {failure}\n{cluster.near.last_words()}")
        finally:
            cluster.end()


if __name__ == "__main__":
    main()
