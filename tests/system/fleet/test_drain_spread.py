"""Measures how soon the last agent obeys a remote drain, and sees a registration. `-s` prints the times."""

import json
import select
import statistics
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from functools import partial

import pytest

from system.harness import PATIENCE_S, Agent, UnixConnection, poll

pytestmark = [pytest.mark.release, pytest.mark.shipped]

# Lets the queries begin to wait, and the previous change's gossip end.
QUIET_S = 2


def spread_ms(agents, service, change, passing):
    """From the start of `change` until a blocking query on each agent has returned `passing` instances."""
    path = f"/v1/health/service/{service}?passing"
    with ExitStack() as stack, ThreadPoolExecutor(1) as pool:
        connections = [stack.enter_context(closing(UnixConnection(agent.socket))) for agent in agents]
        for connection in connections:
            connection.request("GET", path)
            response = connection.getresponse()
            assert len(json.load(response)) != passing
            connection.request("GET", f"{path}&index={response.headers['X-Consul-Index']}")
        time.sleep(QUIET_S)

        began = time.monotonic()
        # A drain's response waits for a peer's confirmation, which is not part of the measurement.
        request = pool.submit(change)
        for connection in connections:
            assert select.select([connection.sock], [], [], PATIENCE_S)[0]
        elapsed_ms = (time.monotonic() - began) * 1000

        request.result()
        assert {len(json.load(connection.getresponse())) for connection in connections} == {passing}
    return elapsed_ms


def test_every_agent_obeys_a_drain(sandbox, setting):
    count = setting("agents", 50)
    agents = [Agent.on_loopback(sandbox, f"host-{n}", n + 2, "--join=127.0.0.2").start() for n in range(count)]
    poll("all have joined", lambda: all(len(agent.members()) == count for agent in agents), interval_s=1)
    time.sleep(5 * QUIET_S)

    times = {"registration": [], "remote drain": []}
    for n in range(setting("rounds", 20)):
        target, issuer, service = agents[n % count], agents[(n + count // 2) % count], f"web-{n}"
        register = partial(target.put, "/v1/agent/service/register", {"Name": service, "Port": 80})
        drain = partial(issuer.put, f"/v1/shoal/drains/{target.name}?service={service}&force")
        times["registration"].append(spread_ms(agents, service, register, passing=1))
        times["remote drain"].append(spread_ms(agents, service, drain, passing=0))

    for name, samples in times.items():
        print(f"\n| {name} | {statistics.median(samples):.0f} ms ({min(samples):.0f}-{max(samples):.0f}) |")
