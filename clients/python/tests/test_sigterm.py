"""SIGTERM deregisters, and otherwise does what it would do without the package."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from textwrap import dedent
from typing import Callable

import pytest
from conftest import PATIENCE, RealAgent, program, read_line, result, until

import shoal

pytestmark = pytest.mark.usefixtures("agent")
Serve = Callable[..., "subprocess.Popen[str]"]

KILLED = -signal.SIGTERM
PRELUDE = """
import asyncio, ctypes, logging, multiprocessing, os, shoal, signal, sys, threading, time
from signal import SIG_DFL, SIG_IGN, SIGTERM

def say(*words):
    os.write(1, " ".join(map(str, words)).encode() + b"\\n")

def idle():
    say("ready")
    while True:  # Python sees a signal that arrives just before a sleep only after it.
        time.sleep(0.05)

def raise_again(previous):
    say("handled")
    signal.signal(SIGTERM, previous)
    signal.raise_signal(SIGTERM)
"""
SHORT_WITHDRAWAL = "shoal.registration._WITHDRAWN_FOR = 1.5"
LIFESPAN = """
import contextlib, shoal, fastapi

@contextlib.asynccontextmanager
async def lifespan(app):
    shoal.register("web")
    print("ready", flush=True)
    yield

app = fastapi.FastAPI(lifespan=lifespan)
"""


@pytest.fixture
def serve() -> Iterator[Serve]:
    """Run some pieces of code, until they idle."""
    with ExitStack() as stack:

        def start(*pieces: str) -> subprocess.Popen[str]:
            running = stack.enter_context(program("\n".join([PRELUDE, *map(dedent, pieces), "idle()"])))
            stack.callback(running.kill)
            assert read_line(running) == "ready\n"
            return running

        yield start


def statuses(name: str = "web") -> list[str]:
    return [instance.status for instance in shoal.instances(name)]


def test_program_without_a_handler_deregisters_and_dies_of_the_signal(serve: Serve) -> None:
    running = serve("shoal.register('web'); shoal.register('admin')")
    running.terminate()
    assert result(running) == (KILLED, "", "")
    assert statuses("web") == statuses("admin") == []


def test_program_that_has_closed_its_registration_dies_of_the_signal(serve: Serve) -> None:
    running = serve("shoal.register('web').close()")
    running.terminate()
    assert result(running) == (KILLED, "", "")


@pytest.mark.parametrize(
    "code",
    [
        "signal.signal(SIGTERM, lambda *_: raise_again(SIG_DFL)); shoal.register('web')",
        "shoal.register('web'); previous = signal.signal(SIGTERM, lambda *_: raise_again(previous))",
    ],
    ids=["before", "after"],
)
def test_handler_that_raises_the_signal_again_deregisters(serve: Serve, code: str) -> None:
    running = serve(code)
    running.terminate()
    assert result(running) == (KILLED, "handled\n", "")
    assert statuses() == []


def test_program_that_survives_registers_again_each_time(serve: Serve) -> None:
    running = serve(SHORT_WITHDRAWAL, "signal.signal(SIGTERM, lambda *_: say('handled')); shoal.register('web', ttl=1)")
    for _ in range(2):
        running.terminate()
        assert read_line(running) == "handled\n"
        assert statuses() == []
        until(lambda: statuses() == ["passing"])
    running.send_signal(signal.SIGINT)
    assert "after SIGTERM, so web registers again" in result(running)[2]
    assert statuses() == []


def test_survivor_that_somebody_deregistered_stays_so(serve: Serve) -> None:
    running = serve(
        SHORT_WITHDRAWAL,
        "logging.basicConfig(stream=sys.stdout); signal.signal(SIGTERM, lambda *_: None); shoal.register('web', ttl=1)",
    )
    shoal.deregister_service("web")
    assert "somebody deregistered web" in read_line(running)
    running.terminate()
    assert "registers again" in read_line(running)
    with pytest.raises(subprocess.TimeoutExpired):
        running.wait(1)  # The time of three heartbeats.
    assert statuses() == []


def test_later_handler_keeps_the_program_registered(serve: Serve) -> None:
    running = serve("shoal.register('web'); signal.signal(SIGTERM, lambda *_: say('handled'))")
    running.terminate()
    assert read_line(running) == "handled\n"
    assert statuses() == ["passing"]


@pytest.mark.parametrize("then", ["", "shoal.register('admin')"])
def test_later_handler_that_calls_its_predecessor_keeps_control(serve: Serve, then: str) -> None:
    handler = """
        def handle(number, frame):
            if callable(previous):
                previous(number, frame)
            sys.exit(3)
        previous = signal.signal(SIGTERM, handle)
    """
    running = serve("shoal.register('web')", handler, then)
    running.terminate()
    assert result(running) == (3, "", "")


@pytest.mark.parametrize("ignore", ["signal.signal(SIGTERM, SIG_IGN)", "ctypes.CDLL(None).sigignore(SIGTERM)"])
def test_ignored_signal_stays_ignored(serve: Serve, ignore: str) -> None:
    serve(ignore, "shoal.register('web'); signal.raise_signal(SIGTERM)")
    assert statuses() == ["passing"]


def test_handler_of_c_code_stays(serve: Serve) -> None:
    handler = "import faulthandler; faulthandler.register(SIGTERM, all_threads=False)"
    serve(handler, "shoal.register('web'); signal.raise_signal(SIGTERM)")
    assert statuses() == ["passing"]


@pytest.mark.parametrize(("before", "after"), [("shoal.register('web')", ""), ("", "shoal.register('web')")])
def test_handler_of_asyncio_runs(serve: Serve, before: str, after: str) -> None:
    running = serve(f"""
        async def main():
            stop = asyncio.Event()
            {before}
            asyncio.get_running_loop().add_signal_handler(SIGTERM, stop.set)
            {after}
            say("ready")
            await stop.wait()
        asyncio.run(main())
        sys.exit(3)
    """)
    running.terminate()
    assert result(running) == (3, "", "")
    assert statuses() == []


@pytest.mark.parametrize(("main", "left"), [("", ["passing"]), ("shoal.register('admin')", [])])
def test_other_thread_registers_and_depends_on_the_main_threads_handler(
    serve: Serve, main: str, left: list[str]
) -> None:
    running = serve(
        "thread = threading.Thread(target=shoal.register, args=['web']); thread.start(); thread.join()", main
    )
    running.terminate()
    assert result(running) == (KILLED, "", "")
    assert statuses() == left


@pytest.mark.parametrize(
    ("patch", "left"),
    [("gevent.monkey.patch_all()", []), ("eventlet.monkey_patch()", ["passing"])],
)
def test_program_with_green_threads_dies_of_the_signal(patch: str, left: list[str]) -> None:
    code = f"""if True:
        import {patch.rpartition(".")[0]}
        {patch}
        import shoal, time
        shoal.register("web")
        print("ready", flush=True)
        while True:
            time.sleep(0.5)
    """
    with program(code) as running:
        read_line(running)
        until(lambda: "State:\tS" in Path(f"/proc/{running.pid}/status").read_text())
        running.terminate()
        assert result(running)[0] == KILLED
    assert statuses() == left


def test_dead_agent_does_not_keep_the_program_alive(serve: Serve, agent: RealAgent) -> None:
    running = serve("shoal.register('web')")
    agent.kill()
    running.terminate()
    code, _, errors = result(running)
    assert code == KILLED
    assert "cannot deregister web" in errors


def test_frozen_agent_delays_the_exit_once_for_all_instances_and_signals(serve: Serve, agent: RealAgent) -> None:
    running = serve("for number in range(8): shoal.register('web', id=f'web-{number}')")
    agent.signal(signal.SIGSTOP)
    until(agent.is_stopped)
    started = time.monotonic()

    def has_exited() -> bool:
        running.terminate()
        return running.poll() is not None

    until(has_exited)
    assert running.returncode == KILLED
    assert time.monotonic() - started < 8, "the program waits 2 s for the agent"


def test_lock_of_the_main_thread_causes_no_deadlock(serve: Serve, agent: RealAgent) -> None:
    # The registration's thread needs this lock to log that the agent is gone.
    running = serve("shoal.register('web'); logging.lastResort.acquire()")
    agent.kill()
    running.terminate()
    assert result(running) == (KILLED, "", "")


def test_terminate_ends_a_child_in_c_code_and_leaves_the_parent_registered(serve: Serve) -> None:
    serve("""
        def spin():
            started.set()
            sum(range(10**10))
        shoal.register("web")
        context = multiprocessing.get_context("fork")
        started = context.Event()
        child = context.Process(target=spin)
        child.start()
        started.wait()
        child.terminate()
        child.join(10)
        child.kill()
        assert child.exitcode == -SIGTERM
    """)
    assert statuses() == ["passing"]


def test_child_gets_a_signal_that_arrives_right_after_the_fork(serve: Serve) -> None:
    running = serve("""
        shoal.register("web")
        for _ in range(30):
            child = os.fork()
            if not child:
                time.sleep(10)
                os._exit(0)
            os.kill(child, SIGTERM)
            assert os.waitpid(child, 0)[1] == SIGTERM
    """)
    running.terminate()
    assert result(running)[0] == KILLED


def test_child_releases_only_its_own_registration(serve: Serve) -> None:
    serve("""
        shoal.register("web")
        if not os.fork():
            shoal.register("worker")
            signal.raise_signal(SIGTERM)
            os._exit(0)
        assert os.wait()[1] == SIGTERM
    """)
    assert (statuses("web"), statuses("worker")) == (["passing"], [])


def test_first_process_of_a_container_deregisters_and_keeps_running() -> None:
    code = """if True:
        import shoal, signal
        shoal.register("web")
        for _ in range(2):
            signal.raise_signal(signal.SIGTERM)
        print(shoal.instances("web"))
    """
    command = ["unshare", "--map-root-user", "--pid", "--fork", sys.executable, "-c", code]
    assert subprocess.check_output(command, text=True, timeout=PATIENCE) == "[]\n"


@pytest.mark.parametrize(("workers", "code"), [(1, KILLED), (2, 0)])
def test_lifespan_under_uvicorn_deregisters(tmp_path: Path, workers: int, code: int) -> None:
    (tmp_path / "shop.py").write_text(LIFESPAN)
    command = [sys.executable, "-m", "uvicorn", "--port", "0", "--workers", str(workers), "shop:app"]
    # Unbuffered, the workers would write a line and its end separately.
    environment = {**os.environ, "PYTHONUNBUFFERED": ""}
    with subprocess.Popen(command, cwd=tmp_path, env=environment, stdout=subprocess.PIPE, text=True) as server:
        try:
            assert [read_line(server) for _ in range(workers)] == ["ready\n"] * workers
            assert statuses() == ["passing"]
        finally:
            server.terminate()
    assert server.returncode == code
    assert statuses() == []


def test_program_that_sets_its_handler_only_in_place_of_the_default_still_does(serve: Serve) -> None:
    running = serve("""
        shoal.register("web")
        if signal.getsignal(SIGTERM) == SIG_DFL:
            signal.signal(SIGTERM, lambda *_: sys.exit(7))
    """)

    running.terminate()

    assert running.wait(PATIENCE) == 7


def test_c_code_is_not_interrupted_if_the_program_has_asked_for_that(serve: Serve) -> None:
    running = serve("""
        signal.signal(SIGTERM, lambda *_: None)
        signal.siginterrupt(SIGTERM, False)
        shoal.register("web")
        reader, writer = os.pipe()
        threading.Timer(0.2, signal.pthread_kill, [threading.get_ident(), SIGTERM]).start()
        threading.Timer(0.5, os.write, [writer, b"x"]).start()
        assert ctypes.CDLL(None).read(reader, ctypes.create_string_buffer(1), 1) == 1
    """)

    assert running.poll() is None
