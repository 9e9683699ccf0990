"""Agents and commands work without any system call or socket option that is newer than Linux 3.10."""

import errno
import sys
from pathlib import Path

import pytest

from system.harness import Agent, poll

pytestmark = [pytest.mark.release, pytest.mark.shipped]
OLD_KERNEL = [sys.executable, str(Path(__file__).with_name("without_newer_calls.py"))]
SO_MAX_PACING_RATE = 47


@pytest.fixture
def first(sandbox):
    return Agent.on_loopback(sandbox, "a", 2, "--enable-script-checks").start(wrapper=OLD_KERNEL)


@pytest.fixture
def second(sandbox, first):
    return Agent.on_loopback(sandbox, "b", 3, "--join", first.address).start(wrapper=OLD_KERNEL)


@pytest.mark.parametrize(
    ("call", "error"),
    [
        ("os.getrandom(1)", errno.ENOSYS),
        (f"socket.socket().setsockopt(socket.SOL_SOCKET, {SO_MAX_PACING_RATE}, 1)", errno.ENOPROTOOPT),
    ],
    ids=["system-call", "socket-option"],
)
def test_filter_hides_newer_features(sandbox, call, error):
    assert f"[Errno {error}]" in sandbox.attempt(*OLD_KERNEL, sys.executable, "-c", f"import os, socket; {call}").stderr


def test_checked_service_leaves_and_returns_with_its_agent(sandbox, first, second):
    def is_resolved():
        found = sandbox.attempt(*OLD_KERNEL, "shoal", "resolve", "web", "--socket", second.socket)
        return f"{first.address}:80" in found.stdout

    sandbox.spawn("web", sys.executable, "-m", "http.server", "--bind", "127.0.0.1", "80")
    checks = [{"Args": ["sh", "-c", "echo ran"], "Interval": "1s"}, {"HTTP": "http://127.0.0.1/", "Interval": "1s"}]
    first.put("/v1/agent/service/register", {"Name": "web", "Port": 80, "Checks": checks})
    poll("the other agent finds the service", is_resolved, interval_s=0.2)

    first.stop()
    poll("the service leaves with its agent", lambda: not is_resolved(), interval_s=0.2)

    first.start(wrapper=OLD_KERNEL)
    poll("the service returns with its agent", is_resolved, interval_s=0.2)


def test_script_is_killed_at_its_timeout(first):
    hangs = {"Name": "hangs", "Args": ["sh", "-c", "sleep 60 & wait"], "Interval": "1s", "Timeout": "1s"}
    first.put("/v1/agent/check/register", hangs)
    poll("the check times out", lambda: "Timed out" in first.get("/v1/agent/checks")["hangs"]["Output"])
    first.put("/v1/agent/check/deregister/hangs")


def test_crashed_agent_is_detected(first, second):
    poll("the agent joins", lambda: "b" in first.members())
    second.kill()
    poll("the crash is detected", lambda: "b" not in first.members())
