"""Clients whose agent is away, or is not the user's own."""

from __future__ import annotations

import os
import signal
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

import pytest
from conftest import RealAgent, until

import shoal
from shoal.sandbox import Host, Sandbox


def test_no_lookup_fails_during_restarts(host: Host, monkeypatch: pytest.MonkeyPatch) -> None:
    # A restart can take longer than 2 s on a busy machine.
    monkeypatch.setattr("shoal.route._OUTAGE_SECONDS_MAX", 10)
    host.client.register_service("web", "http://10.0.0.7:80", ttl=600)
    with ThreadPoolExecutor(1) as pool:
        restarts = [pool.submit(host.restart_agent) for _ in range(10)]
        while not restarts[-1].done():
            assert host.client.resolve("web") == [("10.0.0.7", 80)]


@pytest.mark.parametrize(("stop", "retry_outages"), [(signal.SIGTERM, True), (signal.SIGUSR2, False)])
def test_only_the_first_call_of_a_long_outage_waits(
    agent: RealAgent, monkeypatch: pytest.MonkeyPatch, stop: signal.Signals, *, retry_outages: bool
) -> None:
    known = shoal.Client(retry_outages=retry_outages)
    known.resolve("web")
    stopped_at = time.monotonic()
    agent.signal(stop)
    until(lambda: not agent.socket.exists())
    with pytest.raises(shoal.NoAgentError):
        known.resolve("web")
    assert time.monotonic() - stopped_at > 1
    with monkeypatch.context() as patch:
        patch.delattr("time.sleep")
        for client in (known, shoal.Client()):
            with pytest.raises(shoal.NoAgentError):
                client.resolve("web")


def test_no_call_waits_after_a_crash(host: Host, monkeypatch: pytest.MonkeyPatch) -> None:
    host.client.resolve("web")
    host.kill_agent()
    with monkeypatch.context() as patch:
        patch.delattr("time.sleep")
        with pytest.raises(shoal.NoAgentError):
            host.client.resolve("web")


def test_no_call_waits_after_the_agent_has_left(agent: RealAgent, monkeypatch: pytest.MonkeyPatch) -> None:
    client = shoal.Client()
    client.resolve("web")
    agent.signal(signal.SIGTERM)
    until(lambda: not agent.socket.exists())
    with monkeypatch.context() as patch:
        patch.delattr("time.sleep")
        with pytest.raises(shoal.NoAgentError):
            client.resolve("web")


def test_option_rides_out_every_crash(host: Host, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("shoal.route._OUTAGE_SECONDS_MAX", 10)
    client = shoal.Client(host.socket, retry_outages=True)
    client.register_service("web", "http://10.0.0.7:80", ttl=600)
    with ThreadPoolExecutor(1) as pool:
        steps = [pool.submit(step) for _ in range(5) for step in (host.kill_agent, host.start_agent)]
        while not steps[-1].done():
            assert client.resolve("web") == [("10.0.0.7", 80)]


def test_close_logs_that_the_agent_has_stopped(agent: RealAgent, caplog: pytest.LogCaptureFixture) -> None:
    with shoal.Client().register("web", ttl=600):
        agent.signal(signal.SIGUSR2)
        until(lambda: not agent.socket.exists())
    until(lambda: "cannot deregister web" in caplog.text)
    assert "no agent at" in caplog.text


def test_list_raises_until_the_agent_has_answered(host: Host) -> None:
    shoal.register_service("web", "http://10.0.0.7:80", ttl=600)
    host.kill_agent()
    with host.client.follow("web", start_without_agent=True) as web:
        with pytest.raises(shoal.NoAgentError, match="not known yet"):
            web.choose()
        host.start_agent()

        def has_arrived() -> bool:
            with suppress(shoal.Error):
                return web.choose() == ("10.0.0.7", 80)
            return False

        until(has_arrived)


def test_only_lookups_fall_back_and_no_client_changes_sockets(
    shoal_sandbox: Sandbox, monkeypatch: pytest.MonkeyPatch
) -> None:
    own, system, _ = shoal_sandbox.hosts
    shoal_sandbox.partition(own)
    system.client.register_service("web", "http://10.0.0.7:80", ttl=600)
    default = Path(own.socket).with_name("default")
    monkeypatch.setattr(os, "environ", {})
    monkeypatch.setattr("shoal.address._default_socket", lambda: str(default))
    monkeypatch.setattr("shoal.route.SYSTEM_SOCKET", system.socket)
    early, late = shoal.Client(), shoal.Client()

    assert early.resolve("web")
    with pytest.raises(shoal.NoAgentError):
        early.deregister_service("web")
    default.symlink_to(own.socket)
    assert early.resolve("web")
    assert not late.resolve("web")
    default.unlink()
    with pytest.raises(shoal.NoAgentError):
        late.resolve("web")
