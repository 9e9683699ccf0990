"""Where a new connection goes, and what its caller gets, while instances are silent or out of bounds."""

import socket
import time

import pytest

from system.harness import concurrently, faults, hold, poll, poll_equal
from system.isolation.users import ORDINARY_UID, User, run_on

from .callers import Connection, hold_open, wait_for_resets
from .cluster import SERVER, Service, ThreeStates, timed


def drop_port(node, service):
    faults.filter_input(node.host, [f"tcp dport {service.port} drop"])


def test_silent_instance_delays_a_connection_and_fails_none(cluster):
    service = cluster.service("pair", cluster.a, cluster.b)
    proxy = service.proxy()
    drop_port(cluster.a, service)

    def seconds_for_a_request():
        began = time.monotonic()
        assert proxy.ask() == "b"
        return time.monotonic() - began

    delay_s = poll("a connection tries the silent instance", lambda: (s := seconds_for_a_request()) > 0.9 and s)
    later = [seconds_for_a_request() for _ in range(20)]

    print(f"the silent instance costs {delay_s:.2f} s, and the next 20 requests take at most {max(later):.2f} s")
    assert delay_s < 5
    assert service.returned() == {"a", "b"}


@pytest.mark.release
@pytest.mark.parametrize("duration_s", [2, 4])
def test_briefly_cut_only_instance_fails_no_connection(cluster, duration_s):
    a = cluster.a
    service = cluster.service("only", a)
    proxy = service.proxy()

    a.disconnect(duration_s * 1_000)
    with timed("the requests take"):
        names = concurrently([lambda number=number: proxy.ask(f"request {number}") for number in range(5)])

    assert names == ["a"] * 5
    assert sorted(a.received(service.port)) == [f"request {number}" for number in range(5)]


@pytest.mark.release
def test_caller_of_a_dead_only_instance_is_reset_once_lookups_return_none(cluster):
    proxy = cluster.service("only", cluster.a).proxy()

    cluster.a.power_off()
    began = time.monotonic()
    connection = proxy.connect()
    connection.send("request")

    assert 5 <= wait_for_resets({"waiting": connection}, began)["waiting"] < 20


@pytest.mark.release
def test_slow_only_instance_fails_no_connection(sandbox):
    user = User(sandbox, ORDINARY_UID)
    (user.home / "server.py").write_text(SERVER.read_text())
    app, far = user.start_cluster("app", "far", profile="lan").hosts
    far.run("shoal", "run", "only", "--port", 7001, "--", "python", "server.py", "0.0.0.0", 7001)
    app.wait_for("only")
    app.run("shoal", "proxy", "only", "--listen", 7002)
    poll("the proxy listens", lambda: run_on(app, "ss", "-Hltn", "sport = 7002"))

    far.slow(1.5)
    with timed("the request takes"):
        response = run_on(app, "bash", "-c", "exec 3<>/dev/tcp/127.0.0.1/7002; echo hello >&3; head -1 <&3")

    assert response == "far hello"


@pytest.mark.release
def test_request_of_a_caller_that_gave_up_is_not_delivered_but_a_writers_line_is(cluster):
    a = cluster.a
    service = cluster.service("only", a)
    proxy = service.proxy()
    drop_port(a, service)
    # All of them arrive before the proxy notices the outage.
    with faults.frozen(proxy.process):
        patient = proxy.connect()
        patient.send("awaited")
        writer = proxy.connect()
        writer.send("wait for nothing")
        writer.close()
        impatient = {wait_s: proxy.connect() for wait_s in (1, 6)}
        for wait_s, connection in impatient.items():
            connection.send(f"abandoned after {wait_s} s")
    poll("the proxy tries the server", lambda: cluster.app.sockets_to(service.port, "state", "syn-sent"))

    for wait_s, connection in impatient.items():
        hold_open({"patient": patient}, wait_s)
        connection.close()
    faults.filter_input(a.host, [])

    assert patient.receive("awaited") == "a"
    poll("the attempts end", lambda: not cluster.app.sockets_to(service.port, "state", "syn-sent"))
    assert proxy.ask("last") == "a"
    poll_equal("the requests", lambda: sorted(a.received(service.port)), ["awaited", "last", "wait for nothing"])


