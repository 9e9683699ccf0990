"""One host with an agent, which is enough for most cases, and a cluster for faults of other hosts."""

import pytest

from system.harness import Network, Sandbox
from system.proxy.cluster import Cluster, switched_network

from .hosts import AppHost
from .proxies import NamesProxy


@pytest.fixture
def app(network: Network) -> AppHost:
    """The host 10.0.0.1, whose agent runs."""
    return AppHost(network.host("app", 1))


@pytest.fixture
def names(app: AppHost) -> NamesProxy:
    """A running proxy on `app`."""
    return NamesProxy(app).start()


@pytest.fixture
def cluster(sandbox: Sandbox) -> Cluster:
    """The hosts `app`, `a` and `b`, without services."""
    return Cluster(switched_network(sandbox))
