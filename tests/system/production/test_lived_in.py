"""The manual's recipes on hosts that people already use. Each breaks nothing, and survives an outage.

The cases share the hosts, and are in the order in which they change them.
"""

import re
import time
from dataclasses import replace
from functools import partial

import pytest

from system.harness import Page, concurrently

from .blocks import Block, follow, install_files
from .datacenter import Datacenter, poll_slowly
from .lived_in import BACKEND, DAEMONS_WORK, NAMES_WORK, attach_backend, move_in, wait_until_all_succeed

pytestmark = [pytest.mark.release, pytest.mark.shipped]

PRODUCTION = Page.read("docs/production.md")
DNS = Page.read("docs/integrations/dns.md")
CONSUL_TOOLS = Page.read("docs/consul/tools.md")
RENDERING = Page.read("docs/integrations/rendering.md")
DEPLOYING = Page.read("docs/integrations/deploying.md")
MONITORING = Page.read("docs/operations/monitoring.md")
CONTAINERS = Page.read("docs/integrations/containers.md")
CHANGELOG = Page.read("CHANGELOG.md")
OUTAGE_S = 150
RECOVERY_S = 20
RESOLVES = f"getent hosts intranet.acme && getent hosts web.service.consul | grep -F {BACKEND}."
RENDERED_HAPROXY, DNS_HAPROXY, DNS_NGINX, RENDERED_NGINX = (
    f"curl -fs -m 10 127.0.0.1:{port}" for port in (8090, 8091, 8092, 8093)
)
PROXIES = [RENDERED_HAPROXY, DNS_HAPROXY, DNS_NGINX, RENDERED_NGINX]
# The hosts are containers themselves, and have no registry. The image has `getent`, and `shoal`'s libraries.
CONTAINER_SETUP = """
for hierarchy in $(findmnt -nl -t cgroup -o TARGET); do mount -o remount,bind,rw $hierarchy; done
install /dev/stdin /usr/local/bin/runc-nested <<'END'
#!/bin/bash
for word; do words+=("$word"); [ "$word" != create ] || words+=(--no-new-keyring); done
exec runc "${words[@]}"
END
mkdir -p /etc/docker /etc/containers
cat > /etc/docker/daemon.json <<'END'
{"storage-driver": "vfs", "iptables": false, "default-runtime": "nested",
 "runtimes": {"nested": {"path": "/usr/local/bin/runc-nested"}}}
END
printf '[storage]\\ndriver="vfs"\\nrunroot="/run/containers"\\ngraphroot="/var/lib/containers"' \\
    > /etc/containers/storage.conf
printf '[containers]\\ndefault_ulimits=[]\\nkeyring=false\\n[engine]\\ncgroup_manager="cgroupfs"' \\
    > /etc/containers/containers.conf
systemctl reset-failed; systemctl restart docker
mkdir -p image
cp -L --parents /usr/bin/getent $(ldd /usr/bin/getent /usr/bin/shoal | grep -o '/lib[^ ]*' | sort -u) image
tar -C image -c . > image.tar
docker import --change 'ENV PATH=/usr/bin' image.tar debian
podman import --change 'ENV PATH=/usr/bin' image.tar debian
"""
OLD_DROP_IN = "[Resolve]\nDNS=127.0.0.1:8600\nDomains=~consul\nDNSSEC=false\n"


def on_backend(blocks):
    """The same commands for a cluster that gossips on its second network."""

    def adapt(text):
        return text.replace("10.0.0.", f"{BACKEND}.").replace('bind = "private"', 'bind = "lan1"')

    return [replace(block, script=adapt(block.script), expected=adapt(block.expected)) for block in blocks]


def query(expression):
    return f"promtool query instant http://127.0.0.1:9090 '{expression}'"


def findings(host):
    return re.findall(r"^[A-Z]+: (resolver_\w+)", host.attempt("shoal", "doctor").stdout, re.MULTILINE)


@pytest.fixture(scope="module")
def hosts(module_sandbox, shoal):
    """After steps 1 to 4 of docs/production.md."""
    datacenter = Datacenter(module_sandbox, shoal, names=["web-1", "web-2", "web-3", "web-4"])
    move_in(datacenter, ["systemd-resolved", "dnsmasq", "unbound", "named"])
    hosts = datacenter.hosts
    places = {"all": hosts, "web-1": hosts[:1], "web-2": hosts[1:2]}
    install, key, form, service = (Block.all_of(PRODUCTION.section(f"{step}.")) for step in range(1, 5))
    key = [replace(key[0], script=key[0].script.replace("10.0.0.3;", "10.0.0.3 10.0.0.4;"))]
    follow(install + key + on_backend(form[:1] + service), places)
    return hosts


@pytest.fixture
def first(hosts):
    """The host with the daemons, which must all still work after the case."""
    yield hosts[0]
    wait_until_all_succeed(hosts[0], [NAMES_WORK, *DAEMONS_WORK])


