"""One product and one seed: `trial.py PRODUCT BINARY DIRECTORY SEED FAULT...` prints each fault's results as JSON.

`main.py` runs this as the first process of new network and PID namespaces, so that all agents exit with it.
"""

from __future__ import annotations

import json
import os
import sys
import threading
import time
import traceback
from collections.abc import Callable
from pathlib import Path
from random import Random

from callers import Callers
from faults import BY_NAME
from fleet import RETURN_WITHIN_S, Fleet
from hosts import HOSTS, TIMEOUT_S, Host, Product, ip

SERVICES = ["web", "web", "web", "web", "db", "db", "solo"]
RECOVERY_PATIENCE_S = 180


def wait_for(what: str, holds: Callable[[], bool]) -> None:
    """Exits if the condition does not come to hold."""
    deadline = time.monotonic() + RECOVERY_PATIENCE_S
    while not holds():
        if time.monotonic() > deadline:
            sys.exit(f"storm: expected {what} within {RECOVERY_PATIENCE_S} s")
        time.sleep(0.5)


def settle(fleet: Fleet, callers: Callers) -> None:
    """Waits for a full recovery, so that no fault is blamed for the one before it."""
    time.sleep(RETURN_WITHIN_S)
    wait_for("a whole cluster", lambda: all(host.sees_whole_cluster() for host in fleet.hosts))
    wait_for("exact responses", lambda: time.monotonic() - callers.last_inexact > TIMEOUT_S + 1)


def run(product: Product, work: Path, rng: Random, faults: list[str]) -> dict[str, dict[str, float]]:
    """Injects each fault once, in random order."""
    ip("link add hub type bridge", "link set hub up")
    hosts = [Host(product, work, number + 1) for number in range(HOSTS)]
    for host in hosts:
        host.start_agent()
    wait_for("a whole cluster", lambda: all(host.sees_whole_cluster() for host in hosts))
    fleet = Fleet(hosts)
    for host, service in zip(rng.sample(hosts, HOSTS), SERVICES, strict=True):
        fleet.deploy(host, service)
    callers = Callers(fleet)
    settle(fleet, callers)
    callers.take_seconds()
    results = {}
    for name in rng.sample(faults, len(faults)):
        victims = rng.sample(hosts, HOSTS)
        # A service's only instance is the hard case, both for keeping it and for withdrawing it.
        if rng.random() < 0.5:
            victims.sort(key=lambda host: fleet.instance_on(host).service != "solo")
        began = time.strftime("%T")
        BY_NAME[name](fleet, victims, rng)
        settle(fleet, callers)
        if defective := [instance for instance in map(fleet.instance_on, hosts) if instance.defects]:
            for instance in defective:
                fleet.repair(instance)
            settle(fleet, callers)
        results[name] = callers.take_seconds()
        with (work / "faults").open("a") as log:
            roles = [f"{host.name}:{fleet.instance_on(host).service}" for host in victims]
            print(began, name, *roles, results[name], file=log)
    return results


def abort(failure: threading.ExceptHookArgs) -> None:
    """A caller that has died counts nothing, which would flatter the product."""
    traceback.print_exception(failure.exc_value)
    os._exit(1)


if __name__ == "__main__":
    if os.getpid() != 1:
        sys.exit("storm: expected to run in new namespaces: start main.py instead")
    threading.excepthook = abort
    product_name, binary, directory, seed, *fault_names = sys.argv[1:]
    print(json.dumps(run(Product(product_name, Path(binary)), Path(directory), Random(int(seed)), fault_names)))
