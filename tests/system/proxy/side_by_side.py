"""Runs the cases of a file at the same time, because they mostly wait. Each is still reported as a test of its own."""

from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager

import pytest

from system.harness import Sandbox

from .cluster import Cluster, switched_network

Case = Callable[[Cluster], None]


@contextmanager
def started_cases(sandbox: Sandbox, request: pytest.FixtureRequest) -> Iterator[dict[Case, Future[None]]]:
    """Gives a cluster and a thread to each parameter `case` that pytest has selected in the requesting file."""
    tests = [item for item in request.session.items if isinstance(item, pytest.Function) and item.path == request.path]
    cases: list[Case] = [test.callspec.params["case"] for test in tests]  # type: ignore[misc]
    network = switched_network(sandbox)
    # One after another, so that no case is timed while dozens of agents start.
    clusters = [Cluster(network, number) for number in range(1, len(cases) + 1)]
    with ThreadPoolExecutor(len(cases)) as pool:
        yield {case: pool.submit(case, cluster) for case, cluster in zip(cases, clusters, strict=True)}
