"""A host with Shoal, a Nomad server and a Nomad client, configured as docs/consul/nomad.md says."""

from __future__ import annotations

import json
import re
from typing import Any

from system.harness import Agent, Host, Network, Page

PAGE = Page.read("docs/consul/nomad.md")
SHOAL_PORT = 8500
SHOAL_PATIENCE_S = 90.0
# Separate processes, because a client inside a server's process would not need Shoal to find a server.
HTTP_PORTS = {"server": 5646, "client": 4646}
# Covers a deployment, and the minute after which a server that found no peers looks again.
NOMAD_PATIENCE_S = 180.0
NO_CLOUDS = {"fingerprint.denylist": "env_aws,env_gce,env_azure,env_digitalocean"}


def blocks(heading: str, language: str = "sh") -> list[str]:
    """The code blocks of a section of the page."""
    return PAGE.section(heading).blocks(language)


class NomadHost(Host):
    """Adds to the page's files only what hosts need that share a machine and have no default route."""

    def __init__(self, network: Network, number: int) -> None:
        super().__init__(network.sandbox, f"host-{number}", f"{network.prefix}.{number}")
        network.attach(self)
        (configuration,) = blocks("Set up", "toml")
        (self.home / "shoal.toml").write_text(configuration)
        self.agent = Agent(self, "--config=shoal.toml")

    def start_shoal(self) -> None:
        """Returns when the agent responds at the port that Nomad uses."""
        self.agent.start(wait=False)
        self.agent.process.wait_until(f"Shoal on {self.name} responds", self.api(SHOAL_PORT).responds, SHOAL_PATIENCE_S)

    def stop_shoal(self) -> None:
        """Stops the agent as `systemctl restart` does."""
        self.agent.cli("stop")
        self.agent.process.wait(SHOAL_PATIENCE_S)

    def start_nomad(self, release: str) -> None:
        """Starts the server and the client."""
        # The hosts have no control groups. Current versions detect that, and no longer have the option.
        version = [int(number) for number in release.split(".")]
        options = "enabled = true, no_cgroups = true" if version < [1, 7] else "enabled = true"
        (self.home / "driver.hcl").write_text(f'plugin "raw_exec" {{ config {{ {options} }} }}')
        for (role, port), configuration in zip(HTTP_PORTS.items(), blocks("Set up", "hcl"), strict=True):
            settings = {
                "name": self.name,
                "data_dir": str(self.home / role),
                "disable_update_check": True,
                # Only this level shows the synchronisations that change nothing.
                "log_level": "trace",
                "ports": {"http": port},
                "advertise": dict.fromkeys(("http", "rpc", "serf"), self.address),
                "client": {"network_interface": "eth0", "cpu_total_compute": 1000, "options": NO_CLOUDS},
            }
            (self.home / f"{role}.hcl").write_text(configuration)
            (self.home / f"{role}.json").write_text(json.dumps(settings))
            self.spawn(role, "nomad", "agent", f"-config={role}.hcl", f"-config={role}.json", "-config=driver.hcl")

    def shell(self, script: str, timeout_s: float = NOMAD_PATIENCE_S) -> str:
        """Nomad's commands can block for a whole deployment."""
        return super().shell(script, timeout_s)

    def log(self, role: str) -> str:
        """The whole log of Nomad's server or client."""
        return (self.home / f"{role}.log").read_text()

    def nomad(self, path: str) -> Any:
        """Reads Nomad's API."""
        return self.api(HTTP_PORTS["client"]).get(f"/v1/{path}")

    def instances(self, service: str, tag: str = "") -> dict[str, str]:
        """The IDs of the healthy instances, by `ADDRESS:PORT`."""
        path = f"/v1/health/service/{service}?passing" + (f"&tag={tag}" if tag else "")
        services = (entry["Service"] for entry in self.api(SHOAL_PORT).get(path))
        return {f"{found['Address']}:{found['Port']}": found["ID"] for found in services}

    def task_file(self, task: str, name: str) -> str:
        """A file in the directory `local` of a task, or nothing if it does not exist yet."""
        return "".join(file.read_text() for file in self.home.glob(f"client/alloc/*/{task}/local/{name}"))

    def upstreams(self) -> set[str]:
        """The instances in nginx's rendered configuration."""
        return set(re.findall(r"server (\S+);", self.task_file("nginx", "nginx.conf")))
