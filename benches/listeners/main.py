#!/usr/bin/env python3
"""Measures how long the loop is delayed when many servers exit on a host with many sockets and interfaces.

A heartbeat passes through the loop and does not wait for the disk, so its response time shows the delay.
"""

import argparse
import resource
import socket
import sys
import time
from contextlib import ExitStack
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2] / "tests"))

from system.harness import Agent, Sandbox, poll

ADDRESS = "10.0.0.1"
FIRST_TCP_PORT = 2_000
FIRST_UDP_PORT = 10_000
# The agent connects to each dead server every 10 s.
WATCH_S = 25
HEARTBEAT_EVERY_S = 0.005


def watch(agent: Agent) -> tuple[float, float | None]:
    """Returns the slowest heartbeat, and when lookups had ceased to return the dead servers."""
    began, slowest, withdrawn = time.monotonic(), 0.0, None
    while (sent := time.monotonic()) < began + WATCH_S:
        agent.put("/v1/agent/check/pass/pulse")
        slowest = max(slowest, time.monotonic() - sent)
        if withdrawn is None and len(agent.get("/v1/shoal/resolve/worker")) == 1:
            withdrawn = time.monotonic() - began
        time.sleep(HEARTBEAT_EVERY_S)
    return slowest, withdrawn


def measure(shoal: Path, options: argparse.Namespace) -> str:
    """Runs one agent, and lets all its servers but one exit."""
    with Sandbox(shoal) as sandbox, ExitStack() as lasting:
        sandbox.ip(f"address add {ADDRESS}/32 dev lo")
        for number in range(options.interfaces):
            sandbox.ip(f"link add v{number} up type bridge", f"address add 10.1.{number}.1/24 dev v{number}")
        for port in range(FIRST_UDP_PORT, FIRST_UDP_PORT + options.udp):
            lasting.enter_context(socket.socket(type=socket.SOCK_DGRAM)).bind((ADDRESS, port))
        agent = Agent(sandbox, "--node=one", f"--bind={ADDRESS}", "--allow-plaintext", name="one").start()
        agent.put("/v1/agent/check/register", {"Name": "pulse", "TTL": "1h", "Status": "passing"})
        with ExitStack() as dying:
            for number in range(options.dead + 1):
                port = FIRST_TCP_PORT + number
                (dying if number else lasting).enter_context(socket.create_server((ADDRESS, port)))
                agent.put("/v1/agent/service/register", {"Name": "worker", "ID": f"w-{number}", "Port": port})
            saved, last = agent.data / "listeners", f"w-{options.dead}".encode()
            poll("the listeners are watched", lambda: saved.exists() and last in saved.read_bytes())
        slowest, withdrawn = watch(agent)
    outcome = f"not all withdrawn after {WATCH_S} s" if withdrawn is None else f"all withdrawn after {withdrawn:.1f} s"
    return f"longest delay {slowest * 1_000:.0f} ms, {outcome}"


def main() -> None:
    """Measures each binary in turn."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("shoal", type=Path, nargs="+", help="Shoal's binaries")
    parser.add_argument("--udp", type=int, default=8_000, help="UDP sockets")
    parser.add_argument("--interfaces", type=int, default=200, help="at most 256")
    parser.add_argument("--dead", type=int, default=200, help="servers that exit")
    parser.add_argument("--runs", type=int, default=3)
    options = parser.parse_args()
    files = options.udp + options.dead + 1_024
    resource.setrlimit(resource.RLIMIT_NOFILE, (files, files))
    for _ in range(options.runs):
        for shoal in options.shoal:
            print(f"{shoal}: {measure(shoal.resolve(), options)}", flush=True)


if __name__ == "__main__":
    main()
