"""Objects that a process creates before it forks, and gunicorn, which does just that."""

from __future__ import annotations

import os
import shutil
import signal
import socket
import subprocess
import sys
from http.client import HTTPConnection
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import patch

import pytest
from conftest import PATIENCE, RealAgent, program, read_line, result, until

import shoal
from shoal.sandbox import Host

pytestmark = pytest.mark.usefixtures("host")

APPLICATION = """
import os, shoal

stock = shoal.follow("stock")

def app(_environ, start_response):
    start_response("200 OK", [])
    return [f"{os.getpid()} {stock.choose().port}".encode()]
"""


def move_stock(port: int) -> None:
    """Register the service that the programs follow."""
    shoal.register_service("stock", f"http://127.0.0.1:{port}", ttl=600)


def test_forked_process_follows_a_service_without_disturbing_its_parent() -> None:
    move_stock(1)
    forks = program("""if True:
        import os, shoal, time
        stock = shoal.follow("stock")
        child = os.fork()
        if child:
            os.wait()
            print("parent", flush=True)
        else:
            print(stock.choose().port, flush=True)
        while stock.choose().port != (3 if child else 2):
            time.sleep(0.01)
        stock.close()
    """)
    assert read_line(forks) == "1\n"
    move_stock(2)
    assert read_line(forks) == "parent\n"
    move_stock(3)
    code, _, errors = result(forks)
    assert (code, "cannot follow" in errors) == (0, False)


def test_watch_that_has_begun_raises_in_a_forked_process_and_goes_on_in_its_parent() -> None:
    forks = program("""if True:
        import os, shoal
        begun, fresh = shoal.watch("stock"), shoal.watch("stock")
        next(begun)
        if os.fork() == 0:
            assert next(fresh).instances == ()
            try:
                next(begun)
            except shoal.Error as error:
                print(error, flush=True)
            begun.close()
            os._exit(0)
        os.wait()
        shoal.register_service("stock", "http://127.0.0.1:1")
        print(len(next(begun).added))
    """)
    code, out, errors = result(forks)
    assert (code, "interrupted" in errors) == (0, False)
    assert out == "this watch began before the process forked: call watch() again in this process\n1\n"


@pytest.mark.parametrize("fork", ["os.fork", "hookless.fork"])
def test_list_in_a_forked_process_warns_of_an_outage_and_recovers(
    host: Host, monkeypatch: pytest.MonkeyPatch, fork: str
) -> None:
    monkeypatch.chdir(Path(__file__).parent)
    move_stock(1)
    forks = program(f"""if True:
        import hookless, os, shoal, signal, time
        stock = shoal.follow("stock")
        print("following", flush=True)
        input()
        if {fork}():
            stock.close()
            os._exit(os.waitstatus_to_exitcode(os.wait()[1]))
        import logging, sys
        signal.alarm({PATIENCE:.0f})
        logging.basicConfig(stream=sys.stdout, format="%(message)s")
        print(stock.choose().port, flush=True)
        while stock.choose().port != 2:
            time.sleep(0.01)
        os._exit(0)
    """)
    read_line(forks)
    host.kill_agent()
    assert forks.stdin
    assert forks.stderr
    assert "cannot watch stock" in forks.stderr.readline()
    print(file=forks.stdin, flush=True)
    assert read_line(forks).startswith("cannot watch stock; keeping the last known instances: no agent")
    assert read_line(forks) == "1\n"
    host.start_agent()
    assert read_line(forks) == "the instances of stock are current again\n"
    move_stock(2)
    assert result(forks)[0] == 0


@pytest.mark.parametrize("seed", range(4))
def test_every_process_is_current_after_random_forks_and_threads(seed: int) -> None:
    # Python 3.12 and later warn about every fork of a process with threads.
    command = [sys.executable, "-Wignore:This process", str(Path(__file__).with_name("random_forks.py")), str(seed)]
    done = subprocess.run(command, capture_output=True, text=True, timeout=4 * PATIENCE, check=False)
    assert (done.returncode, done.stderr) == (0, "")


