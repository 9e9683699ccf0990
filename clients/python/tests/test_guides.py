"""Runs the programs of the manual's guides. Each begins with a comment that names its file."""

from __future__ import annotations

import os
import re
import shutil
import signal
import subprocess
import sys
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path

import pytest
from conftest import read_line, until

from shoal.sandbox import Host, Sandbox

DOCS = Path(__file__).parents[3] / "docs"


@pytest.fixture(autouse=True)
def examples(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, pytestconfig: pytest.Config) -> None:
    names = ("reference/sandbox.md", "lookups.md", "integrations/any-language.md")
    pages = "".join((DOCS / name).read_text() for name in names)
    for name, text in re.findall(r"^```\w+\n(?:#|//) (\S+)\n(.*?)^```$", pages, re.DOTALL | re.MULTILINE):
        (tmp_path / name).write_text(text)
    binary = Path(shutil.which(pytestconfig.getoption("shoal_binary")) or "")
    monkeypatch.setenv("PATH", str(binary.parent.absolute()), prepend=os.pathsep)
    monkeypatch.setenv("GOCACHE", str(tmp_path / "cache"))
    monkeypatch.chdir(tmp_path)


def test_failover_test_passes() -> None:
    assert subprocess.run([sys.executable, "-m", "pytest"], check=False, timeout=120).returncode == 0


def test_python_program_registers_and_follows_across_a_restart(shoal_sandbox: Sandbox) -> None:
    here, there, _ = shoal_sandbox.hosts
    cart = here.run("python", "cart.py", stdout=subprocess.PIPE, text=True)
    assert read_line(cart) == "[]\n"
    assert there.wait_for("cart") == [(here.ip, 8080)]
    here.restart_agent()

    with there.client.register("payment", port=9):
        assert f"{there.ip}:9" in next(line for line in iter(lambda: read_line(cart), None) if line != "[]\n")

    # Only a heartbeat makes it pass again.
    assert here.run("shoal", "heartbeat", "cart", "--status", "critical").wait() == 0
    here.wait_for("cart")

    cart.terminate()
    assert cart.wait() == 128 + signal.SIGTERM
    assert here.client.instances("cart") == []


def start_payment(working: Host, refusing: Host) -> None:
    """Register two instances, of which lookups cannot know that one refuses connections."""
    Path("price").write_text("42")
    server = ["python", "-m", "http.server", "--bind", working.ip, "9000"]
    working.run("shoal", "run", "payment", "--port", "9000", "--", *server)
    assert refusing.run("shoal", "register", "payment", "--port", "9000").wait() == 0


def get(host: Host) -> bytes:
    with closing(HTTPConnection(host.ip, 8080, timeout=30)) as connection:
        connection.request("GET", "/")
        return connection.getresponse().read()


def test_python_program_calls_a_working_instance(shoal_sandbox: Sandbox) -> None:
    here, working, refusing = shoal_sandbox.hosts
    start_payment(working, refusing)
    here.wait_for("payment", on=[working, refusing])
    assert here.run("python", "price.py", stdout=subprocess.PIPE, text=True).communicate()[0] == "42\n"


def test_go_server_calls_a_working_instance_and_deregisters(shoal_sandbox: Sandbox) -> None:
    Path("shoal").mkdir()
    shutil.copy(DOCS / "examples/shoal.go", "shoal")
    for step in "go mod init example.com/cart", "go vet", "go build":
        subprocess.run(step.split(), check=True)
    here, working, refusing = shoal_sandbox.hosts
    cart = here.run("./cart", env={"LISTEN_IP": here.ip})
    assert here.wait_for("cart") == [(here.ip, 8080)]
    here.restart_agent()

    start_payment(working, refusing)
    here.wait_for("payment", on=[working, refusing])
    until(lambda: get(here) == b"42")
    assert {get(here) for _ in range(20)} == {b"42"}

    cart.terminate()
    assert cart.wait() == 0
    assert here.client.resolve("cart") == []
