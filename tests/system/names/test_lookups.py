"""Which instance and which port a name leads to."""

import signal

import pytest

from system.harness import poll, poll_equal, programs

from .hosts import AppHost, replace_in_etc
from .proxies import NAME_SERVER, NamesProxy

LINK = """
cluster = "{own}"
[[link]]
cluster = "{other}"
join = ["{address}"]
key_file = "{key}"
export = ["web"]
"""


def test_system_resolver_finds_names_and_the_name_server_refuses_all_others(sandbox, app, names):
    programs.debian("dig:bind9-dnsutils")
    replace_in_etc(sandbox, {"resolv.conf": f"nameserver {NAME_SERVER}\n", "nsswitch.conf": "hosts: files dns\n"})
    app.add("web")

    assert app.host.shell("exec 3<>/dev/tcp/web.virtual.consul/443; echo hello >&3; head -1 <&3") == "web hello\n"
    for transport in "+notcp", "+tcp":
        assert app.host.run("dig", "+short", transport, "WEB.virtual.consul").split() == [names.resolve("web")]
    assert app.host.run("dig", "+short", "AAAA", "web.virtual.consul") == ""
    for other in "web.service.consul", "example.test":
        assert "status: REFUSED" in app.host.run("dig", other)


def test_tag_selects_instances(app, names):
    app.add("web", "old", "--tag=v1")
    app.add("web", "new", "--tag=v2")

    for name, labels in {"v1.web": {"old"}, "v2.web": {"new"}, "_web._v2": {"new"}, "web": {"old", "new"}}.items():
        assert {names.call(name) for _ in range(30)} == labels, name
    assert names.resolve("_web._tcp") == names.resolve("web")


def test_named_port_wins_over_the_dialled_port_which_wins_over_the_default(app, names):
    http, grpc, unregistered = (app.server(label).port for label in ("http", "grpc", "unregistered"))
    app.register("web", "web", Ports=[{"Name": "http", "Port": http, "Default": True}, {"Name": "grpc", "Port": grpc}])

    assert names.call("web", grpc) == "grpc"
    # 15001 is the port of the proxy's own listeners.
    for port in http, unregistered, 1, 53, 443, 15001, 65535:
        assert names.call("web", port) == "http", port
    for name in "grpc.port.web", "web.virtual.grpc.port":
        assert names.call(name, http) == "grpc"


def test_deployment_can_alternate_between_ports(app, names):
    blue, green = app.server("blue"), app.server("green")
    web = names.entrance("web")
    web.port = blue.port
    app.register("web", "web", Port=blue.port)
    old = web.connect()
    assert old.ask() == "blue"

    for server in green, blue, green:
        app.register("web", "web", Port=server.port)
        poll_equal("the server", web.ask, server.label)

    assert old.ask() == "blue"


def test_dotted_name_keeps_its_first_service(app, names):
    app.add("shop.cart")
    assert names.call("shop.cart") == "shop.cart"
    poll("the service is saved", lambda: "shop.cart.virtual dns shop.cart\n" in names.table.read_text())

    # For a new name, the service `cart` with the tag `shop` would take precedence.
    rival = app.add("cart", "tagged", "--tag=shop")
    assert names.call("shop.cart") == "shop.cart"
    names.process.stop(signal.SIGKILL)
    assert names.start().call("shop.cart") == "shop.cart"
    app.agent.cli("deregister", "shop.cart")

    poll_equal("a call", lambda: names.call("shop.cart", timeout_s=0.5), "timeout")
    assert rival.received == []


def test_name_with_a_cluster_leads_to_the_linked_cluster(sandbox, network):
    key = sandbox.home / "link.key"
    sandbox.run("shoal", "keygen", key)
    us = AppHost(network.host("us", 1), LINK.format(own="us", other="eu", address="10.0.0.2", key=key))
    eu = AppHost(network.host("eu", 2), LINK.format(own="eu", other="us", address="10.0.0.1", key=key))
    names = NamesProxy(us).start()
    eu.add("web", "remote", "--tag=v2")
    poll("the service arrives", lambda: us.agent.find("/v1/health/service/web?passing&dc=eu"))

    for name in "web.virtual.eu", "v2.web.virtual.eu", "web.virtual.any":
        assert names.call(name) == "remote", name
    assert names.call("web", timeout_s=0.5) == "timeout"

    us.add("web", "local")
    assert (names.call("web"), names.call("web.virtual.eu")) == ("local", "remote")


@pytest.mark.release
def test_service_that_refuses_disturbs_no_other(app, names):
    app.add("web")
    app.register("down", "down", Port=1)
    down = names.entrance("down")

    def is_refused():
        assert names.call("web") == "web"
        return down.handshake() == "refused"

    poll("callers of the other service are refused", is_refused)
    assert names.call("web") == "web"
