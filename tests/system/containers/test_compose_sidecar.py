"""docs/examples/compose-sidecar.yaml, exactly as written. The applications are scripts around Shoal's CLI."""

import shutil
from functools import partial

import pytest

from system.harness import ROOT, Page, poll, programs

from .engines import BASE, COMMAND_TIMEOUT_S, ENVIRONMENT

pytestmark = pytest.mark.release

EXAMPLE = ROOT / "docs/examples/compose-sidecar.yaml"
SERVE = """#!/bin/sh
echo 'page of web' >/tmp/index.html
exec busybox httpd -f -p 8080 -h /tmp
"""
# As process 1, `sleep` would ignore SIGTERM.
DOCKERFILE = f"""
FROM {BASE}
COPY --from=shoal /usr/bin/shoal /usr/bin/
COPY busybox serve /usr/bin/
STOPSIGNAL SIGKILL
CMD ["sleep", "infinity"]
"""
CALL_WEB = 'address=$(shoal resolve web) && busybox wget -q -O - "http://$address/"'

# Each attempt starts processes.
poll_slowly = partial(poll, patience_s=120, interval_s=0.5)


@pytest.fixture(scope="module")
def compose(module_sandbox, docker, image):
    """Runs a Compose command in the project, which the guide's commands have started."""
    # Version 2 still supports the API of Debian 12's Docker.
    program = programs.conda("docker-compose=2.40.1") / "bin/docker-compose"
    plugins = module_sandbox.home / ".docker/cli-plugins"
    plugins.mkdir(parents=True)
    (plugins / "docker-compose").symlink_to(program)
    environment = ENVIRONMENT | {"DOCKER_CONFIG": str(plugins.parent)}

    context = module_sandbox.home / "application"
    context.mkdir()
    shutil.copy(shutil.which("busybox"), context)
    (context / "serve").write_text(SERVE)
    (context / "serve").chmod(0o755)
    (context / "Dockerfile").write_text(DOCKERFILE)
    docker("build", "--tag=example.org/shop/storefront:1", context)
    (context / "Dockerfile").write_text("FROM example.org/shop/storefront:1\nSTOPSIGNAL SIGTERM\n")
    docker("build", "--tag=example.org/shop/web:1", context)

    project = module_sandbox.home / "shop"
    project.mkdir()
    shutil.copy(EXAMPLE, project)

    def in_project(*words):
        return module_sandbox.attempt("env", f"--chdir={project}", *words, env=environment, timeout_s=COMMAND_TIMEOUT_S)

    attempt = partial(in_project, program, f"--file={EXAMPLE.name}")
    _build, start = Page.read("docs/integrations/containers.md").section("Run an agent as a sidecar").blocks("sh")
    started = in_project("sh", "-ec", start)
    assert started.returncode == 0, started.stderr + attempt("logs").stdout
    yield attempt
    print(attempt("logs", "--tail=20").stdout)
    attempt("down", "--volumes", "--timeout=0")


def succeed(compose, *words):
    done = compose(*words)
    assert done.returncode == 0, done
    return done.stdout.strip()


def wait_until_storefront_reaches_web(compose):
    call = ("exec", "-T", "storefront", "sh", "-c", CALL_WEB)
    poll_slowly("storefront reaches web", lambda: compose(*call).stdout == "page of web\n")


def wait_until_web_is_excluded(compose):
    lookup = ("exec", "-T", "storefront", "shoal", "resolve", "web")
    poll_slowly("lookups exclude web", lambda: not compose(*lookup).stdout)


def start_time(compose, docker, service):
    return docker("inspect", "--format={{.State.StartedAt}}", succeed(compose, "ps", "--quiet", service))


def test_application_reaches_another_as_an_ordinary_user(compose):
    wait_until_storefront_reaches_web(compose)
    assert succeed(compose, "exec", "-T", "storefront", "id", "-u") == "1000"


def test_socket_is_closed_to_users_outside_the_group(compose):
    stranger = ("setpriv", "--reuid=1000", "--regid=1000", "--clear-groups")
    done = compose("exec", "-T", "--user=0", "web", *stranger, "shoal", "info")
    assert done.returncode != 0 and "permission" in done.stderr.lower(), done


@pytest.mark.parametrize(("service", "other"), [("web", "web-agent"), ("web-agent", "web")])
@pytest.mark.parametrize("recreate", ["--no-recreate", "--force-recreate"])
def test_either_container_returns_while_the_other_keeps_running(compose, docker, service, other, recreate):
    wait_until_storefront_reaches_web(compose)
    other_started = start_time(compose, docker, other)

    succeed(compose, "stop", service)
    wait_until_web_is_excluded(compose)
    succeed(compose, "up", "--detach", "--no-deps", recreate, service)

    wait_until_storefront_reaches_web(compose)
    assert start_time(compose, docker, other) == other_started


def test_caller_finds_the_socket_of_an_agent_that_was_killed(compose):
    succeed(compose, "kill", "storefront-agent")
    succeed(compose, "start", "storefront-agent")
    wait_until_storefront_reaches_web(compose)


def test_application_can_start_before_its_agent(compose, docker):
    container = succeed(compose, "ps", "--quiet", "web")
    succeed(compose, "stop", "web", "web-agent")
    wait_until_web_is_excluded(compose)

    # After a reboot, Docker starts containers without regard to `depends_on`.
    docker("start", container)
    page = ("exec", "-T", "web", "busybox", "wget", "-q", "-O", "-", "http://127.0.0.1:8080/")
    poll_slowly("web serves without its agent", lambda: compose(*page).returncode == 0)
    succeed(compose, "start", "web-agent")

    wait_until_storefront_reaches_web(compose)


def test_project_survives_down_and_up(compose):
    succeed(compose, "down")
    succeed(compose, "up", "--detach")
    wait_until_storefront_reaches_web(compose)


def test_project_survives_a_restart_of_all_containers(compose):
    succeed(compose, "restart")
    wait_until_storefront_reaches_web(compose)


def test_project_survives_a_restart_of_docker(compose, docker):
    docker.process.stop()
    docker.start()
    wait_until_storefront_reaches_web(compose)
