"""The sandbox with real applications."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from collections.abc import Callable
from contextlib import closing, suppress
from http.client import HTTPConnection
from pathlib import Path

import pytest
from conftest import PATIENCE, program, read_line, result, until

from shoal.sandbox import Host, Sandbox, SandboxError, WaitTimeoutError

ABANDONED = """
import os, pathlib, time

def test_hangs(shoal_sandbox):
    for host in shoal_sandbox.hosts:
        pathlib.Path(host.name).write_text(f"pid {host.name}.pid; events {{}}")
        host.run("nginx", "-p", ".", "-e", "stderr", "-c", host.name)
        host.run("shoal", "run", "web", "--", "sh", "-c", "setsid env -i sleep 600 & sleep 600")
    host.wait_for("web", on=shoal_sandbox.hosts)
    while len(list(pathlib.Path().glob("*.pid"))) < 3:
        time.sleep(0.01)
    host.freeze()
    print("ready", flush=True)
    time.sleep(600)
"""


def serve(host: Host, *flags: str, bind: str = "") -> subprocess.Popen[bytes]:
    server = ["python", "-m", "http.server", "--bind", bind or host.ip, "0" if bind else "8080"]
    return host.run("shoal", "run", "web", "--port", 8080, *flags, "--", *server)


def get(host: Host, timeout: float = PATIENCE) -> int:
    with closing(HTTPConnection(host.ip, 8080, timeout=timeout)) as connection:
        connection.request("HEAD", "/")
        return connection.getresponse().status


def processes_in(directory: Path) -> list[str]:
    found = []
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            if (process / "cwd").readlink() == directory:
                found.append((process / "cmdline").read_text())
    return found


def test_faults_reach_lookups_and_requests(shoal_sandbox: Sandbox) -> None:
    web, main, spare = shoal_sandbox.hosts
    server = serve(main)
    serve(spare, "--priority", "1")
    web.wait_for("web", on=main)

    main.freeze()
    with pytest.raises(OSError, match="timed out"):
        get(main, 0.2)
    web.wait_for("web", on=spare)
    main.resume()
    web.wait_for("web", on=main, timeout=120)

    shoal_sandbox.partition(main)
    web.wait_for("web", on=spare)
    assert get(main) == 200

    main.power_off()
    with pytest.raises(ConnectionRefusedError):
        get(main)
    assert server.wait() == 137


def test_power_cut_ends_holders_but_a_killed_agent_does_not(host: Host) -> None:
    serve(host)
    host.wait_for("web")
    host.kill_agent()
    host.start_agent()
    assert host.client.resolve("web") == [(host.ip, 8080)]
    host.power_off()
    host.power_on()
    assert host.client.resolve("web") == []


def test_wrapper_passes_on_signals_and_statuses(host: Host) -> None:
    assert host.run("sh", "-c", "exit ${SHOAL_NODE:-7}", env={"SHOAL_NODE": "1"}).wait() == 7
    assert host.run("no-such-program").wait() == 127
    for number, status in (signal.SIGTERM, 143), (signal.SIGKILL, -9):
        running = host.run("sh", "-c", "echo; exec sleep 600", stdout=subprocess.PIPE, text=True)
        read_line(running)
        running.send_signal(number)
        assert result(running)[0] == status


def test_mistakes_are_explained(shoal_sandbox_factory: Callable[..., Sandbox]) -> None:
    with pytest.raises(SandboxError, match="expected 1 to 64 hosts"):
        shoal_sandbox_factory(65)
    [host] = shoal_sandbox_factory(["db"]).hosts
    serve(host, bind="127.0.0.1")
    host.run("false").wait()
    until(lambda: host.client.instances("web"))
    with pytest.raises(WaitTimeoutError, match=r"(?s)exited with status 1: false.*must bind \$SANDBOX_IP"):
        host.wait_for("web", timeout=0.1)
    with pytest.raises(SandboxError, match="expected one of db"):
        host.wait_for("web", on="typo")


def test_network_faults_need_isolation(shoal_sandbox: Sandbox) -> None:
    a, b, _ = shoal_sandbox.hosts
    for request in lambda: shoal_sandbox.cut(a, b), lambda: a.slow(0.2), lambda: a.lose(0.3), lambda: a.forward(b, 80):
        with pytest.raises(SandboxError, match="--isolate"):
            request()
    assert shoal_sandbox.expose(5432) == ("127.0.0.1", 5432)


def test_hung_host_responds_only_after_it_resumes(host: Host) -> None:
    serve(host)
    host.wait_for("web")
    host.hang()
    with pytest.raises(OSError, match="timed out"):
        get(host, 0.2)
    host.resume()
    assert get(host) == 200


def start_pytest(text: str, directory: Path, config: pytest.Config) -> subprocess.Popen[str]:
    (directory / "test_it.py").write_text(text)
    command = [sys.executable, "-m", "pytest", "-qs", f"--shoal-binary={config.getoption('shoal_binary')}"]
    return subprocess.Popen(command, cwd=directory, stdout=subprocess.PIPE, text=True, start_new_session=True)


def test_failed_test_shows_lookups_and_logs(tmp_path: Path, pytestconfig: pytest.Config) -> None:
    text = "def test(shoal_sandbox): assert shoal_sandbox.hosts[0].run('shoal', 'register', 'web', 80).wait()"
    _, shown, _ = result(start_pytest(text, tmp_path, pytestconfig))
    for expected in ("lookups return web on n1", "Shoal log of n1: shoal register web 80", "[n2] "):
        assert expected in shown


@pytest.mark.parametrize("kill", [os.kill, os.killpg])
def test_no_process_survives_pytest(tmp_path: Path, pytestconfig: pytest.Config, kill: Callable[..., None]) -> None:
    with start_pytest(ABANDONED, tmp_path, pytestconfig) as running:
        try:
            assert read_line(running) == "ready\n"
            until(lambda: sum("nginx: master" in line for line in processes_in(tmp_path)) >= 2)
        finally:
            kill(running.pid, signal.SIGKILL)
    until(lambda: not processes_in(tmp_path))


def test_importing_the_package_does_not_import_pytest() -> None:
    assert result(program("import shoal.sandbox, sys; print('pytest' in sys.modules)")) == (0, "False\n", "")


def test_load_fails_once_a_restart_has_broken_the_application(
    shoal_sandbox_factory: Callable[..., Sandbox], tmp_path: Path
) -> None:
    file = tmp_path / "sandbox.toml"
    file.write_text("""
        probe = { on = "db", run = "grep -q up state" }
        hosts = [{ names = ["db"], run = ["echo up >state; exec shoal run db -- sleep 600"] }]
    """)
    sandbox = shoal_sandbox_factory(file=file, isolate=False)
    file.write_text(file.read_text().replace("echo up", "echo down"))

    with sandbox.load() as load:
        sandbox.host("db").restart()
        assert not hasattr(load, "failures")

    assert 10 <= len(load.failures) < load.probes
    assert load.failures[-1].at_s > 0
    assert load.slowest_s > 0
    with pytest.raises(SandboxError, match="there is no host bd: expected one of db"):
        sandbox.host("bd")


def test_start_leaves_a_forwarded_port_to_its_server(
    shoal_sandbox_factory: Callable[..., Sandbox], tmp_path: Path
) -> None:
    (tmp_path / "rebind.py").write_text("""
import os, socket, time
address, until = (os.environ["SANDBOX_IP"], 18080), time.time() + 2
while time.time() < until:
    socket.create_server(address).close()
server = socket.create_server(address)
time.sleep(600)
""")
    file = tmp_path / "sandbox.toml"
    file.write_text(f"forward = ['a:18080']\nhosts = [{{ names = ['a'], run = ['{sys.executable} rebind.py'] }}]")

    sandbox = shoal_sandbox_factory(file=file, isolate=False)

    assert "exited" not in sandbox.report()
