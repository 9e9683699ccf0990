"""`shoal callers` and the metrics show the connections of proxies, as their servers and callers have counted them."""

import json
import re
import signal
import socket
import struct
import time
from collections import Counter
from contextlib import suppress

import pytest

from system.harness import faults, hold, poll, poll_equal, programs
from system.proxy.callers import in_use, wait_for_resets

from .hosts import LabelledServer
from .on_call import LISTEN, MODES, callers, findings, metrics, running_proxies, silent_proxies
from .proxies import start_proxy

# With two equal instances, one of them gets none of these calls about once in a billion runs.
CALLS = 30
REFUSED_PORT = 7003
RELEASE_0_8_0 = "29c6427"
COUNTS = ("open", "opened", "failed_attempts", "server_resets")
METRICS = {
    "open": "open_connections",
    "opened": "connections_total",
    "failed_attempts": "failed_attempts_total",
    "server_resets": "server_resets_total",
}


class ResettingServer(LabelledServer):
    """Reads each request, and then resets its connection."""

    def _serve(self, connection: socket.socket) -> None:
        with connection, suppress(OSError):
            if request := connection.recv(1000):
                self.received.append(request.decode().strip())
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))


def register(cluster, node, instance, port):
    node.agent.cli("register", "web", f"--id={instance}", f"--port={port}")
    poll(f"{instance} arrives", lambda: (node.address, port) in cluster.app.agent.instances("web"))


def deregister(cluster, node, instance):
    node.agent.put(f"/v1/agent/service/deregister/{instance}")
    poll(f"{instance} is gone", lambda: node.address not in dict(cluster.app.agent.instances("web")))


def reported_counts(node):
    """The counts that are not 0, by proxy, instance and name. The name of a proxy's resets is their cause."""
    counts = Counter()
    for row in callers(node, "web")["connections"]:
        for name, count in ({name: row[name] for name in COUNTS} | row["proxy_resets"]).items():
            counts[row["proxy"], row["instance_id"], name] += count
    return +counts


class CountingCallers:
    """Calls `web` through both kinds of proxy, and keeps its own `counts` in the form of `reported_counts`."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.entrances = {LISTEN[mode]: start_proxy(mode, cluster.app, "web") for mode in MODES}
        self.counts = Counter()
        self.kept = []
        self.servers = []

    def add(self, node, server):
        self.servers.append(server)
        register(self.cluster, node, server.label, server.port)

    def call(self, times, *, keep=False):
        for proxy, entrance in [*self.entrances.items()] * times:
            connection = entrance.connect()
            try:
                instance = connection.ask(proxy)
            except ConnectionResetError:
                instance = "resetting"
                self.counts[proxy, instance, "server_resets"] += 1
            self.counts[proxy, instance, "opened"] += 1
            if keep and instance != "resetting":
                self.counts[proxy, instance, "open"] += 1
                self.kept.append((proxy, instance, connection))
            else:
                connection.close()

    def assert_reported(self):
        """The servers, another host's `shoal callers` and the local metrics all agree with the callers."""
        for server in self.servers:
            for proxy in self.entrances:
                assert server.received.count(proxy) == self.counts[proxy, server.label, "opened"]
        poll_equal("the counts on b", lambda: dict(reported_counts(self.cluster.b)), dict(+self.counts))
        expected = Counter()
        for (_, _, name), count in self.counts.items():
            if name in METRICS:
                expected[f'{METRICS[name]}{{service="web"}}'] += count
            else:
                expected[f'resets_total{{service="web",cause="{name}"}}'] += count
        exposed = metrics(self.cluster.app, "shoal_proxy_")
        # Nobody else measures this time, which includes the proxy's start.
        exposed.pop('refusing_seconds_total{service="web"}', None)
        assert exposed == dict(+expected)


def test_counts_equal_those_of_servers_and_callers_across_a_restart_a_reload_and_a_failover(cluster):
    app, a, b = cluster.nodes
    faults.filter_input(b.host, [f"ip saddr {app.address} tcp dport {REFUSED_PORT} counter reject with tcp reset"])
    web = CountingCallers(cluster)
    web.add(a, LabelledServer(a.host, "first", 7001))
    register(cluster, b, "refusing", REFUSED_PORT)

    web.call(CALLS)
    deregister(cluster, b, "refusing")
    poll("the last calls are reported", lambda: reported_counts(b) >= web.counts)
    failed = {key: count for key, count in reported_counts(b).items() if key[1:] == ("refusing", "failed_attempts")}
    # No caller sees a failed attempt. After each, its proxy may test the instance, which the firewall counts too.
    (refused,) = re.findall(r"counter packets (\d+)", b.host.run("nft", "list", "ruleset"))
    assert len(failed) == len(MODES)
    assert sum(failed.values()) <= int(refused) <= 2 * sum(failed.values())
    web.counts.update(failed)
    web.assert_reported()

    web.add(b, ResettingServer(b.host, "resetting", 7002))
    web.call(CALLS)
    assert all(web.counts[proxy, "resetting", "server_resets"] for proxy in web.entrances)
    web.assert_reported()

    deregister(cluster, b, "resetting")
    web.call(3, keep=True)
    app.agent.stop(signal.SIGUSR2)
    web.call(2)
    app.agent.start()
    web.assert_reported()

    for entrance in web.entrances.values():
        entrance.proxy.reload()
    web.call(2, keep=True)
    web.assert_reported()

    web.add(b, LabelledServer(b.host, "second", 7004))
    a.power_off()
    for proxy, instance, connection in web.kept:
        connection.send("in flight")
        web.counts[proxy, instance, "open"] -= 1
        web.counts[proxy, instance, "silent"] += 1
    wait_for_resets({str(number): kept[-1] for number, kept in enumerate(web.kept)}, time.monotonic())
    web.call(3, keep=True)
    web.assert_reported()

    rows = callers(b, "web")
    states = {row["instance_id"]: row["state"] for row in rows["connections"]}
    assert (states["resetting"], states["refusing"], states["second"]) == ("gone", "gone", "usable")
    proxies = [(row["node"], row["interface"], row["parent"]) for row in rows["callers"] if row["interface"] != "http"]
    assert sorted(proxies) == [("app", "proxy", proxy) for proxy in sorted(web.entrances)]


