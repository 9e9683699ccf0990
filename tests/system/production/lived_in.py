"""Hosts that people already use: two networks, a company resolver with DNSSEC, and the distribution's own daemons.

The default route is on 10.0.0.0/24. The agents gossip on the second network, 192.168.7.0/24.
"""

from __future__ import annotations

from functools import partial

from system.harness import concurrently

from .datacenter import WORKSTATION, Datacenter, Server, poll_slowly

BACKEND = "192.168.7"
COMPANY_DNS = "10.0.0.53"
# The company signs its own root zone, which denies `consul`. `forged.acme` is changed after signing.
SIGN_ZONE = f"""
cd /var/cache/bind
cat > root <<END
\\$TTL 1
. SOA ns.acme. admin.acme. 1 60 60 60 1
. NS ns.acme.
ns.acme. A {COMPANY_DNS}
intranet.acme. A 10.0.0.80
forged.acme. A 10.0.0.81
END
dnssec-keygen -q -a ECDSAP256SHA256 -f KSK . >/dev/null
dnssec-signzone -q -S -z -o . root >/dev/null
sed -i s/10.0.0.81/10.0.0.66/ root.signed
echo 'options {{ directory "/var/cache/bind"; dnssec-validation no; empty-zones-enable no; }};
zone "." {{ type primary; file "root.signed"; }};' > /etc/bind/named.conf
systemctl restart named
dnssec-dsfromkey -2 K*.key
"""
WITHOUT_RESOLVED = (
    "apt-get purge -y systemd-resolved; rm -f /etc/resolv.conf; echo nameserver 127.0.0.1 >/etc/resolv.conf"
)
WEB_SERVER = """#!/bin/sh
mkdir -p /tmp/www-$2; cd /tmp/www-$2; echo "$2 $(id -un)" >index.html; echo 'served 1' >metrics
exec python3 -m http.server $2
"""
EXISTING_FRONTEND = """
listen existing
    bind :81
    server nginx 127.0.0.1:80
"""

# What works on every host, and on the first host, before Shoal arrives.
NAMES_WORK = "getent hosts intranet.acme | grep 10.0.0.80 && ! getent hosts forged.acme"
DAEMONS_WORK = [
    "curl -fs 127.0.0.1:80 | grep -i nginx",
    "curl -fs 127.0.0.1:81 | grep -i nginx",
    "getent ahostsv4 $(hostname) | head -n 1 | grep -F 10.0.0.1",
    "pgrep -u haproxy haproxy && test -S /run/haproxy/admin.sock",
    """promtool query instant http://127.0.0.1:9090 'up{job="prometheus"}' | grep '=> 1'""",
]


def start_company_dns(datacenter: Datacenter) -> str:
    """Returns the DS record of the root zone."""
    server = datacenter.create_host(53, "dns")
    server.boot()
    server.output("apt-get install -y bind9")
    return server.output(SIGN_ZONE)


def resolver_setup(resolver: str, anchor: str) -> str:
    """The commands that give a host a validating resolver, which uses the company's server."""
    tag, algorithm, digest_type, digest = anchor.split()[3:]
    if resolver == "systemd-resolved":
        return f"""
            mkdir -p /etc/dnssec-trust-anchors.d /etc/systemd/resolved.conf.d
            echo '{anchor}' > /etc/dnssec-trust-anchors.d/company.positive
            printf '[Resolve]\\nDNS={COMPANY_DNS}\\nDNSSEC=yes\\n' > /etc/systemd/resolved.conf.d/company.conf
            systemctl restart systemd-resolved"""
    package, path, text = {
        "dnsmasq": (
            "dnsmasq",
            "/etc/dnsmasq.d/company.conf",
            f"no-resolv\nserver={COMPANY_DNS}\ndnssec\ntrust-anchor=.,{tag},{algorithm},{digest_type},{digest}\n"
            "stop-dns-rebind\nrebind-domain-ok=/acme/",
        ),
        "unbound": (
            "unbound",
            "/etc/unbound/unbound.conf.d/root-auto-trust-anchor-file.conf",
            f'server:\n trust-anchor: "{anchor}"\n private-address: 192.168.0.0/16\n'
            f'forward-zone:\n name: "."\n forward-addr: {COMPANY_DNS}',
        ),
        "named": (
            "bind9",
            "/etc/bind/named.conf.options",
            f'options {{ directory "/var/cache/bind"; dnssec-validation yes;\n'
            f"forward only; forwarders {{ {COMPANY_DNS}; }}; }};\n"
            f'trust-anchors {{ . static-ds {tag} {algorithm} {digest_type} "{digest}"; }};',
        ),
    }[resolver]
    return f"{WITHOUT_RESOLVED}\napt-get install -y {package}\necho '{text}' > {path}\nsystemctl restart {resolver}"


def attach_backend(host: Server) -> None:
    """Plugs in the second network. A host that boots again needs that again."""
    host.sandbox.attempt("ip", "link", "delete", f"lan-{host.name}")
    host.sandbox.ip(f"link add lan-{host.name} up master backend type veth peer name lan1 netns {host.pid}")


def move_in(datacenter: Datacenter, resolvers: list[str]) -> None:
    """Gives each host its resolver and both networks. The first host also gets the daemons and an application."""
    anchor = start_company_dns(datacenter)
    datacenter.workstation.ip("link add backend up type bridge")

    def furnish(number: int, host: Server, resolver: str) -> None:
        network = f"[Match]\nName=lan1\n[Network]\nAddress={BACKEND}.{number}/24\n"
        host.write("/etc/systemd/network/20-backend.network", network)
        host.write("/etc/systemd/network/10-lan.network.d/route.conf", f"[Network]\nGateway={WORKSTATION}\n")
        catch_all = "[Match]\nName=!docker* veth* podman* cni*\nType=ether\n[Network]\nDHCP=yes\n"
        host.write("/etc/systemd/network/99-others.network", catch_all)
        host.write("/etc/hosts", "127.0.0.1 localhost\n" if number == 1 else f"127.0.0.1 localhost {host.name}\n")
        host.output("networkctl reload")
        attach_backend(host)
        host.output(resolver_setup(resolver, anchor))
        poll_slowly(f"{host.name} resolves the company's names", lambda: host.succeeds(NAMES_WORK))

    hosts = zip(datacenter.hosts, resolvers, strict=True)
    concurrently([partial(furnish, number, *pair) for number, pair in enumerate(hosts, 1)])
    first = datacenter.hosts[0]
    first.output("apt-get install -y haproxy nginx prometheus; useradd --system web")
    first.output("cat >> /etc/haproxy/haproxy.cfg; systemctl restart haproxy", EXISTING_FRONTEND)
    first.output("install /dev/stdin /usr/bin/web-server", WEB_SERVER)
    wait_until_all_succeed(first, DAEMONS_WORK)


def wait_until_all_succeed(host: Server, scripts: list[str], patience_s: float = 90) -> None:
    """Polls each script in turn."""
    for script in scripts:
        poll_slowly(f"{host.name}: {script}", partial(host.succeeds, script), patience_s=patience_s)
