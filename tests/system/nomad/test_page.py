"""What the page promises. The cases share one cluster, and each leaves all instances healthy."""

import shutil

import pytest

from system.harness import Network, Sandbox, programs

from .cluster import RELEASES, Cluster, install_application, wait
from .hosts import HTTP_PORTS, SHOAL_PORT, blocks
from .load import by_dns, get, lossless

pytestmark = pytest.mark.release


@pytest.fixture(scope="module", params=["1.3.14", "1.11.3"])
def cluster(shoal, request):
    with Sandbox(shoal) as sandbox:
        yield start_cluster(sandbox, request.param)


def start_cluster(sandbox, release):
    programs.debian("dig:bind9-dnsutils", "nginx:nginx-light")
    sandbox.use(programs.conda(f"nomad={release}"))
    sandbox.overlay("/etc")
    sandbox.tmpfs("/etc/shoal", "/srv", "/var/lib/nginx", "/var/log/nginx")
    install_application()
    cluster = Cluster(Network(sandbox), release)
    cluster.wait_for_discovery()
    return cluster


@pytest.fixture(scope="module")
def jobs(cluster):
    cluster.run_jobs()


def test_servers_and_clients_find_each_other_without_join_addresses(cluster):
    assert {node["Name"] for node in cluster.first.nomad("nodes")} == {host.name for host in cluster.hosts}


@pytest.mark.usefixtures("jobs")
def test_services_of_jobs_appear_in_lookups_and_templates(cluster):
    for host in cluster.hosts:
        assert host.upstreams() == set(host.instances("web", "live"))
        assert by_dns(host) in host.upstreams()


@pytest.mark.usefixtures("jobs")
def test_canary_gets_no_traffic_until_promoted_and_loses_no_request(cluster):
    deploy, promote, _ = blocks("Deploy and drain")

    def is_healthy() -> bool:
        group = cluster.first.nomad("job/web/deployment")["TaskGroups"]["web"]
        return bool(group["PlacedCanaries"] and group["HealthyAllocs"])

    with lossless("canary deployment", cluster.hosts) as versions:
        cluster.first.shell(deploy)
        wait("the canary is healthy", is_healthy)
        (canary,) = cluster.first.instances("web", "canary")
        assert get(cluster.first, canary) == "v2"
        assert set(versions) == {"v1"}
        cluster.first.shell(promote)
        wait("the deployment succeeds", lambda: cluster.first.nomad("job/web/deployment")["Status"] == "successful")
        cluster.settle()
    assert {get(cluster.first, endpoint) for endpoint in cluster.live()} == {"v2"}
    assert canary in cluster.live(), "the canary is live"
    assert cluster.first.instances("web", "canary") == {}


@pytest.mark.usefixtures("jobs")
def test_restarts_of_shoal_lose_no_request_and_restart_no_task(cluster):
    host, _, _ = cluster.any_instance()
    before = cluster.live(), cluster.restarts()

    def start_once_missed() -> None:
        refused = f"127.0.0.1:{SHOAL_PORT}: connect: connection refused"
        seen = host.log("client").count(refused)
        wait("Nomad misses the agent", lambda: host.log("client").count(refused) > seen + 3)
        host.start_shoal()
        cluster.settle()

    with lossless("restart and crash of Shoal", cluster.hosts, no_lookups_on=host):
        host.stop_shoal()
        start_once_missed()
        host.agent.kill()
        start_once_missed()

    # Nomad refills an agent that has lost its data.
    host.stop_shoal()
    shutil.rmtree(host.agent.data)
    host.start_shoal()
    cluster.settle()
    cluster.wait_for_discovery()
    assert (cluster.live(), cluster.restarts()) == before


@pytest.mark.usefixtures("jobs")
def test_lookups_and_templates_exclude_an_instance_while_its_script_check_fails(cluster):
    _, endpoint, allocation = cluster.any_instance()
    others = set(cluster.live()) - {endpoint}
    (RELEASES / allocation).touch()
    wait("the instance is excluded", lambda: cluster.all_route_to(others))
    (RELEASES / allocation).unlink()
    cluster.settle()


@pytest.mark.usefixtures("jobs")
def test_drain_moves_instances_and_loses_no_request(cluster):
    host, _, _ = cluster.any_instance()
    *_, drain = blocks("Deploy and drain")
    with lossless("drain", cluster.hosts):
        host.shell(drain)
        cluster.settle()
    assert [at for at in cluster.live() if at.startswith(f"{host.address}:")] == []


@pytest.mark.usefixtures("jobs")
def test_periodic_synchronisation_registers_nothing_again(cluster):

    def counts(message: str) -> list[int]:
        return [host.log(role).count(message) for host in cluster.hosts for role in HTTP_PORTS]

    began, wrote = "execute sync: reason=periodic", "sync complete: registered_services="
    syncs, writes = counts(began), counts(wrote)
    assert all(writes), "every agent has logged its earlier writes"
    # The start of the second one shows that the first has finished.
    wait("two synchronisations", lambda: all(new >= old + 2 for new, old in zip(counts(began), syncs, strict=True)))
    assert counts(wrote) == writes


@pytest.mark.usefixtures("jobs")
def test_check_restart_restarts_only_the_unhealthy_task(cluster):
    host, endpoint, allocation = cluster.any_instance()
    expected = cluster.restarts() | {allocation: 1}
    get(host, endpoint, "/break")
    wait("the instance is excluded", lambda: endpoint not in cluster.live())
    wait("Nomad restarts the task", lambda: cluster.restarts() == expected)
    cluster.settle()
    assert cluster.restarts() == expected


def test_template_gets_the_default_of_an_optional_key_and_blocks_on_a_required_one(cluster):
    for name, text in {"optional": '{{ keyOrDefault "a" "default" }}', "required": '{{ key "a" }}'}.items():
        template = {"EmbeddedTmpl": text, "DestPath": "local/value"}
        task = {"Name": name, "Driver": "raw_exec", "Config": {"command": "/bin/true"}, "Templates": [template]}
        job = {"ID": name, "Type": "batch", "Datacenters": ["dc1"], "TaskGroups": [{"Name": name, "Tasks": [task]}]}
        cluster.first.api(HTTP_PORTS["client"]).put("/v1/jobs", {"Job": job})
    wait("the default", lambda: any(host.task_file("optional", "value") == "default" for host in cluster.hosts))
    wait("the key is missing", lambda: "Missing: kv.block(a)" in str(cluster.first.nomad("job/required/allocations")))
