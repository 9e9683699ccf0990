#!/usr/bin/env python3
"""Compares Shoal's DNS server with Knot and CoreDNS: `main.py SHOAL COREDNS`. Needs root, knotd, dnsperf and dig.

All three serve the same records, and vary their order. dnsperf keeps 32 queries over UDP in flight. The servers
alternate in short rounds, so that noise affects them equally. On a small machine dnsperf limits the throughput, so the
server's CPU time per query is the better measure.
"""

from __future__ import annotations

import json
import os
import re
import socket
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from statistics import median

ADDRESSES = [f"10.0.0.{number}" for number in range(1, 4)]
NAME = "web.service.consul"
PORTS = {"Shoal": 5301, "Knot": 5302, "CoreDNS": 5303}
ROUNDS = 7
ROUND_S = 1


def zone() -> str:
    """The records that Shoal derives from the registrations."""
    lines = [
        "consul. 0 SOA ns.consul. admin.consul. 1 60 60 60 0",
        "consul. 0 NS ns.consul.",
        "ns.consul. 0 A 10.0.1.1",
    ]
    for address in ADDRESSES:
        target = f"{socket.inet_aton(address).hex()}.addr.dc1.consul."
        lines += [f"{NAME}. 0 A {address}", f"{NAME}. 0 SRV 1 1 80 {target}", f"{target} 0 A {address}"]
    return "\n".join(lines) + "\n"


def start_servers(work: Path, shoal: str, coredns: str) -> dict[str, int]:
    """Returns the process ID of each server."""
    (work / "zone").write_text(zone())
    (work / "knot.conf").write_text(
        f"server:\n  listen: 127.0.0.1@{PORTS['Knot']}\n  rundir: {work}\n  udp-workers: 1\n  answer-rotation: on\n"
        f"database:\n  storage: {work}\nzone:\n  - domain: consul\n    file: {work}/zone\n"
    )
    (work / "Corefile").write_text(f"consul:{PORTS['CoreDNS']} {{\nbind 127.0.0.1\nfile {work}/zone\nloadbalance\n}}\n")
    services = [{"name": "web", "id": address, "address": address, "port": 80} for address in ADDRESSES]
    (work / "services.json").write_text(json.dumps({"services": services}))
    flags = [f"--config-dir={work}", f"--socket={work}/socket", f"--data-dir={work}/data", "--cluster=dc1"]
    commands = {
        "Shoal": [shoal, "agent", *flags, "--log-level=error", f"--dns=127.0.0.1:{PORTS['Shoal']}"],
        "Knot": ["knotd", "--config", f"{work}/knot.conf"],
        "CoreDNS": [coredns, "-conf", f"{work}/Corefile"],
    }
    return {server: subprocess.Popen(command, stdout=subprocess.DEVNULL).pid for server, command in commands.items()}


def wait_for_records(server: str, kind: str) -> None:
    """Exits unless the server returns every instance, because a shorter response would be cheaper."""
    deadline = time.monotonic() + 30
    command = ["dig", "@127.0.0.1", "-p", str(PORTS[server]), "+short", NAME, kind]
    while True:
        result = subprocess.run(command, capture_output=True, text=True, check=False)
        if result.returncode == 0 and len(result.stdout.splitlines()) == len(ADDRESSES):
            return
        if time.monotonic() > deadline:
            sys.exit(f"dns: {server} returned {result.stdout!r}: expected {len(ADDRESSES)} {kind} records")
        time.sleep(0.1)


def cpu_us(pid: int) -> float:
    """The CPU time of all threads of a process."""
    return sum(int(file.read_text().split()[0]) for file in Path(f"/proc/{pid}/task").glob("*/schedstat")) / 1e3


def run_round(server: str, pid: int, queries: Path) -> tuple[float, float]:
    """Returns the CPU time per query, and the queries per second."""
    before = cpu_us(pid)
    options = ["-s", "127.0.0.1", "-p", PORTS[server], "-d", queries, "-e", "-q", 32, "-l", ROUND_S]
    report = subprocess.check_output(["dnsperf", *map(str, options)], text=True)
    answered = int(re.findall(r"NOERROR (\d+)", report)[0])
    return (cpu_us(pid) - before) / answered, answered / ROUND_S


def measure(work: Path, shoal: str, coredns: str) -> None:
    """Prints the medians as Markdown."""
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    servers = start_servers(work, shoal, coredns)
    print("| query | server | CPU time per query, µs (range) | queries per second |\n|---|---|---:|---:|")
    for kind in ("A", "SRV"):
        queries = work / "queries"
        queries.write_text(f"{NAME} {kind}\n")
        for server in servers:
            wait_for_records(server, kind)
        rounds = [{server: run_round(server, pid, queries) for server, pid in servers.items()} for _ in range(ROUNDS)]
        for server in servers:
            costs, rates = zip(*(results[server] for results in rounds), strict=True)
            cost = f"{median(costs):.1f} ({min(costs):.1f} to {max(costs):.1f})"
            print(f"| {kind} | {server} | {cost} | {median(rates):,.0f} |")


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    if os.getpid() != 1:
        # In new namespaces, the ports are free and the servers exit with this process.
        os.execvp("unshare", ["unshare", "--net", "--pid", "--kill-child", "--mount-proc", sys.executable, *sys.argv])
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as directory:
        measure(Path(directory), *sys.argv[1:])
