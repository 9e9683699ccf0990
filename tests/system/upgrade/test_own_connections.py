"""Agents must not disturb a server, mistake a healthy one for hung, or fail to page for an outage."""

import contextlib
import json
import re
import signal
import socket
import threading
from functools import partial

import pytest

from system.harness import ClosingServer, hold, poll, poll_equal

from .test_situations import cluster, health, register

pytestmark = pytest.mark.release

# The manual gives an agent this long to test each server.
EOF_TESTED_WITHIN_S = 40


def accepted_connections(listener):
    """Empties the queue of a socket that only listens, and returns how many connections it had."""
    listener.setblocking(False)
    count = 0
    with contextlib.suppress(BlockingIOError):
        while True:
            listener.accept()[0].close()
            count += 1
    return count


def serve_half_open(sandbox, address, port, idle_s):
    """Starts a server that ignores EOF, and closes each connection after `idle_s`."""
    listener = socket.create_server((address, port))

    def accept():
        with listener, contextlib.suppress(OSError):
            while True:
                timer = threading.Timer(idle_s, listener.accept()[0].close)
                timer.daemon = True
                timer.start()

    threading.Thread(target=accept, daemon=True).start()
    sandbox.cleanup.callback(listener.shutdown, socket.SHUT_RDWR)


def returned(agent, name):
    return [instance["address"] for instance in agent.get(f"/v1/shoal/resolve/{name}")]


def pages(agent, name):
    """Whether the agent meets the condition of `ShoalServiceDown`."""
    is_planned = f'shoal_service_maintenance{{service="{name}"}}' in agent.text("GET", "/metrics")
    return health(agent, name) in ("unavailable", "vanished") and not is_planned


def test_server_that_opts_out_gets_no_connection_even_from_its_tcp_check(sandbox):
    agent, _ = cluster(sandbox, "", "")
    opt_outs = [{"PortCheck": "handshake"}, {"OnAgentFailure": "critical"}, {"SingleWriter": True}]
    listeners = []
    for port, fields in enumerate(opt_outs, 9000):
        listeners.append(sandbox.cleanup.enter_context(socket.create_server((agent.address, port))))
        register(agent, f"s{port}", port, Check={"TCP": f"{agent.address}:{port}", "Interval": "8760h"}, **fields)
        poll("the check passes", partial(returned, agent, f"s{port}"))

    assert "listens_on_loopback" not in agent.machine.attempt("shoal", "doctor").stdout

    hold("nothing connects", lambda: not any(map(accepted_connections, listeners)), EOF_TESTED_WITHIN_S)


def test_doctor_finds_a_server_on_loopback_without_connecting(sandbox):
    _, agent = cluster(sandbox, "", "")
    listener = sandbox.cleanup.enter_context(socket.create_server(("127.0.0.1", 9000)))
    register(agent, "web", 9000)

    report = json.loads(sandbox.attempt("shoal", "doctor", "--format=json", "--socket", agent.socket).stdout)

    assert "listens_on_loopback" in [finding["name"] for finding in report["findings"]]
    assert accepted_connections(listener) == 0


def test_healthy_servers_outlive_an_agent_that_crashes_soon_after_a_restart(sandbox):
    caller, owner, standby, _ = cluster(sandbox, "", "", "", "")
    serve_half_open(sandbox, owner.address, 9000, 3600)
    serve_half_open(sandbox, owner.address, 9001, 9.5)
    sandbox.cleanup.callback(ClosingServer(owner.address, 53).close)
    for name, port in [("half-open", 9000), ("idle", 9001), ("dns", 53)]:
        register(owner, name, port)
        register(standby, name, port, Priority=1)
    for name, port in [("dns", 53), ("stats", 8125)]:
        sandbox.cleanup.enter_context(socket.socket(type=socket.SOCK_DGRAM)).bind((owner.address, port))
        register(owner, name, port, Check={"UDP": f"{owner.address}:{port}", "Interval": "5s"})
    poll("both tests have ended", lambda: owner.log.read_text().count("ignores EOF") == 2, 2 * EOF_TESTED_WITHIN_S)
    poll("the result is saved", (owner.data / "ignores-eof").exists)
    owner.stop(signal.SIGUSR2)
    owner.start()
    poll("the agent is back", lambda: not any(member["restarting"] for member in caller.get("/v1/shoal/members")))

    owner.kill()

    names = ["half-open", "idle", "dns", "stats"]
    hold("callers get the primaries", lambda: all(returned(caller, name) == [owner.address] for name in names), 25)
    assert (health(caller, "dns"), health(caller, "stats")) == ("degraded", "last_resort")


def saved_losses(agent):
    path = agent.data / "losses"
    return path.read_bytes() if path.exists() else b""


@pytest.mark.parametrize(("reason", "is_paged"), [(None, True), ("scale-in", True), ("kernel", False)])
def test_only_maintenance_that_precedes_an_outage_delays_its_page(sandbox, reason, is_paged):
    observer, _, owner = cluster(sandbox, "", "", "")
    register(owner, "wiki", 8080, OnAgentFailure="critical")
    poll("the instance arrives", lambda: returned(observer, "wiki"))
    if reason:
        owner.cli("maintenance", "on", "--reason", reason)
        poll_equal("the health", lambda: health(observer, "wiki"), "unavailable")
        owner.stop()
        poll_equal("the health", lambda: health(observer, "wiki"), "vanished")
        poll("the service is saved", lambda: b"left the cluster" in saved_losses(observer))
    else:
        owner.kill()
        poll("the outage pages", lambda: pages(observer, "wiki"))
        observer.cli("maintenance", "on", "--node", "n3", "--reason", "dead")
    assert pages(observer, "wiki") == is_paged
    poll("the origin is saved", lambda: re.search(rb'"began_with_drain":(true|false)', saved_losses(observer)))

    observer.kill()
    observer.start()

    poll("the catalog is complete", lambda: observer.get("/v1/shoal/status")["catalog_state"] == "complete")
    assert pages(observer, "wiki") == is_paged