@pytest.mark.release
def test_drained_instance_is_seen_to_become_free(cluster):
    app, a, b = cluster.nodes
    service = cluster.service("web", a, b)
    held = [start_proxy(mode, app, "web").connect_to(a) for mode in MODES]

    def rows_of_a():
        # The columns are INSTANCE, ADDRESS, STATE, FROM and OPEN.
        pattern = rf"^a/web\s+{a.address}:{service.port}\s+(\S+)\s+app (\S+)\s+(\S+)"
        return sorted(re.findall(pattern, b.agent.cli("callers", "web"), re.MULTILINE))

    service.drain(a)
    poll_equal("the rows of a", rows_of_a, sorted(("maintenance", proxy, "1") for proxy in LISTEN.values()))
    for connection in held:
        connection.close()

    poll_equal("the rows of a", rows_of_a, sorted(("maintenance", proxy, "0") for proxy in LISTEN.values()))
    assert a.sessions(service.port) == 0


def test_calling_users_are_named_instead_of_the_proxys_own(app):
    app.add("web")
    for mode in MODES:
        web = start_proxy(mode, app, "web")
        script = f"exec 3<>/dev/tcp/{web.address}/{web.port}; echo hello >&3; head -1 <&3"
        for user in "daemon", "54321":
            as_user = ("setpriv", f"--reuid={user}", "--regid=54321", "--clear-groups")
            assert app.host.run(*as_user, "bash", "-c", script) == "web hello\n"

    def users():
        return {row["proxy"]: row["users"] for row in callers(app, "web")["connections"]}

    poll_equal("the users", users, {proxy: ["daemon", "uid 54321"] for proxy in LISTEN.values()})


def test_proxy_that_starts_before_its_service_leaves_the_missing_names(app):
    entrances = [start_proxy(mode, app, "web") for mode in MODES]

    def missing():
        return sorted((row["service"], row["parent"]) for row in callers(app, "--missing")["missing"])

    poll_equal("the missing names", missing, sorted(("web", proxy) for proxy in LISTEN.values()))
    app.add("web")

    poll_equal("the missing names", missing, [])
    assert [entrance.ask() for entrance in entrances] == ["web", "web"]


@pytest.mark.release
def test_cluster_with_0_8_0_lists_all_callers_and_the_connections_that_it_can_know(cluster):
    app, a, b = cluster.nodes
    old = programs.release(RELEASE_0_8_0)
    b.agent.stop(signal.SIGUSR2)
    b.agent.start(old)
    cluster.wait_for_members()
    cluster.service("web", a)
    entrances = {node: [start_proxy(mode, node, "web") for mode in MODES] for node in (app, b)}
    held = [entrance.connect_to(a) for entrance in entrances[app] + entrances[b]]

    # An old agent takes no reports, so it records the lookups of a new proxy, and has no connections to show.
    expected = {(proxy, "web", name): 1 for proxy in LISTEN.values() for name in ("open", "opened")}
    poll_equal("the counts on a", lambda: reported_counts(a), expected)
    report = callers(a, "web")
    assert report["members_answered"] == len(cluster.nodes)
    assert {row["node"] for row in report["connections"]} == {"app"}
    assert {("app", "proxy"), ("b", "watch")} <= {(row["node"], row["interface"]) for row in report["callers"]}

    report = callers(b, "web")
    assert report["members_answered"] == len(cluster.nodes)
    assert {row["node"] for row in report["callers"] if row["program"] == "shoal-proxy"} == {"app", "b"}

    # New commands work with the old agent, which also carries the news of a silent proxy without harm.
    assert json.loads(b.host.run("shoal", "callers", "web", "--format=json"))["connections"] == []
    assert json.loads(b.host.run("shoal", "status", "--format=json"))["proxies"] == []
    assert findings(b) == {}
    entrances[app][1].process.stop(signal.SIGKILL)
    with in_use(held[len(MODES) :]):
        poll_equal("the silent proxies", lambda: silent_proxies(a), {("app", LISTEN["--listen"])})
        hold("b keeps all members", lambda: b.agent.members() == {"app", "a", "b"}, 2)

        b.agent.stop(signal.SIGUSR2)
        b.agent.start()
        poll_equal("the proxies after the upgrade", lambda: running_proxies(b), sorted(LISTEN.values()))
