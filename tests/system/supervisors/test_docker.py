"""The page's recipe for Docker, with `shoal run` as the container's first process."""

import shutil
from pathlib import Path

import pytest

from system.containers.engines import COMMAND_TIMEOUT_S, ENVIRONMENT, Docker
from system.harness import Agent, poll_equal

from .load import Load
from .recipes import BLUE, GREEN, PAGE, debian_image
from .servers import GUNICORN, NGINX

pytestmark = pytest.mark.release

(RECIPE,) = PAGE.section("Docker", level=3).blocks("sh")


@pytest.fixture
def docker(sandbox):
    daemon = Docker(sandbox)
    yield daemon
    daemon.remove_all()


def build_image(docker, shoal, server, stop_signal):
    sandbox = docker.sandbox
    root = sandbox.home / "image"
    sandbox.run("mount", "--mkdir", "--bind", debian_image(), root)
    sandbox.overlay(str(root))
    shutil.copy(shoal, root / "usr/bin/shoal")
    server.install(root)
    sandbox.run("sh", "-c", f"tar -C {root} -c . | docker import - base", env=ENVIRONMENT, timeout_s=COMMAND_TIMEOUT_S)
    context = sandbox.home / "context"
    context.mkdir()
    (context / "Dockerfile").write_text(f"FROM base\nENV PATH=/usr/bin\nSTOPSIGNAL {stop_signal}\n")
    docker("build", "--tag=web", context)


# The official image of nginx has this stop signal.
@pytest.mark.parametrize(("server", "stop_signal"), [(GUNICORN, "TERM"), (NGINX, "QUIT")], ids=["gunicorn", "nginx"])
def test_docker_stop_drains_and_fails_no_request(sandbox, shoal, docker, server, stop_signal):
    build_image(docker, shoal, server, stop_signal)
    agent = Agent(sandbox, name="shoal").start()
    Path("/run/shoal").symlink_to(agent.home)
    blue = server.substitute(RECIPE).replace("IMAGE", "web")
    green = blue.replace("--name web", "--name green").replace(str(BLUE), str(GREEN))
    sandbox.run("sh", "-ec", blue, env=ENVIRONMENT)
    poll_equal("instances", lambda: agent.instances("web"), [("127.0.0.1", BLUE)])

    with Load(sandbox, agent) as load:
        sandbox.run("sh", "-ec", green, env=ENVIRONMENT)
        agent.cli("wait", "web", "--port", str(GREEN))
        docker("stop", "web")

    load.assert_no_failure()
    assert docker("inspect", "--format={{.State.ExitCode}}", "web") == "0"
    assert [service["Port"] for service in agent.get("/v1/agent/services").values()] == [GREEN]
