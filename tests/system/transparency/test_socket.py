"""The command's notification socket on unusual hosts, and who may use it. See "Notifications" in the manual."""

import re
import signal
import socket
from pathlib import Path

import pytest

from system.harness import PATIENCE_S, Agent, Page, poll, poll_equal, programs

from .manager import SYSTEMD_SOCKET, Manager
from .servers import as_user

PAGE = Page.read("docs/reference/holders.md").section("Notifications")
PYTHON = "/usr/bin/python3"
NOBODY = 65534
# Like Ruby's library, `notify` supports only paths.
PRELUDE = f"""
import os, signal, socket, sys
address = os.environ["NOTIFY_SOCKET"]
print(address, flush=True)
client = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
def notify(text): client.sendto(text.encode(), address)
def drop_privileges(): os.setuid({NOBODY})
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR1])
def pause(): signal.sigwait([signal.SIGUSR1])
"""
STAYS = "notify('READY=1'); pause()"
PUBLIC = ["/run/systemd", "/dev/shm", "/tmp"]


@pytest.fixture
def manager(sandbox):
    programs.debian(f"{PYTHON}:python3", "setpriv:util-linux")
    sandbox.tmpfs("/tmp", mode="1777")
    Agent(sandbox, "--bind=127.0.0.1").start()
    return Manager(sandbox)


def run(sandbox, manager, script, *, name="web", outer=(), inner=(), env=None):
    """`outer` is a command prefix for `shoal run`, and `inner` one for the script."""
    command = [*outer, "shoal", "run", name, "--", *inner, PYTHON, "-c", PRELUDE + script]
    return sandbox.spawn(name, *command, env=manager.environment | (env or {}))


def wait_ready(manager, wrapper):
    """Returns the command's socket."""
    wrapper.wait_until("READY=1 arrives", lambda: "READY=1" in manager.accepted(wrapper.pid))
    return Path(wrapper.log.read_text().splitlines()[-1])


def make_read_only(sandbox, directories):
    for directory in directories:
        sandbox.run("mount", "--bind", "-o", "ro", directory, directory)


@pytest.mark.parametrize(
    ("read_only", "env", "expected"),
    [
        ([], {}, "/run/systemd"),
        (PUBLIC[:1], {"RUNTIME_DIRECTORY": "/run/private", "TMPDIR": "/run/private"}, "/dev/shm"),
        (PUBLIC[:2], {"RUNTIME_DIRECTORY": "/run/private"}, "/tmp"),
        (PUBLIC, {"RUNTIME_DIRECTORY": f"/run/missing:/run/{'long' * 25}:/run/web"}, "/run/web"),
        (PUBLIC, {"RUNTIME_DIRECTORY": ".", "TMPDIR": "/run/web"}, "/run/web"),
    ],
    ids=["root", "ordinary", "strict", "runtime-directories", "tmpdir"],
)
def test_server_that_drops_its_privileges_reaches_a_path(sandbox, manager, read_only, env, expected):
    for name, mode in ("private", 0o700), ("web", 0o755), ("long" * 25, 0o755):
        Path("/run", name).mkdir(mode)
    make_read_only(sandbox, read_only)
    script = f"assert os.umask(0) == 0o77; drop_privileges(); {STAYS}"
    wrapper = run(sandbox, manager, script, outer=["sh", "-c", 'umask 077; exec "$@"', "sh"], env=env)

    path = wait_ready(manager, wrapper)

    assert path.parent == Path(expected)
    assert wrapper.stop(signal.SIGUSR1) == 0
    assert not path.exists()


def test_command_notifies_directly_if_no_directory_qualifies(sandbox, manager):
    # With the socket's name, this would fill sun_path and leave no room for a NUL.
    directory = Path("/run/".ljust(108 - len("/shoal-notify-") - 16, "x"))
    directory.mkdir()
    make_read_only(sandbox, PUBLIC)

    wrapper = run(sandbox, manager, "notify('READY=1')", env={"TMPDIR": str(directory)})

    assert wrapper.wait(PATIENCE_S) == 0
    assert [notification.line for notification in manager.received()] == ["READY=1"]
    assert "NotifyAccess=all" in wrapper.log.read_text()


def test_command_in_another_network_namespace_notifies(sandbox, manager):
    wait_ready(manager, run(sandbox, manager, STAYS, inner=["unshare", "--net"]))


def test_chroot_reaches_the_relay_of_an_abstract_manager(sandbox, manager):
    manager = Manager(sandbox, "@manager")

    wait_ready(manager, run(sandbox, manager, rf"os.chroot('/tmp'); address = '\0' + address[1:]; {STAYS}"))


def test_chroot_with_the_managers_directory_reaches_the_relay(sandbox, manager):
    sandbox.run("mount", "--mkdir", "--bind", "/run/systemd", "/tmp/run/systemd")

    wait_ready(manager, run(sandbox, manager, f"os.chroot('/tmp'); {STAYS}"))


