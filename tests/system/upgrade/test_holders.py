"""Holders of one version with agents of another.

The command of both versions and today's Python client each hold an instance, while their agent is replaced by the
other version and back. All instances must stay healthy for longer than their TTL, and go when their holders exit.
"""

from __future__ import annotations

import socket
import sys
import time

import pytest

from system.harness import ROOT, Agent, poll, poll_equal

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


@pytest.mark.parametrize("versions", ["new-old-new", "old-new"])
def test_holders_stay_healthy_while_their_agent_is_replaced(sandbox, shoal, old, versions):
    first, *replacements = [{"new": shoal, "old": old}[version] for version in versions.split("-")]
    agent = Agent.on_loopback(sandbox, "one", 2).start(first)
    sandbox.cleanup.enter_context(socket.create_server((agent.address, 8080)))
    sandbox.environment["PYTHONPATH"] = str(ROOT / "clients/python/src")
    flags = ["--ttl", f"{TTL_S}s", "--", sys.executable, "-m", "http.server"]
    commands = {
        "new": [shoal, "heartbeat", "new", "--port", "8081", *flags, "8081"],
        "old": [old, "heartbeat", "old", "--port", "8082", *flags, "8082"],
        "python": [sys.executable, "-B", "-c", PYTHON_HOLDER, "8080", "registered"],
    }
    names = list(commands)
    holders = [sandbox.spawn(name, *command) for name, command in commands.items()]
    poll("Python's register() returns", (sandbox.home / "registered").exists)
    poll_equal("healthy holders", lambda: healthy(agent, names), names)

    for program in replacements:
        agent.kill()
        agent.start(program)
        # Until then, heartbeats from before the restart could keep the instances healthy.
        time.sleep(TTL_S)
        poll_equal(f"healthy holders under {program}", lambda: healthy(agent, names), names)

    poll_equal("holders that send claims", lambda: claiming(agent), names)
    for holder in holders:
        holder.stop()
    assert agent.get("/v1/agent/services") == {}
