"""The cluster of most tests."""

import pytest

from system.harness import Sandbox

from .cluster import Cluster


@pytest.fixture
def cluster(sandbox: Sandbox) -> Cluster:
    """The hosts `app`, `a` and `b`, without services."""
    return Cluster(sandbox)
