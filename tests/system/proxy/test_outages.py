"""While a service has no instance, or all refuse, the proxy completes no handshake, and keeps its port."""

import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from system.harness import faults, hold, poll, poll_equal

from .callers import Connection, hold_open, wait_for_resets

LOOPBACKS = ("127.0.0.1", "::1")
HOLD_S = 5
SLACK_S = 0.5


def refuse(node, cluster, service):
    faults.filter_input(node.host, [f"ip saddr {cluster.app.address} tcp dport {service.port} reject with tcp reset"])


def wait_until_closed(proxy):
    poll("the proxy stops accepting", lambda: proxy.handshake() != "accepted")


def wait_until_refusing(proxy, since):
    """Callers must wait until then."""
    while (outcome := proxy.handshake()) != "refused":
        assert outcome == "waits"
        assert time.monotonic() < since + 30, "callers still wait"
    assert time.monotonic() - since > HOLD_S - SLACK_S


def wait_until_listening(proxy):
    """Unlike a handshake, this cannot be what makes the proxy try its instances."""
    poll("the port reopens", lambda: proxy.node.host.run("ss", "-Hltn", f"src 127.0.0.1:{proxy.port}"), interval_s=0.25)


def assert_port_is_kept(proxy):
    assert [address for address in LOOPBACKS if proxy.node.can_listen(address, proxy.port)] == []


def callers_wait_and_are_then_refused_while_there_is_no_instance(cluster):
    a = cluster.a
    service = cluster.service("only", a)
    proxy = service.proxy(address="")
    kept = proxy.connect_to(a)

    # The second outage must get its own five seconds.
    for _ in range(2):
        began = time.monotonic()
        service.deregister(a)
        wait_until_closed(proxy)
        assert_port_is_kept(proxy)
        wait_until_refusing(proxy, began)
        assert_port_is_kept(proxy)
        with pytest.raises(ConnectionRefusedError):
            Connection(cluster.app.host, "::1", proxy.port)
        assert kept.ask() == a.name

        service.register(a)
        poll_equal("the handshake", proxy.handshake, "accepted")
        assert [Connection(cluster.app.host, address, proxy.port).ask() for address in LOOPBACKS] == [a.name] * 2
        assert_port_is_kept(proxy)


def caller_that_waits_in_connect_is_refused_and_never_accepted(cluster):
    service = cluster.service("only", cluster.a)
    proxy = service.proxy()

    service.drain(cluster.a)
    wait_until_closed(proxy)

    with pytest.raises(ConnectionRefusedError):
        proxy.connect()


def short_outage_only_delays_connect(cluster):
    a = cluster.a
    service = cluster.service("only", a)
    proxy = service.proxy()
    service.drain(a)
    wait_until_closed(proxy)

    with ThreadPoolExecutor() as pool:
        response = pool.submit(proxy.ask, "order")
        poll("the caller waits", lambda: cluster.app.sockets_to(proxy.port, "state", "syn-sent"))
        service.drain(a, enable=False)
        assert response.result() == a.name

    assert a.received(service.port) == ["order"]


def proxy_that_starts_without_an_instance_accepts_nobody_until_there_is_one(cluster):
    service = cluster.service("later")
    proxy = service.proxy(address="")

    assert proxy.handshake() != "accepted"
    poll_equal("the handshake", proxy.handshake, "refused")
    assert_port_is_kept(proxy)

    service.add(cluster.a)
    poll_equal("the handshake", proxy.handshake, "accepted")
    assert proxy.ask() == cluster.a.name


def port_reopens_once_a_refusing_instance_accepts(cluster):
    _, a, b = cluster.nodes
    service = cluster.service("pair", a, b)
    proxy = service.proxy(address="")
    for node in (a, b):
        refuse(node, cluster, service)

    began = time.monotonic()
    first = proxy.connect()
    first.send("too early")
    wait_until_closed(proxy)
    wait_until_refusing(proxy, began)
    assert wait_for_resets({"first": first}, began)["first"] > HOLD_S - SLACK_S
    assert_port_is_kept(proxy)
    assert service.returned() == {a.name, b.name}

    faults.filter_input(b.host, [])
    wait_until_listening(proxy)
    assert proxy.ask() == b.name
    assert (a.received(service.port), b.received(service.port)) == ([], ["hello"])


