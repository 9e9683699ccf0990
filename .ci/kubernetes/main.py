"""Runs `shoal pods` from the manifests at a real API server: `main.py PATH-OF-SHOAL`.

200 pods are replaced one by one. An agent on another host must give out exactly the ready ones after each step, also
while the API server, the agent and `shoal pods` restart. The script prints how long it took that agent to know.

It also checks that GKE's admission rule accepts the pod, that the readiness probe fails with a wrong key, that the
example's pods can query the agent, and that `shoal leave` keeps the node away.
"""

from __future__ import annotations

import json
import os
import re
import statistics
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from pathlib import Path

from agents import Agent, Failure, poll
from cluster import NODE, NODE_IP, PATIENCE_S, ApiServer, spawn, work_directory
from kubelet import DAEMON_SET_PATH, DaemonPod, container_environment

PODS = 200
PODS_PATH = "/api/v1/namespaces/default/pods"
HTTP_TOKEN = "token-for-the-pods-1234"
MANUAL = Path("docs/kubernetes.md")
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


def hold(what: str, good: Callable[[], bool], duration_s: float) -> None:
    """Checks repeatedly that something stays true."""
    deadline = time.monotonic() + duration_s
    while time.monotonic() < deadline:
        if not good():
            raise Failure(f"{what}: not for {duration_s:.0f} s")
        time.sleep(0.1)


class Observer:
    """Follows what an agent gives out, by the events of the service `api`."""

    def __init__(self, agent: Agent) -> None:
        self.given_out: set[str] = set()
        self.changed_at: dict[str, float] = {}
        self.withdrawals: list[tuple[str, object]] = []
        self._stream = agent.open("/v1/shoal/watch?service=api", PATIENCE_S)
        threading.Thread(target=self._follow, daemon=True).start()

    def _follow(self) -> None:
        for line in self._stream:
            now = time.monotonic()
            if line.startswith(b"data:") and "kind" in (change := json.loads(line[5:])):
                pod = re.search(r"default/api/([\w-]+):80", line.decode())
                status = change["instance"]["status"] if "instance" in change else change.get("status")
                if pod and (status == "passing") != (pod[1] in self.given_out):
                    self.changed_at[pod[1]] = now
                    self.withdrawals += [] if status == "passing" else [(pod[1], change)]
                    self.given_out = self.given_out ^ {pod[1]}


class Rollout:
    """Plays the controllers and the kubelet for the pods of the Service `api`."""

    def __init__(self, server: ApiServer, observer: Observer) -> None:
        self.server, self.observer = server, observer
        self.ready: set[str] = set()
        self.times: dict[str, list[float]] = {"readiness": [], "deletion": []}
        spec = {"selector": {"app": "api"}, "ports": [{"port": 80, "targetPort": "http"}]}
        server.ask("POST", "/api/v1/namespaces/default/services", {"metadata": {"name": "api"}, "spec": spec})

    def create(self, name: str, address: str, app: str = "api", node: str = NODE) -> None:
        """A pod that runs, and is not ready."""
        container = {"name": "main", "image": app, "ports": [{"name": "http", "containerPort": 8080}]}
        spec = {"nodeName": node, "containers": [container]}
        self.server.ask("POST", PODS_PATH, {"metadata": {"name": name, "labels": {"app": app}}, "spec": spec})
        status = {"phase": "Running", "podIP": address, "podIPs": [{"ip": address}]}
        self.server.ask("PATCH", f"{PODS_PATH}/{name}/status", {"status": status})

    def set_ready(self, name: str) -> None:
        """Its readiness probe succeeds."""
        status = {"conditions": [{"type": "Ready", "status": "True"}]}
        self.server.ask("PATCH", f"{PODS_PATH}/{name}/status", {"status": status})

    def replace(self, old: str | None, new: str, address: str, is_watched: bool = True) -> None:
        """One step of a rolling update."""
        self.create(new, address)
        began = time.monotonic()
        self.set_ready(new)
        self.ready.add(new)
        if is_watched:
            self._measure("readiness", new, began)
        if old:
            began = time.monotonic()
            self.server.ask("DELETE", f"{PODS_PATH}/{old}")
            self.ready.remove(old)
            if is_watched:
                self._measure("deletion", old, began)
            self.server.ask("DELETE", f"{PODS_PATH}/{old}?gracePeriodSeconds=0")

    def _measure(self, what: str, pod: str, began: float) -> None:
        self.settle(f"{what} of {pod}")
        self.times[what].append(self.observer.changed_at[pod] - began)

    def settle(self, what: str) -> None:
        """Waits until exactly the ready pods are given out."""
        poll(what, lambda: self.observer.given_out == self.ready, PATIENCE_S)


