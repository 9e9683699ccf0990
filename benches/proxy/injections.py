"""The faults. Each affects the host `victim`, which has all open connections, unless its label names the caller."""

import os
import signal
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from cluster import Cluster
from libraries import PORTS

from system.harness import Host, faults, poll_equal

RESTART_GAP_S = 2


@dataclass(frozen=True)
class Fault:
    """A fault, with its name on the command line and its label in the tables."""

    name: str
    label: str
    inject: Callable[[Cluster], None]
    # Whether the servers stay out of service, so that the libraries must move.
    is_lasting: bool = False
    host_count: int = 4

    @property
    def watch_s(self) -> int:
        """How long a trial goes on from the start of the fault. Even the shorter time has two rounds of port checks."""
        return 60 if self.is_lasting else 25


def _pids(host: Host) -> list[int]:
    return [int(pid) for pid in host.sandbox.run("ip", "netns", "pids", host.name).split()]


def has_running_process(host: Host) -> bool:
    """Whether any process on the host is neither stopped nor dead."""
    return any("State:\tT" not in Path(f"/proc/{pid}/status").read_text() for pid in _pids(host))


def _signal_all(host: Host, how: signal.Signals) -> None:
    for pid in _pids(host):
        with suppress(ProcessLookupError):
            os.kill(pid, how)


def _cut_power(cluster: Cluster) -> None:
    faults.unplug(cluster.victim)
    _signal_all(cluster.victim, signal.SIGKILL)


def _hang(cluster: Cluster) -> None:
    _signal_all(cluster.victim, signal.SIGSTOP)


def _pause(duration_s: float, cluster: Cluster) -> None:
    """The kernel of a paused machine is silent too, so the switch drops the host's packets meanwhile."""
    victim = cluster.victim
    victim.sandbox.run("bridge", "link", "set", "dev", victim.uplink, "state", "0")
    end = time.monotonic() + duration_s
    _signal_all(victim, signal.SIGSTOP)
    time.sleep(max(0, end - time.monotonic()))
    victim.sandbox.run("bridge", "link", "set", "dev", victim.uplink, "state", "3")
    _signal_all(victim, signal.SIGCONT)


def _withdraw(path: str, cluster: Cluster) -> None:
    for service in PORTS:
        cluster.agents["victim"].put(path + service)
    _expect_only_replacement(cluster)


def _drain(cluster: Cluster) -> None:
    cluster.agents["victim"].cli("maintenance", "on")
    _expect_only_replacement(cluster)


def _expect_only_replacement(cluster: Cluster) -> None:
    for service in PORTS:
        poll_equal(f"instances of {service}", partial(cluster.instance_count, service), 1)


def _kill_agent(host: str, cluster: Cluster) -> None:
    cluster.agents[host].kill()


def _restart_agent(host: str, cluster: Cluster) -> None:
    cluster.agents[host].stop(signal.SIGUSR2)
    time.sleep(RESTART_GAP_S)
    cluster.agents[host].start()


FAULTS = (
    Fault("power", "power cut", _cut_power, is_lasting=True),
    Fault("hang", "all processes stopped", _hang, is_lasting=True),
    Fault("power-2-hosts", "power cut, two hosts", _cut_power, is_lasting=True, host_count=2),
    Fault("hang-2-hosts", "all processes stopped, two hosts", _hang, is_lasting=True, host_count=2),
    Fault("pause-2s", "pause of 2 s", partial(_pause, 2)),
    Fault("drain", "drain", _drain),
    Fault("check", "failing TTL check", partial(_withdraw, "/v1/agent/check/fail/service:")),
    Fault("deregister", "deregistration", partial(_withdraw, "/v1/agent/service/deregister/")),
    Fault("server-agent-crash", "the server's agent is killed", partial(_kill_agent, "victim")),
    Fault("server-agent-restart", "the server's agent restarts", partial(_restart_agent, "victim")),
    Fault("caller-agent-crash", "the caller's agent is killed", partial(_kill_agent, "app")),
    Fault("caller-agent-restart", "the caller's agent restarts", partial(_restart_agent, "app")),
    Fault("crash-2-hosts", "the server's agent is killed, two hosts", partial(_kill_agent, "victim"), host_count=2),
    Fault("pause-5s", "pause of 5 s", partial(_pause, 5)),
)
