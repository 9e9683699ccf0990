"""The DaemonSet on a node with 200 pods, as an agent on another host sees it.

The cases share the node. Those that need it before the DaemonSet starts come first, and the others leave it running.
"""

import statistics
import time

import pytest

from system.harness import ROOT, Agent, Machine, Page, hold, poll, poll_equal, programs

from .changes import following
from .cluster import NODE, NODE_IP, PATIENCE_S, ApiServer
from .kubelet import DAEMON_SET_PATH, DaemonPod, container_environment
from .rollout import PODS_PATH, Observer, Rollout

PODS = 200
HTTP_TOKEN = "token-for-the-pods-1234"
MANUAL = Page.read("docs/integrations/kubernetes.md")
# As on GKE: the system priority classes need a quota in the pod's namespace.
ADMISSION = """
apiVersion: apiserver.config.k8s.io/v1
kind: AdmissionConfiguration
plugins:
  - name: ResourceQuota
    configuration:
      apiVersion: apiserver.config.k8s.io/v1
      kind: ResourceQuotaConfiguration
      limitedResources:
        - resource: pods
          matchScopes:
            - { scopeName: PriorityClass, operator: In, values: [system-node-critical, system-cluster-critical] }
"""


@pytest.fixture(scope="module")
def server(module_sandbox):
    work = module_sandbox.home
    (work / "admission.yaml").write_text(ADMISSION)
    server = ApiServer(module_sandbox, f"--admission-control-config-file={work}/admission.yaml")
    module_sandbox.run("shoal", "keygen", "gossip.key")
    server.kubectl("apply", "-f", f"{ROOT}/packaging/kubernetes/shoal.yaml")
    secret = (f"--from-file={work}/gossip.key", f"--from-literal=http-token={HTTP_TOKEN}")
    server.kubectl("-n", "shoal", "create", "secret", "generic", "shoal", *secret)
    return server


@pytest.fixture(scope="module")
def other(server):
    """The agent of a host outside Kubernetes, with the service `db`."""
    server.sandbox.ip("addr add 10.0.0.2/24 dev lo")
    flags = ["--node=host", "--bind=10.0.0.2", f"--key-file={server.work}/gossip.key", "--dns=10.0.0.2:8600"]
    agent = Agent(server.sandbox, *flags, name="host", address="10.0.0.2").start()
    agent.put("/v1/agent/service/register", {"Name": "db", "Port": 5432})
    return agent


@pytest.fixture(scope="module")
def unstarted(server, other):
    programs.debian("setpriv:util-linux")
    return DaemonPod(server)


@pytest.fixture(scope="module")
def daemon(unstarted):
    unstarted.start("pods")
    unstarted.start("agent")
    return unstarted


@pytest.fixture(scope="module")
def rollout(server, daemon, other):
    observer = Observer()
    with following(other, "/v1/shoal/watch?service=api", observer.handle):
        rollout = Rollout(server, observer)
        for n in range(PODS):
            rollout.replace(None, f"old-{n}", f"10.1.0.{n + 1}")
        yield rollout


@pytest.fixture(scope="module")
def example(server, daemon):
    """A pod of example.yaml, with the token that the manual copies for it."""
    server.kubectl("apply", "-f", f"{ROOT}/packaging/kubernetes/example.yaml")
    (copy_token,) = (block for block in MANUAL.blocks("sh") if "secret generic shoal-http-token" in block)
    server.sandbox.shell(copy_token, PATIENCE_S)
    spec = server.ask("GET", "/apis/apps/v1/namespaces/default/deployments/web")["spec"]["template"]["spec"]
    pod = Machine("example", NODE_IP, server.work)
    pod.environment = container_environment(server, "default", spec["containers"][0])
    return pod


def test_pod_is_admitted_only_because_of_the_manifests_quota(server):
    pod = {"metadata": {"name": "shoal"}, "spec": server.ask("GET", DAEMON_SET_PATH)["spec"]["template"]["spec"]}
    server.ask("POST", "/api/v1/namespaces/shoal/pods?dryRun=All", pod)
    with pytest.raises(AssertionError, match="insufficient quota to match these scopes"):
        server.ask("POST", f"{PODS_PATH}?dryRun=All", pod)


def test_agent_with_a_wrong_key_is_not_ready(server, unstarted):
    key = unstarted.key_file.read_bytes()
    unstarted.run("agent", ["shoal", "keygen", "wrong.key"]).check_returncode()
    unstarted.key_file.write_bytes((server.work / "wrong.key").read_bytes())
    unstarted.launch("agent")
    try:
        poll("the agent responds", lambda: unstarted.run("agent", ["shoal", "info"]).returncode == 0, interval_s=0.1)
        hold("the readiness probe fails", lambda: not unstarted.is_ready("agent"), 3)
    finally:
        unstarted.stop("agent")
        unstarted.key_file.write_bytes(key)


def test_manifest_declares_exactly_the_agents_ports(module_sandbox, daemon):
    sockets = module_sandbox.run("ss", "-Hlntu", "src", NODE_IP)
    bound = {(row[0].upper(), int(row[4].split(":")[1])) for row in map(str.split, sockets.splitlines())}
    declared = {(port["protocol"], port["containerPort"]) for port in daemon.containers["agent"]["ports"]}
    assert bound == declared


