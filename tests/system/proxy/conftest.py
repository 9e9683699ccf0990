"""The clusters of the tests."""

from collections.abc import Iterator
from concurrent.futures import Future

import pytest

from system.harness import Sandbox

from .cluster import Cluster, switched_network
from .side_by_side import Case, started_cases


@pytest.fixture
def cluster(sandbox: Sandbox) -> Cluster:
    """The hosts `app`, `a` and `b`, without services."""
    return Cluster(switched_network(sandbox))


@pytest.fixture(scope="module")
def outcomes(module_sandbox: Sandbox, request: pytest.FixtureRequest) -> Iterator[dict[Case, Future[None]]]:
    """The running cases of a file whose only test has the parameter `case`."""
    with started_cases(module_sandbox, request) as started:
        yield started
