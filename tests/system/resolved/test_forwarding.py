"""The unit `shoal-resolved` under the real systemd. The other programs share its host's network."""

import re
from pathlib import Path

import pytest

from system.harness import ROOT, Agent, Machine, Page, SystemdHost, programs

pytestmark = pytest.mark.release

DNS = Page.read("docs/integrations/dns.md")
ENABLE = DNS.section("systemd-resolved", level=3).blocks("sh")[0]
LISTEN_FOR_CONTAINERS = Page.read("docs/integrations/containers.md").section("Look up services").blocks("sh")[0]
UNIT = "/etc/systemd/system/shoal-resolved.service"


class HostNetwork(Machine):
    """Runs the sandbox's programs in a host's network, because they may not work with that host's glibc."""

    def __init__(self, host):
        super().__init__(host.name, host.address, host.home)
        self.host = host

    def wrap(self, *words):
        return super().wrap("nsenter", f"--target={self.host.pid}", "--net", *words)


def boot(network, codename):
    programs.debian("dig:bind9-dnsutils")
    host = SystemdHost(network, "web-1", 1, Path(programs.outside("tests/system/resolved/image", codename)))
    host.write(UNIT, (ROOT / "packaging/systemd/shoal-resolved.service").read_text())
    network.sandbox.run("ln", "-sf", "../run/systemd/resolve/stub-resolv.conf", host.root / "etc/resolv.conf")
    # Without an entry, the host's own name resolves to all of its addresses.
    host.write("/etc/hosts", "127.0.0.1 localhost\n")
    host.boot()
    host.shell("systemctl enable --now systemd-resolved")
    # The sandbox stands in for a container, whose gateway is the host.
    network.sandbox.ip(f"route add 192.0.0.8 via {host.address}")
    return host


def start_agent(host, *flags):
    return Agent(HostNetwork(host), "--node=web-1", "--bind=private", "--allow-plaintext", *flags).start()


def dig(machine, server, *options, domain="consul"):
    """One attempt, which ends long before systemd-resolved would fall back to TCP."""
    query = ["+short", "+time=4", "+tries=1", f"@{server}", f"web-1.node.{domain}", *options]
    return machine.attempt("dig", *query).stdout.strip()


@pytest.mark.parametrize("codename", ["bullseye", "bookworm", "trixie"])
def test_first_lookup_works_on_the_host_in_containers_and_with_overrides(network, codename):
    host = boot(network, codename)
    host.shell(ENABLE)
    agent = start_agent(host, "--dns=127.0.0.1:8600")
    assert dig(agent.machine, "127.0.0.53") == host.address
    assert dig(network.sandbox, "192.0.0.8") != host.address

    host.shell(LISTEN_FOR_CONTAINERS)
    for machine in (network.sandbox, agent.machine):
        assert [dig(machine, "192.0.0.8", option) for option in ("+notcp", "+tcp")] == [host.address] * 2

    agent.stop()
    start_agent(host, "--dns=127.0.0.2:5300", "--dns-domain=acme")
    host.write(f"{UNIT}.d/override.conf", '[Service]\nEnvironment=SERVER=127.0.0.2:5300 "DOMAINS=~consul ~acme"\n')
    host.shell("systemctl daemon-reload; systemctl restart shoal-resolved")
    assert dig(agent.machine, "127.0.0.53", domain="acme") == host.address

    state = "ip -4 address; ip -4 route show table all"
    started = host.shell(state)
    assert host.shell(f"systemctl reload shoal-resolved; {state}") == started
    assert not re.search(r"shoal-dns|\.0\.0\.8\b", host.shell(f"systemctl stop shoal-resolved; {state}"))


def test_neighbours_pick_the_real_address_on_a_host_that_serves_containers(network):
    host = boot(network, "bookworm")
    host.shell(ENABLE + LISTEN_FOR_CONTAINERS)
    consul = [programs.conda("consul=1.7.3") / "bin/consul", "agent", "-data-dir=consul", "-config-file=offline.hcl"]
    nomad = [programs.conda("nomad=1.11.3") / "bin/nomad", "agent", f"-data-dir={host.home}/nomad", "-server"]
    (host.home / "offline.hcl").write_text("disable_update_check = true")

    def advertised(name, *command):
        process = HostNetwork(host).spawn(name, *command)
        banner = re.compile(r"(?:Cluster Addr|Advertise Addrs: HTTP): ([\d.]+)[ :]")
        process.wait_until(f"{name} starts", lambda: banner.search(process.log.read_text()))
        process.kill()
        process.wait()
        return banner.search(process.log.read_text())[1]

    assert advertised("consul", *consul) == host.address
    # Consul refuses more than one result.
    assert advertised("sockaddr", *consul, "-bind={{ GetPrivateIPs }} {{ GetPublicIPs }}") == host.address
    assert advertised("nomad", *nomad, "-config=offline.hcl") == host.address
    assert host.run("getent", "-s", "myhostname", "ahostsv4", host.name).split()[0] == host.address
