"""A user's own pytest run: its result, and its effect on the machine."""

import os
import signal
from contextlib import suppress
from pathlib import Path

import pytest

from system.harness import poll_equal

from .shop import write_shop
from .users import ORDINARY_UID, PYTEST, User

ABANDONED = """
import subprocess, time

def test_hangs(shoal_sandbox_factory):
    sandbox = shoal_sandbox_factory(isolate=True)
    a, b, c = sandbox.hosts
    for host in sandbox.hosts:
        host.run("shoal", "run", "web", "--", "sh", "-c", "setsid env -i sleep 600 & sleep 600")
    a.wait_for("web", on=sandbox.hosts)
    a.power_off()
    a.power_on()
    a.run("sleep", "600")
    a.forward(b, 80)
    sandbox.expose(5432)
    a.slow(0.1)
    b.freeze()
    c.hang()
    print("applications are running", flush=True)
    time.sleep(600)
"""
MACHINE_STATE = """
    ip address; ip route show table all; ip neighbour; hostname
    cat /proc/self/mountinfo /etc/resolv.conf /etc/nsswitch.conf /etc/hosts /etc/hostname
    cat /proc/sys/net/ipv4/ip_unprivileged_port_start /proc/sys/net/ipv4/ip_forward
    find {etc_changes} -printf '%p %i %C@\n'
"""


def run_shop_test(user, *, retries):
    write_shop(user.home, retries=retries)
    return user.attempt(*PYTEST)


def test_shop_with_a_retry_survives_a_cut(user):
    done = run_shop_test(user, retries=True)
    assert "1 passed" in done.stdout, done.stdout + done.stderr


def test_shop_without_a_retry_fails_and_the_report_shows_the_cut(user):
    done = run_shop_test(user, retries=False)
    for expected in "1 failed", "assert False", "cut off from a":
        assert expected in done.stdout, done.stdout + done.stderr


def live_processes():
    found = {}
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            if command := (process / "cmdline").read_bytes():
                found[process.name] = command
    return found


@pytest.mark.parametrize("uid", [ORDINARY_UID, 0])
@pytest.mark.parametrize("kill", [os.kill, os.killpg])
def test_machine_is_untouched_and_nothing_survives_sigkill(sandbox, uid, kill):
    # /etc itself also shows the packages that other CI steps install meanwhile.
    [etc_changes] = sandbox.overlay("/etc")
    show_state = MACHINE_STATE.format(etc_changes=etc_changes)
    user = User(sandbox, uid)
    sandbox.tmpfs("/run/scratch", mode="1777")
    (user.home / "test_it.py").write_text(ABANDONED)
    # As under systemd: a mount in a copy of this mount namespace would propagate back.
    sandbox.run("mount", "--make-rshared", "/")
    state, processes = sandbox.shell(show_state), live_processes()

    running = user.spawn("pytest", "setsid", *PYTEST, "-s", env={"TMPDIR": "/run/scratch"})
    running.wait_until("the test is under way", lambda: "applications are running" in running.log.read_text())
    assert sandbox.shell(show_state) == state
    kill(running.pid, signal.SIGKILL)

    poll_equal("processes", live_processes, processes)
    assert sandbox.shell(show_state) == state
    assert sandbox.run("ss", "--no-header", "--listening", "--tcp", "--udp") == ""
    assert list(Path("/run/scratch").iterdir()) == []
