#!/usr/bin/env python3
"""Compares the cost of `shoal proxy` with HAProxy on one thread, and prints a table for docs/internals/results.md.

Each forwarder stands between `redis-benchmark` and Redis on one host. CPU time is the forwarder's own, summed over its
threads, and includes the kernel's work on its behalf. Memory is the growth of its anonymous pages, which excludes the
kernel's sockets. Every round starts new forwarders, and runs each workload through all of them in a rotating order, so
that a busy machine affects them alike. A cell is the median of the rounds. It needs root for the system tests' harness.
"""

import argparse
import csv
import resource
import signal
import socket
import sys
from collections import defaultdict
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from statistics import median

sys.path.append(str(Path(__file__).resolve().parents[2] / "tests"))

from system.harness import Agent, Process, Sandbox, programs

REDIS_PORT = 6379
FIRST_FORWARDER_PORT = 7000
IDLE_CONNECTIONS = 4000
MEGABYTE = 1_000_000
NAMES = "by name"
LISTEN = "`--listen`"
SERVICES = 200
MEMORY = "kB for an idle connection"
THROUGHPUT = "requests a second of one serial client"


@dataclass(frozen=True)
class Workload:
    """`count` requests of `redis-benchmark`. The label names the cost of one."""

    label: str
    count: int
    flags: str


SERIAL = Workload("µs for a request, 1 client", 5000, "-c 1 -t ping_inline")
WORKLOADS = (
    SERIAL,
    Workload("µs for a request, 50 clients", 20000, "-c 50 -t ping_inline"),
    Workload("µs for a new connection with one request", 1500, "-c 10 -k 0 -t ping_inline"),
    Workload("µs for a megabyte to the server", 300, f"-c 4 -d {MEGABYTE} -t set"),
    # This reads the value that the previous workload has stored.
    Workload("µs for a megabyte from the server", 300, "-c 4 -t get"),
)


@dataclass(frozen=True)
class Contestant:
    """A forwarder's column in the table, and how to start it."""

    name: str
    port: int
    command: list[str | Path]
    address: str = "127.0.0.1"


def haproxy(sandbox: Sandbox, program: str, port: int, *, splices: bool) -> Contestant:
    """HAProxy in TCP mode, with one thread and otherwise its defaults."""
    lines = [
        "global",
        "nbthread 1",
        f"maxconn {IDLE_CONNECTIONS + 100}",
        "listen cache",
        f"bind 127.0.0.1:{port}",
        "timeout connect 5s",
        "timeout client 1d",
        "timeout server 1d",
        f"server redis 127.0.0.1:{REDIS_PORT}",
    ]
    name = "HAProxy " + sandbox.run(program, "-v").split()[2].split("-")[0]
    if splices:
        lines.append("option splice-auto")
        name += ", `splice-auto`"
    file = sandbox.home / f"haproxy-{port}.cfg"
    file.write_text("\n".join(lines) + "\n")
    return Contestant(name, port, [program, "-db", "-f", file])


def ping(connection: socket.socket) -> None:
    """Makes one request, which must succeed."""
    connection.sendall(b"PING\r\n")
    response = connection.recv(64)
    assert response == b"+PONG\r\n", f"expected PONG, got {response!r}"


def responds(port: int, address: str = "127.0.0.1") -> bool:
    """Whether a request to this port reaches Redis."""
    try:
        with socket.create_connection((address, port), timeout=10) as connection:
            ping(connection)
    except OSError:
        return False
    return True


def start(sandbox: Sandbox, contestant: Contestant) -> Process:
    """Starts a forwarder, and waits for its first response."""
    process = sandbox.spawn(f"forwarder-{contestant.port}", *contestant.command)
    process.wait_until(f"{contestant.name} forwards", lambda: responds(contestant.port, contestant.address))
    return process


def cpu_time_us(process: Process) -> float:
    """The CPU time of all threads so far. Unlike `stat`, `schedstat` is not rounded to clock ticks."""
    files = Path(f"/proc/{process.pid}/task").glob("*/schedstat")
    return sum(int(file.read_text().split()[0]) for file in files) / 1000


def memory_bytes(process: Process, kind: str = "Anonymous") -> int:
    """Resident memory of one kind. Unlike `status`, `smaps_rollup` counts the pages exactly."""
    rollup = Path(f"/proc/{process.pid}/smaps_rollup").read_text()
    return int(rollup.split(f"{kind}:")[1].split()[0]) * 1024


def idle_connection_kb(process: Process, contestant: Contestant) -> float:
    """The memory for a connection that has carried one request."""
    before, target = memory_bytes(process), (contestant.address, contestant.port)
    with ExitStack() as connections:
        for _ in range(IDLE_CONNECTIONS):
            ping(connections.enter_context(socket.create_connection(target, timeout=10)))
        return (memory_bytes(process) - before) / IDLE_CONNECTIONS / 1000


def run_workload(sandbox: Sandbox, workload: Workload, port: int, address: str = "127.0.0.1") -> float:
    """Returns the requests per second."""
    target = ["-h", address, "-p", str(port)]
    output = sandbox.run("redis-benchmark", "--csv", *target, "-n", str(workload.count), *workload.flags.split())
    (result,) = csv.DictReader(line for line in output.splitlines() if line.startswith('"'))
    return float(result["rps"])