@pytest.fixture
def _without_threads(monkeypatch: pytest.MonkeyPatch) -> None:
    """Imitate a worker of uWSGI without `--enable-threads`. The system tests run the real one."""
    monkeypatch.setitem(sys.modules, "uwsgi", SimpleNamespace(has_threads=0))


@pytest.mark.usefixtures("_without_threads")
def test_list_without_a_thread_is_current_and_rarely_waits_for_an_agent_that_hangs(
    agent: RealAgent, caplog: pytest.LogCaptureFixture
) -> None:
    move_stock(1)
    with shoal.follow("stock") as stock:
        move_stock(2)
        assert stock.choose().port == 2
        agent.signal(signal.SIGSTOP)
        until(agent.is_stopped)
        with patch.object(HTTPConnection, "request", autospec=True, side_effect=HTTPConnection.request) as request:
            assert {stock.choose().port for _ in range(20)} == {2}
    assert sum("/service/stock" in call.args[2] for call in request.call_args_list) == 1
    assert caplog.text.count("cannot watch stock") == 1


def ask(port: int) -> tuple[int, int]:
    """Return the worker that responds, and the port that it chooses."""
    connection = HTTPConnection("127.0.0.1", port, timeout=PATIENCE)
    try:
        connection.request("GET", "/")
        worker, chosen = connection.getresponse().read().split()
        return int(worker), int(chosen)
    finally:
        connection.close()


@pytest.mark.parametrize("preload", [[], ["--preload"]])
@pytest.mark.parametrize("recipe", ["heartbeat", "hooks"])
def test_gunicorn_recipes(
    host: Host, request: pytest.FixtureRequest, tmp_path: Path, recipe: str, preload: list[str]
) -> None:
    move_stock(1)
    (tmp_path / "shop.py").write_text(APPLICATION)
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    command = [sys.executable, "-m", "gunicorn", "--bind", f"127.0.0.1:{port}", "--workers", "2", *preload, "shop:app"]
    if recipe == "hooks":
        shutil.copy(Path(__file__).parents[1] / "examples/gunicorn.conf.py", tmp_path)
    else:
        flags = ["--port", str(port), "--check-http", f"http://127.0.0.1:{port}/"]
        command = [request.config.getoption("--shoal-binary"), "run", "web", *flags, "--", *command]
    with subprocess.Popen(command, cwd=tmp_path) as server:
        try:
            until(lambda: shoal.resolve("web") == [(host.ip, port)])
            worker, _ = ask(port)
            move_stock(2)
            until(lambda: all(ask(port)[1] == 2 for _ in range(20)))
            os.kill(worker, signal.SIGTERM)
            until(lambda: not Path(f"/proc/{worker}").exists())
            until(lambda: shoal.resolve("web") == [(host.ip, port)] and ask(port)[1] == 2)
            # A worker that is still starting misses gunicorn's SIGTERM, and is killed instead.
            with socket.create_connection(("127.0.0.1", port)):  # Occupies one worker, so that the other must respond.
                assert ask(port)[1] == 2
        finally:
            server.terminate()
    assert shoal.instances("web") == []


@pytest.mark.parametrize(("is_gunicorn", "is_closed"), [(True, False), (True, True), (False, False)])
def test_worker_warns_that_its_masters_watch_thread_is_gone(*, is_gunicorn: bool, is_closed: bool) -> None:
    forks = program(f"""if True:
        import os, shoal, sys, threading
        if {is_gunicorn}:
            sys.modules["gunicorn"] = sys
        watch = shoal.watch("stock")
        reader = threading.Thread(target=next, args=[watch])
        reader.start()
        reader.join()
        if {is_closed}:
            watch.close()
        if os.fork() == 0:
            os._exit(0)
        os.wait()
    """)
    code, _, errors = result(forks)
    assert (code, errors.count("will not keep this worker current")) == (0, is_gunicorn and not is_closed)