def test_chroot_with_only_the_managers_socket_follows_the_manual(sandbox, manager):
    mounted = Path(f"/tmp{SYSTEMD_SOCKET}")
    mounted.parent.mkdir(parents=True)
    mounted.touch()
    sandbox.run("mount", "--bind", SYSTEMD_SOCKET, mounted)
    (bypass,) = re.findall(r"`(env [^`]+)`", PAGE.text)

    wrapper = run(sandbox, manager, "os.chroot('/tmp'); notify('READY=1')", inner=bypass.split())

    assert wrapper.wait(PATIENCE_S) == 0
    assert [notification.line for notification in manager.received()] == ["READY=1"]


def test_deleted_socket_returns_and_an_old_connection_survives(sandbox, manager):
    script = f"""
old = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
old.connect(address)
drop_privileges()
{STAYS}
old.send(b"STATUS=old")
notify("STATUS=new")
"""
    wrapper = run(sandbox, manager, script)
    path = wait_ready(manager, wrapper)

    for _ in range(2):
        path.unlink()
        poll("the socket returns", lambda: path.exists() and is_bound(path))

    assert wrapper.stop(signal.SIGUSR1) == 0
    assert sorted(manager.accepted(wrapper.pid)) == ["READY=1", "STATUS=new", "STATUS=old"]
    assert not path.exists()


def is_bound(path):
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as client:
        return client.connect_ex(str(path)) == 0


def test_next_command_removes_the_socket_of_a_killed_one_and_no_other(sandbox, manager):
    live, killed = (run(sandbox, manager, STAYS, name=name) for name in ("live", "killed"))
    live_path, killed_path = wait_ready(manager, live), wait_ready(manager, killed)
    killed.stop(signal.SIGKILL)
    assert killed_path.exists()

    next_path = wait_ready(manager, run(sandbox, manager, STAYS))

    poll_equal("sockets", lambda: set(live_path.parent.iterdir()), {Path(SYSTEMD_SOCKET), live_path, next_path})


def test_last_messages_arrive_before_the_exit(sandbox, manager):
    script = "drop_privileges()\nfor number in range(200): notify(f'STATUS={number}')\nos._exit(0)"
    wrapper = run(sandbox, manager, script)

    assert wrapper.wait(PATIENCE_S) == 0
    assert manager.accepted(wrapper.pid) == [f"STATUS={number}" for number in range(200)]


def test_manager_that_never_reads_does_not_prevent_the_exit(sandbox, manager):
    script = "client.settimeout(0.5)\ntry:\n    while True: notify('WATCHDOG=1')\nexcept OSError: sys.exit(7)"

    assert run(sandbox, manager, script).wait(PATIENCE_S) == 7
    assert list(Path(SYSTEMD_SOCKET).parent.iterdir()) == [Path(SYSTEMD_SOCKET)]


def test_descriptors_arrive_but_no_claim_to_be_the_main_process(sandbox, manager):
    script = r"""
client.connect(address)
for text in b"FDSTORE=1", b"MAINPIDFD=1\nSTATUS=up":
    socket.send_fds(client, [text], [os.open("/dev/zero", os.O_RDONLY)])
notify("STATUS=" + "too long" * 600)
"""
    assert run(sandbox, manager, script).wait(PATIENCE_S) == 0

    assert [(got.line, got.files) for got in manager.received()] == [("FDSTORE=1", ("/dev/zero",)), ("STATUS=up", ())]


def test_child_cannot_announce_that_the_unit_stops(sandbox, manager):
    script = r"""
if os.fork() == 0: notify("STOPPING=1\nSTATUS=child"); os._exit(0)
os.wait()
notify("STOPPING=1")
"""
    wrapper = run(sandbox, manager, script)

    assert wrapper.wait(PATIENCE_S) == 0
    assert manager.accepted(wrapper.pid) == ["STATUS=child", "STOPPING=1"]


def test_unrelated_user_cannot_notify(sandbox, manager):
    wrapper = run(sandbox, manager, STAYS)
    path = wait_ready(manager, wrapper)
    manager.reset()

    script = PRELUDE + r"notify('READY=1\nFDSTORE=1')"
    sandbox.run(*as_user("nobody"), PYTHON, "-c", script, env={"NOTIFY_SOCKET": str(path)})

    assert wrapper.stop(signal.SIGUSR1) == 0
    assert manager.received() == []


def test_descendant_of_another_user_can_report_that_it_is_ready(sandbox, manager):
    wrapper = run(sandbox, manager, "if os.fork() == 0: drop_privileges(); notify('READY=1\\nSTATUS=up')\npause()")

    poll("READY=1 counts", lambda: manager.accepted(wrapper.pid) == ["READY=1", "STATUS=up"])


@pytest.mark.parametrize("can_name_sender", [True, False])
def test_manager_judges_a_descendant_of_another_user(sandbox, manager, can_name_sender):
    script = "if os.fork() == 0: drop_privileges(); print(os.getpid(), flush=True); notify('FDSTORE=1')\npause()"
    outer = [] if can_name_sender else ["setpriv", "--bounding-set=-sys_admin"]
    wrapper = run(sandbox, manager, script, outer=outer)

    (notification,) = poll("the message arrives", manager.received)

    descendant = int(wrapper.log.read_text().splitlines()[-1])
    assert notification.sender == (descendant if can_name_sender else wrapper.pid)