def roll(rollout: Rollout, daemon: DaemonPod) -> None:
    """Creates the pods, and replaces them. Two are replaced during each outage."""
    for n in range(PODS):
        rollout.replace(None, f"old-{n}", f"10.1.0.{n + 1}")

    def restart_server() -> None:
        rollout.server.process.kill()
        rollout.server.process.wait(PATIENCE_S)
        rollout.server.start()

    def update_daemon_set() -> None:
        daemon.stop("pods")
        daemon.stop("agent")
        time.sleep(8)  # Longer than other agents take to mark this one as failed.
        daemon.start("agent")

    def restart_agent() -> None:
        daemon.kill("agent")
        daemon.start("agent")

    outages: dict[int, tuple[Callable[[], None], Callable[[], None]]] = {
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
        if lost := [change for pod, change in rollout.observer.withdrawals if pod in rollout.ready]:
            raise Failure(f"step {n}: {len(lost)} ready pods were withdrawn, the first by {lost[0]}")
    for what, times in rollout.times.items():
        middle, high = (statistics.quantiles(times, n=100)[n] * 1e3 for n in (49, 98))
        print(f"{what} of {len(times)} pods: known after {middle:.0f} ms, 99 % {high:.0f}, all {max(times) * 1e3:.0f}")


def check_admission(server: ApiServer) -> None:
    """The DaemonSet's pod is admitted because of the manifest's quota."""
    pod = {"metadata": {"name": "shoal"}, "spec": server.ask("GET", DAEMON_SET_PATH)["spec"]["template"]["spec"]}
    server.ask("POST", "/api/v1/namespaces/shoal/pods?dryRun=All", pod)
    try:
        server.ask("POST", f"{PODS_PATH}?dryRun=All", pod)
    except Failure as refusal:
        if "insufficient quota to match these scopes" not in str(refusal):
            raise
    else:
        raise Failure("the API server admits the pod without a quota")


def check_wrong_key(work: Path, daemon: DaemonPod) -> None:
    """An agent that runs but cannot join is not ready."""
    key = daemon.key_file.read_bytes()
    daemon.run("agent", ["shoal", "keygen", f"{work}/wrong.key"]).check_returncode()
    daemon.key_file.write_bytes((work / "wrong.key").read_bytes())
    daemon.launch("agent")
    poll("the agent responds", lambda: daemon.run("agent", ["shoal", "info"]).returncode == 0)
    hold("the readiness probe fails with a wrong key", lambda: not daemon.is_ready("agent"), 3)
    daemon.stop("agent")
    daemon.key_file.write_bytes(key)


def check_declared_ports(daemon: DaemonPod) -> None:
    """The manifest declares exactly the ports on which the agent listens."""
    sockets = subprocess.check_output(["ss", "-Hlntu", "src", NODE_IP], text=True, timeout=PATIENCE_S)
    bound = {(row[0].upper(), int(row[4].split(":")[1])) for row in map(str.split, sockets.splitlines())}
    declared = {(port["protocol"], port["containerPort"]) for port in daemon.containers["agent"]["ports"]}
    if bound != declared:
        raise Failure(f"the agent listens on {bound}, but the manifest declares {declared}")


def check_leave(daemon: DaemonPod, other: Agent) -> None:
    """A node stays away after `shoal leave`, and comes back when its pod is replaced."""

    def is_away() -> bool:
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
    poll("the node is back", lambda: len(other.get("/v1/health/service/api?passing")) == PODS)


def check_example(rollout: Rollout, other: Agent) -> None:
    """The example's node port is one instance, for the pods of this node alone."""
    rollout.server.kubectl("apply", "-f", "packaging/kubernetes/example.yaml")
    port = rollout.server.ask("GET", "/api/v1/namespaces/default/services/web")["spec"]["ports"][0]["nodePort"]
    for n, node in enumerate((NODE, NODE, "node-2")):
        rollout.create(f"web-{n}", f"10.1.2.{n + 1}", "web", node)
        rollout.set_ready(f"web-{n}")

    def found() -> list[tuple[str, int, int]]:
        entries = other.get("/v1/health/service/web?passing")
        return [(it["Node"]["Address"], it["Service"]["Port"], it["Service"]["Weights"]["Passing"]) for it in entries]

    poll("the node port is registered", lambda: found() == [(NODE_IP, port, 2)])
    rollout.server.kubectl("annotate", "service", "web", "shoal.ignore=true")
    poll("an ignored Service is deregistered", lambda: not other.get("/v1/health/service/web"))


def check_other_way(server: ApiServer, shoal: Path, other: Agent) -> None:
    """Pods find a service of a host through CoreDNS, with the rule of the manual, and through the API of their node."""
    work = server.work
    other.put("/v1/agent/service/register", {"Name": "db", "Port": 5432})
    rule = re.search(r"consul:53 \{.*?\}", MANUAL.read_text(), re.DOTALL)
    (work / "Corefile").write_text(rule[0] if rule else "")
    spawn(work / "coredns.log", ["coredns", "-conf", f"{work}/Corefile"])
    copy_token = re.search(r"kubectl create secret generic shoal-http-token.*?(?=```)", MANUAL.read_text(), re.DOTALL)
    server.shell(copy_token[0] if copy_token else "false")
    example = server.ask("GET", "/apis/apps/v1/namespaces/default/deployments/web")["spec"]["template"]["spec"]
    pod = container_environment(server, "default", example["containers"][0]) | {"PATH": os.environ["PATH"]}

    def run(*line: str | Path) -> subprocess.CompletedProcess[str]:
        return subprocess.run(line, env=pod, capture_output=True, text=True, timeout=PATIENCE_S)

    poll("CoreDNS answers", lambda: run("dig", "+short", "@127.0.0.1", "db.service.consul").stdout == "10.0.0.2\n")
    poll("the node's agent answers", lambda: run(shoal, "resolve", "db").stdout == "10.0.0.2:5432\n")
    consul_request = 'curl -fsS -H "X-Consul-Token: $CONSUL_HTTP_TOKEN" "$CONSUL_HTTP_ADDR/v1/catalog/service/db"'
    if "5432" not in (response := run("sh", "-c", consul_request)).stdout:
        raise Failure(f"a Consul client in the example's pod gets {response}")
    if "Permission denied" not in run(shoal, "register", "db", "--port", "1").stderr:
        raise Failure("a pod may register")


def check(work: Path, shoal: Path) -> None:
    """Everything."""
    (work / "admission.yaml").write_text(ADMISSION)
    server = ApiServer(work, f"--admission-control-config-file={work}/admission.yaml")
    subprocess.run([shoal, "keygen", work / "gossip.key"], check=True, capture_output=True, timeout=PATIENCE_S)
    server.kubectl("apply", "-f", "packaging/kubernetes/shoal.yaml")
    check_admission(server)
    secret = (f"--from-file={work}/gossip.key", f"--from-literal=http-token={HTTP_TOKEN}")
    server.kubectl("-n", "shoal", "create", "secret", "generic", "shoal", *secret)
    other = Agent(work / "other", "host", "10.0.0.2", ["--key-file", f"{work}/gossip.key", "--dns", "10.0.0.2:8600"])
    other.start(shoal)
    other.wait_ready()
    daemon = DaemonPod(server, shoal)
    check_wrong_key(work, daemon)
    daemon.start("pods")
    daemon.start("agent")
    check_declared_ports(daemon)
    rollout = Rollout(server, Observer(other))
    roll(rollout, daemon)
    poll("no pod is left over", lambda: len(other.get("/v1/health/service/api")) == PODS)
    check_example(rollout, other)
    check_other_way(server, shoal, other)
    if (rows := daemon.run("pods", ["shoal", "pods", "--dry-run"]).stdout).count(":8080") != PODS:
        raise Failure(f"--dry-run: {rows}")
    check_leave(daemon, other)
    daemon.stop("pods")
    daemon.run("pods", ["shoal", "pods", "--deregister"]).check_returncode()
    poll("all pods are deregistered", lambda: list(other.get("/v1/catalog/services")) == ["db"])


def main() -> None:
    """Prints the logs after a failure."""
    with work_directory() as work:
        check(work, Path(sys.argv[1]))
    print("pods: all well")


if __name__ == "__main__":
    main()