def test_lookups_return_exactly_the_ready_pods_during_a_rollout_with_outages(rollout, daemon, other):
    def restart_server():
        rollout.server.process.kill()
        rollout.server.process.wait(PATIENCE_S)
        rollout.server.start()

    def update_daemon_set():
        daemon.stop("pods")
        daemon.stop("agent")
        time.sleep(8)  # Longer than other agents take to mark this one as failed.
        daemon.start("agent")

    def restart_agent():
        daemon.kill("agent")
        daemon.start("agent")

    # How each outage begins and ends. Two pods are replaced in between.
    outages = {
        40: (restart_server, lambda: None),
        80: (update_daemon_set, lambda: daemon.start("pods")),
        120: (lambda: daemon.kill("pods"), lambda: daemon.start("pods")),
        160: (restart_agent, lambda: None),
    }
    for n in range(0, PODS, 2):
        begin, end = outages.get(n, (lambda: None, lambda: None))
        begin()
        for m in (n, n + 1):
            rollout.replace(f"old-{m}", f"new-{m}", f"10.1.1.{m + 1}", is_watched=n not in outages)
        end()
        rollout.settle(f"step {n}")
        assert [change for pod, change in rollout.observer.withdrawals if pod in rollout.ready] == [], f"step {n}"
    poll_equal("instances in any state", lambda: len(other.get("/v1/health/service/api")), PODS)

    for what, times in rollout.times.items():
        middle, high = (statistics.quantiles(times, n=100)[n] * 1e3 for n in (49, 98))
        print(f"{what} of {len(times)} pods: known after {middle:.0f} ms, 99 % {high:.0f}, all {max(times) * 1e3:.0f}")


def test_node_port_is_one_instance_for_the_local_pods_until_it_is_ignored(example, rollout, other):
    port = rollout.server.ask("GET", "/api/v1/namespaces/default/services/web")["spec"]["ports"][0]["nodePort"]
    for n, node in enumerate((NODE, NODE, "node-2")):
        rollout.create(f"web-{n}", f"10.1.2.{n + 1}", "web", node)
        rollout.set_ready(f"web-{n}")

    def found():
        entries = other.get("/v1/health/service/web?passing")
        return [(it["Node"]["Address"], it["Service"]["Port"], it["Service"]["Weights"]["Passing"]) for it in entries]

    poll_equal("instances of web", found, [(NODE_IP, port, 2)])
    rollout.server.kubectl("annotate", "service", "web", "shoal.ignore=true")
    poll("an ignored Service is deregistered", lambda: not other.get("/v1/health/service/web"))


def test_coredns_finds_a_hosts_service_with_the_manuals_rule(module_sandbox, daemon):
    programs.debian("dig:bind9-dnsutils")
    (rule,) = (block for block in MANUAL.blocks("text") if block.startswith("consul:53"))
    (module_sandbox.home / "Corefile").write_text(rule)
    module_sandbox.spawn("coredns", programs.conda("coredns=1.8.4") / "bin/coredns", "-conf", "Corefile")
    query = ["dig", "+short", "@127.0.0.1", "db.service.consul"]
    poll("CoreDNS resolves db", lambda: module_sandbox.attempt(*query).stdout == "10.0.0.2\n", interval_s=0.1)


def test_example_pod_finds_a_hosts_service_through_its_nodes_api(example):
    programs.debian("curl")
    poll("db resolves", lambda: example.attempt("shoal", "resolve", "db").stdout == "10.0.0.2:5432\n", interval_s=0.1)
    consul_request = 'curl -fsS -H "X-Consul-Token: $CONSUL_HTTP_TOKEN" "$CONSUL_HTTP_ADDR/v1/catalog/service/db"'
    assert "5432" in example.shell(consul_request)


def test_example_pod_cannot_register(example):
    assert "Permission denied" in example.attempt("shoal", "register", "db", "--port", "1").stderr


def test_dry_run_lists_every_pod(rollout, daemon):
    assert daemon.run("pods", ["shoal", "pods", "--dry-run"]).stdout.count(":8080") == PODS


def test_node_stays_away_after_leave_until_its_pod_is_replaced(rollout, daemon, other):
    def is_away():
        daemon.restart_exited()
        is_alive = any(it["Name"] == NODE and it["Status"] == 1 for it in other.get("/v1/agent/members"))
        return not is_alive and not other.get("/v1/health/service/api?passing")

    daemon.run("agent", ["shoal", "leave"]).check_returncode()
    poll("the node has left", is_away)
    hold("the node stays away, and is not ready", lambda: is_away() and not daemon.is_ready("agent"), 8)
    for name in daemon.containers:
        daemon.stop(name)
    for name in daemon.containers:
        daemon.start(name)
    poll("the node is back", lambda: len(other.get("/v1/health/service/api?passing")) == PODS, interval_s=0.1)


def test_deregister_removes_all_pods(rollout, daemon, other):
    daemon.stop("pods")
    daemon.run("pods", ["shoal", "pods", "--deregister"]).check_returncode()
    poll_equal("services", lambda: list(other.get("/v1/catalog/services")), ["db"])

    daemon.start("pods")
    rollout.settle("the pods are back")
