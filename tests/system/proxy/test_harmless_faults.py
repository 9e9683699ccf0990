"""Faults that must reset nothing. Unless a test is about an only instance, a replacement is ready all the time."""

import random
import signal
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from system.harness import faults, poll, poll_equal

from .callers import hold_open, in_use, wait_for_resets
from .cluster import GOSSIP_PORT, ThreeStates

# Longer than a silent connection lasts with any verdict: 5 s until its first probe, and then 15 s.
LONGEST_WAIT_S = 22


class Pair:
    """Connections to `a`, in a service with an equal instance on `b`, and in one with a standby there."""

    def __init__(self, cluster):
        self.node = cluster.a
        self.equal = cluster.service("pair", cluster.a, cluster.b)
        self.with_standby = cluster.service_with_standby("standby")
        self.services = [self.equal, self.with_standby]
        self.proxies = [service.proxy() for service in self.services]
        self.states = [
            ThreeStates(proxy, cluster.a, service.port, f"{service.name} ")
            for proxy, service in zip(self.proxies, self.services, strict=True)
        ]
        self.busy = [proxy.connect_to(cluster.a) for proxy in self.proxies]
        self.all = self.states[0].all | self.states[1].all

    def send(self):
        for states in self.states:
            states.send()

    def assert_usable(self):
        for states in self.states:
            states.assert_usable(self.node)
        assert [proxy.failovers() for proxy in self.proxies] == [[], []]


def test_crash_of_the_servers_agent_resets_nothing(cluster):
    pair = Pair(cluster)
    cluster.wait_until_probed()

    with in_use(pair.busy):
        cluster.a.agent.kill()
        pair.send()
        pair.equal.wait_for(cluster.b)
        hold_open(pair.all, 6)

    pair.assert_usable()


@pytest.mark.release
def test_server_that_accepts_nothing_is_not_reset_because_its_agent_has_crashed(cluster):
    a = cluster.a
    service = cluster.service("pair", a, cluster.b)
    proxy = service.proxy()
    connection = proxy.connect_to(a)
    cluster.wait_until_probed()

    assert connection.ask("occupy") == "a"
    a.agent.kill()
    poll(
        "the port checks find it hung",
        lambda: "hung" in cluster.app.agent.text("GET", "/v1/health/service/pair?ranked"),
    )
    hold_open({"busy": connection}, 3)

    assert (connection.ask(), proxy.ask(), proxy.failovers()) == ("a", "b", [])


@pytest.mark.release
@pytest.mark.parametrize("name", ["a", "app"])
def test_restart_crash_and_stop_of_an_agent_reset_nothing(cluster, name):
    pair = Pair(cluster)
    agent = getattr(cluster, name).agent
    cluster.wait_until_probed()

    with in_use(pair.busy):
        for how, down_s in (signal.SIGUSR2, 0), (signal.SIGKILL, LONGEST_WAIT_S), (signal.SIGTERM, 5):
            agent.stop(how)
            pair.send()
            hold_open(pair.all, down_s)
            assert pair.proxies[0].ask() in ("a", "b")
            agent.start()
            cluster.wait_for_members()
            hold_open(pair.all, 4)
            pair.assert_usable()


@pytest.mark.release
@pytest.mark.parametrize("standing", ["returned", "excluded"])
def test_pauses_of_two_seconds_reset_nothing(cluster, setting, standing):
    pair = Pair(cluster)
    chance = random.Random(setting("seed", 1))
    if standing == "excluded":
        # Lookups then exclude the server from the start, so only the length of its silence protects it.
        pair.equal.drain(cluster.a)
        # A drain would move these connections to the standby.
        pair.with_standby.deregister(cluster.a)
        for service in pair.services:
            service.wait_for(cluster.b)

    with in_use(pair.busy):
        for _ in range(setting("rounds", 10)):
            cluster.a.disconnect(2_000)
            hold_open(pair.all, chance.uniform(0, 1.9))
            pair.send()
            # The next pause finds the timers of the agents and of the kernel in another phase.
            hold_open(pair.all, chance.uniform(5, 7))
            pair.assert_usable()


@pytest.mark.release
def test_firewall_that_blocks_only_gossip_resets_nothing(cluster):
    pair = Pair(cluster)
    cluster.wait_until_probed()

    with in_use(pair.busy):
        rules = [f"{protocol} {end} {GOSSIP_PORT} drop" for protocol in ("udp", "tcp") for end in ("sport", "dport")]
        faults.filter_input(cluster.a.host, rules)
        poll("a is marked as failed", lambda: "a" not in cluster.app.agent.members() | cluster.b.agent.members())
        pair.equal.wait_for(cluster.b)
        pair.send()
        hold_open(pair.all, LONGEST_WAIT_S)

    pair.assert_usable()