@pytest.mark.release
@pytest.mark.parametrize(("port", "instances"), [(3306, 1), (5432, 1), (6379, 2)])
def test_only_connections_to_a_database_stay_together(cluster, port, instances):
    service = Service(cluster, "db", port)
    for node in (cluster.a, cluster.b):
        service.add(node)
    service.wait_for(cluster.a, cluster.b)
    proxy = service.proxy()

    pool = [proxy.connect() for _ in range(40)]

    assert len({connection.ask() for connection in pool}) == instances


@pytest.mark.parametrize("closes_after_s", [0, pytest.param(0.5, marks=pytest.mark.release)])
def test_bytes_of_a_caller_that_writes_and_closes_reach_the_next_instance_once(cluster, closes_after_s):
    a, b = cluster.a, cluster.b
    service = cluster.service("pair", a, b)
    proxy = service.proxy()
    drop_port(a, service)
    # So many that some try the silent instance first.
    connections = {f"event {number:02}": proxy.connect() for number in range(20)}

    for line, connection in connections.items():
        # Without a response, closing sends a FIN and not a reset.
        connection.send(f"wait {line}")
    hold_open(connections, closes_after_s)
    for connection in connections.values():
        connection.close()

    expected = [f"wait {line}" for line in connections]
    poll_equal("the requests on b", lambda: sorted(b.received(service.port)), expected)
    # The proxy's tests of the silent instance take a few seconds. An attempt that it forgot would take two minutes.
    poll("the attempts end", lambda: not cluster.app.sockets_to(service.port, "state", "syn-sent"), interval_s=0.25)
    assert a.received(service.port) == []


def test_listener_beyond_loopback_reaches_other_instances_but_none_on_loopback(cluster):
    app, a, b = cluster.nodes
    service = cluster.service("mixed")
    app.serve(service.port, "127.0.0.1")
    service.register(app, address="127.0.0.1")
    service.add(a)
    service.wait_for(app, a)
    service.proxy().connect_to(app)
    executed = app.received(service.port)

    for address in (app.address, "0.0.0.0", "::"):
        port = service.proxy(address=address).port
        assert {Connection(b.host, app.address, port).ask() for _ in range(20)} == {"a"}

    assert app.received(service.port) == executed


@pytest.mark.release
def test_listener_beyond_loopback_does_not_count_a_loopback_instance_as_a_replacement(cluster):
    app, a, b = cluster.nodes
    service = cluster.service("mixed", a)
    app.serve(service.port, "127.0.0.1")
    service.register(app, address="127.0.0.1")
    proxy = service.proxy(address=app.address)
    states = ThreeStates(proxy, a, service.port)

    a.power_off()
    service.wait_for(app)
    states.send()
    hold_open(states.all, 6)

    # The first caller may be accepted, because it makes the proxy notice the outage.
    with pytest.raises((ConnectionRefusedError, ConnectionResetError)):
        Connection(b.host, app.address, proxy.port).ask()
    poll_equal("the handshake", proxy.handshake, "refused")
    assert app.received(service.port) == []


@pytest.mark.release
def test_ipv6_connections_are_forwarded_reset_and_cleaned_up(cluster):
    a, b = cluster.a, cluster.b
    for number, node in enumerate(cluster.nodes, 1):
        node.host.ip(f"addr add fd00::{number}/64 dev eth0 nodad")
    service = cluster.service("six")
    for node, address in (a, "fd00::2"), (b, "fd00::3"):
        node.serve(service.port, address)
        service.register(node, address=f"[{address}]")
    service.wait_for(a, b)
    proxy = service.proxy(address="::1")
    states = ThreeStates(proxy, a, service.port)
    assert states.idle.socket.family == socket.AF_INET6

    began = time.monotonic()
    with a.cut_off():
        states.send()
        wait_for_resets(states.all, began)
        assert proxy.ask() == "b"

    poll("the server's sessions end", lambda: a.sessions(service.port) == 0)
    hold("the queued request stays away", lambda: "in flight" not in a.received(service.port), 2)
    proxy.assert_one_failover(r"a, because .*; \[fd00::3\]:\d+ takes over")
