"""A cloud provider: a routed network, hosts on demand, and a script in place of the API that lists them.

The network is a star around one router. On a bridge every host would need a neighbour entry for every other, and by
default the kernel keeps only 1,024 for all namespaces together.
"""

from __future__ import annotations

import subprocess
from pathlib import Path

from hosts import run
from machine import Machine

SCRIPT = """#!/bin/sh
echo "$(date +%s.%N) $(hostname)" >>"$1/runs"
exec cat "$1/addresses"
"""


class Cloud:
    """Creates hosts. It never reuses a name or an address."""

    def __init__(self, work: Path, shoal: Path) -> None:
        self.by_address: dict[str, Machine] = {}
        self._work = work
        self._listed: list[Machine] = []
        Path("/proc/sys/net/ipv4/ip_forward").write_text("1")
        # Packets for terminated hosts are dropped without an ICMP error, which would help the failure detector.
        run("ip route add blackhole 10.0.0.0/8")
        script = work / "list-hosts"
        script.write_text(SCRIPT)
        script.chmod(0o755)
        (work / "runs").touch()
        subprocess.run([shoal, "keygen", work / "keys"], check=True, stdout=subprocess.DEVNULL)
        self._config = work / "shoal.toml"
        self._config.write_text(f'bind = "eth0"\nkey_file = "{work}/keys"\njoin = ["exec={script} {work}"]\n')

    def create(self, count: int) -> list[Machine]:
        """New hosts. The script lists them from now on, although they have no agent yet."""
        machines = [Machine(self._work, len(self.by_address) + n, self._config) for n in range(count)]
        self.by_address.update({it.address: it for it in machines})
        self._publish([*self._listed, *machines])
        return machines

    def delist(self, machines: list[Machine]) -> None:
        """Removes terminated hosts from the script's output."""
        self._publish([it for it in self._listed if it not in machines])

    def _publish(self, machines: list[Machine]) -> None:
        self._listed = machines
        new = self._work / "addresses.new"
        new.write_text("".join(f"{it.address}\n" for it in machines))
        new.replace(self._work / "addresses")

    def script_runs(self) -> list[tuple[float, str]]:
        """The time, in seconds since 1970, and the host of each run of the script."""
        lines = (line.split() for line in (self._work / "runs").read_text().splitlines())
        return [(float(at), name) for at, name in lines]
