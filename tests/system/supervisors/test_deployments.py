"""Deployments and log rotations under systemd and supervisord."""

import time

import pytest

from system.harness import poll, poll_equal

from .load import Load, instances, request
from .recipes import BLUE, GREEN, Supervisord, Systemd, WebHost
from .servers import GUNICORN, HOME, HUNG_S, LONG_S, NGINX, body

pytestmark = pytest.mark.release

each_server = pytest.mark.parametrize("server", [GUNICORN, NGINX], ids=lambda server: server.name)
SOCKET_UNIT = "[Socket]\nListenStream=127.0.0.1:%i\n"


def rotate_log(supervisor, port):
    """Renames the log as logrotate does, and waits until all of the server's processes have reopened it."""
    host, pid = supervisor.host, supervisor.pid(port)
    log = f"{HOME}/access-{port}.log"
    host.run("mv", log, f"{log}.1")
    supervisor.send_usr1(port)
    poll("requests reach the new log", lambda: host.succeeds(f"test -s {log}"), interval_s=0.1)
    descriptors = " ".join(f"/proc/{process}/fd" for process in host.processes())
    # A listing fails if a connection closes meanwhile, and only a complete one proves anything.
    is_closed = f'open=$(find {descriptors} -lname {log}.1) && test -z "$open"'
    poll("the old log is closed", lambda: host.succeeds(is_closed), interval_s=0.1)
    assert supervisor.pid(port) == pid, "the server was restarted"


def deploy_and_rotate(supervisor, rounds):
    """Alternates between both ports under load, and finally stops the server."""
    host = supervisor.host
    old, new = BLUE, GREEN
    with Load(host, host.agent) as load:
        for _ in range(rounds):
            supervisor.deploy(old, new)
            assert instances(host.agent) == [("127.0.0.1", new)]
            assert host.process_roots() == {supervisor.pid(new)}
            rotate_log(supervisor, new)
            old, new = new, old
    load.assert_no_failure()

    supervisor.stop(old)
    assert host.processes() == {}
    assert host.agent.get("/v1/agent/services") == {}
    assert supervisor.kills() == []


@each_server
@pytest.mark.parametrize("kind", [Systemd, Supervisord], ids=["systemd", "supervisord"])
def test_deployments_and_log_rotations_fail_no_request_and_leave_no_process(network, shoal, setting, kind, server):
    supervisor = kind(WebHost(network, shoal, server))
    supervisor.install()

    deploy_and_rotate(supervisor, setting("rounds", 10))


def test_unit_without_the_flag_drains_while_the_next_version_serves(network, shoal):
    host = WebHost(network, shoal, GUNICORN)
    systemd = Systemd(host)
    systemd.write_unit()
    host.shell("sed -i -E 's/ --drain [0-9]+s//' /etc/systemd/system/web@.service")
    host.shell(f"systemctl start web@{BLUE} web@{GREEN}")
    poll_equal("instances", lambda: len(instances(host.agent)), 2)
    began = time.monotonic()

    host.shell(f"systemctl stop --no-block web@{BLUE}")

    host.wait_for_only(GREEN)
    poll("the old version closes its port", lambda: not host.run("ss", "-Hltn", f"sport = {BLUE}"))
    assert time.monotonic() - began >= 3


def test_gunicorn_notifies_systemd_of_its_readiness(network, shoal):
    systemd = Systemd(WebHost(network, shoal, GUNICORN))
    systemd.install("Type=notify\n")

    assert systemd.show(BLUE, "StatusText") == "Gunicorn arbiter booted"
    deploy_and_rotate(systemd, 2)


def test_gunicorn_notifies_systemd_from_a_read_only_file_system(network, shoal):
    systemd = Systemd(WebHost(network, shoal, GUNICORN))
    hardening = f"ProtectSystem=strict\nPrivateDevices=yes\nReadWritePaths={HOME}\nEnvironment=TMPDIR={HOME}\n"
    systemd.install(f"Type=notify\n{hardening}")

    assert systemd.show(BLUE, "StatusText") == "Gunicorn arbiter booted"
    assert systemd.host.shell("ls /dev/shm").startswith("shoal-notify-")
    systemd.stop(BLUE)
    assert systemd.host.shell("ls /dev/shm") == ""


def test_gunicorn_serves_the_socket_of_a_socket_unit(network, shoal):
    host = WebHost(network, shoal, GUNICORN)
    systemd = Systemd(host)
    systemd.write_unit()
    host.write("/etc/systemd/system/web@.socket", SOCKET_UNIT)
    host.shell(f"systemctl start web@{BLUE}.socket web@{GREEN}.socket")
    assert host.processes() == {}

    # systemd has the port, so gunicorn can respond only on the socket that it inherits.
    request(host, BLUE)

    host.wait_for_only(BLUE)
    deploy_and_rotate(systemd, 2)


@each_server
@pytest.mark.parametrize("seconds", [LONG_S, HUNG_S], ids=["long", "hung"])
def test_server_releases_its_port_when_supervisord_times_out(network, shoal, server, seconds):
    host = WebHost(network, shoal, server)
    supervisord = Supervisord(host)
    supervisord.install(drain_s=10, has_default_timeout=True)
    # Without a request in flight, the server could exit just before the SIGKILL.
    with host.api(BLUE).open(f"/{seconds}") as response:
        assert response.length == len(body(seconds))

        supervisord.stop(BLUE)

        killed_at = time.monotonic()
        assert "SIGKILL" in supervisord.kills()[0]
        poll_equal("listeners", lambda: host.run("ss", "-Hltn", f"sport = {BLUE}"), "")
        print(f"the port is free {time.monotonic() - killed_at:.1f} s after the SIGKILL")
    poll_equal("processes", host.processes, {})
    assert instances(host.agent) == []
    host.shell(f"supervisorctl start web-{BLUE}")
    host.wait_for_only(BLUE)
    request(host, BLUE)
