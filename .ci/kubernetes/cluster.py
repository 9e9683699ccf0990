"""A real API server with its etcd, and a stand-in for the kubelet that runs the DaemonSet's containers as processes."""

from __future__ import annotations

import base64
import http.client
import json
import os
import re
import ssl
import subprocess
from pathlib import Path
from typing import Any

from agents import Failure, poll

NODE, NODE_IP, PORT = "node-1", "10.0.0.1", 6443
ADMIN_TOKEN = "token-of-the-administrator"
PATIENCE_S = 120.0


def spawn(log: Path, line: list[str], environment: dict[str, str] | None = None) -> subprocess.Popen[bytes]:
    """Starts a process that appends to a log."""
    with log.open("ab") as file:
        return subprocess.Popen(line, env=environment, stdin=subprocess.DEVNULL, stdout=file, stderr=file)


class ApiServer:
    """It enforces roles, so the manifest has to grant what `shoal pods` needs."""

    def __init__(self, work: Path) -> None:
        self.work, self.ca = work, work / "certificates/apiserver.crt"
        (work / "tokens").write_text(f"{ADMIN_TOKEN},admin,1,system:masters\n")
        subprocess.run(["openssl", "genrsa", "-out", work / "accounts.key"], check=True, capture_output=True)
        spawn(work / "etcd.log", ["etcd", "--data-dir=/mnt/etcd"])
        self.start()

    def start(self) -> None:
        """Returns when it is ready."""
        flags = f"""--etcd-servers=http://127.0.0.1:2379 --cert-dir={self.ca.parent} --secure-port={PORT}
            --bind-address=127.0.0.1 --advertise-address={NODE_IP} --service-cluster-ip-range=10.96.0.0/16
            --token-auth-file={self.work}/tokens --authorization-mode=RBAC --disable-admission-plugins=ServiceAccount
            --service-account-key-file={self.work}/accounts.key --service-account-issuer=https://kubernetes.test
            --service-account-signing-key-file={self.work}/accounts.key"""
        self.process = spawn(self.work / "apiserver.log", ["kube-apiserver", *flags.split()])

        def is_ready() -> bool:
            try:
                self._connection = http.client.HTTPSConnection(
                    "127.0.0.1", PORT, timeout=PATIENCE_S, context=ssl.create_default_context(cafile=self.ca)
                )
                self._send("GET", "/readyz", None)
                return bool(self.ask("GET", "/api/v1/namespaces/default"))
            except (OSError, Failure):
                return False

        poll("the API server is ready", is_ready, PATIENCE_S)

    def _send(self, method: str, path: str, body: object) -> bytes:
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {ADMIN_TOKEN}", "Content-Type": kind}
        self._connection.request(method, path, None if body is None else json.dumps(body), headers)
        answer = self._connection.getresponse()
        text = answer.read()
        if answer.status >= 300:
            raise Failure(f"{method} {path}: {answer.status} {text.decode()}")
        return text

    def ask(self, method: str, path: str, body: object = None) -> Any:
        """A request of the administrator that must succeed."""
        return json.loads(self._send(method, path, body))

    def kubectl(self, *words: str) -> str:
        """The same with kubectl."""
        server = [f"--server=https://127.0.0.1:{PORT}", f"--certificate-authority={self.ca}", f"--token={ADMIN_TOKEN}"]
        environment = {"PATH": os.environ["PATH"], "HOME": str(self.work)}
        return subprocess.check_output(["kubectl", *server, *words], env=environment, text=True)


class DaemonPod:
    """The pod of the DaemonSet on this node, as the API server has stored its template."""

    def __init__(self, server: ApiServer, shoal: Path) -> None:
        self._shoal, self._work = shoal, server.work
        self._processes: dict[str, subprocess.Popen[bytes]] = {}
        spec = server.ask("GET", "/apis/apps/v1/namespaces/shoal/daemonsets/shoal")["spec"]["template"]["spec"]
        self._containers = {container["name"]: container for container in spec["containers"]}
        mounts = {it["name"]: Path(it["mountPath"]) for it in self._containers["agent"]["volumeMounts"]}
        # Only /run is this test's own. The others are moved, and named by the variables of the image.
        mounts |= {name: self._work / name for name in ("configuration", "data")}
        for volume in spec["volumes"]:
            directory = mounts[volume["name"]]
            directory.mkdir(parents=True)
            if "configMap" in volume:
                data = server.ask("GET", f"/api/v1/namespaces/shoal/configmaps/{volume['configMap']['name']}")["data"]
                files = {
                    name: text.replace("shoal.example.internal", "10.0.0.2").encode() for name, text in data.items()
                }
                project(directory, files, volume["configMap"]["defaultMode"])
            elif "secret" in volume:
                data = server.ask("GET", f"/api/v1/namespaces/shoal/secrets/{volume['secret']['secretName']}")["data"]
                files = {name: base64.b64decode(text) for name, text in data.items()}
                project(directory, files, volume["secret"]["defaultMode"])
        token = server.kubectl("create", "token", spec["serviceAccountName"], "-n", "shoal")
        account = Path("/var/run/secrets/kubernetes.io/serviceaccount")
        account.mkdir(parents=True)
        project(account, {"token": token.encode(), "ca.crt": server.ca.read_bytes()}, 0o644)

    def _environment(self, name: str) -> dict[str, str]:
        environment = {
            **{"SHOAL_SOCKET": "/run/shoal/agent.sock", "SHOAL_DATA_DIR": f"{self._work}/data"},
            **{"SHOAL_CONFIG_DIR": f"{self._work}/configuration"},
            **{"KUBERNETES_SERVICE_HOST": "127.0.0.1", "KUBERNETES_SERVICE_PORT": str(PORT)},
        }
        fields = {"spec.nodeName": NODE, "status.hostIP": NODE_IP}
        for variable in self._containers[name]["env"]:
            if "value" in variable:
                value = re.sub(r"\$\((\w+)\)", lambda found: environment[found[1]], variable["value"])
            else:
                value = fields[variable["valueFrom"]["fieldRef"]["fieldPath"]]
            environment[variable["name"]] = value
        return environment

    def run(self, name: str, command: list[str]) -> subprocess.CompletedProcess[str]:
        """Runs a command of `shoal` as in a container."""
        return subprocess.run([self._shoal, *command[1:]], env=self._environment(name), capture_output=True, text=True)

    def start(self, name: str) -> None:
        """Starts a container, and waits until it is ready."""
        container = self._containers[name]
        line = [str(self._shoal), *container["args"]]
        self._processes[name] = spawn(self._work / f"{name}.log", line, self._environment(name))
        if probe := container.get("readinessProbe"):
            poll(f"{name} is ready", lambda: self.run(name, probe["exec"]["command"]).returncode == 0)

    def stop(self, name: str) -> None:
        """Ends a container as the kubelet does."""
        if lifecycle := self._containers[name].get("lifecycle"):
            self.run(name, lifecycle["preStop"]["exec"]["command"]).check_returncode()
        self._processes[name].terminate()
        self._processes[name].wait(PATIENCE_S)

    def kill(self, name: str) -> None:
        """Ends a container with SIGKILL."""
        self._processes[name].kill()
        self._processes[name].wait()


def project(directory: Path, files: dict[str, bytes], mode: int) -> None:
    """Writes a volume as the kubelet does: each file is a link into a hidden directory."""
    (directory / "..data").mkdir()
    for name, content in files.items():
        (directory / "..data" / name).write_bytes(content)
        (directory / "..data" / name).chmod(mode)
        (directory / name).symlink_to(f"..data/{name}")
