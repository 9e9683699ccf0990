"""A proxy that has died or hangs is noticed, and no other is. The cases run side by side, because they mostly wait."""

import signal
import time

import pytest

from system.harness import faults, hold, poll_equal, programs
from system.proxy.callers import in_use
from system.proxy.side_by_side import started_cases

from .hosts import replace_in_etc
from .on_call import LISTEN, MODES, callers, findings, metrics, running_proxies, silent_proxies
from .proxies import NAME_SERVER, start_proxy

NOTICED_WITHIN_S = 30
# An agent takes at most 20 s to find a proxy silent.
LONGER_THAN_SILENCE_S = 23
BOTH = sorted(LISTEN.values())

# Under `nohup`, the proxies would inherit an ignored SIGHUP.
signal.signal(signal.SIGHUP, signal.SIG_DFL)


@pytest.fixture(scope="module")
def outcomes(module_sandbox, request):
    programs.debian("nft:nftables")
    resolver = {"resolv.conf": f"nameserver {NAME_SERVER}\n", "nsswitch.conf": "hosts: files dns\n"}
    replace_in_etc(module_sandbox, resolver)
    with started_cases(module_sandbox, request) as started:
        yield started


def start_proxies(node):
    """One of each kind, by its name in reports. Their agent has heard from both."""
    entrances = {LISTEN[mode]: start_proxy(mode, node, "web") for mode in MODES}
    poll_equal(f"the proxies of {node.name}", lambda: running_proxies(node), BOTH)
    return entrances


def hold_no_silence(nodes, duration_s):
    def has_none():
        return not any(node.agent.get("/v1/shoal/proxies")["silent"] for node in nodes)

    hold("no proxy is silent", has_none, duration_s)


def killed_and_frozen_proxies_are_noticed_on_every_host_until_they_are_restarted(cluster):
    app, a, b = cluster.nodes
    cluster.service("web", b)
    entrances = {(node, proxy): each for node in (app, a) for proxy, each in start_proxies(node).items()}
    held = [entrance.connect_to(b) for entrance in entrances.values()]
    poll_equal("open connections", lambda: [row["open"] for row in callers(b, "web")["connections"]], [1] * len(held))
    killed = {(app, LISTEN["--names"]), (a, LISTEN["--listen"])}

    began = time.monotonic()
    for key, entrance in entrances.items():
        if key in killed:
            entrance.process.stop(signal.SIGKILL)
        else:
            entrance.process.send_signal(signal.SIGSTOP)

    time_left_s = NOTICED_WITHIN_S - (time.monotonic() - began)
    poll_equal("silent proxies", lambda: len(b.agent.get("/v1/shoal/proxies")["silent"]), len(entrances), time_left_s)
    for node in cluster.nodes:
        expected = {(host.name, proxy) for host, proxy in entrances}
        poll_equal(f"the status of {node.name}", lambda node=node: silent_proxies(node), expected)
        assert "dead or hung" in node.agent.cli("status")
        node.agent.cli("status", "--ready")
    assert set(findings(b)) == {("proxy_down", app.name), ("proxy_down", a.name)}
    assert findings(b, "--local") == {}
    assert [row["silent"] for row in callers(b, "web")["connections"]] == [True] * len(entrances)
    for node in app, a:
        assert metrics(node, "shoal_proxies") == {'{state="silent"}': 2}
        found = findings(node, "--local")
        assert set(found) == {("proxy_down", proxy) for proxy in BOTH}
        for (_, proxy), finding in found.items():
            fate = "has exited" if (node, proxy) in killed else "still exists"
            assert f"process {entrances[node, proxy].process.pid} {fate}" in finding["means"]
            assert finding["severity"] == "warning"

    for key, entrance in entrances.items():
        if key not in killed:
            entrance.process.stop(signal.SIGKILL)
        entrance.proxy.start()
    poll_equal("silent proxies", lambda: b.agent.get("/v1/shoal/proxies")["silent"], [])
    assert findings(b) == {}
    assert running_proxies(app) == running_proxies(a) == BOTH


def stopped_restarted_and_reloaded_proxies_are_no_problem(cluster):
    stopped, restarted, reloaded = cluster.nodes
    cluster.service("web", cluster.b)
    entrances = {node: start_proxies(node).values() for node in cluster.nodes}

    for entrance, how in zip(entrances[stopped], [signal.SIGTERM, signal.SIGHUP], strict=True):
        # After SIGHUP, a supervisor must restart the proxy.
        assert entrance.process.stop(how) == int(how == signal.SIGHUP)
    for entrance in entrances[restarted]:
        for how in signal.SIGTERM, signal.SIGKILL:
            entrance.proxy.process.stop(how)
            entrance.proxy.start()
    # The first process stays for its connection, and the second one exits.
    held = [entrance.connect_to(cluster.b) for entrance in entrances[reloaded]]
    for entrance in [*entrances[reloaded]] * 2:
        entrance.proxy.reload()

    with in_use(held, pause_s=1):
        hold_no_silence(cluster.nodes, LONGER_THAN_SILENCE_S)
    assert [running_proxies(node) for node in cluster.nodes] == [[], BOTH, BOTH]
    assert [findings(node) for node in cluster.nodes] == [{}, {}, {}]


def frozen_agent_delays_no_forwarding_and_then_blames_no_proxy(cluster):
    app, a = cluster.app, cluster.a
    service = cluster.service("web", a)
    entrances = start_proxies(app).values()
    held = [entrance.connect_to(a) for entrance in entrances]

    def calls_are_prompt():
        # A forwarder that waited for a report would wait for its timeout of 4 s.
        began = time.monotonic()
        hosts = [each.ask("frozen") for each in (*entrances, *held)]
        return set(hosts) == {a.name} and time.monotonic() - began < 3

    with faults.frozen(app.agent.process):
        hold("calls are prompt", calls_are_prompt, LONGER_THAN_SILENCE_S)

    hold_no_silence([app], 5)
    # Half of these requests had a connection of their own.
    opened = len(held) + a.received(service.port).count("frozen") // 2
    poll_equal("connections", lambda: metrics(app, "shoal_proxy_connections_total"), {'{service="web"}': opened})


@pytest.mark.parametrize(
    "case",
    [
        killed_and_frozen_proxies_are_noticed_on_every_host_until_they_are_restarted,
        stopped_restarted_and_reloaded_proxies_are_no_problem,
        pytest.param(frozen_agent_delays_no_forwarding_and_then_blames_no_proxy, marks=pytest.mark.release),
    ],
)
def test_silence(outcomes, case):
    outcomes[case].result()
