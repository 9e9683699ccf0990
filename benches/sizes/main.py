#!/usr/bin/env python3
"""Measures how the cost of clients, routes and commands grows with the catalog, for several versions. Needs root.

Each caller follows one service, makes calls that do nothing for a second, and prints the milliseconds that one took.
It then keeps following, while an instance changes 20 times a second. The commands see one service for each instance.
"""

from __future__ import annotations

import argparse
import json
import shutil
import statistics
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2] / "tests"))

from system.harness import Agent, Sandbox, isolate, poll, programs

HERE = Path(__file__).resolve().parent
SIZES = (10, 2_000, 10_000)
HOSTS = 5
CHANGES, CHANGE_INTERVAL_S = 60, 0.05
ROUTES = {
    "`/v1/shoal/resolve`": "/v1/shoal/resolve/web",
    "`/v1/health/service`": "/v1/health/service/web?preferred&near=_agent",
}

# A row's name, and its value.
Cells = Iterator[tuple[str, float]]


def cpu_ms(pid: int) -> float:
    """The CPU time of a process, by Linux's clock ID for it."""
    return time.clock_gettime(~pid << 3 | 2) * 1e3


def start_cluster(sandbox: Sandbox, services: list[str]) -> Agent:
    """Spreads an instance for each element over the hosts, and returns the first agent once it has them all."""
    check = {"ttl": "1h", "status": "passing"}
    instances = [
        {"name": name, "id": f"i{number}", "port": 20_000 + number, "tags": ["v1"], "check": check}
        for number, name in enumerate(services)
    ]
    agents = []
    for host in range(HOSTS):
        config = sandbox.home / f"{host}.json"
        config.write_text(json.dumps({"services": instances[host::HOSTS]}))
        agents.append(
            Agent.on_loopback(sandbox, f"n{host}", 1 + host, f"--config={config}", "--join=127.0.0.1").start()
        )

    def is_complete() -> bool:
        status = agents[0].get("/v1/shoal/status")
        return bool(status["catalog"]["checks"] == len(services) + HOSTS and not status["catching_up"])

    poll("the catalog is complete", is_complete, patience_s=120)
    time.sleep(2)
    return agents[0]


def build_go_caller(sandbox: Sandbox, checkout: Path) -> Path:
    """Copies the example into a module, as a user would."""
    module = sandbox.home / "go-caller"
    (module / "shoal").mkdir(parents=True)
    (module / "go.mod").write_text("module example.com/cart\n\ngo 1.19\n")
    shutil.copy(checkout / "docs/examples/shoal.go", module / "shoal")
    shutil.copy(HERE / "caller.go", module)
    subprocess.run(["env", "CGO_ENABLED=0", "go", "build", "-o", "caller"], cwd=module, check=True)
    return module / "caller"


def measure_service(sandbox: Sandbox, checkout: Path, size: int) -> Cells:
    """One service has all instances."""
    agent = start_cluster(sandbox, ["web"] * size)
    for name, route in ROUTES.items():
        agent.text("GET", route)
        before = cpu_ms(agent.process.pid)
        for _ in range(40):
            agent.text("GET", route)
        yield f"{name}, ms in the agent", (cpu_ms(agent.process.pid) - before) / 40
    variables = ["env", f"SHOAL_SOCKET={agent.socket}", f"PYTHONPATH={checkout}/clients/python/src"]
    # Node runs the package's TypeScript as it is.
    node_client = checkout / "clients/node/src/index.ts"
    callers: dict[str, list[str | Path]] = {
        "Python": [sys.executable, "-B", HERE / "caller.py", "web"],
        "Node": ["node", HERE / "caller.mjs", "web", node_client],
        "Go": [build_go_caller(sandbox, checkout), "web"],
    }
    for name, command in callers.items():
        caller = sandbox.spawn(name, *variables, *command)
        yield f"{name}'s `call`, ms", float(poll("the calls are made", caller.log.read_text))
        time.sleep(2)
        before, began = cpu_ms(caller.pid), time.monotonic()
        for change in range(CHANGES):
            # A check that changed so often would be damped.
            agent.put("/v1/agent/service/register", {"Name": "web", "ID": "new", "Port": 10_000 + change})
            time.sleep(CHANGE_INTERVAL_S)
        yield f"{name}'s `follow`, % of a core", (cpu_ms(caller.pid) - before) / (time.monotonic() - began) / 10
        caller.stop()


def measure_commands(sandbox: Sandbox, shoal: Path, size: int) -> Cells:
    """Each service has one instance."""
    agent = start_cluster(sandbox, [f"s{number}" for number in range(size)])
    for command in "status", "services", "checks":
        times = []
        for _ in range(5):
            began = time.perf_counter()
            subprocess.run([shoal, command, "--socket", agent.socket], stdout=subprocess.DEVNULL, check=True)
            times.append((time.perf_counter() - began) * 1e3)
        yield f"`shoal {command}`, ms", statistics.median(times)


def main() -> None:
    """Prints a table whose cells have one value for each version."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--version", nargs=2, type=Path, action="append", required=True, metavar=("BINARY", "CHECKOUT"))
    versions = [[path.resolve() for path in version] for version in parser.parse_args().version]
    isolate()
    programs.debian("go:golang-go")
    rows: dict[str, dict[int, list[str]]] = {}
    for size in SIZES:
        for shoal, checkout in versions:
            with Sandbox(shoal) as sandbox:
                cells = list(measure_service(sandbox, checkout, size))
            with Sandbox(shoal) as sandbox:
                cells += measure_commands(sandbox, shoal, size)
            for name, value in cells:
                rows.setdefault(name, {}).setdefault(size, []).append(f"{value:.3g}")
    print("| instances |", " | ".join(f"{size:,}" for size in SIZES), "|\n|---|" + "---|" * len(SIZES))
    for name, row in rows.items():
        print(f"| {name} |", " | ".join(" → ".join(values) for values in row.values()), "|")


if __name__ == "__main__":
    main()
