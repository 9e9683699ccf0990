"""Connections leave an instance that gives wrong results, and no other that still responds.

A busy machine can only delay a reset, so the earliest times are asserted.
"""

import time

import pytest

from system.harness import poll

from .callers import hold_open, in_use, wait_for_resets

WAIT_S = 30
SPREAD_S = 10
# By then, a connection that the rule applies to has been reset.
LONGEST_WAIT_S = WAIT_S + SPREAD_S + 3


def pool(proxy, node, size=10):
    return {str(number): proxy.connect_to(node) for number in range(size)}


def checked_service(cluster, *nodes, name="web"):
    service = cluster.service(name)
    for node in nodes:
        service.add(node, "--check-ttl=1h")
    service.wait_for(*nodes)
    return service


def set_check(service, node, status):
    node.agent.put(f"/v1/agent/check/{status}/service:{service.name}")


def assert_moves(proxy, connections, since, replacement, wait_s=WAIT_S):
    times = wait_for_resets(connections, since, wait_s + 60).values()
    assert min(times) > wait_s
    assert max(times) - min(times) > SPREAD_S / 3
    assert proxy.ask() == replacement.name
    proxy.assert_one_failover(rf".*; {replacement.address}:\d+ takes over")


def assert_stays(proxy, connections, node):
    with in_use([connections["0"]], pause_s=1):
        hold_open(connections, LONGEST_WAIT_S)
    assert {connection.ask() for connection in connections.values()} == {node.name}
    assert proxy.failovers() == []


def critical_check_moves_connections(cluster):
    _, a, b = cluster.nodes
    service = checked_service(cluster, a, b)
    proxy = service.proxy()
    sick, healthy = pool(proxy, a), pool(proxy, b)

    began = time.monotonic()
    set_check(service, a, "fail")

    assert_moves(proxy, sick, began, b)
    assert {connection.ask() for connection in healthy.values()} == {b.name}


def patience_lengthens_the_wait_for_a_critical_check(cluster):
    _, a, b = cluster.nodes
    service = checked_service(cluster, a, b)
    proxy = service.proxy("--patience=10s")
    connections = pool(proxy, a)

    began = time.monotonic()
    set_check(service, a, "fail")

    assert_moves(proxy, connections, began, b, WAIT_S + 10)


def lost_tag_moves_connections_whatever_the_patience(cluster):
    _, a, b = cluster.nodes
    service = cluster.service("db")
    service.add(a, "--tag=primary")
    service.add(b, "--tag=replica")
    proxy = service.proxy("--tag=primary", "--patience=10m")
    connections = pool(proxy, a)

    began = time.monotonic()
    service.register(a, "--tag=replica")
    service.register(b, "--tag=primary")

    assert_moves(proxy, connections, began, b)


def drain_of_a_primary_moves_connections_to_its_standby_whatever_the_patience(cluster):
    service = cluster.service_with_standby("db")
    proxy = service.proxy("--patience=10m")
    connections = pool(proxy, cluster.a)

    began = time.monotonic()
    service.drain(cluster.a)

    assert_moves(proxy, connections, began, cluster.b)


def wait_and_spread_begin_only_once_there_is_a_replacement(cluster):
    _, a, b = cluster.nodes
    service = checked_service(cluster, a, b)
    proxy = service.proxy()
    connections = pool(proxy, a)
    for node in (b, a):
        set_check(service, node, "fail")
    service.wait_for()
    hold_open(connections, SPREAD_S + 2)

    began = time.monotonic()
    set_check(service, b, "pass")

    assert_moves(proxy, connections, began, b)


def check_that_recovers_in_time_resets_nothing(cluster):
    _, a, b = cluster.nodes
    service = checked_service(cluster, a, b)
    proxy = service.proxy()
    connections = pool(proxy, a)

    # The two failures add up to more than the wait.
    for status, returned, duration_s in ("fail", [b], 20), ("pass", [a, b], 3), ("fail", [b], 20):
        set_check(service, a, status)
        service.wait_for(*returned)
        hold_open(connections, duration_s)


def critical_only_instance_drain_among_equals_and_deregistration_reset_nothing(cluster):
    _, a, b = cluster.nodes
    only = checked_service(cluster, a, name="only")
    drained, removed = cluster.service("drained", a, b), cluster.service("removed", a, b)
    proxies = {service.name: service.proxy() for service in (only, drained, removed)}
    connections = {name: proxy.connect_to(a) for name, proxy in proxies.items()}

    set_check(only, a, "fail")
    drained.drain(a)
    removed.deregister(a)
    only.wait_for()
    for service in (drained, removed):
        service.wait_for(b)

    hold_open(connections, LONGEST_WAIT_S)
    assert {connection.ask() for connection in connections.values()} == {a.name}


def failing_check_of_the_node_resets_nothing(cluster):
    _, a, b = cluster.nodes
    service = checked_service(cluster, a, b)
    proxy = service.proxy()
    connections = pool(proxy, a)

    a.agent.put("/v1/agent/check/register", {"Name": "disk", "TTL": "1h", "Status": "critical"})
    service.wait_for(b)

    assert_stays(proxy, connections, a)


def crashed_agent_resets_nothing(cluster):
    _, a, b = cluster.nodes
    service = checked_service(cluster, a, b)
    proxy = service.proxy()
    connections = pool(proxy, a)
    cluster.wait_until_probed()

    a.agent.kill()
    service.wait_for(b)

    assert_stays(proxy, connections, a)


def ttl_that_has_expired_during_a_crash_of_the_agent_resets_nothing(cluster):
    _, a, b = cluster.nodes
    service = checked_service(cluster, a, b)
    proxy = service.proxy()
    connections = pool(proxy, a)
    service.register(a, "--check-ttl=4s")
    set_check(service, a, "pass")

    a.agent.kill()
    hold_open(connections, 4)
    a.agent.start()
    cluster.wait_for_members()
    poll("the check is critical", lambda: cluster.app.agent.get("/v1/health/state/critical"))
    service.wait_for(b)

    assert_stays(proxy, connections, a)


@pytest.mark.parametrize(
    "case",
    [
        critical_check_moves_connections,
        patience_lengthens_the_wait_for_a_critical_check,
        lost_tag_moves_connections_whatever_the_patience,
        drain_of_a_primary_moves_connections_to_its_standby_whatever_the_patience,
        wait_and_spread_begin_only_once_there_is_a_replacement,
        check_that_recovers_in_time_resets_nothing,
        critical_only_instance_drain_among_equals_and_deregistration_reset_nothing,
        failing_check_of_the_node_resets_nothing,
        crashed_agent_resets_nothing,
        ttl_that_has_expired_during_a_crash_of_the_agent_resets_nothing,
    ],
)
def test_wrong_results(outcomes, case):
    outcomes[case].result()
