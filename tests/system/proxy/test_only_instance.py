"""A connection to an only instance ends if it can never work again, and only then."""

import time

import pytest

from .callers import Connection, hold_open, wait_for_resets
from .cluster import ThreeStates

# A probe or a segment that was sent just before the fault can be the first without an acknowledgement.
SLACK_S = 0.5


def assert_forgotten_connections_are_reset(cluster, patience_s):
    a = cluster.a
    service = cluster.service("only", a)
    proxy = service.proxy(f"--patience={patience_s}s")
    states = ThreeStates(proxy, a, service.port)

    began = time.monotonic()
    with cluster.forgotten_connections(service.port):
        states.send()
        newer = proxy.connect_to(a)
        times = wait_for_resets(states.all, began, 60 + 2 * patience_s)

    assert min(times.values()) > 15 + patience_s - SLACK_S
    assert newer.ask() == a.name


def assert_survives_like_a_direct_connection(cluster, fault, duration_s):
    """One pair of connections stays idle, one sends when the fault begins, and one just before it ends."""
    a = cluster.a
    service = cluster.service("only", a)
    proxy = service.proxy()
    pairs = {
        when: {"direct": Connection(cluster.app.host, a.address, service.port), "proxied": proxy.connect_to(a)}
        for when in ("never", "early", "late")
    }
    connections = {f"{side}, {when}": each for when, pair in pairs.items() for side, each in pair.items()}

    with fault():
        for when, wait_s in ("early", duration_s - 3), ("late", 3):
            for connection in pairs[when].values():
                connection.send(when)
            hold_open(connections, wait_s)

    for when in ("early", "late"):
        assert [connection.receive(when) for connection in pairs[when].values()] == [a.name] * 2
    assert {connection.ask() for connection in connections.values()} == {a.name}
    assert proxy.failovers() == []


def connections_that_a_firewall_has_forgotten_are_reset(cluster):
    assert_forgotten_connections_are_reset(cluster, 0)


def patience_delays_the_reset_of_forgotten_connections(cluster):
    assert_forgotten_connections_are_reset(cluster, 10)


def patience_of_more_than_256_probes_ends_too(cluster):
    assert_forgotten_connections_are_reset(cluster, 270)


def connections_survive_28_seconds_without_the_callers_link(cluster):
    assert_survives_like_a_direct_connection(cluster, cluster.app.link_down, 28)


def connections_survive_three_minutes_without_the_callers_link(cluster):
    assert_survives_like_a_direct_connection(cluster, cluster.app.link_down, 200)


# The kernel retransmits after about 13, 26 and 52 s. A server that returns in between accepts new connections while
# the old ones are still silent.
def connections_survive_a_cut_that_heals_between_two_retransmissions(cluster):
    assert_survives_like_a_direct_connection(cluster, cluster.cut_link, 18)


def connections_survive_a_cut_that_heals_long_before_the_next_retransmission(cluster):
    assert_survives_like_a_direct_connection(cluster, cluster.a.cut_off, 30)


def connections_survive_a_cut_of_three_minutes(cluster):
    assert_survives_like_a_direct_connection(cluster, cluster.a.cut_off, 200)


def release(case):
    return pytest.param(case, marks=pytest.mark.release)


@pytest.mark.parametrize(
    "case",
    [
        connections_that_a_firewall_has_forgotten_are_reset,
        patience_delays_the_reset_of_forgotten_connections,
        connections_survive_28_seconds_without_the_callers_link,
        connections_survive_a_cut_that_heals_between_two_retransmissions,
        release(connections_survive_a_cut_that_heals_long_before_the_next_retransmission),
        release(connections_survive_three_minutes_without_the_callers_link),
        release(connections_survive_a_cut_of_three_minutes),
        release(patience_of_more_than_256_probes_ends_too),
    ],
)
def test_only_instance(outcomes, case):
    outcomes[case].result()
