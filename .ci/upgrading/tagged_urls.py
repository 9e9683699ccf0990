"""URLs among tagged addresses in a mixed cluster: `tagged_urls.py NEW OLD`.

The old agent shows the instance, without them before release 52b6f35. It passes them on to a new agent that joins when
the owner is gone.
"""

from __future__ import annotations

import signal
import sys
import tempfile
from pathlib import Path

from agents import Agent, free_network, poll

TAGGED = {"grpc": {"Address": "grpc://10.0.0.1:9000?isSecure=false", "Port": 9000}}


def shows(agent: Agent, tagged: object) -> bool:
    """Whether the agent lists the instance with these tagged addresses."""
    return [it["Service"].get("TaggedAddresses") for it in agent.get("/v1/health/service/greeter")] == [tagged]


def main() -> None:
    """Raises `Failure` if an agent shows something else."""
    new, old = map(Path, sys.argv[1:])
    addresses = free_network(3)
    with tempfile.TemporaryDirectory() as work:
        agents = owner, relay, late = [
            Agent(Path(work, f"host-{n}"), f"host-{n}", address, ["--join", addresses[1]])
            for n, address in enumerate(addresses)
        ]
        try:
            for agent, program in ((relay, old), (owner, new)):
                agent.start(program)
                agent.wait_ready()
            owner.put("/v1/agent/service/register", {"Name": "greeter", "Port": 9000, "TaggedAddresses": TAGGED})
            poll("the old agent shows the instance", lambda: shows(relay, None) or shows(relay, TAGGED))
            owner.end(signal.SIGKILL)
            late.start(new)
            late.wait_ready()
            poll("the new agent shows the URL", lambda: shows(late, TAGGED))
        finally:
            for agent in agents:
                agent.end()
    print("tagged URLs pass through the old agent")


if __name__ == "__main__":
    main()
