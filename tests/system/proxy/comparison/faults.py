"""The faults of the comparison, and their random schedule. Each hits `app`, the only instance on `a`, or their link."""

import random
import signal
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass
from functools import partial

from system.harness import faults

from ..cluster import Cluster, Service


@dataclass(frozen=True)
class Fault:
    """A fault lasts while its `inject` is entered. It occurs once for each range of seconds in `durations_s`."""

    name: str
    inject: Callable[[Cluster, Service], AbstractContextManager[None]]
    durations_s: tuple[tuple[float, float], ...]
    # No request gets a response meanwhile.
    is_outage: bool = True
    # No connection from before can work again.
    breaks_connections: bool = False
    # Lookups exclude the instance if the fault lasts for some seconds.
    reaches_lookups: bool = False
    # A fault without a duration. It stays injected while the programs recover.
    is_permanent: bool = False


@contextmanager
def _killed_server(cluster: Cluster, service: Service) -> Iterator[None]:
    cluster.a.servers[service.port].stop(signal.SIGKILL)
    yield
    cluster.a.serve(service.port)


@contextmanager
def _stopped_server(cluster: Cluster, service: Service) -> Iterator[None]:
    service.deregister(cluster.a)
    service.wait_for()
    cluster.a.servers[service.port].stop()
    yield
    service.add(cluster.a)


@contextmanager
def _drain(cluster: Cluster, service: Service) -> Iterator[None]:
    service.drain(cluster.a)
    yield
    service.drain(cluster.a, enable=False)


@contextmanager
def _stopped_agent(role: str, how: signal.Signals, cluster: Cluster, _service: Service) -> Iterator[None]:
    agent = getattr(cluster, role).agent
    agent.stop(how)
    yield
    agent.start()


@contextmanager
def _power_cut(cluster: Cluster, service: Service) -> Iterator[None]:
    a = cluster.a
    a.power_off()
    yield
    a.power_on()
    a.serve(service.port)
    a.reconnect()
    a.agent.start()
    service.register(a)


# Either side of the 5 s for which the proxy lets callers wait.
SHORT = (3, 4)
LONG = (8, 12)
# Beyond the 20 s after which an idle connection counts as silent, and the kernel's 15 unanswered probes.
VERY_LONG = (28, 32)
ANY = (3, 12)

SERVER_STOPS = Fault("server deregisters and stops", _stopped_server, (SHORT, LONG), breaks_connections=True)
SERVER_DIES = Fault("server dies and stays registered", _killed_server, (SHORT, LONG), breaks_connections=True)
SERVER_FREEZES = Fault(
    "server freezes", lambda cluster, service: faults.frozen(cluster.a.servers[service.port]), (ANY,)
)
DRAIN = Fault("instance is drained", _drain, (ANY,), is_outage=False)
SERVERS_AGENT_LEAVES = Fault(
    "server's agent leaves", partial(_stopped_agent, "a", signal.SIGTERM), (ANY,), is_outage=False
)
OTHER_AGENT_FAULTS = tuple(
    Fault(name, partial(_stopped_agent, role, how), (ANY,), is_outage=False)
    for name, role, how in (
        ("server's agent restarts", "a", signal.SIGUSR2),
        ("server's agent crashes", "a", signal.SIGKILL),
        ("caller's agent leaves", "app", signal.SIGTERM),
        ("caller's agent crashes", "app", signal.SIGKILL),
    )
)
SERVER_CUT_OFF = Fault(
    "server is cut off", lambda cluster, _: cluster.a.cut_off(), (SHORT, VERY_LONG), reaches_lookups=True
)
CALLER_CUT_OFF = Fault("caller is cut off", lambda cluster, _: cluster.app.cut_off(), ((8, 22),))
PATH_CUT = Fault("path between the two is cut", lambda cluster, _: cluster.cut_link(), ((8, 22),))
CALLERS_LINK_DOWN = Fault("caller's link is down", lambda cluster, _: cluster.app.link_down(), (SHORT, VERY_LONG))
FIREWALL_FORGETS = Fault(
    "firewall loses its table",
    lambda cluster, service: cluster.forgotten_connections(service.port),
    ((0, 0),),
    breaks_connections=True,
    is_permanent=True,
)
POWER_CUT = Fault("power cut and reboot", _power_cut, ((8, 20),), breaks_connections=True, reaches_lookups=True)

FAULTS = (
    SERVER_STOPS,
    SERVER_DIES,
    SERVER_FREEZES,
    DRAIN,
    SERVERS_AGENT_LEAVES,
    *OTHER_AGENT_FAULTS,
    SERVER_CUT_OFF,
    CALLER_CUT_OFF,
    PATH_CUT,
    CALLERS_LINK_DOWN,
    FIREWALL_FORGETS,
    POWER_CUT,
)


def schedule(seed: int, lanes: int) -> list[list[tuple[Fault, float]]]:
    """Deals all faults, with their seconds, into sequences that take about equally long."""
    chance = random.Random(seed)
    drawn = [(fault, chance.uniform(*bounds)) for fault in FAULTS for bounds in fault.durations_s]
    sequences: list[list[tuple[Fault, float]]] = [[] for _ in range(lanes)]
    for entry in sorted(drawn, key=_expected_s, reverse=True):
        min(sequences, key=lambda sequence: sum(map(_expected_s, sequence))).append(entry)
    for sequence in sequences:
        chance.shuffle(sequence)
    return sequences


def _expected_s(entry: tuple[Fault, float]) -> float:
    fault, duration_s = entry
    if fault.is_permanent:
        return 25
    # After an outage, the next retransmission can be as far away as the outage was long.
    return 5 + duration_s * (2 if fault.is_outage else 1)
