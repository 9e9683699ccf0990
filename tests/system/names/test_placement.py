"""A service's owner chooses the placement, and a caller's flag wins."""

import socket

import pytest

from .proxies import start_proxy

CALLS = 60


def servers_of_concurrent_connections(entrance):
    connections = [entrance.connect() for _ in range(30)]
    return {connection.ask() for connection in connections}


@pytest.mark.parametrize(
    ("mode", "owners", "flags", "servers"),
    [
        ("--names", ["together", "spread"], [], 1),
        ("--listen", ["together", "together"], [], 1),
        ("--names", ["together", "together"], ["--placement=spread"], 2),
        ("--listen", ["spread", "least-busy"], ["--placement=together"], 1),
    ],
)
def test_owner_chooses_the_placement_unless_the_caller_does(app, mode, owners, flags, servers):
    for number, placement in enumerate(owners):
        app.add("db", f"db-{number}", f"--placement={placement}")

    assert len(servers_of_concurrent_connections(start_proxy(mode, app, "db", *flags))) == servers


def test_least_busy_avoids_a_slow_replica_that_spread_keeps_using(app):
    for label in "slow", "fast":
        app.add("web", label, "--placement=least-busy")

    def calls_to_slow(web):
        # The proxy knows a slow replica only by its connections, which outlast all calls to the fast one.
        unfinished = []
        for _ in range(CALLS):
            connection = web.connect()
            if connection.ask() == "slow":
                unfinished.append(connection)
            else:
                connection.socket.shutdown(socket.SHUT_WR)
                assert connection.socket.recv(1) == b""
                connection.close()
        return len(unfinished)

    # The proxy may get a new connection just before it has released the previous one.
    assert calls_to_slow(start_proxy("--names", app, "web")) <= 3
    assert calls_to_slow(start_proxy("--listen", app, "web", "--placement=spread")) > CALLS / 5
