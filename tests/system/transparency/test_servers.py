"""Real servers start, notify, reload, stop and exit under `shoal run` as they do bare, which is the oracle."""

import re
import shutil
import socket
from dataclasses import dataclass, replace

import pytest

from system.harness import PATIENCE_S, Agent, Page, poll_equal, programs

from .manager import Manager
from .servers import PORT, PUMA, SERVERS, as_user

MAIN, CHILD = "main process", "child"


@dataclass(frozen=True)
class Outcome:
    # The sender and the text of each line that the manager receives, in order.
    notifications: list[tuple[str, str]]
    # Negative if a signal killed the process.
    status: int


def without_main_pid(bare):
    return replace(bare, notifications=[sent for sent in bare.notifications if not sent[1].startswith("MAINPID=")])


def without_stopping_children(bare):
    return replace(bare, notifications=[sent for sent in bare.notifications if sent != (CHILD, "STOPPING=1")])


def from_the_main_process(bare):
    return replace(bare, notifications=[(MAIN, line) for _, line in bare.notifications])


def with_status_of_a_shell(bare):
    return replace(bare, status=128 - bare.status) if bare.status < 0 else bare


# Every intended difference that these servers show, in the manual's words.
DIFFERENCES = {
    without_main_pid: "`MAINPID=` is dropped, because systemd would otherwise stop the command without a drain.",
    without_stopping_children: "`STOPPING=1` is dropped unless the command itself sends it",
    from_the_main_process: "Messages from the command, from root and from the user of `shoal run` count as the main",
    with_status_of_a_shell: "If a signal kills the command, `shoal run` exits with status 128 plus the signal's number",
}


def responds(exchange):
    try:
        with socket.create_connection(("127.0.0.1", PORT), PATIENCE_S) as connection:
            connection.sendall(exchange.request)
            return bool(re.match(exchange.response, connection.recv(4096), re.DOTALL))
    except ConnectionError:
        return False


def is_port_open():
    with socket.socket() as connection:
        return connection.connect_ex(("127.0.0.1", PORT)) == 0


def prepare(sandbox, server):
    """Returns a script that executes the server. Both runs use the same directory, because messages may name it."""
    home = sandbox.home / "server"
    if home.exists():
        shutil.rmtree(home)
    home.mkdir()
    home.chmod(0o777)
    for name, text in server.files.items():
        (home / name).write_text(text.replace("{home}", str(home)))
    sandbox.run(*as_user(server.user), "sh", "-ec", f"cd {home}; {server.prepare}".replace("{home}", str(home)))
    return f"cd {home}; exec {server.command}".replace("{home}", str(home))


def run_lifecycle(sandbox, manager, server, agent=None):
    """Starts, reloads and stops the server as systemd would. With an `agent`, it runs under `shoal run`."""
    command = ["sh", "-c", prepare(sandbox, server)]
    if agent:
        command = ["shoal", "run", "web", f"--port={PORT}", f"--stop-signal={server.stop.name}", "--", *command]
    manager.reset()
    main = sandbox.spawn("wrapped" if agent else "bare", *as_user(server.user), *command, env=manager.environment)

    def times_logged(pattern):
        return len(re.findall(pattern, main.log.read_text(errors="replace")))

    def wait_until_ready(notified):
        main.wait_until("READY=1 arrives", lambda: manager.accepted(main.pid).count("READY=1") >= notified)
        main.wait_until("the server responds", lambda: responds(server.exchange))
        if agent:
            poll_equal("instances", lambda: agent.instances("web"), [("127.0.0.1", PORT)])

    main.wait_until("the server has started", lambda: times_logged(server.logs))
    wait_until_ready(int(server.notifies))
    if reload := server.reload:
        before = times_logged(reload.logs)
        main.send_signal(reload.signal)
        main.wait_until("the server reloads", lambda: times_logged(reload.logs) > before)
        wait_until_ready(server.notifies + reload.notifies)
    status = main.stop(server.stop)
    poll_equal("the port is open", is_port_open, False)

    if not agent:
        assert ("READY=1" in manager.accepted(main.pid)) == server.notifies, "the server's row is wrong"
    notifications = [
        (MAIN if got.sender == main.pid else CHILD, re.sub(r"(?<=MONOTONIC_USEC=)\d+", "", got.line))
        for got in manager.received()
        if not (server.varying and re.match(server.varying, got.line))
    ]
    print(server.name, status, notifications)
    return Outcome(notifications, status)


@pytest.mark.parametrize(
    "server",
    [pytest.param(server, id=server.name, marks=() if server is PUMA else pytest.mark.release) for server in SERVERS],
)
def test_server_behaves_as_it_does_bare(sandbox, server):
    programs.debian("setpriv:util-linux")
    sandbox.use(server.install())
    (sandbox.home / "shoal.toml").write_text('socket_mode = "0666"')
    agent = Agent(sandbox, "--bind=127.0.0.1", "--config=shoal.toml").start()
    manager = Manager(sandbox)
    expected = run_lifecycle(sandbox, manager, server)
    for apply in DIFFERENCES:
        expected = apply(expected)

    assert run_lifecycle(sandbox, manager, server, agent) == expected

    assert agent.instances("web") == []


def test_manual_lists_each_difference():
    page = " ".join(Page.read("docs/reference/holders.md").text.split())

    assert [sentence for sentence in DIFFERENCES.values() if f"- {sentence}" not in page] == []