def test_old_drop_in_is_reported_and_its_replacement_restores_dnssec(first):
    first.output("cat > /etc/systemd/resolved.conf.d/shoal.conf; systemctl restart systemd-resolved", OLD_DROP_IN)
    assert first.succeeds("getent hosts forged.acme")
    assert findings(first) == ["resolver_not_forwarding"]

    follow(Block.all_of(CHANGELOG.section("Replace an old resolver", level=3)), {"old-drop-in": [first]})
    wait_until_all_succeed(first, [RESOLVES])
    assert findings(first) == []


def test_resolved_keeps_both_kinds_of_names_across_its_restart(first):
    first.output("systemctl disable --now shoal-resolved")
    assert not first.succeeds(RESOLVES)
    follow(on_backend(Block.all_of(PRODUCTION.section("5."))), {"all": [first]})
    for _ in range(3):
        first.output(f"{NAMES_WORK} && {RESOLVES} && {RESOLVES} && systemctl restart systemd-resolved")
    first.output("systemctl restart systemd-networkd; /lib/systemd/systemd-networkd-wait-online --timeout=30")
    first.output(RESOLVES)


def test_host_with_only_fallback_servers_loses_other_names_as_the_page_says(first):
    company = "/etc/systemd/resolved.conf.d/company.conf"
    first.output(f"sed -i s/^DNS=/FallbackDNS=/ {company}; systemctl restart systemd-resolved")
    assert findings(first) == ["resolver_without_upstream"]
    first.output(f"sed -i s/^FallbackDNS=/DNS=/ {company}; systemctl restart systemd-resolved")


def test_other_resolvers_forward_and_keep_validating(hosts):
    _, dnsmasq, unbound, bind = hosts
    for host, heading in ((dnsmasq, "dnsmasq"), (unbound, "Unbound")):
        install_files(DNS.section(heading, level=3), host)
        host.output(f"systemctl restart {heading.lower()}")
    option, zone = re.search(
        r"`(validate-except.*?)`.*```text\n(.*?)```", DNS.section("BIND", level=3).text, re.DOTALL
    ).groups()
    bind.output(
        f"sed -i 's/^options {{/& {option}/' /etc/bind/named.conf.options; cat >> /etc/bind/named.conf.local", zone
    )
    bind.output("systemctl restart named")
    for host in hosts[1:]:
        wait_until_all_succeed(host, [RESOLVES, NAMES_WORK])
        assert findings(host) == []


def test_prometheus_scrapes_the_agents_on_their_other_network_and_tagged_services(first):
    install = Block.all_of(PRODUCTION.section("6."))[0]
    install.run(first)
    install_files(MONITORING, first)
    follow(Block.all_of(MONITORING), {"prometheus": [first]})
    first.output("shoal register prometheus 9090 --tag prometheus")
    wait_until_all_succeed(
        first,
        [
            query('sum(up{job="shoal",instance=~"10.0.0..:9946"})') + " | grep '=> 4'",
            query('up{job="services",service="prometheus",node="web-1"}') + " | grep '=> 1'",
            "curl -s 127.0.0.1:9090/api/v1/rules | grep ShoalAgentDown",
        ],
    )


def test_proxies_reach_the_service_by_file_and_by_dns(first):
    follow(Block.all_of(RENDERING), {"proxy": [first]})
    install_files(RENDERING, first)
    install_files(CONSUL_TOOLS.section("HAProxy and nginx over DNS"), first)
    first.output(
        "cp /usr/share/doc/shoal/docs/examples/nginx-upstreams.conf.j2 /etc/nginx/upstreams.conf.j2\n"
        "systemctl restart haproxy; systemctl enable --now render-haproxy render-nginx"
    )
    wait_until_all_succeed(first, ["grep 'upstream web' /etc/nginx/conf.d/upstreams.conf"])
    site = "server { listen 8093; location / { proxy_pass http://web; } }"
    first.output("cat > /etc/nginx/conf.d/site.conf; systemctl reload nginx", site)
    wait_until_all_succeed(first, PROXIES)


def request_until_stopped(host, script):
    """Starts a loop that runs a script, and returns a function that stops it and counts the successes and failures."""
    name = "loop" + re.sub(r"\D", "", script)
    loop = f"until test -e /root/{name}.stop; do {script} >/dev/null; echo $?; sleep 0.05; done"
    host.output(f"rm -f {name}.stop; cat > {name}", loop)
    host.output(f"systemd-run -u {name} -p StandardOutput=truncate:/root/{name}.log sh /root/{name}")

    def stop():
        host.output(f"touch {name}.stop")
        poll_slowly("the loop ends", lambda: not host.succeeds(f"systemctl is-active {name}"))
        statuses = host.output(f"cat {name}.log").split()
        assert statuses, f"{script} never ran"
        return len(statuses) - statuses.count("0")

    return stop


