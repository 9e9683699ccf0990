"""SIGUSR2 replaces the program, and neither closes nor refuses a connection."""

import os
import signal
import socket
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest

from system.harness import PATIENCE_S, hold, poll, poll_equal
from system.proxy.callers import in_use

from .hosts import call
from .proxies import is_running, start_proxy

RETIRED_MAX = 8
KEEPS_SERVING = "cannot reload, so the previous process keeps serving"


@pytest.fixture(params=["--names", "--listen"])
def mode(request):
    return request.param


@pytest.fixture
def web(app, mode):
    app.add("web")
    return start_proxy(mode, app, "web")


@contextmanager
def under_load(action, expected="web"):
    """Repeats the action in two threads. Every result must be the expected one."""
    is_over = threading.Event()

    def repeat():
        results = Counter([action()])
        while not is_over.wait(0.002):
            results[action()] += 1
        return results

    with ThreadPoolExecutor() as pool:
        futures = [pool.submit(repeat) for _ in range(2)]
        try:
            yield
        finally:
            is_over.set()
    results = sum((future.result() for future in futures), Counter())
    assert set(results) == {expected}, results


def open_connection(entrance):
    connection = entrance.connect()
    connection.ask()
    return connection


def reload_and_connect(entrance):
    """Returns the successor, and a connection that it keeps. The previous process accepts for another moment."""
    successor = entrance.proxy.reload()

    def attempt():
        connection = open_connection(entrance)
        # Only the process that forwards a connection has a socket to the server.
        sockets = entrance.node.host.run("ss", "-Htnp", "state", "established", "dport = 7001")
        if f"pid={successor}," in sockets:
            return connection
        connection.close()
        return None

    return successor, poll("the successor gets a connection", attempt)


def test_reloads_under_load_fail_no_call_and_old_processes_exit_after_their_last_connection(web):
    first = open_connection(web)

    with under_load(web.ask), in_use([first]):
        successors = [web.proxy.reload() for _ in range(5)]
    kept, second = reload_and_connect(web)
    newest = web.proxy.reload()

    poll_equal("the successors", web.proxy.successors, {kept, newest})
    assert not any(map(is_running, successors))
    assert first.ask() == second.ask() == "web"
    first.close()
    second.close()
    poll_equal("the successors", web.proxy.successors, {newest})
    assert web.process.poll() is None
    assert web.ask() == "web"


def test_reloads_lose_no_query_and_no_new_name(app, names):
    app.add("web")
    addresses = {}

    def resolve_new_name():
        name = f"new-{threading.get_ident()}-{len(addresses) % 20}"
        address = names.address_of(name)
        assert addresses.setdefault(name, address) == address
        return names.call("web")

    with under_load(resolve_new_name):
        for _ in range(3):
            names.reload()

    assert {name: names.resolve(name) for name in addresses} == addresses
    name, address = addresses.popitem()
    app.add(name)
    poll_equal("the new service", lambda: call(app.host, address), name)


def test_broken_successor_changes_nothing(web):
    old = open_connection(web)

    with under_load(web.ask), in_use([old]):
        # The first round replaces the leader, and the second one a successor.
        for _ in range(2):
            for program in "/bin/false", "/bin/true", "/run/missing":
                web.proxy.install(Path(program))
                assert web.proxy.attempt_reload().startswith(KEEPS_SERVING), program
            web.proxy.install()
            web.proxy.reload()


def test_successor_waits_for_the_agent(app, web):
    assert web.ask() == "web"
    app.agent.kill()

    with under_load(web.ask):
        web.process.send_signal(signal.SIGUSR2)
        poll("a successor starts", web.proxy.successors)
        hold("the reload has no result", lambda: not web.proxy.reload_results(), 1)
        app.agent.start()
        web.proxy.wait_for_log("reloaded: ")

    assert web.ask() == "web"


@pytest.mark.release
def test_successor_that_is_never_ready_is_ended(app, web):
    assert web.ask() == "web"
    app.agent.kill()

    with under_load(web.ask):
        assert web.proxy.attempt_reload().startswith(f"{KEEPS_SERVING}: the new process was not ready after 30s")
        poll_equal("the successors", web.proxy.successors, set())
        app.agent.start()
        web.proxy.reload()


def test_reload_is_skipped_while_too_many_old_processes_have_connections(web):
    kept = dict(reload_and_connect(web) for _ in range(RETIRED_MAX + 1))

    assert web.proxy.attempt_reload().startswith(f"not reloading, because {RETIRED_MAX} earlier processes")
    assert {web.ask(), *(connection.ask() for connection in kept.values())} == {"web"}

    kept.pop(next(iter(kept))).close()
    poll_equal("the successors", web.proxy.successors, set(kept))
    web.proxy.reload()


