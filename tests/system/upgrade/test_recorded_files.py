"""Recorded files whose effect shows only in a cluster. `cargo test --test releases` covers the others."""

import shutil
import signal
import socket

import pytest

from system.harness import ROOT, Agent, hold, poll, poll_equal

# The recording lists the first port, and not the second.
PORTS = {"listed": 9000, "unlisted": 9001}
# More than a round of port checks.
WATCH_S = 10


def returned(agent):
    return {name: [entry["address"] for entry in agent.get(f"/v1/shoal/resolve/{name}")] for name in PORTS}


@pytest.mark.parametrize(
    "recording", sorted(ROOT.glob("tests/releases/*/outage/ignores-eof")), ids=lambda file: file.parts[-3]
)
def test_server_that_a_release_found_to_ignore_eof_is_not_mistaken_for_hung(sandbox, recording):
    flags = ["--cluster=prod", "--join=127.0.0.2"]
    caller, owner, standby = (Agent.on_loopback(sandbox, f"host-{n}", n, *flags).start() for n in (2, 3, 4))
    for name, port in PORTS.items():
        # A socket that only listens completes handshakes, and never responds.
        sandbox.cleanup.enter_context(socket.create_server((owner.address, port)))
        owner.put("/v1/agent/service/register", {"Name": name, "Port": port})
        standby.put("/v1/agent/service/register", {"Name": name, "Port": port, "Priority": 1})
    owner.stop(signal.SIGUSR2)
    shutil.copy(recording, owner.data)
    owner.start().put("/v1/agent/service/register", {"Name": "restarted"})

    def digests():
        return {agent.get("/v1/shoal/status")["convergence"]["root_digest"] for agent in (caller, owner, standby)}

    poll("the catalogs agree", lambda: caller.instances("restarted") and len(digests()) == 1)
    # This is long before the agent's own first test of the servers.
    owner.kill()

    expected = {"listed": [owner.address], "unlisted": [standby.address]}
    poll_equal("the instances", lambda: returned(caller), expected, patience_s=60)
    hold("only the unlisted server counts as hung", lambda: returned(caller) == expected, WATCH_S)
