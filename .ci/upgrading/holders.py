"""Holders of one version with agents of another.

    python3 .ci/upgrading/holders.py NEW OLD

The command of both versions and today's Python client each hold an instance, while their agent is replaced by the
other version and back. All instances must stay healthy for longer than their TTL, and go when their holders exit.
"""

from __future__ import annotations

import os
import socket
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

from agents import PATIENCE_S, Agent, Failure, free_network, poll

TTL_S = 3
PYTHON_HOLDER = f"""
import shoal, signal, sys, time
signal.signal(signal.SIGTERM, lambda *_: sys.exit())
with shoal.register("python", port=int(sys.argv[1]), ttl={TTL_S}):
    open(sys.argv[2], "w").close()
    while True:
        time.sleep(0.1)
"""


def healthy(agent: Agent, names: list[str]) -> list[str]:
    """The services among `names` that callers get."""
    return [name for name in names if agent.get(f"/v1/health/service/{name}?passing")]


def claiming(agent: Agent) -> list[str]:
    """The instances whose only holder is a client that sends claims."""
    held = agent.get("/v1/shoal/holders")
    return [it["ID"] for it in held if [holder["PID"] > 0 for holder in it["Holders"]] == [True]]


def hold_through(programs: list[Path], new: Path, old: Path, home: Path) -> None:
    """Starts the holders under the first of the programs, and replaces the agent by each of the others."""
    agent = Agent(home, "one", free_network(1)[0], [])
    sources = Path(__file__).parents[2] / "clients/python/src"
    environment = {**os.environ, "SHOAL_SOCKET": str(agent.socket), "PYTHONPATH": str(sources)}
    with ExitStack() as stack:
        stack.callback(agent.end)
        agent.start(programs[0])
        agent.wait_ready()
        port = str(stack.enter_context(socket.create_server((agent.address, 0))).getsockname()[1])
        flags = ["--port", port, "--ttl", f"{TTL_S}s", "--", "sleep", "600"]
        commands = {
            "new": [str(new), "heartbeat", "new", *flags],
            "old": [str(old), "heartbeat", "old", *flags],
            "python": [sys.executable, "-c", PYTHON_HOLDER, port, str(home / "registered")],
        }
        names = list(commands)
        holders = [subprocess.Popen(line, env=environment, stderr=subprocess.DEVNULL) for line in commands.values()]
        for holder in holders:
            stack.callback(holder.terminate)
        poll("Python's register() returns", (home / "registered").exists)
        poll("all holders are healthy", lambda: healthy(agent, names) == names)
        for program in programs[1:]:
            agent.end()
            agent.start(program)
            agent.wait_ready()
            # Until then, heartbeats from before the restart could keep the instances healthy.
            time.sleep(TTL_S)
            poll(f"all holders are healthy under {program}", lambda: healthy(agent, names) == names)
        # The old command sends claims too since release 52b6f35.
        poll("today's clients send claims again", lambda: {"new", "python"} <= set(claiming(agent)))
        for holder in holders:
            holder.terminate()
            holder.wait(PATIENCE_S)
        if left := agent.get("/v1/agent/services"):
            raise Failure(f"the holders have exited, but these instances are left: {list(left)}")


def main() -> None:
    """Reads the command line."""
    if len(sys.argv) != 3:
        sys.exit(f"usage: {sys.argv[0]} NEW OLD")
    new, old = (Path(argument).resolve() for argument in sys.argv[1:])
    with tempfile.TemporaryDirectory() as work:
        try:
            hold_through([new, old, new], new, old, Path(work) / "down")
            hold_through([old, new], new, old, Path(work) / "up")
        except Failure as failure:
            sys.exit(f"upgrade: FAILED: {failure}")
    print("upgrade: holders of both versions stayed healthy under agents of both versions")


if __name__ == "__main__":
    main()
