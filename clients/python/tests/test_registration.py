"""Registrations that live as long as their process."""

from __future__ import annotations

import json
import os
import signal
import socket
import threading
import time
from http.client import HTTPConnection
from unittest.mock import patch

import pytest
from conftest import RealAgent, program, read_line, result, until

import shoal
from shoal.sandbox import Host

pytestmark = pytest.mark.usefixtures("host")


def statuses(name: str = "web") -> list[str]:
    """Return the status of each instance."""
    return [instance.status for instance in shoal.instances(name)]


def test_program_that_sends_its_own_heartbeats() -> None:
    shoal.register_service("payment", "http://127.0.0.1:8080/pay", ttl=1)
    assert shoal.resolve("payment") == [("127.0.0.1", 8080)]
    until(lambda: statuses("payment") == ["critical"])
    shoal.send_heartbeat("payment")
    assert statuses("payment") == ["passing"]
    shoal.deregister_service("payment")
    assert statuses("payment") == []


def test_registration_lasts_as_long_as_its_block() -> None:
    with shoal.register(
        "web", port=8080, address="10.0.0.7", id="web-1", tags=["v2"], meta={"zone": "a"}, weight=3, ttl=2
    ) as registration:
        assert registration.id == "web-1"
        started = time.monotonic()
        while time.monotonic() < started + 4:
            [instance] = shoal.instances("web")
            assert instance.status == "passing", "heartbeats arrive within the TTL"
            time.sleep(0.1)
        assert (instance.node, instance.id, instance.address) == ("n1", "web-1", ("10.0.0.7", 8080))
        assert (instance.tags, instance.meta, instance.weight) == (("v2",), {"zone": "a"}, 3)
    assert statuses() == []
    registration.close()


@pytest.mark.parametrize(("given", "sent"), [(None, 1), (1, 1), (3, 3)])
def test_claim_says_whether_its_weight_was_given(given: int | None, sent: int) -> None:
    with patch.object(HTTPConnection, "request", autospec=True, side_effect=HTTPConnection.request) as request:
        (shoal.register("web") if given is None else shoal.register("web", weight=given)).close()
    _, method, path, body, _ = request.call_args_list[0].args
    claim = json.loads(body)
    assert (method, path.rpartition("/")[0]) == ("PUT", "/v1/shoal/holders")
    assert claim["Service"]["Weights"] == {"Passing": sent, "Warning": sent}
    assert claim["SetsWeight"] == (given is not None)


def test_warns_if_the_definition_checks_another_port(caplog: pytest.LogCaptureFixture) -> None:
    definition = {"Name": "web", "Port": 3, "Check": {"TCP": "127.0.0.1:1", "Interval": "1m"}}
    shoal.Client()._agent.put("/v1/agent/service/register", definition)  # noqa: SLF001 - no public call defines checks
    with shoal.register("web", id="web", port=2):
        assert caplog.text.count("does not cover port 2") == 1


def test_successor_is_not_ready_because_of_the_old_server() -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        port = server.getsockname()[1]
        definition = {"Name": "web", "Port": port, "Check": {"TCP": f"127.0.0.1:{port}", "Interval": "1h"}}
        shoal.Client()._agent.put("/v1/agent/service/register", definition)  # noqa: SLF001 - as above
        until(lambda: statuses() == ["passing"])
        with shoal.register("web", id="web", port=port):
            assert statuses() == ["passing"]
    with shoal.register("web", id="web", port=port):
        assert statuses() == ["critical"]


def test_agent_runs_further_checks() -> None:
    with socket.socket() as server:
        server.bind(("127.0.0.1", 0))
        check = {"TCP": "127.0.0.1:{1}".format(*server.getsockname()), "Interval": "1s"}
        with shoal.register("web", checks=[check]):
            until(lambda: "refused" in shoal.instances("web")[0].checks[-1].output)
            assert statuses() == ["critical"]
            server.listen()
            until(lambda: statuses() == ["passing"])


@pytest.mark.parametrize("forget", [False, True])
def test_registration_survives_a_killed_agent(
    agent: RealAgent, caplog: pytest.LogCaptureFixture, *, forget: bool
) -> None:
    with shoal.register("web", port=80, tags=["v2"], ttl=1):
        agent.kill(forget=forget)
        until(lambda: "heartbeats of web fail" in caplog.text)
        agent.start()
        until(lambda: statuses() == ["passing"])
        assert shoal.instances("web")[0].tags == ("v2",)
        until(lambda: "succeed again" in caplog.text)
    assert statuses() == []


