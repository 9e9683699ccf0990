#!/usr/bin/env python3
"""Measures what each member, instance, query and change adds to an agent, for docs/operations/sizing.md. Needs root.

Memory is the growth of one agent's anonymous pages, divided by the number of things that were added. Each row starts
new agents, so that no row reuses the memory that another has freed. Traffic is counted on the loopback interface.
"""

from __future__ import annotations

import argparse
import json
import re
import signal
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "tests"))

from system.harness import Agent, Sandbox, isolate, poll
from system.harness.api import UnixConnection

MEMBERS, INSTANCES, OWNERS, QUERIES, CHECKS = 100, 20_000, 10, 500, 500
TRAFFIC_MEMBERS, CHANGES, CHANGE_INTERVAL_S = 30, 200, 0.1
TTL_CHECK = {"ttl": "1h", "status": "passing"}
SETTLE_S = 5

# A row's name, and its number of bytes.
Rows = Iterator[tuple[str, float]]


def start(sandbox: Sandbox, number: int, *flags: str) -> Agent:
    """Starts an agent that joins the first one."""
    return Agent.on_loopback(sandbox, f"n{number}", number, "--join=127.0.0.1", *flags).start()


def memory(agent: Agent) -> int:
    """The agent's anonymous memory in bytes, once it has finished its work."""
    time.sleep(SETTLE_S)
    found = re.search(r"RssAnon:\s*(\d+)", Path(f"/proc/{agent.process.pid}/status").read_text())
    assert found
    return int(found[1]) * 1_024


def members(sandbox: Sandbox) -> Rows:
    """Members without services join a cluster of two."""
    first, _ = start(sandbox, 1), start(sandbox, 2)
    before = memory(first)
    for number in range(3, 3 + MEMBERS):
        start(sandbox, number)
    poll("all have joined", lambda: len(first.members()) == 2 + MEMBERS)
    yield "memory per member", (memory(first) - before) / MEMBERS


def instances(sandbox: Sandbox) -> Rows:
    """Other hosts bring 1,000 services, whose instances have one check and one tag."""
    first = start(sandbox, 1)
    before = memory(first)
    for owner in range(OWNERS):
        services = [
            {"name": f"s{number % 1_000}", "id": f"i{number}", "port": 1_024 + number, "tags": ["v1"]}
            for number in range(owner, INSTANCES, OWNERS)
        ]
        config = sandbox.home / f"{owner}.json"
        config.write_text(json.dumps({"services": [{**service, "check": TTL_CHECK} for service in services]}))
        start(sandbox, 2 + owner, f"--config={config}")
    poll("the catalog is complete", lambda: first.get("/v1/shoal/status")["catalog"]["checks"] > INSTANCES + OWNERS)
    yield "memory per instance", (memory(first) - before) / INSTANCES
    first.stop(signal.SIGUSR2)  # It saves the catalog for a restart.
    yield "disk for the saved catalog, per instance", (first.data / "catalog").stat().st_size / INSTANCES


def queries(sandbox: Sandbox) -> Rows:
    """Blocking queries wait for one service."""
    agent = start(sandbox, 1)
    agent.put("/v1/agent/service/register", {"Name": "web", "Port": 80})
    index = agent.open("/v1/health/service/web").headers["X-Consul-Index"]
    before = memory(agent)
    with ExitStack() as stack:
        for _ in range(QUERIES):
            connection = stack.enter_context(closing(UnixConnection(agent.socket)))
            connection.request("GET", f"/v1/health/service/web?index={index}")
        yield "memory per open blocking query", (memory(agent) - before) / QUERIES


def local_instances(sandbox: Sandbox) -> Rows:
    """The agent's own instances each have an HTTP check, whose server is another agent."""
    Agent.on_loopback(sandbox, "server", 2, "--http=127.0.0.1:8080").start()
    agent = start(sandbox, 1)
    before = memory(agent)
    check = {"HTTP": "http://127.0.0.1:8080/v1/status/leader", "Interval": "2s"}
    for number in range(CHECKS):
        agent.put("/v1/agent/service/register", {"Name": f"s{number}", "Port": 8080, "Check": check})
    yield "memory per local instance with an HTTP check", (memory(agent) - before) / CHECKS


def changes(sandbox: Sandbox) -> Rows:
    """The hosts register instances in turn. The traffic of an equally long idle time is subtracted."""
    agents = [start(sandbox, 1 + number) for number in range(TRAFFIC_MEMBERS)]
    poll("all have joined", lambda: all(len(agent.members()) == len(agents) for agent in agents))
    time.sleep(4 * SETTLE_S)

    def sent() -> int:
        counters = Path(f"/proc/{agents[0].process.pid}/net/dev").read_text()
        return int(counters.split("lo:")[1].split()[0])

    before, began = sent(), time.monotonic()
    for number in range(CHANGES):
        agents[number % len(agents)].put("/v1/agent/service/register", {"Name": f"s{number}", "Port": 1_024 + number})
        time.sleep(CHANGE_INTERVAL_S)
    busy = sent()
    time.sleep(time.monotonic() - began)
    yield "traffic per change, with IP and UDP headers", (busy - before - (sent() - busy)) / CHANGES / len(agents)


def main() -> None:
    """Prints the table."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("shoal", type=Path, help="an optimised binary")
    shoal = parser.parse_args().shoal

    isolate()
    print("| resource | bytes on each agent |\n|---|---:|")
    parts: list[Callable[[Sandbox], Rows]] = [members, instances, queries, local_instances, changes]
    for part in parts:
        with Sandbox(shoal) as sandbox:
            for name, amount in part(sandbox):
                print(f"| {name} | {amount:,.0f} |", flush=True)


if __name__ == "__main__":
    main()
