"""Open connections leave a dead host, whichever process keeps them. Only the earliest times are asserted."""

import time

from system.proxy.callers import hold_open, in_use, wait_for_resets
from system.proxy.cluster import ThreeStates

from .proxies import NamesProxy, start_proxy

# A probe or a segment that was sent just before the fault can be the first without an acknowledgement.
SLACK_S = 0.5


def test_power_cut_resets_the_connections_of_current_and_retired_processes(cluster):
    a, b = cluster.a, cluster.b
    service = cluster.service("web", a, b)
    entrances = {mode: start_proxy(mode, cluster.app, "web") for mode in ("--names", "--listen")}
    groups = []
    for mode, web in entrances.items():
        for process in "leader", "retired", "newest":
            if process != "leader":
                web.proxy.reload()
            groups.append(ThreeStates(web, a, service.port, f"{mode} {process} "))
    healthy = [web.connect_to(b) for web in entrances.values()]

    with in_use(healthy):
        began = time.monotonic()
        a.power_off()
        for states in groups:
            states.send()
        times = wait_for_resets({name: each for states in groups for name, each in states.all.items()}, began)

    assert min(times.values()) > 3 - SLACK_S
    for web in entrances.values():
        assert web.ask() == "b"


def test_owners_patience_delays_the_reset_unless_the_caller_sets_its_own(cluster):
    a, b = cluster.a, cluster.b
    brief, patient = cluster.service("brief"), cluster.service("patient")
    for service, patience in (brief, "2s"), (patient, "10m"):
        # If instances disagree, the longest patience counts.
        service.add(a)
        service.add(b, f"--patience={patience}")
        service.wait_for(a, b)
    names = NamesProxy(cluster.app).start()
    reset = {"owner": names.entrance("brief").connect_to(a), "caller": patient.proxy("--patience=0s").connect_to(a)}
    kept = {"by name": names.entrance("patient").connect_to(a), "by port": patient.proxy().connect_to(a)}

    began = time.monotonic()
    a.power_off()
    for connection in (reset | kept).values():
        connection.send("in flight")

    assert wait_for_resets(reset, began)["owner"] > 3 + 2 - SLACK_S
    hold_open(kept, 1)
