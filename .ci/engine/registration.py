"""Containers of each kind, and what a client on another host gets of them."""

from __future__ import annotations

import re
import subprocess
from concurrent.futures import ThreadPoolExecutor

from agents import Failure
from daemon import HEALTH, IMAGE, docker, run
from hosts import Hosts, Instance, fetch, wait_for


def compose(service: str) -> list[str]:
    """Returns the labels of Compose."""
    return ["--label", "com.docker.compose.project=shop", "--label", f"com.docker.compose.service={service}"]


SICK = ["--health-cmd", "echo the disk is full; exit 1", "--health-interval", "200ms", "--health-retries", "1"]

# Options of `docker run`, and the instances that the container has.
CONTAINERS: dict[str, tuple[list[str], dict[str, Instance]]] = {
    "shop-cart-1": (
        [*compose("cart"), *HEALTH, "-p", "8101:80"],
        {"shop-cart-1:80": Instance("shop-cart", 8101)},
    ),
    "shop-cart-2": (
        [*compose("cart"), *HEALTH, "-p", "8102:80"],
        {"shop-cart-2:80": Instance("shop-cart", 8102)},
    ),
    "two-ports": (
        ["-p", "8103:80", "-p", "8104:443", "-e", "PORTS=80 443", "--label", "SERVICE_443_NAME=gate"],
        {"two-ports:80": Instance("web-80", 8103), "two-ports:443": Instance("gate", 8104)},
    ),
    "variables": (
        [
            *["-p", "8105:80", "-e", "SERVICE_NAME=db", "-e", "SERVICE_ID=db-1", "-e", "SERVICE_TAGS=primary,v2"],
            *["-e", "SERVICE_80_CHECK_HTTP=/", "-e", "SERVICE_CHECK_INTERVAL=500ms"],
        ],
        {"db-1": Instance("db", 8105, tags=("primary", "v2"))},
    ),
    "datagrams": (
        ["-p", "8106:53/udp", "--label", "shoal.name=names"],
        {"datagrams:53:udp": Instance("names", 8106, tags=("udp",))},
    ),
    "host-network": (
        ["--network", "host", "--label", "shoal.port=8107", "-e", "PORTS=8107"],
        {"host-network:8107": Instance("web", 8107)},
    ),
    "sick": (
        [*SICK, "-p", "8108:80", "--label", "shoal.name=sick"],
        {"sick:80": Instance("sick", 8108, "critical")},
    ),
    "one-off": ([*compose("migrate"), "--label", "com.docker.compose.oneoff=True", "-p", "8109:80"], {}),
    "ignored": (["-e", "SERVICE_IGNORE=true", "-p", "8110:80"], {}),
    "unpublished": ([], {}),
}


def test(hosts: Hosts) -> str:
    """Starts the containers and asks the other agent."""
    _, other = hosts.agents
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(lambda name: run(name, *CONTAINERS[name][0]), CONTAINERS))
    expected = {id_: instance for _, found in CONTAINERS.values() for id_, instance in found.items()}
    wait_for(other, expected)

    left_out = {row["container"] for row in hosts.rows(other, "containers", "--dry-run") if "left_out" in row}
    without = {name for name, (_, found) in CONTAINERS.items() if not found}
    equal("containers that --dry-run leaves out", left_out, without)
    listed = {row["service"] for row in hosts.rows(other, "services")}
    equal("services", listed, {instance.service for instance in expected.values()})

    addresses = hosts.shoal(other, "resolve", "shop-cart").split()
    equal("addresses of shop-cart", sorted(addresses), ["127.0.0.1:8101", "127.0.0.1:8102"])
    equal("their pages", sorted(map(fetch, addresses)), ["shop-cart-1", "shop-cart-2"])
    hosts.shoal(other, "resolve", "sick", exits=1)
    (check,) = (row for row in hosts.rows(other, "checks", "sick"))
    if "the disk is full" not in check["output"]:
        raise Failure(f"the check of sick has the output {check['output']!r}, expected that of its health check")
    query = ["busybox", "nslookup", "-type=srv", "shop-cart.service.consul", other.address]
    answer = subprocess.run(query, capture_output=True, text=True, check=False).stdout
    equal("ports in DNS", sorted(re.findall(r"service = \d+ \d+ (\d+)", answer)), ["8101", "8102"])

    run("owner", "-p", "8111:80", "-p", "8112:81")
    docker("run", "--detach", "--name=guest", "--network=container:owner", "-lshoal.port=81", "-ePORTS=81", IMAGE)
    wait_for(other, {**expected, "owner:80": Instance("web-80", 8111), "guest:81": Instance("web", 8112)})

    docker("rm", "--force", "guest", "owner", *CONTAINERS)
    wait_for(other, {})
    return f"{len(CONTAINERS)} containers had the {len(expected)} instances that their labels, variables and ports say"


def equal(what: str, found: object, expected: object) -> None:
    """Raises unless both are equal."""
    if found != expected:
        raise Failure(f"{what}: {found}, expected {expected}")
