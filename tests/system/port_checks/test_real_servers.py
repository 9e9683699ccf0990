"""Each server is a primary on the host whose agent is killed. Its standby is on another host."""

import contextlib
import os
import signal
import socket
import threading
from http.client import HTTPConnection
from pathlib import Path

import pytest

from system.containers.engines import Docker
from system.harness import Agent, hold, poll, poll_equal, programs

pytestmark = pytest.mark.release
PRIMARY = "127.0.0.1"
STANDBY = "127.0.0.2"
PORTS = {"nginx": 8001, "postgres": 8002, "gunicorn": 8003, "docker": 8004}
# Three port checks.
WATCH_S = 25
# Each request takes half a second, so these keep a new connection waiting for 3 s.
QUEUED_REQUESTS = 6
SLOW_APPLICATION = """
import time
def application(environment, respond):
    time.sleep(0.5)
    respond("200 OK", [])
    return []
"""


def responds(service):
    with contextlib.suppress(OSError), contextlib.closing(HTTPConnection(PRIMARY, PORTS[service], 60)) as connection:
        connection.request("GET", "/")
        return connection.getresponse().status == 200
    return False


def start_nginx(sandbox):
    config = sandbox.home / "nginx.conf"
    server = f"server {{ listen {PORTS['nginx']}; return 200; }}"
    config.write_text(f"daemon off; pid /run/nginx.pid; events {{}} http {{ access_log off; {server} }}")
    return sandbox.spawn("nginx", "nginx", "-e", "stderr", "-c", config)


def start_postgres(sandbox):
    tools = max(Path("/usr/lib/postgresql").glob("*/bin"))
    as_user = ["setpriv", "--reuid=postgres", "--regid=postgres", "--clear-groups"]
    sandbox.run("install", "--directory", "--owner=postgres", "/run/postgresql")
    sandbox.run(*as_user, tools / "initdb", "--no-sync", "/run/postgresql/data")
    port = f"--port={PORTS['postgres']}"
    process = sandbox.spawn("postgres", *as_user, tools / "postgres", "-D", "/run/postgresql/data", port)
    poll("Postgres is ready", lambda: sandbox.attempt(tools / "pg_isready", port).returncode == 0)
    return process


def start_gunicorn(sandbox):
    (sandbox.home / "slow.py").write_text(SLOW_APPLICATION)
    return sandbox.spawn("gunicorn", "gunicorn", f"--bind=:{PORTS['gunicorn']}", f"--chdir={sandbox.home}", "slow")


def keep_gunicorn_busy(sandbox):
    done = threading.Event()

    def call():
        while not done.is_set():
            responds("gunicorn")

    for _ in range(QUEUED_REQUESTS):
        caller = threading.Thread(target=call, daemon=True)
        caller.start()
        sandbox.cleanup.callback(caller.join)
    sandbox.cleanup.callback(done.set)


def signal_family(pid, how):
    os.kill(pid, how)
    for child in Path(f"/proc/{pid}/task/{pid}/children").read_text().split():
        with contextlib.suppress(OSError):
            signal_family(int(child), how)


@contextlib.contextmanager
def frozen(servers, docker):
    with contextlib.ExitStack() as thaw:
        for server in servers:
            thaw.callback(signal_family, server.pid, signal.SIGCONT)
            signal_family(server.pid, signal.SIGSTOP)
        docker("pause", "web")
        thaw.callback(docker, "unpause", "web")
        yield


def returned(agent):
    found = {name: agent.get(f"/v1/health/service/{name}?preferred") for name in PORTS}
    return {name: [entry["Node"]["Address"] for entry in entries] for name, entries in found.items()}


@pytest.mark.parametrize("others", ["current", "released"])
def test_primary_without_its_agent_fails_over_only_while_it_is_frozen(sandbox, others):
    programs.debian("nginx:nginx-light", "gunicorn:gunicorn", "pg_ctlcluster:postgresql")
    docker = Docker(sandbox)
    sandbox.cleanup.callback(docker.remove_all)
    docker.serve("web", f"--publish={PORTS['docker']}:80")
    servers = [start(sandbox) for start in (start_nginx, start_postgres, start_gunicorn)]
    poll("the servers respond", lambda: all(map(responds, ["nginx", "gunicorn", "docker"])))
    keep_gunicorn_busy(sandbox)
    agents = [Agent.on_loopback(sandbox, f"host-{number}", number, f"--join={PRIMARY}") for number in range(1, 6)]
    primary, standby, *_, caller = agents
    for agent in agents:
        agent.start(programs.release("newest") if others == "released" and agent is not caller else "shoal")
    for name, port in PORTS.items():
        primary.put("/v1/agent/service/register", {"Name": name, "Port": port})
        standby.put("/v1/agent/service/register", {"Name": name, "Port": port, "Priority": 1})
    primaries, standbys = ({name: [address] for name in PORTS} for address in (PRIMARY, STANDBY))
    poll("all agents return the primaries", lambda: all(returned(agent) == primaries for agent in agents))

    primary.kill()
    hold("the primaries stay in use", lambda: returned(caller) == returned(standby) == primaries, WATCH_S)
    assert caller.members("failed") == {"host-1"}

    with frozen(servers, docker):
        poll_equal("the instances", lambda: returned(caller), standbys)
        assert "port check: connected, but the server hangs" in caller.cli("services", "postgres")
        explained = sandbox.attempt("shoal", "resolve", "postgres", "--explain", f"--socket={caller.socket}")
        assert "the server hangs" in explained.stderr

    poll_equal("the instances", lambda: returned(caller), primaries)
    assert all(map(responds, ["nginx", "gunicorn", "docker"]))


@pytest.mark.parametrize(
    ("check", "owner"),
    [({"TCP": f"{PRIMARY}:8005", "Interval": "5s"}, "current"), (None, "current"), (None, "released")],
    ids=["tcp", "none", "released-owner"],
)
def test_primary_that_ignores_eof_does_not_fail_over(sandbox, check, owner):
    agents = [Agent.on_loopback(sandbox, f"host-{number}", number, f"--join={PRIMARY}") for number in range(1, 4)]
    primary, standby, caller = agents
    for agent in agents:
        agent.start(programs.release("newest") if owner == "released" and agent is primary else "shoal")
    sandbox.cleanup.enter_context(socket.create_server((PRIMARY, 8005), backlog=100))
    primary.put("/v1/agent/service/register", {"Name": "raw", "Port": 8005, "Check": check})
    standby.put("/v1/agent/service/register", {"Name": "raw", "Port": 8005, "Priority": 1})
    poll("the agent notices", lambda: "ignores EOF" in primary.log.read_text(), 60)

    def is_returned():
        return caller.cli("resolve", "raw").split() == [f"{PRIMARY}:8005"]

    poll("the primary is returned", is_returned)

    primary.kill()

    hold("the primary stays in use", is_returned, WATCH_S)