def test_together_stays_on_its_instance(app, mode):
    for number in range(4):
        app.add("db", f"db-{number}", "--placement=together")
    db = start_proxy(mode, app, "db")
    session = db.connect()
    chosen = session.ask()

    for _ in range(3):
        db.proxy.reload()
        assert {db.ask() for _ in range(10)} == {chosen}

    session.close()
    poll("a connection chooses another instance", lambda: db.ask() != chosen)


def test_stop_frees_the_port_from_a_successor_that_waits_for_the_agent(app):
    app.add("web")
    proxy = start_proxy("--listen", app, "web").proxy
    app.agent.kill()
    proxy.process.send_signal(signal.SIGUSR2)
    poll("the successor has the port", lambda: app.host.run("ss", "-Hltnp", "sport = 9000").count("pid=") >= 4)

    proxy.process.send_signal(signal.SIGTERM)

    proxy.start()


@pytest.mark.parametrize("victim", ["leader", "newest"])
def test_crash_of_the_leader_or_the_newest_process_ends_all_so_that_a_new_start_works(app, web, victim):
    connections = [open_connection(web)]
    kept = dict(reload_and_connect(web) for _ in range(2))

    os.kill(web.process.pid if victim == "leader" else list(kept)[-1], signal.SIGKILL)

    assert web.process.wait(PATIENCE_S) == (-signal.SIGKILL if victim == "leader" else 1)
    poll("the successors exit", lambda: not any(map(is_running, kept)))
    poll("the connections end", lambda: "open" not in [each.state() for each in [*connections, *kept.values()]])
    web.proxy.start()
    assert web.ask() == "web"


def test_crash_of_a_retired_process_ends_only_its_connections(web):
    (retired, lost), (newest, kept) = (reload_and_connect(web) for _ in range(2))

    os.kill(retired, signal.SIGKILL)

    poll("its connection ends", lambda: lost.state() != "open")
    poll_equal("the successors", web.proxy.successors, {newest})
    assert kept.ask() == web.ask() == "web"


@pytest.mark.parametrize("callers", ["finish", pytest.param("stay", marks=pytest.mark.release)])
def test_sigterm_lets_the_connections_of_all_processes_finish_and_ends_all(web, callers):
    connections = [open_connection(web)]
    kept = dict(reload_and_connect(web) for _ in range(2))
    connections += kept.values()

    web.process.send_signal(signal.SIGTERM)

    hold("the connections work", lambda: {connection.ask() for connection in connections} == {"web"}, 0.5)
    if callers == "finish":
        for connection in connections:
            connection.close()
    assert web.process.wait(PATIENCE_S) == 0
    assert not any(map(is_running, kept))
    if callers == "stay":
        poll_equal("the connections", lambda: {connection.state() for connection in connections}, {"reset"})


class Supervisor:
    """The receiving end of sd_notify."""

    def __init__(self, app):
        path = app.host.home / "notify"
        self.environment = {"NOTIFY_SOCKET": str(path), "WATCHDOG_USEC": "30000000"}
        self._socket = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)
        self._socket.bind(str(path))
        path.chmod(0o666)
        self._lines = []

    def lines(self):
        with suppress(BlockingIOError):
            while True:
                self._lines += self._socket.recv(4096).decode().splitlines()
        return self._lines

    def pings(self):
        return self.lines().count("WATCHDOG=1")

    def wait_for(self, line):
        poll(f"the supervisor gets {line}", lambda: line in self.lines())


def test_supervisor_hears_of_the_start_the_watchdog_and_each_reload(app, mode):
    app.add("web")
    supervisor = Supervisor(app)
    proxy = start_proxy(mode, app, "web", env=supervisor.environment).proxy

    for line in "READY=1", "WATCHDOG_USEC=30000000", "WATCHDOG=1":
        supervisor.wait_for(line)
    supervisor.wait_for(f"STATUS={proxy.attempt_reload().strip()}")
    proxy.install(Path("/bin/false"))
    supervisor.wait_for(f"STATUS={proxy.attempt_reload().strip()}")
    assert not [line for line in supervisor.lines() if line.startswith("MAINPID=")]


@pytest.mark.release
def test_watchdog_gets_no_ping_while_the_serving_process_hangs(app, mode):
    app.add("web")
    supervisor = Supervisor(app)
    successor = start_proxy(mode, app, "web", env=supervisor.environment).proxy.reload()
    before = supervisor.pings()
    # The next ping after these is 5 s away.
    poll("the pings continue", lambda: supervisor.pings() >= before + 2)

    os.kill(successor, signal.SIGSTOP)
    before = supervisor.pings()
    hold("no ping arrives", lambda: supervisor.pings() == before, 11)

    os.kill(successor, signal.SIGCONT)
    poll("the pings resume", lambda: supervisor.pings() > before)
