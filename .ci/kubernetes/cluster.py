"""A real API server with its etcd and controllers."""

from __future__ import annotations

import http.client
import json
import os
import shlex
import ssl
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from agents import Agent, Failure, poll

NODE, NODE_IP, PORT = "node-1", "10.0.0.1", 6443
ADMIN_TOKEN = "token-of-the-administrator"
PATIENCE_S = 120.0


@contextmanager
def work_directory() -> Iterator[Path]:
    """A temporary directory, whose logs are printed after a failure."""
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as work:
        try:
            yield Path(work)
        except BaseException:
            for log in sorted(Path(work).glob("*.log")):
                print(f"== {log}", *log.read_text().splitlines()[-8:], sep="\n")
            raise


def spawn(log: Path, line: list[str], environment: dict[str, str] | None = None) -> subprocess.Popen[bytes]:
    """Starts a process that appends to a log."""
    with log.open("ab") as file:
        return subprocess.Popen(line, env=environment, stdin=subprocess.DEVNULL, stdout=file, stderr=file)


def start_lone_agent(work: Path, shoal: Path) -> Agent:
    """An agent for this node, outside a pod and without other members."""
    subprocess.run([shoal, "keygen", work / "gossip.key"], check=True, capture_output=True, timeout=PATIENCE_S)
    agent = Agent(work / "agent", NODE, NODE_IP, ["--key-file", f"{work}/gossip.key"])
    agent.start(shoal)
    agent.wait_ready()
    return agent


class ApiServer:
    """It enforces roles, so the manifest has to grant what `shoal pods` needs."""

    def __init__(self, work: Path, *flags: str, etcd_flags: tuple[str, ...] = ()) -> None:
        self.work, self.ca, self._flags = work, work / "certificates/apiserver.crt", flags
        (work / "tokens").write_text(f"{ADMIN_TOKEN},admin,1,system:masters\n")
        subprocess.run(["openssl", "genrsa", "-out", work / "accounts.key"], check=True, timeout=PATIENCE_S)
        spawn(work / "etcd.log", ["etcd", "--data-dir=/mnt/etcd", *etcd_flags])
        cluster = {"server": f"https://127.0.0.1:{PORT}", "certificate-authority": str(self.ca)}
        configuration = {
            "clusters": [{"name": "test", "cluster": cluster}],
            "users": [{"name": "test", "user": {"token": ADMIN_TOKEN}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
            "current-context": "test",
        }
        (self.work / "kubeconfig").write_text(json.dumps(configuration))
        self.start()

    def start(self) -> None:
        """Returns when it is ready."""
        flags = f"""--etcd-servers=http://127.0.0.1:2379 --cert-dir={self.ca.parent} --secure-port={PORT}
            --bind-address=127.0.0.1 --advertise-address={NODE_IP}
            --service-cluster-ip-range=10.96.0.0/16,fd00:96::/112
            --token-auth-file={self.work}/tokens --authorization-mode=RBAC --disable-admission-plugins=ServiceAccount
            --service-account-key-file={self.work}/accounts.key --service-account-issuer=https://kubernetes.test
            --service-account-signing-key-file={self.work}/accounts.key"""
        self.process = spawn(self.work / "apiserver.log", ["kube-apiserver", *flags.split(), *self._flags])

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

    def start_controllers(self, *names: str) -> None:
        """Runs these controllers of kube-controller-manager, without its limit of 20 requests a second."""
        # With one worker, Services are reconciled in the order of their changes.
        flags = f"""--kubeconfig={self.work}/kubeconfig --controllers={",".join(names)} --leader-elect=false
            --secure-port=0 --kube-api-qps=1000 --kube-api-burst=1000 --concurrent-service-endpoint-syncs=1"""
        spawn(self.work / "controllers.log", ["kube-controller-manager", *flags.split()])

    def pods_command(self, shoal: Path, socket: Path) -> list[str]:
        """`shoal pods` for this node, outside a pod and with the administrator's token."""
        (self.work / "admin-token").write_text(ADMIN_TOKEN)
        flags = f"""--server=https://127.0.0.1:{PORT} --ca-file={self.ca} --token-file={self.work}/admin-token
            --node-name={NODE} --socket={socket}"""
        return [str(shoal), "pods", *flags.split()]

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
        return self.shell(shlex.join(["kubectl", *words]))

    def shell(self, script: str) -> str:
        """Runs commands in the administrator's shell, and returns their output."""
        environment = {"PATH": os.environ["PATH"], "HOME": str(self.work), "KUBECONFIG": f"{self.work}/kubeconfig"}
        return subprocess.check_output(["bash", "-ec", script], env=environment, text=True, timeout=PATIENCE_S)
