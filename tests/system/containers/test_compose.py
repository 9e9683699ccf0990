"""docs/examples/compose.yaml, exactly as written. The applications are scripts around Consul's own CLI."""

import json
import shutil
from functools import partial

import pytest

from system.harness import ROOT, Page, poll, programs

from .engines import BASE, COMMAND_TIMEOUT_S, ENVIRONMENT

EXAMPLE = ROOT / "docs/examples/compose.yaml"
# `web` registers with a check that the agent must reach. `storefront` looks it up and saves its page.
APPLICATIONS = {
    "web": """
        echo 'page of web' >/tmp/index.html
        address=$(hostname -i)
        cat >/tmp/web.hcl <<END
        service {
            name = "web"
            address = "$address"
            port = 80
            check { http = "http://$address/", interval = "1s" }
        }\nEND
        until consul services register /tmp/web.hcl; do sleep 1; done
        exec busybox httpd -f -h /tmp
    """,
    "storefront": r"""
        while sleep 1; do
            found=$(consul watch -type service -service web -passingonly true)
            address=$(echo "$found" | sed -n '/"Service": {/,$ s/.*"Address": "\(.*\)".*/\1/p' | head -n 1)
            [ -z "$address" ] || busybox wget -q -O - "http://$address/"
        done
    """,
}

# Each attempt starts processes.
poll_slowly = partial(poll, patience_s=120, interval_s=0.5)


@pytest.fixture(scope="module")
def compose(module_sandbox, docker, image):
    """Runs a Compose command in the project, which is up."""
    # Version 2 still supports the API of Debian 12's Docker.
    program = programs.conda("docker-compose=2.40.1") / "bin/docker-compose"
    context = module_sandbox.home / "application"
    context.mkdir()
    shutil.copy(programs.conda("consul=1.7.3") / "bin/consul", context)
    shutil.copy(shutil.which("busybox"), context)
    for name, script in APPLICATIONS.items():
        (context / "main").write_text(script)
        (context / "Dockerfile").write_text(
            f'FROM {BASE}\nCOPY consul busybox main /usr/bin/\nCMD ["sh", "/usr/bin/main"]\n'
        )
        docker("build", f"--tag=example.org/shop/{name}:1", context)

    project = module_sandbox.home / "shop"
    (project / "consul.d").mkdir(parents=True)
    shutil.copy(EXAMPLE, project)
    (definition,) = Page.read("docs/consul/tools.md").section("Replace Consul").blocks("hcl")
    (project / "consul.d/pages.hcl").write_text(definition)

    def attempt(*words):
        command = [program, "--project-name=shop", f"--file={project / EXAMPLE.name}", *words]
        return module_sandbox.attempt(*command, env=ENVIRONMENT, timeout_s=COMMAND_TIMEOUT_S)

    started = attempt("up", "--detach", "--pull=never")
    assert started.returncode == 0, started.stderr
    poll_slowly("the agent responds", lambda: attempt("exec", "-T", "consul", "shoal", "info").returncode == 0)
    yield attempt
    print(attempt("logs", "--tail=20").stdout)
    attempt("down", "--volumes", "--timeout=0")


def test_applications_register_and_look_up_without_a_token(compose):
    poll_slowly("storefront reaches web", lambda: "page of web" in compose("logs", "storefront").stdout)


def test_mounted_definition_is_registered_and_passes_its_check(compose):
    lookup = ("exec", "-T", "consul", "shoal", "resolve", "pages")
    poll_slowly("pages resolves", lambda: compose(*lookup).stdout == "web:80\n")


@pytest.mark.parametrize("command", ["leave", "reload", "maint -enable", "event -name deploy"])
def test_applications_cannot_administer(compose, command):
    done = compose("exec", "-T", "web", "consul", *command.split())
    assert done.returncode != 0 and "403" in done.stdout + done.stderr, done


def test_operator_administers_on_the_socket(compose):
    assert compose("exec", "-T", "consul", "shoal", "reload").returncode == 0
    status = json.loads(compose("exec", "-T", "consul", "shoal", "status", "--format=json").stdout)
    assert status["cluster"] == "dc1"
