"""The proxy's port on both loopback addresses, and while the proxy stops."""

import signal
import socket
import time

import pytest

from .callers import Connection, wait_for_resets
from .cluster import Proxy

LOOPBACKS = ("127.0.0.1", "::1")
SLACK_S = 0.25


@pytest.mark.parametrize("address", ["", "localhost"], ids=["bare port", "localhost"])
def test_both_loopback_addresses_are_the_proxys(cluster, address):
    app = cluster.app

    port = cluster.service("only", cluster.a).proxy(address=address).port

    assert [app.can_listen(loopback, port) for loopback in LOOPBACKS] == [False, False]
    assert [Connection(app.host, loopback, port).ask() for loopback in LOOPBACKS] == ["a", "a"]
    with pytest.raises(ConnectionRefusedError):
        Connection(cluster.b.host, app.address, port)


def test_explicit_loopback_address_leaves_the_other_free(cluster):
    service = cluster.service("only", cluster.a)

    for address, other in LOOPBACKS, reversed(LOOPBACKS):
        assert cluster.app.can_listen(other, service.proxy(address=address).port)


def test_proxy_warns_and_goes_on_if_the_ipv6_address_is_taken(cluster):
    service = cluster.service("only", cluster.a)
    with cluster.app.host.inside():
        squatter = socket.create_server(("::1", cluster.next_port()), family=socket.AF_INET6)

    with squatter:
        proxy = Proxy(cluster.app, service.name, "", squatter.getsockname()[1])
        assert proxy.ask() == "a"

    assert f"cannot listen on [::1]:{proxy.port}" in proxy.log()


def test_host_without_ipv6_gets_no_warning(cluster):
    cluster.app.tune("ipv6/conf/lo/disable_ipv6", "1")

    proxy = cluster.service("only", cluster.a).proxy(address="")

    assert proxy.ask() == "a"
    assert proxy.log() == f"forwarding 127.0.0.1:{proxy.port} to only\n"


def test_stopping_proxy_serves_new_callers_for_two_seconds_and_open_connections_for_five(cluster):
    a = cluster.a
    service = cluster.service("only", a)
    proxy = service.proxy()
    kept = proxy.connect_to(a)

    began = time.monotonic()
    proxy.process.send_signal(signal.SIGTERM)
    served = ["hello"]
    while True:
        line = f"order {len(served)}"
        try:
            proxy.ask(line)
        except ConnectionError:
            break
        served.append(line)
        time.sleep(0.02)
    closed_after_s = time.monotonic() - began

    assert closed_after_s > 2 - SLACK_S
    assert proxy.handshake() == "refused"
    assert wait_for_resets({"kept": kept}, began)["kept"] > 5 - SLACK_S
    assert proxy.process.wait(30) == 0
    # The caller that failed would repeat its request.
    assert a.received(service.port) == served
    # The successor would otherwise find its predecessor's lines.
    proxy.process.log.unlink()
    assert Proxy(cluster.app, service.name, proxy.address, proxy.port).ask() == "a"
