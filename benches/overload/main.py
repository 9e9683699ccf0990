#!/usr/bin/env python3
"""Measures how Shoal and Serf recover from packet loss while short of CPU time. Needs root and an idle machine.

Every core runs a busy loop that outweighs each thread of an agent a hundred times, as on a saturated Kubernetes node
where the agent requests 1 % of a core. The network then drops 30 % of all datagrams for 20 s. No agent ever stops, so
every failure verdict is wrong. Serf's TCP traffic is neither dropped nor counted.
"""

from __future__ import annotations

import argparse
import os
import random
import sys
import time
from contextlib import suppress
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2] / "tests"))

from system.harness import Process, Sandbox, faults, isolate, poll, programs

# What each system logs when it marks a member as failed.
VERDICTS = {"shoal": "a member failed", "serf": "EventMemberFailed"}
# Datagrams per agent and second: twice the idle rate of either system.
CALM_RATE = 4


def address(number: int) -> str:
    """The loopback address of an agent."""
    return f"127.0.{1 + number // 200}.{1 + number % 200}"


def api_flag(system: str, number: int) -> str:
    """Names an agent's API, both for the agent and for commands."""
    return f"--rpc-addr={address(number)}:7373" if system == "serf" else f"--socket=/run/work/{number}.sock"


def start_cluster(sandbox: Sandbox, system: str, size: int) -> list[Process]:
    """Starts agents with their default settings, and waits until all have joined the first."""

    def start(number: int) -> Process:
        flags = [f"--node=n{number}", f"--bind={address(number)}:7946", api_flag(system, number)]
        if system == "shoal":
            flags.append(f"--data-dir={sandbox.home}/{number}")
        if number:
            flags.append(f"--join={address(0)}:7946")
        # Irregular starts keep the agents' timers out of step.
        time.sleep(random.uniform(0.05, 0.1))
        return sandbox.spawn(f"n{number}", system, "agent", *flags)

    def alive() -> int:
        return sandbox.attempt(system, "members", api_flag(system, 0)).stdout.count(" alive")

    agents = [start(0)]
    poll("the first agent responds", alive)
    agents += map(start, range(1, size))
    poll("all agents join", lambda: alive() == size, patience_s=120, interval_s=1)
    return agents


def starve(sandbox: Sandbox, agents: list[Process]) -> None:
    """Makes the agents compete with a busy loop on every core."""
    for agent in agents:
        for thread in Path(f"/proc/{agent.pid}/task").iterdir():
            with suppress(ProcessLookupError):
                os.setpriority(os.PRIO_PROCESS, int(thread.name), 19)
    for core in os.sched_getaffinity(0):
        loop = sandbox.spawn("busy", "sh", "-c", "while :; do :; done")
        os.sched_setaffinity(loop.pid, {core})
        os.setpriority(os.PRIO_PROCESS, loop.pid, -2)


def datagrams_sent() -> int:
    """The total of the sandbox's network namespace."""
    lines = Path("/proc/thread-self/net/snmp").read_text().splitlines()
    names, values = (line.split() for line in lines if line.startswith("Udp:"))
    return int(values[names.index("OutDatagrams")])


def datagram_rate(duration_s: float) -> float:
    """Waits, and returns the datagrams per second of the whole cluster meanwhile."""
    before = datagrams_sent()
    began = time.monotonic()
    time.sleep(duration_s)
    return (datagrams_sent() - before) / (time.monotonic() - began)


def measure(sandbox: Sandbox, system: str, size: int) -> list[str]:
    """Returns a row of the table."""
    agents = start_cluster(sandbox, system, size)
    poll("the gossip about joins ends", lambda: datagram_rate(10) < CALM_RATE * size, patience_s=600)
    starve(sandbox, agents)
    rates = [datagram_rate(10)]
    faults.filter_input(sandbox, ["meta l4proto udp numgen random mod 100 < 30 drop"])
    rates.append(datagram_rate(20))
    faults.filter_input(sandbox, [])
    rates += [datagram_rate(10), datagram_rate(10), datagram_rate(20)]
    verdicts = sum(agent.log.read_text().count(VERDICTS[system]) for agent in agents)
    return [system.title(), str(size), *(f"{rate / size:.1f}" for rate in rates), str(verdicts)]


def main() -> None:
    """Prints the datagrams per agent and second as Markdown."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("shoal", type=Path, help="Shoal's binary")
    parser.add_argument("--agents", type=int, default=75, help="size of the cluster")
    parser.add_argument("--systems", nargs="+", choices=VERDICTS, default=list(VERDICTS))
    options = parser.parse_args()
    isolate()
    programs.debian("serf", "nft:nftables")
    print("| system | agents | before | during the loss | 0 to 10 s later | 10 to 20 s | 20 to 40 s | wrong verdicts |")
    print("|---" + "|---:" * 7 + "|")
    for system in options.systems:
        with Sandbox(options.shoal) as sandbox:
            print("|", " | ".join(measure(sandbox, system, options.agents)), "|", flush=True)


if __name__ == "__main__":
    main()
