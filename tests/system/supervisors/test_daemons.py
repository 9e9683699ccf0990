"""Processes that are meant to outlive the command of `shoal run`. These cases also pass with version 0.5.0."""

import os
import signal
from pathlib import Path

import pytest

from system.harness import PATIENCE_S, Agent, hold, poll, poll_equal, programs

from .load import request
from .servers import GUNICORN, HOME, NGINX

pytestmark = pytest.mark.release

PORT = 8080
# A killed `shoal run` has its command killed 2 s later.
SURVIVAL_S = 3


def start(sandbox, server, env):
    programs.debian(server.name)
    sandbox.tmpfs("/srv")
    server.install(Path("/"))
    agent = Agent(sandbox).start()
    command = ["shoal", "run", "web", f"--port={PORT}", "--drain=1s", "--", server.program, "--port", str(PORT)]
    return agent, sandbox.spawn("web", *command, env=env)


def read_pid(name):
    file = Path(HOME, name)
    return int(poll(f"{file} is written", lambda: file.exists() and file.read_text()))


def assert_survives(sandbox, pid):
    def serves():
        request(sandbox, PORT)
        return Path(f"/proc/{pid}").exists()

    hold("the server survives", serves, SURVIVAL_S)


@pytest.mark.parametrize("stopped", ["old master", "shoal run"])
def test_successor_of_gunicorn_outlives_the_old_master(sandbox, stopped):
    agent, wrapper = start(sandbox, GUNICORN, {})
    poll_equal("instances", lambda: agent.instances("web"), [("127.0.0.1", PORT)])
    request(sandbox, PORT)
    master = read_pid(f"{PORT}.pid")
    os.kill(master, signal.SIGUSR2)
    successor = read_pid(f"{PORT}.pid.2")

    os.kill(master if stopped == "old master" else wrapper.pid, signal.SIGTERM)

    assert wrapper.wait(PATIENCE_S) == 0
    assert not Path(f"/proc/{master}").exists()
    assert agent.instances("web") == []
    assert_survives(sandbox, successor)


def test_nginx_outlives_shoal_run_as_a_daemon(sandbox):
    agent, wrapper = start(sandbox, NGINX, {"DAEMON": "on"})

    assert wrapper.wait(PATIENCE_S) == 0
    assert agent.instances("web") == []
    assert_survives(sandbox, read_pid(f"{PORT}.pid"))
