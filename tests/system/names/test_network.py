"""The addresses are not the host's own: who can call them, and where a call goes without the proxy."""

import re
import signal
import socket

import pytest

from system.harness import Host, poll, programs

from .hosts import call
from .proxies import RANGE, NamesProxy

# The hosts' default gateway counts and drops whatever has an address of the range.
GATEWAY = f"""
table ip gateway {{
    counter leaked {{}}
    chain prerouting {{
        type filter hook prerouting priority 0
        ip daddr {RANGE} counter name leaked drop
        ip saddr {RANGE} counter name leaked drop
    }}
}}
"""
# Docker's rule, on a host that denies incoming connections from containers.
CONTAINER_RULES = """
table ip containers {
    chain postrouting { type nat hook postrouting priority 100; ip saddr 172.16.0.0/12 oifname != "br-*" masquerade; }
    chain input { type filter hook input priority 0; iifname "br-*" drop; }
}
"""


@pytest.fixture
def leaked(sandbox, app):
    """Gives `app` a default route, and returns a function that counts the range's packets on it."""
    programs.debian("nft:nftables")
    sandbox.run("nft", "-f", "-", stdin=GATEWAY)
    app.host.ip("route add default via 10.0.0.254")

    def count():
        return int(re.findall(r"packets (\d+)", sandbox.run("nft", "list counter ip gateway leaked"))[0])

    # This shows that the counter works. No proxy has run yet, so the packet follows the default route.
    with app.host.inside(), socket.socket(type=socket.SOCK_DGRAM) as sender:
        sender.sendto(b"", ("244.1.2.3", 9))
    poll("the gateway counts a packet", count)
    return lambda: count() - 1


def container(app, name, prefix):
    guest = Host(app.host.sandbox, name, f"{prefix}.2")
    app.host.ip(f"link add br-{name} up type veth peer name eth0 netns {name}", f"addr add {prefix}.1/24 dev br-{name}")
    guest.ip("link set eth0 up", f"addr add {guest.address}/24 dev eth0", f"route add default via {prefix}.1")
    return guest


@pytest.mark.parametrize("first", ["server", "proxy"])
def test_server_on_all_addresses_starts_in_either_order_and_gets_no_call(app, first):
    app.add("db")
    names = NamesProxy(app)
    if first == "proxy":
        assert names.start().call("db", 5432) == "db"
    # The proxy itself listens on the last two ports.
    bystanders = [app.server("bystander", port) for port in (5432, 53, 15001)]
    if first == "server":
        names.start()
    address = names.address_of("db")

    for server in bystanders:
        assert call(app.host, address, server.port) == "db"
    names.process.stop(signal.SIGKILL)
    for server in bystanders:
        assert call(app.host, address, server.port, timeout_s=1) != "bystander"
        assert call(app.host, "127.0.0.1", server.port) == "bystander"


def test_no_program_can_bind_the_address_of_a_name(app, names):
    with app.host.inside(), pytest.raises(OSError, match="Cannot assign requested address"):
        socket.create_server((names.address_of("db"), 5432))
    assert app.host.run("ip", "-brief", "address", "show", "shoal-names").split()[2:] == []


@pytest.mark.parametrize("how", [signal.SIGINT, signal.SIGKILL], ids=["stop", "crash"])
def test_call_works_or_fails_at_once_and_never_leaves_the_host(app, leaked, how):
    app.add("web")
    names = NamesProxy(app).start()
    web = names.entrance("web")
    old = web.connect()
    assert old.ask() == "web"

    app.host.run("nft", "flush", "ruleset")
    assert old.ask() == web.ask() == "web"
    assert call(app.host, "244.1.2.3") == "ECONNREFUSED"

    names.process.stop(how)
    poll("the open connection ends", lambda: old.state() != "open")
    poll("the link is gone", lambda: "shoal-names" not in app.host.run("ip", "link"))
    app.host.run("nft", "flush", "ruleset")
    assert call(app.host, web.address) == "ENETUNREACH"

    names.start()
    assert call(app.host, web.address) == "web"
    assert leaked() == 0


@pytest.mark.parametrize("rp_filter", ["0", "1"], ids=["no-rp-filter", "strict-rp-filter"])
def test_only_the_host_and_containers_of_listed_networks_can_call(network, app, leaked, rp_filter):
    for setting in "all", "default":
        app.tune(f"ipv4/conf/{setting}/rp_filter", rp_filter)
    app.tune("ipv4/ip_forward", "1")
    listed, unlisted = container(app, "listed", "172.17.0"), container(app, "unlisted", "172.18.0")
    neighbour = network.host("neighbour", 2)
    neighbour.ip(f"route add {RANGE} via {app.address}")
    app.host.run("nft", "-f", "-", stdin=CONTAINER_RULES)
    server = app.add("web")
    names = NamesProxy(app, "--from=172.17.0.0/24").start()
    address = names.address_of("web")

    for caller in app.host, listed:
        assert call(caller, address, line=caller.name) == "web"
    assert call(unlisted, address) == "ENETUNREACH"
    assert call(neighbour, address, timeout_s=1) in ("ENETUNREACH", "timeout")

    assert server.received == ["app", "listed"]
    assert leaked() == 0


def test_container_gets_no_instance_on_loopback(app):
    programs.debian("nft:nftables")
    app.tune("ipv4/ip_forward", "1")
    guest = container(app, "listed", "172.17.0")
    app.host.run("nft", "-f", "-", stdin=CONTAINER_RULES)
    private = app.server("private", address="127.0.0.1")
    for service in "admin", "web":
        app.register(service, f"{service}-private", Address="127.0.0.1", Port=private.port)
    app.add("web", "public")
    names = NamesProxy(app, "--from=172.17.0.0/24").start()

    assert {call(guest, names.address_of("web")) for _ in range(30)} == {"public"}
    assert call(guest, names.address_of("admin"), timeout_s=1) != "private"

    assert private.received == []
    assert names.call("admin") == "private"
    assert {names.call("web") for _ in range(30)} == {"public", "private"}


@pytest.mark.parametrize(
    "commands",
    [
        pytest.param(["link set shoal-names down", "link set shoal-names up"], id="link"),
        pytest.param(["rule delete priority 1244"], id="rule", marks=pytest.mark.release),
    ],
)
def test_proxy_that_loses_its_route_exits_and_a_new_start_repairs_it(app, leaked, commands):
    app.add("web")
    names = NamesProxy(app).start()
    address = names.address_of("web")

    app.host.ip(*commands)

    assert call(app.host, address) == "ENETUNREACH"
    assert names.process.wait(30) == 1
    assert f"the route to {RANGE} was removed" in names.log()
    names.start()
    assert call(app.host, address) == "web"
    assert leaked() == 0
