"""Moves three hosts from Consul to Shoal and back, and kills each kind of process once.

Each service runs on two hosts, and callers use both directories all the time. `shoal consul diff` must be empty after
each step. `--set removal=1` also waits the eleven minutes after which abandoned copies are removed.
"""

import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from system.harness import Network

from ..common import install_consul
from ..hosts import wait
from .callers import Callers
from .steps import Migration
from .tokens import AclHost

# How much later than its earliest time a copy may expire.
EXPIRY_WINDOW_S = 120


@pytest.fixture(scope="module")
def lan(module_sandbox):
    install_consul(module_sandbox)
    return Network(module_sandbox)


def abandon_copies(host, stages):
    """Kills `shoal consul`, and checks that both copies reach each stage within its window."""
    host.start_agents()
    host.start_copying()
    host.kill("copier")
    killed = time.monotonic()
    for status, earliest_s in stages:
        before = now = host.health_of_copies()
        while now != [status, status]:
            time.sleep(0.5)
            now = host.health_of_copies()
            elapsed_s = time.monotonic() - killed
            assert now == before or elapsed_s > earliest_s
            assert elapsed_s < earliest_s + EXPIRY_WINDOW_S, f"copies are {now}, expected {status}"
        print(f"abandoned copies have status {status} after {time.monotonic() - killed:.0f} s")


@pytest.fixture(scope="module", autouse=True)
def expiry(lan, setting):
    """Expiry is a minute of waiting, so it runs on a host of its own during the migration."""
    # `--set removal=1` also waits the eleven minutes after which abandoned copies are removed.
    stages = [(503, 55), (404, 650)] if setting("removal", 0) else [(503, 55)]
    with ThreadPoolExecutor() as pool:
        yield pool.submit(abandon_copies, AclHost(lan), stages)


def test_no_request_fails_on_the_way_to_shoal_and_back(lan):
    migration = Migration(lan)
    migration.install()
    usual = Callers(migration.clients, [lambda _: 8500])
    others = [Callers(migration.clients, [lambda host: 8520 if host.consul_port == 8500 else 8510])]

    migration.check_copies(8500, 8520)
    migration.kill_each_process()
    migration.swap_ports(8510, 8500)
    migration.move_registrations(8510, 8500)
    migration.check_copies(8500, 8510)
    others[0].end()
    migration.end_agents()
    migration.use_keys()

    for host in migration.clients:
        host.start("consul")
        host.start("copier")
    migration.settle("Consul is back")
    others.append(Callers(migration.clients, [lambda host: 8520 if host.consul_port == 8500 else 8510]))
    migration.move_registrations(8500, 8510)
    migration.swap_ports(8500, 8520)
    others[1].end()
    for host in migration.all:
        host.kill("copier")
        host.run("shoal", "consul", "--deregister")
    wait("Shoal is empty", lambda: not migration.clients[0].http(8520).get("/v1/catalog/services"))
    usual.end()

    everyone = [usual, *others]
    failures, repeated = [f for it in everyone for f in it.failures], [t for it in everyone for t in it.repeated]
    print(
        f"{sum(len(it.requests) for it in everyone)} requests, {len(failures)} failed; "
        f"{len(repeated)} lookups were repeated, for at most {max(repeated, default=0):.1f} s"
    )
    assert not failures, "\n".join(failures[:20])


def test_abandoned_copies_expire_neither_early_nor_late(expiry):
    expiry.result()
