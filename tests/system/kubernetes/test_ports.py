"""The first step of docs/integrations/kubernetes.md, with the real scheduler and a pod on MetalLB's ports."""

import shutil
import socket

import pytest

from system.harness import ROOT, Agent, Page, poll, poll_equal, programs

from .cluster import NODE, NODE_IP, PATIENCE_S, ApiServer
from .kubelet import DaemonPod
from .rollout import PODS_PATH

pytestmark = pytest.mark.release

MANUAL = Page.read("docs/integrations/kubernetes.md")
LIST_PODS, LIST_SOCKETS, MOVE_GOSSIP = MANUAL.section("Check the ports").blocks("sh")
# The commands after these two need a kubelet.
APPLY, CREATE_SECRET, *_ = MANUAL.section("Install the DaemonSet").blocks("sh")[0].splitlines()
# As in config/controllers/speaker.yaml of MetalLB 0.13.9, which sets neither `hostPort` nor a priority class.
SPEAKER_PORTS = [{"containerPort": 7472}, {"containerPort": 7946}, {"containerPort": 7946, "protocol": "UDP"}]


@pytest.fixture
def server(sandbox):
    programs.debian("setpriv:util-linux")
    server = ApiServer(sandbox)
    server.start_controllers("daemonset")
    flags = ["--kubeconfig=kubeconfig", "--leader-elect=false", "--secure-port=0"]
    sandbox.spawn("scheduler", "kube-scheduler", *flags)
    metadata = {"name": NODE, "labels": {"kubernetes.io/os": "linux"}}
    capacity = {"cpu": "8", "memory": "32Gi", "pods": "110"}
    server.ask("POST", "/api/v1/nodes", {"metadata": metadata, "status": {"capacity": capacity}})
    for name, has_host_network in (("speaker", True), ("harmless", False)):
        containers = [{"name": name, "image": name, "ports": SPEAKER_PORTS}]
        spec = {"nodeName": NODE, "hostNetwork": has_host_network, "containers": containers}
        server.ask("POST", PODS_PATH, {"metadata": {"name": name}, "spec": spec})
    shutil.copytree(ROOT / "packaging/kubernetes", sandbox.home / "packaging/kubernetes")
    return server


def evicted(server):
    pods = server.ask("GET", PODS_PATH)["items"]
    running = {pod["metadata"]["name"] for pod in pods if "deletionTimestamp" not in pod["metadata"]}
    return {"speaker", "harmless"} - running


def is_agent_scheduled(server):
    return any("nodeName" in pod["spec"] for pod in server.ask("GET", "/api/v1/namespaces/shoal/pods")["items"])


def test_check_lists_the_pod_that_the_manifest_evicts(sandbox, server):
    assert sandbox.shell(LIST_PODS) == "default/speaker 7472 7946 7946\n"
    sandbox.shell(APPLY)
    poll_equal("evicted pods", lambda: evicted(server), {"speaker"}, PATIENCE_S)

    # The variant also applies over an existing installation. The stand-in speaker still holds its ports.
    sandbox.shell(MOVE_GOSSIP + APPLY)
    poll("the agent is scheduled", lambda: is_agent_scheduled(server), PATIENCE_S, 0.2)


def test_variant_keeps_the_speaker_and_joins_a_host_on_the_default_port(sandbox, server):
    assert sandbox.shell(LIST_SOCKETS) == ""
    with socket.socket(type=socket.SOCK_DGRAM) as speaker:
        speaker.bind((NODE_IP, 7946))
        assert f"{NODE_IP}:7946" in sandbox.shell(LIST_SOCKETS)
        sandbox.run("shoal", "keygen", "gossip.key")
        sandbox.ip("addr add 10.0.0.2/24 dev lo")
        other = Agent(sandbox, "--node=host", "--bind=10.0.0.2", "--key-file=gossip.key", name="host").start()

        sandbox.shell("\n".join([MOVE_GOSSIP, APPLY, CREATE_SECRET]))
        poll("the agent is scheduled", lambda: is_agent_scheduled(server), PATIENCE_S, 0.2)
        DaemonPod(server).start("agent")

        assert evicted(server) == set()
        poll_equal("live members", other.members, {"host", NODE})
        assert f"{NODE_IP}:7947" in other.cli("members")