@pytest.mark.release
def test_server_that_does_not_read_is_not_reset_even_if_lookups_exclude_it(cluster):
    a, b = cluster.a, cluster.b
    returned, drained = services = [cluster.service(name, a, b) for name in ("returned", "drained")]
    connections = {service.name: service.proxy().connect_to(a) for service in services}
    a.agent.put("/v1/agent/service/maintenance/drained?enable=true")
    drained.wait_for(b)
    size = 64 << 20

    def upload(connection):
        connection.socket.settimeout(120)
        connection.send("stall")
        connection.send(f"skip {size}")
        connection.socket.sendall(bytes(size))
        return [connection.receive("stall"), connection.receive(f"skip {size}"), connection.ask()]

    def has_zero_window(service):
        return "persist" in cluster.app.sockets_to(service.port)

    with ThreadPoolExecutor() as pool:
        uploads = [pool.submit(upload, connection) for connection in connections.values()]
        try:
            poll("the windows close", lambda: all(map(has_zero_window, services)))
            hold_open(connections, 40)
        finally:
            for server in a.servers.values():
                server.send_signal(signal.SIGUSR1)
        assert [each.result() for each in uploads] == [["a"] * 3] * 2


@pytest.mark.release
def test_connections_to_an_only_instance_outlast_a_cut_of_20_seconds(cluster):
    a = cluster.a
    service = cluster.service("only", a)
    proxy = service.proxy()
    states = ThreeStates(proxy, a, service.port)

    with a.cut_off():
        states.send()
        hold_open(states.all, 20)

    service.wait_for(a)
    hold_open(states.all, 3)
    states.assert_usable(a)
    assert proxy.failovers() == []


@pytest.mark.release
@pytest.mark.parametrize("duration_s", [5, 16, 21, 35])
def test_caller_that_is_cut_off_from_all_hosts_keeps_its_connections(cluster, duration_s):
    pair = Pair(cluster)

    with cluster.app.cut_off():
        pair.send()
        hold_open(pair.all, duration_s)

    # A retransmission can be as far away as the cut was long.
    hold_open(pair.all, max(duration_s, 10))
    pair.assert_usable()


@pytest.mark.release
def test_connections_stay_until_the_replacement_accepts(cluster):
    a, b = cluster.a, cluster.b
    service = cluster.service("pair", a, b)
    proxy = service.proxy()
    states = ThreeStates(proxy, a, service.port)
    faults.filter_input(b.host, [f"ip saddr {cluster.app.address} tcp dport {service.port} reject with tcp reset"])

    a.power_off()
    states.send()
    service.wait_for(b)
    hold_open(states.all, LONGEST_WAIT_S)

    began = time.monotonic()
    faults.filter_input(b.host, [])
    wait_for_resets(states.all, began)
    assert proxy.ask() == "b"
    proxy.assert_one_failover(".* takes over")


@pytest.mark.release
def test_suspended_proxy_does_not_mistake_its_own_pause_for_silence(cluster):
    pair = Pair(cluster)

    # The proxies stop while their data is unacknowledged, and resume during another short cut.
    cluster.a.disconnect(1_500)
    pair.send()
    hold_open(pair.all, 0.5)
    with faults.frozen(pair.proxies[0].process), faults.frozen(pair.proxies[1].process):
        hold_open(pair.all, LONGEST_WAIT_S)
        cluster.a.disconnect(2_000)
        hold_open(pair.all, 0.5)

    hold_open(pair.all, 6)
    pair.assert_usable()


@pytest.mark.release
def test_connections_to_an_only_instance_are_reset_once_it_has_rebooted(cluster):
    a = cluster.a
    service = cluster.service("only", a)
    proxy = service.proxy()
    states = ThreeStates(proxy, a, service.port)

    a.power_off()
    states.send()
    hold_open(states.all, 8)
    a.power_on()
    a.serve(service.port)
    began = time.monotonic()
    a.reconnect()
    a.agent.start()

    wait_for_resets(states.all, began)
    service.register(a)
    poll_equal("the handshake", proxy.handshake, "accepted")
    assert proxy.ask() == "a"
