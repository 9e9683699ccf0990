"""Every tool that discovers instances follows the same changes."""

import pytest

from system.harness import faults, hold, poll, poll_equal

from .cluster import REGISTER, Cluster, lone_agent, lone_consul
from .models import Apisix, DataPlaneApi, Fabio
from .real import WatchingTraefik
from .scenario import TOOLS, following
from .spring import Spring4, Spring5

pytestmark = pytest.mark.release


@pytest.mark.parametrize("has_checks", [True, False], ids=["with_checks", "without_checks"])
def test_deployment(network, has_checks):
    cluster = Cluster(network)
    old = [cluster.deploy(agent, 9001, has_checks=has_checks) for agent in cluster.agents]

    with following(cluster, [tool for tool in TOOLS if has_checks or not tool.needs_checks]) as expect_current:
        for agent in cluster.agents:
            cluster.deploy(agent, 9002, has_checks=has_checks)
        expect_current("new instances")

        for instance in old:
            cluster.remove(instance)
        expect_current("old instances removed")


def test_failing_check(network):
    cluster = Cluster(network)
    local, remote, _ = (cluster.deploy(agent, 9001) for agent in cluster.agents)

    with following(cluster) as expect_current:
        for step, is_healthy in (("checks fail", False), ("checks recover", True)):
            local.report(is_healthy=is_healthy)
            remote.report(is_healthy=is_healthy)
            expect_current(step)


def test_dead_host(network):
    cluster = Cluster(network)
    *_, victim = (cluster.deploy(agent, 9001) for agent in cluster.agents)

    with following(cluster) as expect_current:
        faults.unplug(victim.agent.machine)
        victim.agent.kill()
        victim.is_reachable = victim.is_healthy = False
        expect_current("host dead")


def test_silent_host_returns(network):
    # The host must not be marked as failed, however long the slowest tool takes.
    config = network.sandbox.home / "patient.toml"
    config.write_text('suspicion_mult = 100\nsuspicion_min = "100s"\n')
    cluster = Cluster(network, f"--config={config}")
    *_, victim = (cluster.deploy(agent, 9001) for agent in cluster.agents)
    host = victim.agent.machine

    with following(cluster) as expect_current:
        faults.unplug(host)
        victim.is_reachable = False
        expect_current("host silent")

        # A tool that reads during the silence must still learn of the return, although no check changes then.
        cluster.deploy(cluster.first, 9002)
        expect_current("deployment during the silence")

        assert not cluster.gateway.members("failed")
        cluster.sandbox.ip(f"link set {host.uplink} up")
        victim.is_reachable = True
        expect_current("host back")


def test_writer_conflict(network):
    cluster = Cluster(network)
    primary = cluster.deploy(cluster.first, 9001, single_writer=True)
    standby = cluster.deploy(cluster.second, 9001, single_writer=True, is_healthy=False)

    with following(cluster) as expect_current:
        standby.report(is_healthy=True)
        primary.is_healthy = standby.is_healthy = False
        expect_current("two writers")

        primary.report(is_healthy=False)
        standby.is_healthy = True
        expect_current("old primary demoted")


@pytest.mark.parametrize("kind", [Fabio, DataPlaneApi, Spring4, Spring5])
def test_failing_instance_gets_traffic_without_the_documented_settings(network, kind):
    cluster = Cluster(network)
    failing = cluster.deploy(cluster.gateway, 9001, is_healthy=False)
    tool = kind(cluster.sandbox)
    tool.settings = {}

    assert tool.refresh() == {failing.target}


def test_fabio_needs_a_check_and_apisix_an_address(sandbox):
    lone_agent(sandbox).put(REGISTER, {"Name": "web", "Port": 9001, "Tags": ["urlprefix-/"]})

    assert Fabio(sandbox).refresh() == set()
    assert Apisix(sandbox).refresh() == {":9001"}


@pytest.mark.parametrize("start_agent", [lone_agent, lone_consul], ids=["shoal", "consul"])
def test_watching_traefik_misses_instances_without_checks(sandbox, start_agent):
    agent = start_agent(sandbox)
    traefik = WatchingTraefik(sandbox)
    agent.put(REGISTER, {"Name": "other", "Port": 9000})
    traefik.start()
    # The reloads that Traefik makes at its start must not overlap with the deployment.
    poll("the first configuration", lambda: traefik.api.find("/api/http/services/other@consulcatalog"))
    agent.put(REGISTER, {"ID": "old", "Name": "web", "Port": 9001})
    poll_equal("the first instance", traefik.targets, {"127.0.0.1:9001"})

    agent.put(REGISTER, {"ID": "new", "Name": "web", "Port": 9002})
    agent.put("/v1/agent/service/deregister/old")
    # Longer than the default polling interval of 15 s, which does not apply while watching.
    hold("Traefik keeps the old instance", lambda: traefik.targets() == {"127.0.0.1:9001"}, 20)

    agent.put("/v1/agent/check/register", {"Name": "up", "ServiceID": "new", "TTL": "1h", "Status": "passing"})
    poll_equal("the instance with a check", traefik.targets, {"127.0.0.1:9002"})
