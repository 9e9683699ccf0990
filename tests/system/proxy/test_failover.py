"""Each row of the table in docs/proxy.md. A busy machine can only delay a reset, so the earliest times are asserted."""

import socket
import time
from contextlib import suppress

import pytest

from system.harness import poll

from .callers import hold_open, in_use, wait_for_resets
from .cluster import ARP_QUEUE_S, ThreeStates

# A probe or a segment that was sent just before the fault can be the first without an acknowledgement.
SLACK_S = 0.5
EXCLUDED = r"a, because lookups do not return it, and it has acknowledged nothing for {}s; 10.0.0.3:\d+ takes over"
SILENT = r"a, because it has acknowledged nothing for {}s; 10.0.0.3:\d+ takes over"
HUNG = r"a, because its agent is down and its server hangs; 10.0.0.3:\d+ takes over"


def test_power_cut_resets_only_connections_that_have_a_replacement(cluster):
    a, b = cluster.a, cluster.b
    pair, standby = cluster.service("pair", a, b), cluster.service_with_standby("standby")
    only = cluster.service("only", a)
    proxies = [pair.proxy(), standby.proxy()]
    equal = ThreeStates(proxies[0], a, pair.port)
    primary = ThreeStates(proxies[1], a, standby.port, "primary ")
    alone = ThreeStates(only.proxy(), a, only.port, "only ")
    healthy = proxies[0].connect_to(b)

    with in_use([healthy]):
        began = time.monotonic()
        a.power_off()
        for states in (equal, primary, alone):
            states.send()
        times = wait_for_resets(equal.all | primary.all, began)

    assert min(times.values()) > 3 - SLACK_S
    hold_open(alone.all, 1)
    for proxy in proxies:
        assert proxy.ask() == "b"
        proxy.assert_one_failover(EXCLUDED.format(3))


@pytest.mark.release
def test_power_cut_resets_a_half_closed_connection_and_an_upload_that_the_server_does_not_read(cluster):
    a = cluster.a
    service = cluster.service("pair", a, cluster.b)
    proxy = service.proxy()
    half_closed, upload = proxy.connect_to(a), proxy.connect_to(a)
    for connection in (half_closed, upload):
        connection.send("stall")
    half_closed.socket.shutdown(socket.SHUT_WR)
    upload.socket.setblocking(False)

    def has_zero_window():
        with suppress(BlockingIOError):
            upload.socket.send(bytes(1 << 20))
        return "persist" in cluster.app.sockets_to(service.port)

    poll("the window closes", has_zero_window)
    connections = {"half-closed": half_closed, "upload": upload}
    hold_open(connections, 5)

    began = time.monotonic()
    a.power_off()

    # The kernel doubles the time between window probes, and the proxy waits for three.
    wait_for_resets(connections, began, 120)


@pytest.mark.release
def test_cut_link_resets_after_15_seconds_although_lookups_do_not_change(cluster):
    a, b = cluster.a, cluster.b
    pair, standby = cluster.service("pair", a, b), cluster.service_with_standby("standby")
    proxy, patient_proxy, standby_proxy = pair.proxy(), pair.proxy("--patience=10s"), standby.proxy()
    usual, patient = ThreeStates(proxy, a, pair.port), ThreeStates(patient_proxy, a, pair.port, "patient ")
    # Lookups keep returning the primary, so its standby is no replacement.
    primary = ThreeStates(standby_proxy, a, standby.port, "primary ")

    began = time.monotonic()
    with cluster.cut_link():
        for states in (usual, patient, primary):
            states.send()
        times = wait_for_resets(usual.all | patient.all, began, 90)
        assert pair.returned() == {"a", "b"}
        assert proxy.ask() == "b"
        hold_open(primary.all, 1)

    assert min(times[name] for name in usual.all) > 15 - SLACK_S
    assert min(times[name] for name in patient.all) > 25 - SLACK_S
    proxy.assert_one_failover(SILENT.format(15))
    patient_proxy.assert_one_failover(SILENT.format(25))
    primary.assert_usable(a)


@pytest.mark.release
def test_connections_that_a_firewall_has_forgotten_are_reset_although_their_server_accepts_new_ones(cluster):
    a = cluster.a
    service = cluster.service("pair", a, cluster.b)
    proxy = service.proxy()
    states = ThreeStates(proxy, a, service.port)

    began = time.monotonic()
    with cluster.forgotten_connections(service.port):
        states.send()
        times = wait_for_resets(states.all, began, 90)

    assert min(times.values()) > 15 - SLACK_S
    proxy.assert_one_failover(SILENT.format(15))


