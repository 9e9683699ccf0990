"""examples/shop, as an ordinary user develops, tests and explores it by docs/testing.md."""

import json
import shutil
import signal
from pathlib import Path

import pytest

from system.harness import ROOT, Page, programs

from .users import PYTEST

SHOP = ROOT / "examples/shop"
NODE_TEST = ("node", "--test", "--test-reporter=spec")


@pytest.fixture
def developer(user):
    """The ordinary user, with a copy of the shop as their home directory."""
    shutil.copytree(SHOP, user.home, dirs_exist_ok=True, copy_function=shutil.copy)
    user.home.chmod(0o755)
    return user


def install_node(user):
    programs.node_client(user.home)
    user.environment["PATH"] += f":{Path(shutil.which('node')).parent}"


def test_guide_shows_the_files_of_the_shop():
    guide = Page.read("docs/testing.md")
    assert guide.blocks("toml") == [(SHOP / "sandbox.toml").read_text()]
    for language, name in ("py", "test_shop.py"), ("js", "shop.test.mjs"):
        for paragraph in guide.section("Test it").blocks(language)[0].split("\n\n"):
            assert paragraph.strip() in (SHOP / "tests" / name).read_text()


def test_commands_of_the_guide_fail_over_in_the_development_environment(developer):
    start, second_terminal = Page.read("docs/testing.md").section("Develop").blocks("sh")
    running = developer.spawn("shop", *start.splitlines()[-1].split())
    running.wait_until("the shop has started", lambda: "127.0.0.1:8080" in running.log.read_text())

    assert "42 in stock on b" in developer.run("sh", "-ec", second_terminal)

    assert "127.0.0.1:8501" in running.log.read_text()
    assert running.stop(signal.SIGINT) == 0


def test_script_of_the_guide_passes(developer):
    (script,) = Page.read("docs/testing.md").section("Shell scripts", level=3).blocks("sh")
    assert json.loads(developer.run("sh", "-ec", script, timeout_s=120))["failures"] == []


def test_python_tests_pass(developer):
    done = developer.attempt(*PYTEST, timeout_s=300)
    assert "3 passed" in done.stdout, done.stdout + done.stderr


def test_node_tests_pass(developer):
    install_node(developer)
    done = developer.attempt(*NODE_TEST, timeout_s=300)
    assert "pass 3" in done.stdout, done.stdout + done.stderr


@pytest.mark.parametrize("command", [(*PYTEST, "-k", "cut_link"), (*NODE_TEST, "--test-name-pattern=cut link")])
def test_shop_without_the_proxy_fails_and_the_report_shows_the_cut_and_the_logs(developer, command):
    install_node(developer)
    file = developer.home / "sandbox.toml"
    file.write_text(file.read_text().replace("stock.virtual.consul", "a:9000"))

    done = developer.attempt(*command, timeout_s=300)

    assert done.returncode == 1, done.stdout + done.stderr
    for expected in "Shoal timeline", "cut off from a", "web | ", '"GET / HTTP/1.1" 502':
        assert expected in done.stdout, done.stdout + done.stderr


@pytest.mark.release
def test_no_single_fault_takes_the_shop_down(developer):
    # The default of five sandboxes for each core would starve the tests that run alongside this one.
    done = developer.attempt("shoal", "sandbox", "explore", "sandbox.toml", "--format=json", "--jobs=3", timeout_s=900)

    assert done.returncode == 0, done.stdout + done.stderr
    faults = {row["fault"].split()[0] for row in json.loads(done.stdout)["faults"]}
    assert {"power-off", "hang", "partition", "cut"} <= faults
