"""A host with Shoal, a Nomad server and a Nomad client, configured as docs/nomad.md says."""

from __future__ import annotations

import json
import os
import re
import subprocess
from pathlib import Path
from typing import Any

import page
from agents import Failure, poll
from hosts import PATIENCE_S, Host

PAGE = (Path(__file__).parents[2] / "docs/nomad.md").read_text()
# Separate processes, because a client inside a server's process would not need Shoal to find a server.
HTTP_PORTS = {"server": 5646, "client": 4646}
# Covers a deployment, and the minute after which a server that found no peers looks again.
NOMAD_PATIENCE_S = 180.0


def blocks(heading: str, language: str = "sh") -> list[str]:
    """The code blocks of a section of the page."""
    return page.blocks(heading, language, PAGE)


class NomadHost(Host):
    """Adds to the page's files only what hosts need that share a machine and have no default route."""

    def __init__(self, work: Path, number: int) -> None:
        super().__init__(work, Path("shoal"), f"host-{number}", f"10.0.0.{number}")
        self.shoal_port = 8500

    def _launch(self, what: str, command: str) -> None:
        line, _ = self._line(tuple(command.split()))
        with (self.home / f"{what}.log").open("ab") as log:
            self.processes[what] = subprocess.Popen(line, env=self.environment, cwd=self.home, stdout=log, stderr=log)

    def start_shoal(self) -> None:
        """Returns when the agent responds."""
        (configuration,) = blocks("Set up", "toml")
        (self.home / "shoal.toml").write_text(configuration)
        self._launch("shoal", f"shoal agent --config shoal.toml --node {self.name} --data-dir {self.home}/shoal")
        poll(f"Shoal on {self.name} responds", lambda: self._answers(self.shoal_port), PATIENCE_S)

    def start_nomad(self) -> None:
        """Starts the server and the client."""
        # The hosts have no control groups. Current versions detect that, and no longer have the option.
        version = [int(number) for number in os.environ["NOMAD_VERSION"].split(".")]
        options = "enabled = true, no_cgroups = true" if version < [1, 7] else "enabled = true"
        (self.home / "driver.hcl").write_text(f'plugin "raw_exec" {{ config {{ {options} }} }}')
        no_clouds = {"fingerprint.denylist": "env_aws,env_gce,env_azure,env_digitalocean"}
        for (role, port), configuration in zip(HTTP_PORTS.items(), blocks("Set up", "hcl"), strict=True):
            settings = {
                "name": self.name,
                "data_dir": str(self.home / role),
                "disable_update_check": True,
                # Only this level shows the synchronisations that change nothing.
                "log_level": "trace",
                "ports": {"http": port},
                "advertise": dict.fromkeys(("http", "rpc", "serf"), self.address),
                "client": {"network_interface": "eth0", "cpu_total_compute": 1000, "options": no_clouds},
            }
            (self.home / f"{role}.hcl").write_text(configuration)
            (self.home / f"{role}.json").write_text(json.dumps(settings))
            self._launch(role, f"nomad agent -config {role}.hcl -config {role}.json -config driver.hcl")

    def shell(self, script: str) -> str:
        """Runs commands that must succeed, and returns their output."""
        line, _ = self._line(("bash", "-ec", script))
        done = subprocess.run(
            line, env=self.environment, cwd=self.home, capture_output=True, text=True, timeout=NOMAD_PATIENCE_S
        )
        if done.returncode:
            raise Failure(f"{self.name}: {script}: status {done.returncode}\n{done.stdout}{done.stderr}")
        return done.stdout

    def nomad(self, path: str) -> Any:
        """Reads Nomad's API."""
        return self.ask(HTTP_PORTS["client"], "GET", f"/v1/{path}")

    def instances(self, service: str, tag: str = "") -> dict[str, str]:
        """The IDs of the healthy instances, by `ADDRESS:PORT`."""
        path = f"/v1/health/service/{service}?passing" + (f"&tag={tag}" if tag else "")
        services = (entry["Service"] for entry in self.ask(self.shoal_port, "GET", path))
        return {f"{found['Address']}:{found['Port']}": found["ID"] for found in services}

    def task_file(self, task: str, name: str) -> str:
        """A file in the directory `local` of a task, or nothing if it does not exist yet."""
        return "".join(file.read_text() for file in self.home.glob(f"client/alloc/*/{task}/local/{name}"))

    def upstreams(self) -> set[str]:
        """The instances in nginx's rendered configuration."""
        return set(re.findall(r"server (\S+);", self.task_file("nginx", "nginx.conf")))
