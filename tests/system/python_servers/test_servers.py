"""Each server runs `shop.py` in two workers, and is judged by its requests while their backend is redeployed."""

import json
import os
import shutil
import signal
import socket
import threading
import time
from contextlib import closing
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest

from system.harness import ROOT, Agent, concurrently, hold, poll, poll_equal, programs

pytestmark = pytest.mark.release
HERE = Path(__file__).parent
GUNICORN = "gunicorn --bind 127.0.0.1:8000 --workers 2 shop:application"
UWSGI = "--http-socket 127.0.0.1:8000 --processes 2 --wsgi-file shop.py --need-app --disable-logging"
DEBIAN_UWSGI = f"/usr/bin/uwsgi_python3 {UWSGI}"
SERVERS = {
    **{
        f"gunicorn-{kind}{preload[2:]}": f"{GUNICORN} -k {kind}{' --threads 4' * (kind == 'gthread')}{preload}"
        for kind in ("sync", "gthread", "gevent")
        for preload in ("", " --preload")
    },
    "gunicorn-gevent-preload-patched": f"env PATCH=1 {GUNICORN} -k gevent --preload",
    "uwsgi": f"uwsgi {UWSGI} --master",
    "uwsgi-no-master": f"uwsgi {UWSGI}",
    "uwsgi-threaded": f"uwsgi {UWSGI} --master --threads 4",
    "uwsgi-lazy": f"uwsgi {UWSGI} --master --lazy-apps",
    "uwsgi-hooks": f"uwsgi {UWSGI} --master --py-call-uwsgi-fork-hooks",
    "debian-uwsgi": f"{DEBIAN_UWSGI} --master --enable-threads",
    "debian-uwsgi-no-threads": f"{DEBIAN_UWSGI} --master",
    "uvicorn": "uvicorn --port 8000 --workers 2 --lifespan off --no-access-log shop:asgi",
    **{f"multiprocessing-{method}": f"python shop.py {method}" for method in ("fork", "forkserver", "spawn")},
}
BLUE, GREEN = 8081, 8082
# Longer than the application's TTL, so a registration that passes throughout has sent heartbeats.
DRAIN_S = 2.5
# The parent blocks all of its greenlets until the child has exited, so the child sees the change first.
INHERITED_WATCH = """
from gevent import monkey
monkey.patch_all()
import gevent, os, shoal

def wait_for_change():
    try:
        return len(next(changes).added)
    except shoal.Error as error:
        return error

shoal.register("shop")
changes = shoal.watch("stock")
next(changes)
waiting = gevent.spawn(wait_for_change)
gevent.idle()
child = os.fork()
if not child:
    shoal.register_service("stock", "http://127.0.0.1:1")
    print("child:", waiting.get(), flush=True)
    os._exit(0)
monkey.get_original("os", "waitpid")(child, 0)
print("parent:", waiting.get(timeout=30))
"""


class Backend(ThreadingHTTPServer):
    request_queue_size = 64

    def __init__(self, port, version):
        class Handler(BaseHTTPRequestHandler):
            def do_GET(self):
                time.sleep(0.02)  # Occupies the calling worker, so that the other one gets requests too.
                self.wfile.write(b"HTTP/1.0 200 OK\r\n\r\n" + version.encode())

        super().__init__(("127.0.0.1", port), Handler)
        threading.Thread(target=self.serve_forever, args=(0.05,), daemon=True).start()

    def close(self):
        self.shutdown()
        self.server_close()


@pytest.fixture
def agent(sandbox):
    programs.debian("uwsgi_python3:uwsgi-plugin-python3", "gcc", "/usr/bin/python3-config:python3-dev")
    sandbox.use(programs.venv(HERE / "requirements.txt"))
    sandbox.environment |= {"PYTHONPATH": str(ROOT / "clients/python/src"), "PYTHONDONTWRITEBYTECODE": "1"}
    return Agent.on_loopback(sandbox, "n1", 1).start()


def deploy(agent, port):
    agent.put("/v1/agent/service/register", {"Name": "stock", "Port": port})


def listens():
    with socket.socket() as client:
        return client.connect_ex(("127.0.0.1", 8000)) == 0


def ask():
    with closing(HTTPConnection("127.0.0.1", 8000, timeout=20)) as connection:
        connection.request("GET", "/")
        return json.load(connection.getresponse())


def ask_both_workers(version):
    """Returns the last response of each worker. Every request must reach this version."""
    responses = {}

    def have_both_responded():
        for response in concurrently([ask] * 6):
            assert response["version"] == version, response
            responses[response["worker"]] = response
        return len(responses) == 2

    poll("both workers respond", have_both_responded)
    return responses


@pytest.mark.parametrize("when", ["import", "request"])
@pytest.mark.parametrize("name", SERVERS)
def test_every_worker_is_current_or_says_that_it_is_not(sandbox, agent, name, when):
    has_threads = not name.endswith("no-threads")
    blue = Backend(BLUE, "blue")
    sandbox.cleanup.callback(blue.close)
    sandbox.cleanup.callback(Backend(GREEN, "green").close)
    deploy(agent, BLUE)
    shutil.copy(HERE / "shop.py", sandbox.home)
    server = sandbox.spawn("server", *SERVERS[name].split(), env={"WHEN": when})
    server.wait_until("the server listens", listens)
    owners = {response["owner"] for response in ask_both_workers("blue").values()}
    if name.startswith("multiprocessing") and when == "import":
        owners.add(server.pid)

    # The workers are idle during the deployment, so their very next requests show whether they have noticed it.
    deploy(agent, GREEN)
    if has_threads:
        hold("only its owners hold `shop`", lambda: agent.instances("shop") and holders(agent) == owners, DRAIN_S)
    else:
        poll_equal("instances of an idle `shop`", lambda: agent.instances("shop"), [])
        assert "shop will turn critical: pass --enable-threads" in server.log.read_text()
        assert "a watch in this thread will not keep uWSGI's workers current" in server.log.read_text()
    blue.close()
    workers = ask_both_workers("green")
    if has_threads:
        assert watched(workers) == [[GREEN], [GREEN]]

    # A new worker inherits whatever the master knows by now.
    if not name.endswith("no-master"):
        replaced = [min(workers)]
        if name.endswith("patched"):
            # A master that gevent has patched replaces a killed worker only after its timeout, so reload instead.
            replaced = list(workers)
            server.send_signal(signal.SIGHUP)
        else:
            os.kill(replaced[0], signal.SIGKILL)
        poll("the old workers exit", lambda: all(map(has_exited, replaced)))
        poll_equal("watched ports", lambda: watched(ask_both_workers("green")), [[GREEN], [GREEN]])

    assert "cannot watch" not in server.log.read_text()
    agent.kill()
    ask_both_workers("green")
    poll("both workers warn", lambda: server.log.read_text().count("cannot watch stock; keeping the last") >= 2)
    assert "Traceback" not in server.log.read_text()


def test_greenlet_that_a_fork_copies_takes_no_changes_from_its_parent(sandbox, agent):
    output = sandbox.run("python", "-c", INHERITED_WATCH)
    assert (
        output == "child: this watch began before the process forked: call watch() again in this process\nparent: 1\n"
    )
    assert agent.instances("shop") == []


def watched(workers):
    return [response["watched"] for response in workers.values()]


def has_exited(pid):
    try:
        return "State:\tZ" in Path(f"/proc/{pid}/status").read_text()
    except (FileNotFoundError, ProcessLookupError):
        return True


def holders(agent):
    return {holder["PID"] for holding in agent.get("/v1/shoal/holders") for holder in holding["Holders"]}
