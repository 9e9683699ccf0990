"""A mixed cluster spreads changes as cheaply as a cluster of one version.

Agents fall back to gossip and to plain frames if a peer does not announce that it supports more. No lookup shows that,
so these tests read the counters of frames.
"""

import itertools
import re
from collections import Counter
from functools import partial

import pytest

from system.harness import Agent, poll, poll_equal

# Far more changes than agents make by themselves while they start.
TREE_CHANGES = 20
# Without compression, these instances fill more than 40 datagrams.
INSTANCES = 200
META = {"note": "repeated " * 40}
PLAIN_ANSWERS_MAX = 10


@pytest.fixture(params=["new_to_old", "old_to_new"])
def versions(request, shoal, old):
    """The programs of the sender and of the receiver."""
    return (shoal, old) if request.param == "new_to_old" else (old, shoal)


def frames(agent):
    """How many frames the agent has sent and received, by direction and kind. The counters lag behind."""
    series = re.findall(r'shoal_frames_(sent|received)_total\{kind="(\w+)"\} (\d+)', agent.text("GET", "/metrics"))
    return Counter({(direction, kind): int(count) for direction, kind, count in series})


def test_changes_spread_along_trees(sandbox, versions):
    # A tree enters each zone once, so one receiver has to relay the change to the other.
    agents = [
        Agent.on_loopback(sandbox, f"host-{number}", number, "--join=127.0.0.2", f"--tag=zone={zone}").start(program)
        for number, zone, program in [(2, "a", versions[0]), (3, "b", versions[1]), (4, "b", versions[1])]
    ]
    owner, *receivers = agents
    poll("the cluster forms", lambda: all(len(agent.members()) == len(agents) for agent in agents))
    ports = itertools.count(1)

    def change_and_count():
        port = next(ports)
        owner.put("/v1/agent/service/register", {"Name": "web", "Port": port})
        for agent in receivers:
            poll_equal("the instances", partial(agent.instances, "web"), [(owner.address, port)])
        at_owner, *at_receivers = map(frames, agents)
        acknowledged = at_owner["received", "branch_ack"]
        received = min(counts["received", "branch"] for counts in at_receivers)
        relayed = sum(counts["sent", "branch"] for counts in at_receivers)
        return min(acknowledged, received, relayed)

    # An agent gossips its changes right after it has joined, and while its probes show loss.
    poll("changes reach every member along trees", lambda: change_and_count() >= TREE_CHANGES, interval_s=0.1)


def test_repair_answers_are_packed(sandbox, versions):
    owner = Agent.on_loopback(sandbox, "owner", 2).start(versions[0])
    for number in range(INSTANCES):
        owner.put("/v1/agent/service/register", {"Name": "web", "ID": f"web-{number}", "Meta": META})

    joiner = Agent.on_loopback(sandbox, "joiner", 3, "--join=127.0.0.2").start(versions[1])
    poll_equal("the number of instances", lambda: len(joiner.instances("web")), INSTANCES)
    probes = frames(joiner)["received", "swim"]
    poll("the counters catch up", lambda: frames(joiner)["received", "swim"] > probes)

    counts = frames(joiner)
    # A request for records has a `held` frame if its sender reads packed answers.
    assert counts["sent", "held"] and counts["received", "packed"], counts
    assert counts["received", "answer"] <= PLAIN_ANSWERS_MAX, counts