def measure_round(sandbox: Sandbox, contestants: list[Contestant]) -> dict[tuple[str, str], float]:
    """One sample for each row and column."""
    samples = {}
    processes = [start(sandbox, contestant) for contestant in contestants]
    # Memory comes first, because a forwarder could reuse what a workload has freed.
    for contestant, process in zip(contestants, processes, strict=True):
        samples[MEMORY, contestant.name] = idle_connection_kb(process, contestant)
    samples[THROUGHPUT, "directly"] = run_workload(sandbox, SERIAL, REDIS_PORT)
    for workload in WORKLOADS:
        for contestant, process in zip(contestants, processes, strict=True):
            before_us = cpu_time_us(process)
            rate = run_workload(sandbox, workload, contestant.port, contestant.address)
            samples[workload.label, contestant.name] = (cpu_time_us(process) - before_us) / workload.count
            if workload is SERIAL:
                samples[THROUGHPUT, contestant.name] = rate
    stored = int(sandbox.run("redis-cli", "strlen", "key:__rand_int__"))
    assert stored == MEGABYTE, f"expected a value of {MEGABYTE} bytes, got {stored}"
    for process in processes:
        process.stop(signal.SIGKILL)
    return samples


def reserve(sandbox: Sandbox, service: str) -> str:
    """The address of a service's name."""
    return sandbox.run("shoal", "proxy", service, "--hosts-line", *name_flags(sandbox)).split()[0]


def name_flags(sandbox: Sandbox) -> list[str]:
    """The flags that the proxy of names and `--hosts-line` share."""
    return ["--user=nobody", f"--data-dir={sandbox.home}/names"]


def compare_memory(sandbox: Sandbox, agent: Agent, names: Contestant) -> None:
    """Prints the memory of one proxy for many services, and of one proxy for each. Shared pages count once."""
    services = [f"service-{number}" for number in range(SERVICES)]
    for service in services:
        agent.cli("register", service, str(REDIS_PORT))
    addresses = [reserve(sandbox, service) for service in services]
    one = start(sandbox, names)
    one.wait_until("every name reaches Redis", lambda: all(responds(REDIS_PORT, address) for address in addresses))
    together = memory_bytes(one, "Pss") / MEGABYTE
    one.stop(signal.SIGKILL)
    many = [
        start(sandbox, Contestant(service, port, ["shoal", "proxy", service, "--listen", str(port)]))
        for port, service in enumerate(services, FIRST_FORWARDER_PORT + 1000)
    ]
    apart = sum(memory_bytes(process, "Pss") for process in many) / MEGABYTE
    print(f"\nMB for {SERVICES} services: {together:.1f} by name, {apart:.1f} with a process for each")


def print_table(samples: dict[tuple[str, str], list[float]], rivals: list[str]) -> None:
    """Prints the medians, and the cost by name relative to the first rival and to each row's cheapest."""
    names = [NAMES, LISTEN, *rivals]
    print(f"| | {' | '.join(names)} | ratio to {rivals[0]} | ratio to the best |")
    print("|---|" + "---:|" * (len(names) + 2))
    for label in MEMORY, *(workload.label for workload in WORKLOADS):
        own, _, *others = costs = [median(samples[label, name]) for name in names]
        cells = [f"{cost:.2f}" if label == MEMORY else f"{cost:.1f}" for cost in costs]
        print(f"| {label} | {' | '.join(cells)} | {own / others[0]:.2f} | {own / min(others):.2f} |")
    print(f"\n{THROUGHPUT}:")
    for name in "directly", *names:
        rates = samples[THROUGHPUT, name]
        print(f"  {name}: {median(rates):,.0f} ({min(rates):,.0f} to {max(rates):,.0f})")


def main() -> None:
    """Runs the rounds, and prints the table."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("shoal", type=Path, help="an optimised binary")
    parser.add_argument("--rounds", type=int, default=9)
    parser.add_argument("--quick", action="store_true", help="compare only with Debian's HAProxy and its defaults")
    arguments = parser.parse_args()

    _, descriptors_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (descriptors_max, descriptors_max))
    with Sandbox(arguments.shoal) as sandbox:
        programs.debian("haproxy", "redis-server", "redis-benchmark:redis-tools")
        variants = [("haproxy", False)]
        if not arguments.quick:
            newest = programs.outside("tests/system/proxies/newest-haproxy")
            variants += [("haproxy", True), (newest, False), (newest, True)]
        rivals = [
            haproxy(sandbox, program, port, splices=splices)
            for port, (program, splices) in enumerate(variants, FIRST_FORWARDER_PORT + 1)
        ]
        proxy: list[str | Path] = ["shoal", "proxy", "cache", "--listen", str(FIRST_FORWARDER_PORT)]
        by_name: list[str | Path] = ["shoal", "proxy", "--names", *name_flags(sandbox)]
        names = Contestant(NAMES, REDIS_PORT, by_name, reserve(sandbox, "cache"))
        contestants = [names, Contestant(LISTEN, FIRST_FORWARDER_PORT, proxy), *rivals]

        redis = sandbox.spawn("redis", "redis-server", "--save", "", "--port", str(REDIS_PORT))
        redis.wait_until("Redis responds", lambda: responds(REDIS_PORT))
        (sandbox.home / "agent.toml").write_text('socket_mode = "0666"\n')
        agent = Agent.on_loopback(sandbox, "host", 1, f"--config={sandbox.home}/agent.toml").start()
        agent.cli("register", "cache", str(REDIS_PORT))

        samples = defaultdict(list)
        for number in range(arguments.rounds):
            print(f"round {number + 1} of {arguments.rounds}", file=sys.stderr)
            first = number % len(contestants)
            for cell, value in measure_round(sandbox, contestants[first:] + contestants[:first]).items():
                samples[cell].append(value)
        print_table(samples, [rival.name for rival in rivals])
        compare_memory(sandbox, agent, names)


if __name__ == "__main__":
    main()
