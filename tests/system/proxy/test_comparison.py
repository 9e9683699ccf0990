"""Going through the proxy is never worse than connecting directly, except as `INTENDED` says.

The same random faults hit a direct and a proxied copy of programs that await responses, only write, or read a long
stream. The service has one instance, because a direct caller has no other. Each seed draws every fault, and decides
their durations and their order. With `-s`, the test prints all harm to a proxied copy.
"""

import math
from dataclasses import dataclass
from functools import partial

import pytest

from system.harness import concurrently

from .cluster import Cluster, switched_network
from .comparison import faults
from .comparison.programs import Harm, HttpClient, Logger, Rsyslog
from .comparison.trial import Trial

# Faults mostly wait, so this many clusters take them side by side.
LANES = 6


@dataclass(frozen=True)
class Difference:
    faults: tuple
    programs: tuple
    harm: Harm
    at_most: float
    reason: str


SILENCES = (faults.SERVER_CUT_OFF, faults.CALLER_CUT_OFF, faults.PATH_CUT, faults.CALLERS_LINK_DOWN, faults.POWER_CUT)
INTENDED = [
    Difference(
        (faults.SERVER_DIES,),
        (Rsyslog,),
        Harm.LOST,
        2,
        "The first caller after a server's death is accepted, because only a caller makes the proxy notice. If it "
        "stays connected and writes for less than 2 s, it seems to await a response, and is reset after 5 s.",
    ),
    Difference(
        (faults.SERVER_DIES, *SILENCES),
        (HttpClient,),
        Harm.REPEATED,
        1,
        "Such a first caller may give up and close. A proxy that was short of CPU meanwhile finds the request and the "
        "FIN together, as from a caller that only writes, and delivers the request.",
    ),
    Difference(
        (faults.DRAIN, faults.SERVERS_AGENT_LEAVES),
        (Logger,),
        Harm.REFUSED,
        math.inf,
        "The proxy obeys lookups, which exclude the instance on purpose. A direct caller ignores them.",
    ),
]


def allowance(comparison, harm):
    return sum(
        difference.at_most
        for difference in INTENDED
        if comparison.fault in difference.faults
        and comparison.program in difference.programs
        and harm is difference.harm
    )


def run_lane(network, number, sequence):
    cluster = Cluster(network, number)
    service = cluster.service("only", cluster.a)
    proxy = service.proxy()
    comparisons = []
    for position, (fault, duration_s) in enumerate(sequence):
        comparisons += Trial(cluster, service, proxy, position).run(fault, duration_s)
    return comparisons


@pytest.mark.parametrize("offset", [0, *(pytest.param(offset, marks=pytest.mark.release) for offset in (1, 2, 3))])
def test_proxied_programs_fare_no_worse_than_direct_ones(sandbox, setting, offset):
    seed = setting("seed", 1) + offset
    network = switched_network(sandbox)
    sequences = enumerate(faults.schedule(seed, LANES), 1)

    lanes = concurrently([partial(run_lane, network, number, sequence) for number, sequence in sequences])

    worse = []
    for number, comparisons in enumerate(lanes, 1):
        for each in comparisons:
            for harm in each.proxied:
                line = (
                    f"app{number}: {each.fault.name}, {each.duration_s:.0f} s: {each.program.__name__} has "
                    f"{each.direct[harm]} directly and {each.proxied[harm]} proxied: {harm.value}"
                )
                print(line)
                if each.proxied[harm] > each.direct[harm] + allowance(each, harm):
                    worse.append(line)
    assert not worse, "\n".join([f"with --set seed={seed}:", *worse])
