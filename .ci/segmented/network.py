"""A segment for each cluster of the recipe. This process's own network namespace is the router between them."""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import tomllib
from pathlib import Path
from typing import Any

from agents import Failure, UnixConnection, poll
from hosts import PATIENCE_S, Host, run
from page import Recipe

HOSTS = 4
GATEWAYS = 3
CONFIG_DIR = "/etc/shoal"


class SegmentHost(Host):
    """A host behind the router, with a directory that stands for its /etc/shoal."""

    def __init__(self, work: Path, shoal: Path, cluster: str, network: str, number: int) -> None:
        super().__init__(work, shoal, f"{cluster}-{number}", f"{network}.{number}")
        self.cluster, self.is_gateway = cluster, number <= GATEWAYS
        self.config_dir = self.home / "etc"
        self.config_dir.mkdir()
        self.environment |= {"SHOAL_NODE": self.name, "SHOAL_DATA_DIR": str(self.home / "data")}
        run(f"ip link set to-{self.name} master {cluster}")
        run(f"ip -n {self.name} route add default via {network}.254")

    def deploy(self, file: str, text: str, keys: Path) -> None:
        """Installs a configuration file, and only the keys that it names."""
        (self.config_dir / file).write_text(text.replace(CONFIG_DIR, str(self.config_dir)))
        for key in re.findall(rf'"{CONFIG_DIR}/(.+)"', text):
            shutil.copy(keys / key, self.config_dir)

    def start_agent(self) -> None:
        """Returns once the agent's socket accepts requests."""
        line, environment = self._line(("shoal", "agent", f"--config-dir={self.config_dir}"))
        with (self.home / "shoal.log").open("ab") as log:
            self.processes["shoal"] = subprocess.Popen(line, env=environment, stdout=log, stderr=log)
        poll(f"{self.name} responds", lambda: self.command("shoal", "info").returncode == 0)

    def shoal(self, *words: str) -> str:
        """The output of a command that must succeed."""
        result = self.command("shoal", *words)
        if result.returncode != 0:
            raise Failure(f"{self.name}: shoal {' '.join(words)}\n{result.stdout}{result.stderr}")
        return result.stdout

    def get(self, path: str) -> Any:
        """The JSON of a response on the agent's socket, or `None` if its status is not 200."""
        connection = UnixConnection(Path(self.environment["SHOAL_SOCKET"]), PATIENCE_S)
        try:
            connection.request("GET", path)
            response = connection.getresponse()
            return json.load(response) if response.status == 200 else None
        finally:
            connection.close()

    def instances(self, service: str, cluster: str) -> list[str] | None:
        """The passing instances as `ADDRESS:PORT`, or `None` if the lookup fails."""
        found = self.get(f"/v1/health/service/{service}?passing&dc={cluster}")
        if found is None:
            return None
        return sorted(f"{it['Service']['Address'] or it['Node']['Address']}:{it['Service']['Port']}" for it in found)

    def dig(self, name: str) -> list[str]:
        """The addresses that the agent's DNS server returns."""
        result = self.command("dig", "@127.0.0.1", "-p", "8600", "+short", name)
        result.check_returncode()
        return result.stdout.split()


def build(work: Path, shoal: Path, recipe: Recipe) -> dict[str, list[SegmentHost]]:
    """Sets up the router and the hosts of each cluster. No agent runs yet."""
    keys = work / "keys"
    keys.mkdir()
    script = f'shoal() {{ "$SHOAL" "$@"; }}\n{recipe.keygen.replace(CONFIG_DIR, str(keys))}'
    environment = {"PATH": os.environ["PATH"], "SHOAL": str(shoal)}
    subprocess.run(["bash", "-ec", script], env=environment, check=True, capture_output=True)

    Path("/proc/sys/net/ipv4/ip_forward").write_text("1")
    # With br_netfilter loaded, the router's rules would also apply within a segment.
    for setting in Path("/proc/sys/net/bridge").glob("bridge-nf-call-*"):
        setting.write_text("0")
    subprocess.run(["nft", "-f", "-"], input=recipe.ruleset, text=True, check=True)

    run("ip link add switch type bridge")  # where a new `Host` is plugged in
    clusters = {}
    for cluster, text in recipe.configurations.items():
        network = tomllib.loads(text)["join"][0].rpartition(".")[0]
        run(f"ip link add {cluster} up type bridge")
        run(f"ip addr add {network}.254/24 dev {cluster}")
        clusters[cluster] = [SegmentHost(work, shoal, cluster, network, n + 1) for n in range(HOSTS)]
        for host in clusters[cluster]:
            host.deploy("shoal.toml", text, keys)
            if host.is_gateway:
                host.deploy("gateway.toml", recipe.gateway_configuration, keys)
    return clusters


def dropped_packets() -> int:
    """The value of the counter at the end of the page's ruleset."""
    listing = subprocess.run(["nft", "list", "ruleset"], capture_output=True, text=True, check=True).stdout
    (packets,) = re.findall(r"counter packets (\d+) bytes \d+ drop", listing)
    return int(packets)