@pytest.mark.release
def test_hung_host_resets_connections_that_have_a_replacement(cluster):
    a, b = cluster.a, cluster.b
    pair, standby = cluster.service("pair", a, b), cluster.service_with_standby("standby")
    only = cluster.service("only", a)
    proxies = [pair.proxy(), standby.proxy(), pair.proxy("--patience=10s")]
    equal = ThreeStates(proxies[0], a, pair.port)
    primary = ThreeStates(proxies[1], a, standby.port, "primary ")
    patient = ThreeStates(proxies[2], a, pair.port, "patient ")
    alone = ThreeStates(only.proxy(), a, only.port, "only ")
    cluster.wait_until_probed()

    began = time.monotonic()
    a.hang()
    for states in (equal, primary, patient, alone):
        states.send()
    times = wait_for_resets(equal.all | primary.all | patient.all, began, 60)

    assert min(times.values()) > 7 - SLACK_S
    assert min(times[name] for name in patient.all) > 17 - SLACK_S
    hold_open(alone.all, 1)
    for proxy in proxies:
        assert proxy.ask() == "b"
        proxy.assert_one_failover(HUNG)


@pytest.mark.release
def test_patience_outlasts_a_pause_of_ten_seconds_but_not_a_power_cut(cluster):
    a = cluster.a
    service = cluster.service("pair", a, cluster.b)
    proxy = service.proxy("--patience=15s")
    paused = ThreeStates(proxy, a, service.port)

    a.disconnect(10_000)
    paused.send()
    hold_open(paused.all, 20)
    paused.assert_usable(a)

    began = time.monotonic()
    a.power_off()
    paused.send()
    times = wait_for_resets(paused.all, began, 60)

    assert min(times.values()) > 18 - SLACK_S
    proxy.assert_one_failover(EXCLUDED.format(18))


@pytest.mark.release
def test_connections_leave_a_standby_30_seconds_after_the_primary_returns_and_not_all_at_once(cluster):
    a, b = cluster.a, cluster.b
    service = cluster.service_with_standby("db")
    proxy = service.proxy()
    with a.cut_off():
        service.wait_for(b)
        connections = {str(number): proxy.connect_to(b) for number in range(20)}
        began = time.monotonic()
    service.wait_for(a)
    print(f"lookups return the primary after {time.monotonic() - began:.1f} s")

    times = wait_for_resets(connections, began, 90).values()

    assert min(times) > 30
    assert max(times) - min(times) > 5
    assert proxy.ask() == "a"
    proxy.assert_one_failover(r"b, because it is a standby, and the primary is back; 10.0.0.2:\d+ takes over")


@pytest.mark.release
def test_connections_leave_a_cut_off_writer_only_once_another_is_the_writer(cluster):
    a, b = cluster.a, cluster.b
    service = cluster.service("db")
    for node in (a, b):
        service.add(node, "--single-writer", "--check-ttl=1h")
    a.agent.put("/v1/agent/check/pass/service:db")
    service.wait_for(a)
    proxy = service.proxy()
    states = ThreeStates(proxy, a, service.port)

    with a.cut_off():
        states.send()
        service.wait_for()
        hold_open(states.all, 8)
        began = time.monotonic()
        b.agent.put("/v1/agent/check/pass/service:db")
        wait_for_resets(states.all, began)
        assert proxy.ask() == "b"
        hold_open({"new": proxy.connect_to(b)}, ARP_QUEUE_S)

    poll("the old writer's sessions end", lambda: a.sessions(service.port) == 0)
    assert "in flight" not in a.received(service.port)
    proxy.assert_one_failover("a, because another instance is the writer now")


@pytest.mark.release
def test_power_cut_in_a_cluster_of_two_hosts_resets_connections(cluster):
    a, app = cluster.a, cluster.app
    cluster.b.agent.stop()
    service = cluster.service("pair", app, a)
    proxy = service.proxy()
    states = ThreeStates(proxy, a, service.port)

    began = time.monotonic()
    a.power_off()
    states.send()
    wait_for_resets(states.all, began)

    assert proxy.ask() == "app"
    proxy.assert_one_failover(".* takes over")
