"""The example templates avoid an instance that the proxy cannot reach, and do no harm where they cannot help.

Each test runs the examples alongside the plain lists in baseline/, which leave the proxies their defaults. The files
are rendered once, so the proxies get no help from lookups. `-s` prints the numbers. `$HAPROXY` names another HAProxy.
"""

import json
import os
import re
import subprocess
from collections import Counter
from pathlib import Path

import pytest

from system.harness import ROOT, Page, poll, programs
from system.isolation.users import PYTHON, attempt_on, client, run_on

pytestmark = [pytest.mark.release, pytest.mark.shipped]

HERE = Path(__file__).parent
TEMPLATES = {"old": HERE / "baseline", "new": ROOT / "docs/examples"}
KINDS = ["haproxy", "backends-http", "backends-tcp", "nginx", "nginx-newest"]
PORTS = {(kind, age): 8000 + 10 * k + a for k, kind in enumerate(KINDS) for a, age in enumerate(TEMPLATES)}
NEW_PORTS = {kind: PORTS[kind, "new"] for kind in KINDS}
TRAFFIC = [PYTHON, HERE / "traffic.py"]
HAPROXY = os.environ.get("HAPROXY", "haproxy")
REQUESTS = 200
# Packet loss is random, so the same configuration fails a few more requests in one run than in the next.
CHANCE = 12
DEBIAN_DEFAULTS = "defaults\n mode http\n timeout connect 5000\n timeout client 50000\n timeout server 50000\n"