def server_does_not_see_the_connections_with_which_the_proxy_tests_it(cluster):
    a = cluster.a
    service = cluster.service("only", a)
    proxy = service.proxy()
    counter = Connection(cluster.b.host, a.address, service.port)

    def accepted():
        counter.send("count")
        return counter.socket.recv(100)

    def outage_ends_unseen():
        before = accepted()
        refuse(a, cluster, service)
        wait_for_resets({"first": proxy.connect()}, time.monotonic())
        poll_equal("the handshake", proxy.handshake, "refused")
        faults.filter_input(a.host, [])
        wait_until_listening(proxy)
        time.sleep(1)
        return accepted() == before

    # The kernel does complete the handshake if the proxy loses the CPU for 200 ms.
    poll("an outage ends unseen", outage_ends_unseen, 60)


def one_instance_that_accepts_keeps_the_port_open(cluster):
    service = cluster.service("pair", cluster.a, cluster.b)
    proxy = service.proxy()

    refuse(cluster.a, cluster, service)

    hold("b serves each caller", lambda: proxy.ask() == cluster.b.name, HOLD_S + 2)


def first_caller_after_a_servers_death_is_served_if_the_server_returns(cluster):
    a = cluster.a
    service = cluster.service("only", a)
    proxy = service.proxy()
    refuse(a, cluster, service)

    first = proxy.connect()
    first.send("order")
    wait_until_closed(proxy)
    faults.filter_input(a.host, [])

    assert first.receive("order") == a.name
    assert a.received(service.port) == ["order"]


def line_of_a_first_caller_that_only_writes_is_kept_for_the_next_server(cluster):
    a = cluster.a
    service = cluster.service("only", a)
    proxy = service.proxy()
    refuse(a, cluster, service)

    with faults.frozen(proxy.process):
        first = proxy.connect()
        first.send("wait for nothing")
        first.close()
    poll_equal("the handshake", proxy.handshake, "refused")
    hold("the port refuses", lambda: proxy.handshake() == "refused", 2)
    faults.filter_input(a.host, [])

    poll_equal("the server's lines", lambda: a.received(service.port), ["wait for nothing"])


def request_of_a_first_caller_that_has_reset_is_not_delivered(cluster):
    a = cluster.a
    service = cluster.service("only", a)
    proxy = service.proxy()
    refuse(a, cluster, service)

    first = proxy.connect()
    first.send("abandoned")
    wait_until_closed(proxy)
    hold_open({"first": first}, 0.5)
    first.abort()
    faults.filter_input(a.host, [])

    poll_equal("the handshake", proxy.handshake, "accepted")
    assert proxy.ask("retry") == a.name
    hold("only the retry arrives", lambda: a.received(service.port) == ["retry"], HOLD_S)


@pytest.mark.parametrize(
    "case",
    [
        callers_wait_and_are_then_refused_while_there_is_no_instance,
        caller_that_waits_in_connect_is_refused_and_never_accepted,
        short_outage_only_delays_connect,
        proxy_that_starts_without_an_instance_accepts_nobody_until_there_is_one,
        port_reopens_once_a_refusing_instance_accepts,
        server_does_not_see_the_connections_with_which_the_proxy_tests_it,
        one_instance_that_accepts_keeps_the_port_open,
        first_caller_after_a_servers_death_is_served_if_the_server_returns,
        line_of_a_first_caller_that_only_writes_is_kept_for_the_next_server,
        request_of_a_first_caller_that_has_reset_is_not_delivered,
    ],
)
def test_outage(outcomes, case):
    outcomes[case].result()
