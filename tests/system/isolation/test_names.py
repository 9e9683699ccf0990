"""An ordinary user's isolated hosts call services by name, without any set-up."""

import ipaddress

import pytest

from system.harness import PATIENCE_S

from .peers import PORT, TCP, Peer, ask
from .users import run_on


def serve_echo(host, *flags):
    peer = Peer(host)
    run_on(host, "shoal", "register", "echo", "--port", str(PORT), *flags)
    return peer


def resolve(host, name):
    return run_on(host, "getent", "ahostsv4", name).split()[0]


def test_name_resolves_before_its_service_and_leads_to_it_on_any_port(cluster):
    a, b, _ = cluster.hosts
    assert run_on(a, "printenv", "SANDBOX_NAMES") == "virtual.consul"
    address = resolve(a, "echo.virtual.consul")
    assert ipaddress.ip_address(address) in ipaddress.ip_network("244.0.0.0/6")

    serve_echo(b, "--tag=v2")
    a.wait_for("echo", on=b, timeout=PATIENCE_S)

    script = "exec 3<>/dev/tcp/v2.echo.virtual.consul/443; echo hello >&3; head -1 <&3"
    assert run_on(a, "bash", "-c", script) == "hello"
    assert resolve(a, "echo.service.consul") == b.ip
    caller = Peer(a)
    assert ask(caller.connect(TCP, (address, 80)), b"who") == a.ip.encode()

    a.kill_agent()
    assert resolve(a, "echo.virtual.consul") == address
    assert ask(caller.connect(TCP, (address, 80))) == b"ping"


def test_name_keeps_its_address_over_reboots(cluster):
    a, b, _ = cluster.hosts
    serve_echo(b)
    address = resolve(a, "echo.virtual.consul")

    for _ in range(2):
        a.power_off()
        a.power_on()
        a.wait_for("echo", on=b, timeout=PATIENCE_S)

        # Nothing has asked for the name since the boot, so only the saved table can have it.
        assert ask(Peer(a).connect(TCP, (address, 80))) == b"ping"
        assert resolve(a, "echo.virtual.consul") == address
        assert run_on(a, "printenv", "SANDBOX_NAMES") == "virtual.consul"


@pytest.mark.release
def test_power_cut_resets_a_connection_by_name(cluster):
    a, b, c = cluster.hosts
    serve_echo(b)
    a.wait_for("echo", on=b, timeout=PATIENCE_S)
    caller, address = Peer(a), (resolve(a, "echo.virtual.consul"), 80)
    old = caller.connect(TCP, address)
    assert ask(old) == b"ping"
    serve_echo(c)
    a.wait_for("echo", on=[b, c], timeout=PATIENCE_S)

    b.power_off()

    with pytest.raises(ConnectionResetError):
        ask(old)
    assert ask(caller.connect(TCP, address)) == b"ping"
