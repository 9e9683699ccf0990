"""Tests `shoal containers` with one version of Podman: `podman.py PATH-OF-SHOAL PREFIX-OF-PODMAN`.

`.ci/podman` runs this in namespaces of its own.
"""

from __future__ import annotations

import subprocess
import sys
from dataclasses import replace
from pathlib import Path

from agents import Failure, poll
from daemon import ENVIRONMENT, pack_web_server
from hosts import Hosts, Instance, fetch, wait_for
from registration import equal

WORK = Path(ENVIRONMENT["HOME"])
SOCKET = Path("/run/podman/podman.sock")
# Each image is named like its service. It serves this name at the port that it exposes.
IMAGES = {"web": 80, "db": 5432, "vpn": 1194, "app": 3000, "direct": 8107}
EXPECTED = {
    "web:80": Instance("web", 8090),
    "vpn:1194": Instance("vpn-1194", 8091),
    "app:3000": Instance("app", 8092),
    "direct:8107": Instance("direct", 8107),
}


class Podman:
    """Podman without systemd, with its files in memory."""

    def __init__(self, prefix: Path) -> None:
        backend = "netavark" if (prefix / "lib/podman/netavark").exists() else "cni"
        (WORK / "containers.conf").write_text(f"""
            [containers]
            default_ulimits = []
            log_driver = "k8s-file"
            [engine]
            cgroup_manager = "cgroupfs"
            events_logger = "file"
            runtime = "runc"
            helper_binaries_dir = ["{prefix}/lib/podman", "/usr/bin"]
            [network]
            network_backend = "{backend}"
            network_config_dir = "{WORK}/networks"
            cni_plugin_dirs = ["{prefix}/lib/cni"]
            firewall_driver = "iptables"
        """)
        self._command = [str(prefix / "bin/podman"), "--storage-driver=vfs", "--log-level=error"]
        self._environment = {**ENVIRONMENT, "CONTAINERS_CONF": str(WORK / "containers.conf")}

    def start(self, *words: str) -> subprocess.Popen[str]:
        """Starts a command."""
        command = [*self._command, *words]
        return subprocess.Popen(command, env=self._environment, stdout=subprocess.PIPE, text=True)

    def run(self, *words: str) -> str:
        """Runs a command, and returns what it prints."""
        process = self.start(*words)
        printed, _ = process.communicate()
        equal(f"exit code of podman {' '.join(words)}", process.returncode, 0)
        return printed.strip()


def start_containers(podman: Podman) -> None:
    """Starts a pod, two containers with one network, and one in the network of the host."""
    files = pack_web_server(WORK)
    for name, port in IMAGES.items():
        changes = ["ENV PATH=/bin", f"ENV PORTS={port}", f"ENV PAGE={name}", f"EXPOSE {port}", 'CMD ["serve"]']
        podman.run("import", "--quiet", *(f"--change={change}" for change in changes), str(files), name)
    podman.run("pod", "create", "--name=shop", "--publish=8090:80")
    for name, *options in [
        ("web", "--pod=shop", "--env=LINGER=600"),
        ("db", "--pod=shop"),
        ("vpn", "--publish=8091:1194", "--publish=8092:3000"),
        ("app", "--network=container:vpn"),
        ("direct", "--network=host"),
    ]:
        podman.run("run", "--detach", "--pull=never", f"--name={name}", *options, name)


def test(podman: Podman, hosts: Hosts) -> None:
    """Callers on another host reach the program that they ask for, and no container that is paused or being stopped."""
    _, other = hosts.agents
    hosts.start_registrar()
    wait_for(other, EXPECTED)
    for id_, instance in EXPECTED.items():
        address = hosts.shoal(other, "resolve", instance.service).strip()
        equal(f"the program at {address}", fetch(address), id_.split(":")[0])
    internal = {row["id"] for row in hosts.rows(other, "containers", "--dry-run", "--internal") if "id" in row}
    equal("instances with --internal", internal, {*EXPECTED, "db:5432"})

    drained = {**EXPECTED, "web:80": replace(EXPECTED["web:80"], status="critical")}
    podman.run("pause", "web")
    wait_for(other, drained)
    listed = {row.get("id") for row in hosts.rows(other, "containers", "--dry-run")}
    equal("instances while one is paused", listed - {None}, set(EXPECTED))
    podman.run("unpause", "web")
    wait_for(other, EXPECTED)
    stop = podman.start("stop", "--time=600", "web")
    wait_for(other, drained)
    podman.run("kill", "web")
    stop.communicate()
    podman.run("pod", "rm", "--force", "--time=0", "shop")
    for name in ("app", "vpn", "direct"):
        podman.run("rm", "--force", "--time=0", name)
    wait_for(other, {})


def main() -> None:
    """Starts the containers first, so that `shoal containers` begins on a host without events."""
    program, prefix = map(Path, sys.argv[1:])
    podman = Podman(prefix)
    version = podman.run("--version")
    hosts = Hosts(WORK, program, 2)
    try:
        start_containers(podman)
        SOCKET.parent.mkdir(exist_ok=True)
        podman.start("system", "service", "--time=0", f"unix://{SOCKET}")
        poll("Podman listens", SOCKET.exists)
        test(podman, hosts)
    except Failure as failure:
        sys.exit(f"{hosts.log.read_text() if hosts.log.exists() else ''}{version}: FAILED: {failure}")
    print(f"{version}: a pod, a shared network, the host's network, a pause and a stop gave the right instances")


if __name__ == "__main__":
    main()
