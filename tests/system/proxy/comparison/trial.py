"""One fault, which hits a direct and a proxied copy of each program.

The results must not depend on the machine's load, so the copies take their turns in lockstep, nothing is in flight
when the fault begins, and the counting waits until everything has arrived that ever will.
"""

import time
from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from functools import partial

from system.harness import concurrently

from ..cluster import Cluster, Proxy, Service
from .faults import Fault
from .programs import PROGRAMS, Harm, Phase, Program

TURN_S = 1.0
# Idle programs wake up this long before the fault ends.
LAST_SECONDS = 3
# After the longest fault, the kernel retransmits within 32 s.
RECOVERY_S = 75


@dataclass(frozen=True)
class Comparison:
    """What one fault did to the two copies of one program."""

    fault: Fault
    duration_s: float
    program: type[Program]
    direct: Counter[Harm]
    proxied: Counter[Harm]


class Trial:
    """Fresh programs for one fault. The proxy and the agents keep their state from earlier trials."""

    def __init__(self, cluster: Cluster, service: Service, proxy: Proxy, number: int) -> None:
        self._cluster = cluster
        self._service = service
        self._proxy = proxy
        executed = partial(cluster.a.received, service.port)

        def programs(side: str, target: tuple[str, int]) -> list[Program]:
            return [kind(f"{number} {side} {kind.__name__}", cluster.app.host, target, executed) for kind in PROGRAMS]

        self._direct = programs("direct", (cluster.a.address, service.port))
        self._proxied = programs("proxied", (proxy.address, proxy.port))
        self._all = self._direct + self._proxied

    def run(self, fault: Fault, duration_s: float) -> list[Comparison]:
        """Injects the fault, lets the programs recover, and counts."""
        self._start_programs()
        with ExitStack() as injected:
            injected.enter_context(fault.inject(self._cluster, self._service))
            self._work_during(fault, duration_s)
            # The proxy may notice the end of a fault a moment late, so later failures do not count.
            failed_connects = {program: program.failed_connects for program in self._all}
            if not fault.is_permanent:
                injected.close()
            self._recover(fault)
            harms = {program: program.harms() for program in self._all}

        for program, counts in harms.items():
            counts[Harm.HUNG] = int(not program.is_working())
            if not fault.is_outage:
                counts[Harm.REFUSED] = failed_connects[program]
            if not fault.breaks_connections:
                counts[Harm.INTERRUPTED] = program.ended_connections
        return [
            Comparison(fault, duration_s, type(direct), +harms[direct], +harms[proxied])
            for direct, proxied in zip(self._direct, self._proxied, strict=True)
        ]

    def _start_programs(self) -> None:
        self._cluster.wait_for_members()
        self._service.wait_for(self._cluster.a)
        self._cluster.wait_until_probed()
        self._work_until_working(self._all)
        idle = [program.name for program in self._all if not program.is_working()]
        assert not idle, f"these do not work without a fault: {idle}"
        for program in self._all:
            program.failed_connects = program.ended_connections = 0

    def _work_during(self, fault: Fault, duration_s: float) -> None:
        phase = Phase.OUTAGE if fault.is_outage else Phase.SERVING
        # The news of a closed connection or a deregistration is in flight too.
        time.sleep(TURN_S)
        end = time.monotonic() + duration_s

        def take_turns() -> None:
            is_ending = end - time.monotonic() < LAST_SECONDS
            _take_turns([program for program in self._all if is_ending or not program.is_idle], phase, TURN_S)

        take_turns()
        if fault.reaches_lookups:
            # The number of attempts that fit into the detection of a failure depends on the load, so there is one.
            _wait_until(lambda: not self._service.returned(), end)
            time.sleep(TURN_S)
        while time.monotonic() < end:
            take_turns()

    def _recover(self, fault: Fault) -> None:
        for program in self._all:
            program.begin_recovery()
        # A direct program can wait for ever on a broken connection. It matters only if its proxied copy does too.
        deadline = self._work_until_working(self._proxied if fault.breaks_connections else self._all)
        for program in self._all:
            program.abort()
        _wait_until(partial(self._has_settled, fault), deadline)

    def _work_until_working(self, awaited: Sequence[Program]) -> float:
        """Returns the time at which it would have given up."""
        deadline = time.monotonic() + RECOVERY_S
        while time.monotonic() < deadline and not all(program.is_working() for program in awaited):
            _take_turns([program for program in self._all if not program.is_working()], Phase.RECOVERY, TURN_S / 2)
        return deadline

    def _has_settled(self, fault: Fault) -> bool:
        """Follows the way of a closed connection's last bytes: through the proxy, the network and the server."""
        app, a = self._cluster.app, self._cluster.a
        if app.host.run("ss", "-Htn", "state", "close-wait", f"sport = {self._proxy.port}"):
            return False
        if not fault.breaks_connections and app.sockets_to(self._service.port, "state", "fin-wait-1"):
            return False
        return not a.host.run("ss", "-Htn", "state", "close-wait", f"sport = {self._service.port}")


def _take_turns(programs: Sequence[Program], phase: Phase, at_least_s: float) -> None:
    concurrently([partial(time.sleep, at_least_s), *(partial(program.take_turn, phase) for program in programs)])


def _wait_until(holds: Callable[[], bool], deadline: float) -> None:
    """Unlike a poll, this just returns at the deadline."""
    while time.monotonic() < deadline and not holds():
        time.sleep(TURN_S / 2)
