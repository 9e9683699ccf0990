#!/usr/bin/env python3
"""Measures what a large catalog costs an agent that only receives it. Needs root.

service  one instance of a large service changes 20 times a second, with different readers
start    an agent joins a cluster of 100,000 instances, and then restarts with its saved catalog
"""

from __future__ import annotations

import argparse
import itertools
import json
import re
import signal
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, nullcontext
from pathlib import Path
from threading import Event

sys.path.append(str(Path(__file__).resolve().parents[2] / "tests"))

from system.harness import Agent, Process, Sandbox, isolate, poll, programs

CHANGES = 80
CHANGE_INTERVAL_S = 0.05
QUERY = "/v1/health/service/web?passing"
# Long enough for an agent to finish its repairs and to save its catalog.
SETTLE_S = 5


def instance(service: str, number: int, port: int = 8080) -> dict[str, object]:
    """A typical definition, without a check."""
    address = f"10.{number >> 16}.{number >> 8 & 255}.{number & 255}"
    labels = {"tags": ["v1", "prod"], "meta": {"version": "1.2.3"}}
    return {"name": service, "id": f"{service}-{number}", "address": address, "port": port, **labels}


def new_agent(sandbox: Sandbox, number: int, instances: list[dict[str, object]]) -> Agent:
    """An agent that owns these instances and joins agent 1."""
    config = sandbox.home / f"{number}.json"
    config.write_text(json.dumps({"services": instances}))
    flags = [f"--config={config}", "--join=127.0.0.1", f"--dns=127.0.0.{number}:8600"]
    return Agent.on_loopback(sandbox, f"n{number}", number, *flags)


def wait_for_instances(agent: Agent, services: list[str], count: int) -> None:
    """Waits until lookups of each service return `count` instances."""

    def is_complete(service: str) -> bool:
        return len(agent.find(f"/v1/health/service/{service}?passing") or []) == count

    poll("lookups are complete", lambda: all(map(is_complete, services)), patience_s=150, interval_s=0.05)


def cpu_ms(agent: Agent) -> float:
    """The CPU time of an agent, including threads that have exited."""
    # Linux's clock ID for a process, because Python has no clock_getcpuclockid.
    return time.clock_gettime(~agent.process.pid << 3 | 2) * 1e3


def number_after(label: str, file: str | Path) -> float:
    """The last number that follows a label in a file."""
    return float(re.findall(rf"{re.escape(label)}\s*([\d.]+)", Path(file).read_text())[-1])


@contextmanager
def blocking_query(agent: Agent) -> Iterator[None]:
    """Keeps a blocking query for the large service open."""
    done = Event()

    def follow() -> None:
        index = "0"
        while not done.is_set():
            with agent.open(f"{QUERY}&wait=1s&index={index}") as response:
                response.read()
                index = response.headers["X-Consul-Index"]

    with ThreadPoolExecutor(1) as pool:
        follower = pool.submit(follow)
        try:
            yield
        finally:
            done.set()
        follower.result()


@contextmanager
def dns_queries(agent: Agent, service: str, kind: str) -> Iterator[Process]:
    """Sends 200 queries a second. Afterwards, the process's log has the statistics."""
    queries = agent.home / f"{service}-{kind}"
    queries.write_text(f"{service}.service.consul {kind}\n")
    client = agent.machine.spawn(queries.name, "dnsperf", "-s", agent.address, "-p8600", "-Q200", "-l60", "-d", queries)
    yield client
    client.stop(signal.SIGINT)
    assert number_after("NOERROR", client.log)


def measure_service(sandbox: Sandbox, size: int) -> None:
    """Prints the receiving agent's CPU time per change for each kind of reader, and the latency for other clients."""
    check = {"check": {"ttl": "1h", "status": "passing"}}
    owner = new_agent(sandbox, 1, [instance("db", 0), *(instance("web", n) | check for n in range(1, size))]).start()
    owner.put("/v1/agent/service/register", instance("web", size))
    agent = new_agent(sandbox, 2, []).start()
    wait_for_instances(agent, ["web"], size)
    time.sleep(SETTLE_S)
    ports = itertools.count(1)

    def change() -> float:
        # The readers' first requests build their caches.
        time.sleep(0.5)
        before = cpu_ms(agent)
        for _ in range(CHANGES):
            owner.put("/v1/agent/service/register", instance("web", size, next(ports)))
            time.sleep(CHANGE_INTERVAL_S)
        return (cpu_ms(agent) - before) / CHANGES

    for name, reader in (
        ("no readers", nullcontext()),
        ("a blocking query", blocking_query(agent)),
        ("A queries", dns_queries(agent, "web", "A")),
        ("SRV queries", dns_queries(agent, "web", "SRV")),
    ):
        with reader:
            print(f"{size} instances, {name}: {change():.1f} ms of CPU time per change")
    with (
        blocking_query(agent),
        dns_queries(agent, "web", "A"),
        dns_queries(agent, "web", "SRV"),
        dns_queries(agent, "db", "A") as bystander,
    ):
        change()
    latency_ms = number_after("Average Latency (s):", bystander.log) * 1e3
    print(f"{size} instances, all readers: {latency_ms:.2f} ms of mean DNS latency for another service")
    before = cpu_ms(agent)
    for _ in range(10):
        agent.text("GET", QUERY)
    print(f"{size} instances: {(cpu_ms(agent) - before) / 10:.1f} ms of CPU time per repeated HTTP read")


def measure_start(sandbox: Sandbox) -> None:
    """Prints the time, traffic and memory of three first joins and three restarts."""
    sample = [f"s{number}" for number in range(0, 1_000, 100)]
    instances = [instance(f"s{n // 5 % 1_000}", n, 1_024 + n * 7_919 % 60_000) for n in range(100_000)]
    owners = [new_agent(sandbox, 1 + n, instances[n::5]).start() for n in range(5)]
    for owner in owners:
        wait_for_instances(owner, sample, 100)
    time.sleep(SETTLE_S)
    for number in (6, 7, 8):
        agent = new_agent(sandbox, number, [])
        for name, ending in (("first join", signal.SIGKILL), ("restart", signal.SIGTERM)):
            bytes_before = number_after("lo:", "/proc/thread-self/net/dev")
            began = time.monotonic()
            wait_for_instances(agent.start(), sample, 100)
            took_s = time.monotonic() - began
            time.sleep(SETTLE_S)
            traffic_mb = (number_after("lo:", "/proc/thread-self/net/dev") - bytes_before) / 1e6
            memory_mb = number_after("RssAnon:", f"/proc/{agent.process.pid}/status") * 1_024 / 1e6
            print(f"{name}: {took_s:.1f} s, {traffic_mb:.2f} MB of traffic, {memory_mb:.0f} MB of private memory")
            agent.stop(ending)


def main() -> None:
    """Runs one scenario."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("shoal", type=Path, help="Shoal's binary")
    parser.add_argument("scenario", choices=["service", "start"])
    options = parser.parse_args()
    isolate()
    if options.scenario == "start":
        with Sandbox(options.shoal) as sandbox:
            measure_start(sandbox)
        return
    programs.debian("dnsperf")
    for size in (2_000, 20_000):
        with Sandbox(options.shoal) as sandbox:
            measure_service(sandbox, size)


if __name__ == "__main__":
    main()