def test_no_proxy_fails_a_request_while_the_agent_restarts(first):
    stops = {proxy: request_until_stopped(first, proxy) for proxy in PROXIES}
    for _ in range(3):
        first.output("systemctl restart shoal")
        wait_until_all_succeed(first, ["shoal status --ready", *PROXIES])
    assert {proxy: stop() for proxy, stop in stops.items()} == dict.fromkeys(PROXIES, 0)


def test_containers_resolve_names_and_use_the_socket(first):
    first.output("apt-get install -y docker.io podman iptables")
    first.output(CONTAINER_SETUP)
    blocks = on_backend(Block.all_of(CONTAINERS))
    follow(blocks, {"engine": [first]})
    for engine in ("docker", "podman"):
        assert "10.0.0.80" in first.output(f"{engine} run --rm --dns 192.0.0.8 debian getent hosts intranet.acme")


def test_everything_recovers_within_seconds_from_an_outage_of_minutes(hosts, first):
    install_files(DEPLOYING.section("systemd", level=3), first)
    concurrently([partial(host.output, "shoal stop") for host in hosts])
    stops = [request_until_stopped(host, "getent hosts web.service.consul") for host in hosts]
    kept = {proxy: request_until_stopped(first, proxy) for proxy in (RENDERED_HAPROXY, DNS_HAPROXY, RENDERED_NGINX)}
    first.output("systemctl restart render-haproxy render-nginx render-targets; systemctl enable --now web@8080")
    wait_until_all_succeed(first, ["curl -fs 127.0.0.1:8080 | grep -x '8080 web'"])
    time.sleep(OUTAGE_S)
    assert not first.succeeds(DNS_NGINX)
    assert all(host.succeeds(NAMES_WORK) for host in hosts)
    assert {proxy: stop() for proxy, stop in kept.items()} == dict.fromkeys(kept, 0)

    concurrently([partial(host.output, "systemctl start shoal") for host in hosts])
    began = time.monotonic()
    # Each file has the instance once, apart from the extra lines that let the proxies try it again.
    servers = "grep -hvF -e :spare -e max_fails=0 /etc/haproxy/shoal.cfg /etc/nginx/conf.d/upstreams.conf"
    rendered = f"{servers} | grep -cF {BACKEND}.1:8080 | grep -x 2"

    def recover(host, script):
        wait_until_all_succeed(host, [script], RECOVERY_S)
        print(f"{host.name} after {time.monotonic() - began:.1f} s: {script}")

    on_first = [(first, script) for script in (DNS_NGINX, rendered, "systemctl is-active render-targets")]
    concurrently([partial(recover, *case) for case in [*on_first, *((host, RESOLVES) for host in hosts)]])
    assert all(stop() > 0 for stop in stops)


def deploy(host, proxy, old, new, pause=""):
    """Follows docs/integrations/deploying.md under load, and returns the number of failed requests."""

    def serves_only(port):
        wait_until_all_succeed(host, [f"for _ in 1 2 3; do {proxy} | grep -x '{port} web'; done"])

    script = re.search(r"```sh[^\n]*\n(systemctl enable.*?)```", DEPLOYING.text, re.DOTALL)[1]
    script = re.sub("808[01]", lambda port: {"8080": old, "8081": new}[port[0]], script)
    serves_only(old)
    stop = request_until_stopped(host, proxy)
    host.output(script.replace("systemctl disable", f"{pause} systemctl disable"))
    serves_only(new)
    assert not host.succeeds(f"systemctl is-failed web@{old}")
    return stop()


def test_deployments_behind_haproxy_fail_no_request(hosts, first):
    hosts[1].output("shoal maintenance on")
    assert deploy(first, RENDERED_HAPROXY, "8080", "8081") == 0
    # As docs/consul/tools.md says, a reload makes HAProxy forget the servers that it has from DNS.
    first.output("systemctl stop render-haproxy")
    assert deploy(first, DNS_HAPROXY, "8081", "8080", pause="sleep 3 &&") == 0
    first.output("systemctl start render-haproxy")
    hosts[1].output("shoal maintenance off")


def test_everything_returns_after_a_power_cut(first):
    first.cut_power()
    first.boot()
    attach_backend(first)
    wait_until_all_succeed(first, [RESOLVES, RENDERED_HAPROXY, DNS_HAPROXY, RENDERED_NGINX])
    assert findings(first) == []


def test_removed_host_stays_out_after_a_reboot(hosts):
    last = hosts[-1]
    last.output("systemctl disable --now shoal")
    last.cut_power()
    last.boot()
    assert not last.succeeds("systemctl is-active shoal")
    assert [member["status"] for member in hosts[0].shoal("members") if member["name"] == last.name] == ["left"]