def nginx_configuration(age, port, upstreams, is_never_alone):
    location, header = "location / { proxy_pass http://web; }", ""
    if age == "new":
        location, header = Page.read("docs/integrations/rendering.md").section("nginx").blocks("nginx")
    # The guide says to omit this line for an only instance.
    if upstreams.count("    server ") == 1:
        location = re.sub("proxy_connect_timeout .*", "", location)
    # It says to shorten the timeout for a service that always has several.
    if is_never_alone:
        location = re.sub("proxy_connect_timeout .*", "proxy_connect_timeout 2s;", location)
    paths = " ".join(f"{kind}_temp_path tmp;" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
    return f"""
        daemon off; user root; pid {port}.pid; events {{ }}
        http {{ access_log off; {paths} {header} {upstreams} server {{ listen {port}; {location} }} }}"""


def start_proxy(host, home, kind, age, is_never_alone):
    port = PORTS[kind, age]
    name = {"haproxy": "haproxy.cfg", "nginx": "nginx-upstreams.conf"}.get(kind.split("-")[0], "haproxy-backends.cfg")
    mode = kind.removeprefix("backends-")
    template, file = home / f"{name}.j2", home / f"{port}.conf"
    source = (TEMPLATES[age] / template.name).read_text().replace('"web": "http"', f'"web": "{mode}"')
    template.write_text(source.replace("closing = []", 'closing = ["web"]'))
    text = run_on(host, "env", f"HTTP_PORT={port}", "shoal", "render", "--once", template, "-") + "\n"
    if kind.startswith("nginx"):
        file.write_text(nginx_configuration(age, port, text, is_never_alone))
        nginx = "nginx" if kind == "nginx" else programs.conda("nginx=1.31.1") / "sbin/nginx"
        host.run(nginx, "-p", home, "-e", "stderr", "-c", file)
        return
    if kind == "haproxy":
        # An isolated host has only one user.
        text = re.sub(r"(?m)^ +(user|group|chroot) .*\n", "", text)
    else:
        text = f"{DEBIAN_DEFAULTS}frontend web\n bind :{port}\n mode {mode}\n default_backend shoal.web\n{text}"
    file.write_text(text)
    host.run(HAPROXY, "-f", file)


@pytest.fixture
def servers():
    """The process of each host's instance."""
    return {}


@pytest.fixture
def start(sandbox, shoal, servers):
    """Starts the host `proxy` with all proxies, and an instance on each other host. Returns the cluster."""
    programs.debian("haproxy", "nginx:nginx-light", "curl")

    def start(*names, is_never_alone=False):
        # Zones need a caller each, or lookups would spread the proxy's requests over all of them.
        callers = ["proxy:x", *(f"idle{n}:y" for n in range(len(names) - 1))] if ":" in names[0] else ["proxy"]
        cluster = client.Sandbox([callers[0], *names, *callers[1:]], isolate=True, profile="lan", binary=shoal)
        proxy, *hosts = sandbox.cleanup.enter_context(cluster).hosts
        hosts = hosts[: len(names)]
        for host in hosts:
            flags = ["--port", 80, "--priority", int(host.name == "standby")]
            with (sandbox.home / "dropped").open("a") as log:
                servers[host.name] = host.run("shoal", "run", "web", *flags, "--", *TRAFFIC, "serve", stdout=log)
        count = sandbox.home / "count.j2"
        count.write_text('{{ service("web", backups=true)|length }}')
        render = ["shoal", "render", "--once", count, "-"]
        poll("all instances pass", lambda: run_on(proxy, *render) == str(len(hosts)), interval_s=0.2)
        for kind, age in PORTS:
            start_proxy(proxy, sandbox.home, kind, age, is_never_alone)
        urls = [f"http://127.0.0.1:{port}/" for port in PORTS.values()]
        curl = ["curl", "-fsS", "--fail-early", *urls]
        poll("all proxies respond", lambda: attempt_on(proxy, *curl)[0] == 0, interval_s=0.2)
        return cluster

    return start


def send(cluster):
    """For each kind of proxy, the old and the new count of responses by host. Failures count as `failed`."""
    sender = cluster.hosts[0].run(*TRAFFIC, "send", REQUESTS, *PORTS.values(), stdout=subprocess.PIPE)
    results = json.loads(sender.communicate(timeout=120)[0])
    counts = {}
    for (kind, age), port in PORTS.items():
        counts[kind, age] = Counter(host or "failed" for host, _ in results[str(port)])
        slow = [sum(1 for host, seconds in results[str(port)] if host and seconds > limit) for limit in (1, 3)]
        print(f"\n{kind} {age}: {dict(sorted(counts[kind, age].items()))}, over 1 s and 3 s: {slow}", end="")
    return [(kind, counts[kind, "old"], counts[kind, "new"]) for kind in KINDS]


@pytest.mark.parametrize("others", [["b", "c"], ["b", "standby"]], ids="-".join)
def test_cut_to_one_instance_fails_no_request(start, others):
    cluster = start("a", *others)
    cluster.cut(*cluster.hosts[:2])
    for kind, _, new in send(cluster):
        assert set(new) == set(others) - {"standby"}, kind


def test_power_cut_to_one_instance_fails_no_request(start):
    cluster = start("a", "b", "c")
    cluster.hosts[1].power_off()
    for kind, _, new in send(cluster):
        assert set(new) == {"b", "c"}, kind


def test_lossy_instance_gets_fewer_requests(start):
    cluster = start("a", "b", "c", is_never_alone=True)
    cluster.hosts[1].lose(0.3)
    for kind, old, new in send(cluster):
        assert new["failed"] <= old["failed"] + CHANCE, kind
        assert new["a"] < REQUESTS / 6, kind


@pytest.mark.parametrize("names", [["a"], ["a", "b", "c"]], ids="-".join)
def test_lossy_proxy_host_fails_no_more_requests(start, names):
    cluster = start(*names)
    cluster.hosts[0].lose(0.3)
    for kind, old, new in send(cluster):
        # With one instance, HAProxy's settings are the same, so a difference is chance.
        if len(names) > 1 or kind.startswith("nginx"):
            assert new["failed"] <= old["failed"] + CHANCE, kind
        assert set(new) >= set(names), kind


@pytest.mark.parametrize("names", [["a"], ["a", "standby"]], ids="-".join)
def test_haproxy_keeps_its_settings_for_one_best_instance(start, sandbox, names):
    """Failures under loss are chance, so request counts cannot show this."""
    start(*names)
    for kind in set(KINDS) - {"nginx", "nginx-newest"}:
        old, new = (
            (sandbox.home / f"{PORTS[kind, age]}.conf").read_text().split("default_backend")[1].split()
            for age in TEMPLATES
        )
        assert new == old, kind


def test_distant_instances_keep_their_shares(start):
    cluster = start("a", "b", "c")
    for host in cluster.hosts[1:3]:
        host.slow(0.3)
    for kind, _, new in send(cluster):
        assert set(new) == {"a", "b", "c"}, kind
        assert min(new.values()) > REQUESTS / 4, kind


def test_link_of_800_ms_fails_no_request(start):
    cluster = start("a", "b")
    cluster.hosts[0].slow(0.8)
    for kind, _, new in send(cluster):
        assert set(new) == {"a", "b"}, kind


def test_only_instance_of_a_zone_falls_back_after_one_failed_connection(start):
    cluster = start("a:x", "b:y")
    proxy = cluster.hosts[0]
    assert run_on(proxy, "curl", "-fsS", *(f"http://127.0.0.1:{port}/" for port in NEW_PORTS.values())) == "a" * 5
    cluster.hosts[1].power_off()
    results = json.loads(run_on(proxy, *TRAFFIC, "send", 50, *NEW_PORTS.values()))
    for kind, port in NEW_PORTS.items():
        assert {host for host, _ in results[str(port)]} == {"b"}, kind
        assert max(seconds for _, seconds in results[str(port)]) < 4, kind


def test_bad_request_fails_no_other_while_the_other_zone_is_unreachable(start):
    cluster = start("a:x", "b:y", "c:y", "d:y")
    proxy = cluster.hosts[0]
    for host in cluster.hosts[2:5]:
        cluster.cut(proxy, host)
    for kind, port in NEW_PORTS.items():
        attempt_on(proxy, "curl", "-sS", "-XPOST", f"http://127.0.0.1:{port}/drop")
        assert attempt_on(proxy, "curl", "-fsS", f"http://127.0.0.1:{port}/[1-5]") == (0, "a" * 5), kind


def test_cut_fails_no_request_on_a_connection_that_the_client_keeps(start):
    cluster = start("a", "b")
    # In TCP mode, the client's connection is the instance's.
    ports = [port for kind, port in NEW_PORTS.items() if kind != "backends-tcp"]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    sender = cluster.hosts[0].run(*TRAFFIC, "keep", *ports, **pipes)
    assert sender.stdout.readline() == "[]\n"
    cluster.cut(*cluster.hosts[:2])
    assert sender.communicate("\n", timeout=60)[0] == "[]\n"


@pytest.mark.parametrize("fault", ["loss", "cut", "exit"])
def test_standby_gets_no_request_before_lookups_fail_over(start, servers, fault):
    cluster = start("a", "standby")
    faults = {
        "loss": lambda: cluster.hosts[1].lose(0.3),
        "cut": lambda: cluster.cut(*cluster.hosts[:2]),
        "exit": servers["a"].terminate,
    }
    faults[fault]()
    for kind, _, new in send(cluster):
        assert not new["standby"], kind


@pytest.mark.parametrize("names", [["a"], ["a", "b"], ["a", "b", "c", "d"], ["a:x", "b:y"]], ids="-".join)
def test_request_that_kills_its_worker_is_rarely_repeated_and_fails_no_other(start, sandbox, names):
    proxy = start(*names).hosts[0]
    for kind, port in NEW_PORTS.items():
        url = f"http://127.0.0.1:{port}"
        for method in "POST", "GET", "DELETE":
            attempt_on(proxy, "curl", "-sS", f"-X{method}", f"{url}/drop/{port}")
            assert attempt_on(proxy, "curl", "-fsS", "--fail-early", f"{url}/[1-5]")[0] == 0, kind
            executions = (sandbox.home / "dropped").read_text().count(f"{method} /drop/{port} ")
            may_repeat = method != "POST" and len(names) > 1 and kind.startswith("nginx")
            assert 1 <= executions <= (3 if may_repeat else 1), f"{kind} {method}"


def test_lossy_instance_sends_no_request_to_the_standby(start):
    cluster = start("a", "b", "standby")
    cluster.hosts[1].lose(0.3)
    for kind, old, new in send(cluster):
        assert not new["standby"], kind
        assert new["failed"] <= old["failed"] + CHANCE, kind
