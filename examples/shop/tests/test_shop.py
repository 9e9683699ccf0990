"""The shop under faults. shop.test.mjs has the same tests for Node."""

import time
from pathlib import Path
from urllib.request import urlopen

import pytest


@pytest.fixture
def shop(shoal_sandbox_factory):
    return shoal_sandbox_factory(file=Path(__file__).parents[1] / "sandbox.toml")


def serving_replicas(shop):
    """The replicas that serve 30 requests for the front page."""
    replicas = set()
    for _ in range(30):
        with urlopen(f"http://{shop.forwards['web:8080']}/", timeout=5) as page:
            replicas.add(page.read().decode().split()[-1])
    return replicas


def test_rolling_restart_loses_no_request(shop):
    web, a, b = shop.hosts
    with shop.load() as load:
        for replica in a, b:
            replica.restart()
            web.wait_for("stock", on=[a, b])
    assert load.failures == []


def test_replica_serves_again_after_a_power_cut(shop):
    web, a, b = shop.hosts
    a.power_off()
    web.wait_for("stock", on=[b])
    assert serving_replicas(shop) == {"b"}

    a.power_on()
    web.wait_for("stock", on=[a, b])
    # If the proxy has tried the dead replica, it avoids that replica for 10 s.
    deadline = time.monotonic() + 15
    while "a" not in serving_replicas(shop):
        assert time.monotonic() < deadline, "a gets no requests"


def test_cut_link_to_one_replica_fails_no_request(shop):
    shop.cut("web", "a")
    with shop.load() as load:
        assert serving_replicas(shop) == {"b"}
    assert load.failures == []