def test_instance_that_somebody_deregistered_stays_so(agent: RealAgent, caplog: pytest.LogCaptureFixture) -> None:
    with shoal.register("web", ttl=1):
        shoal.deregister_service("web")
        until(lambda: "somebody deregistered web" in caplog.text)
        agent.kill()
        until(lambda: "heartbeats of web fail" in caplog.text)
        agent.start()
        until(lambda: "succeed again" in caplog.text)
        assert statuses() == []
    caplog.clear()
    with shoal.register("web", ttl=1):
        agent.kill()
        until(lambda: "heartbeats of web fail" in caplog.text)
        agent.start()
        until(lambda: "succeed again" in caplog.text)
        caplog.clear()
        shoal.deregister_service("web")
        until(lambda: "somebody deregistered web" in caplog.text)
        assert statuses() == []


def test_instance_stays_until_its_last_process_closes_it() -> None:
    with shoal.register("web", port=80):
        with shoal.register("web", port=80):
            pass
        assert statuses() == ["passing"]
    assert statuses() == []


def test_threads_share_the_package(host: Host) -> None:
    problems = []

    def work(number: int) -> None:
        for _ in range(10):
            with shoal.register("web", id=f"web-{number}", port=number):
                if (host.ip, number) not in shoal.resolve("web"):
                    problems.append(number)

    threads = [threading.Thread(target=work, args=(number,)) for number in (1, 2)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert (problems, statuses()) == ([], [])


def test_forked_process_leaves_the_registration_to_its_parent() -> None:
    forks = program("""if True:
        import os, shoal, sys
        with shoal.register("web"):
            if os.fork() == 0:
                with shoal.register("worker"):
                    print(shoal.instances("worker")[0].status, flush=True)
                sys.exit()
            os.wait()
            print(shoal.instances("web")[0].status)
    """)
    assert result(forks)[:2] == (0, "passing\npassing\n")
    assert statuses() == statuses("worker") == []


def test_forked_process_sends_no_heartbeats_for_its_parent() -> None:
    forks = program("""if True:
        import os, shoal, time
        with shoal.register("web", ttl=1):
            child = os.fork()
            if child:
                print(child, flush=True)
            time.sleep(60)
    """)
    child = int(read_line(forks))
    try:
        forks.kill()
        until(lambda: statuses() == ["critical"])
    finally:
        os.kill(child, signal.SIGKILL)
        forks.communicate()


@pytest.mark.parametrize(("end", "code"), [("pass", 0), ("sys.exit(3)", 3), ("raise SystemExit(4)", 4)])
def test_end_of_the_program_deregisters(end: str, code: int) -> None:
    ends = program(f"import shoal, sys; shoal.register('web'); print(shoal.instances('web')[0].status); {end}")
    assert result(ends) == (code, "passing\n", "")
    assert statuses() == []


def test_agent_that_hangs_does_not_hold_up_the_end_of_the_program(agent: RealAgent) -> None:
    ends = program("import shoal; shoal.register('web'); print('ready', flush=True); input()")
    read_line(ends)
    agent.signal(signal.SIGSTOP)
    started = time.monotonic()
    assert ends.stdin
    ends.stdin.write("\n")
    assert result(ends)[0] == 0
    assert time.monotonic() - started < 8, "the program waits 2 s for the agent"
    agent.signal(signal.SIGCONT)


def test_program_that_handles_sigterm_deregisters() -> None:
    serves = program("""if True:
        import shoal, signal, sys, time
        signal.signal(signal.SIGTERM, lambda *_: sys.exit())
        with shoal.register("web"):
            print("ready", flush=True)
            while True:  # Python sees a signal that arrives just before a sleep only after it.
                time.sleep(0.1)
    """)
    read_line(serves)
    serves.terminate()
    assert result(serves) == (0, "", "")
    assert statuses() == []


def test_signal_during_the_registration_deregisters() -> None:
    interrupted = program("""if True:
        import json, shoal, signal, sys
        signal.signal(signal.SIGTERM, lambda *_: sys.exit())
        load = json.load
        json.load = lambda response: (load(response), signal.raise_signal(signal.SIGTERM))
        shoal.register("web")
        print("not interrupted")
    """)
    assert result(interrupted) == (0, "", "")
    assert statuses() == []
