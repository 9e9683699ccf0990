"""Which agent docs/examples/shoal.go and the manual's curl examples use, and how the Go file holds its instance.

The sandbox has its own /run, so the system's socket is the test's. test_modules.py describes caller.go.
"""

import os
import select
import shutil
import signal
import subprocess
import time
from functools import partial
from pathlib import Path

import pytest

from system.harness import PATIENCE_S, ROOT, Page, poll_equal, programs
from system.harness.agents import endpoints
from system.harness.api import Api, UnixConnection

from .users import ORDINARY_UID

pytestmark = pytest.mark.release

SYSTEM = Path("/run/shoal")
OWN = Path(f"/run/tmp/shoal-{ORDINARY_UID}")
STRANGER_UID = ORDINARY_UID + 1
# The addresses of `payment`, which tell the two agents apart.
FROM_SYSTEM, FROM_OWN = "127.0.0.1:80", "127.0.0.2:80"
CART = [("127.0.0.1", 8080)]


@pytest.fixture(scope="module")
def program(tmp_path_factory):
    programs.debian("go:golang-go", "curl")
    module = tmp_path_factory.mktemp("go")
    (module / "shoal").mkdir()
    shutil.copy(ROOT / "docs/examples/shoal.go", module / "shoal")
    shutil.copy(Path(__file__).parent / "caller.go", module)
    (module / "go.mod").write_text("module example.com/cart\n\ngo 1.19\n")
    subprocess.run(["go", "build", "-buildvcs=false"], cwd=module, check=True)
    return (module / "cart").read_bytes()


class GoCaller:
    def __init__(self, machine, env):
        pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
        variables = {"PATH": os.environ["PATH"], **machine.environment, **env}
        self.process = subprocess.Popen(machine.wrap("/run/bin/cart"), env=variables, text=True, bufsize=1, **pipes)
        self.is_ready = self._read() == "ready"

    def _read(self):
        assert select.select([self.process.stdout], [], [], PATIENCE_S)[0], "the caller hangs"
        return self.process.stdout.readline().strip()

    def address(self):
        print("address", file=self.process.stdin)
        return self._read()

    def finish(self):
        """Returns the log."""
        return self.process.communicate("", PATIENCE_S)[1]


@pytest.fixture
def start(program, sandbox, user):
    (sandbox.bin / "cart").write_bytes(program)
    (sandbox.bin / "cart").chmod(0o755)

    def start(machine=user, **env):
        caller = GoCaller(machine, env)
        sandbox.cleanup.enter_context(caller.process)
        sandbox.cleanup.callback(caller.process.kill)
        return caller

    return start


class DefaultAgent(Api):
    def __init__(self, process, socket):
        super().__init__(str(socket), partial(UnixConnection, socket))
        self.process, self.socket = process, socket

    def instances(self, service):
        return endpoints(self.get(f"/v1/health/service/{service}?passing"))


def start_agent(machine, number, directory):
    """Passes no `--socket`, so that clients are compared with the agent's own rule. That must lead to `directory`."""
    flags = "--node", f"n{number}", "--bind", f"127.0.0.{number}", "--data-dir", machine.home / "data"
    process = machine.spawn("agent", "shoal", "agent", *flags)
    agent = DefaultAgent(process, directory / "agent.sock")
    process.wait_until("the agent responds", agent.responds)
    agent.put("/v1/agent/service/register", {"Name": "payment", "Port": 80})
    return agent


def start_system_agent(sandbox):
    agent = start_agent(sandbox, 1, SYSTEM)
    SYSTEM.chmod(0o755)
    agent.socket.chmod(0o666)
    return agent


def assert_all_use(expected, machine, start):
    assert start(machine).address() == expected
    lookup = Page.read("docs/lookups.md").section("The Unix socket").blocks("sh")[0]
    assert expected in machine.shell(lookup)
    registration = Page.read("docs/integrations/any-language.md").section("curl").blocks("sh")[0]
    assert expected.replace(":80", ":8080") in machine.shell(registration)


@pytest.mark.parametrize("has_runtime_directory", [False, True])
def test_users_own_agent_comes_before_the_systems(sandbox, user, start, has_runtime_directory):
    if has_runtime_directory:
        user.environment["XDG_RUNTIME_DIR"] = sandbox.environment["XDG_RUNTIME_DIR"] = str(user.home)
    system = start_system_agent(sandbox)
    own = start_agent(user, 2, user.home / "shoal" if has_runtime_directory else OWN)

    assert_all_use(FROM_OWN, user, start)
    assert own.instances("cart")
    assert not system.instances("cart")
    assert_all_use(FROM_SYSTEM, sandbox, start)
    user.environment["SHOAL_SOCKET"] = str(system.socket)
    assert_all_use(FROM_SYSTEM, user, start)


def test_user_without_an_agent_uses_the_systems(sandbox, user, start):
    system = start_system_agent(sandbox)
    assert_all_use(FROM_SYSTEM, user, start)
    assert "cart-8080" in system.get("/v1/agent/services")


@pytest.mark.parametrize("foreign", ["directory", "socket", "link"])
def test_path_of_another_user_is_not_trusted(sandbox, user, start, foreign):
    start_system_agent(sandbox)
    own = start_agent(user, 2, OWN)
    own.socket.chmod(0o666)
    OWN.chmod(0o755)
    if foreign == "link":
        OWN.symlink_to(OWN.rename(OWN.with_name("moved")))
    os.lchown(own.socket if foreign == "socket" else OWN, STRANGER_UID, -1)
    assert_all_use(FROM_SYSTEM, user, start)


def test_caller_keeps_to_the_users_agent(sandbox, user, start):
    system, own = start_system_agent(sandbox), start_agent(user, 2, OWN)
    caller = start()
    own.process.stop()
    assert not own.socket.exists()
    assert "is missing" in caller.finish()
    assert "cart" not in str(system.get("/v1/shoal/history"))


def test_caller_keeps_to_the_systems_agent(sandbox, user, start):
    system = start_system_agent(sandbox)
    caller = start()
    own = start_agent(user, 2, OWN)
    system.process.stop(signal.SIGKILL)
    shutil.rmtree(sandbox.home / "data")
    system = start_system_agent(sandbox)
    poll_equal("the instances", lambda: system.instances("cart"), CART)
    assert caller.address() == FROM_SYSTEM
    assert not own.instances("cart")


def test_follow_starts_without_an_agent_and_warns_once(user, start):
    caller = start(ONLY_FOLLOW="1")
    assert caller.address().startswith("error: no instance of payment")
    start_agent(user, 2, OWN)
    poll_equal("the result", caller.address, FROM_OWN)
    (warning,) = caller.finish().splitlines()
    assert "no instances until the agent responds" in warning


def test_follow_fails_without_permission(sandbox, start):
    start_system_agent(sandbox).socket.chmod(0o660)
    caller = start(ONLY_FOLLOW="1")
    assert not caller.is_ready
    assert "permission denied" in caller.finish()


def test_processes_on_one_port_share_the_instance(sandbox, start):
    agent = start_system_agent(sandbox)
    first, second, third = start(), start(), start()
    for leaving in third, first:
        leaving.process.terminate()
        while leaving.process.poll() is None:
            assert agent.instances("cart") == CART
    assert "cart-8080" in agent.get("/v1/agent/services")
    assert second.finish() == ""
    assert "cart-8080" not in agent.get("/v1/agent/services")


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
def test_instance_leaves_lookups_a_second_before_the_program_stops(sandbox, start, number):
    agent = start_system_agent(sandbox)
    process = start().process
    signalled = time.monotonic()
    process.send_signal(number)
    poll_equal("the instances", lambda: agent.instances("cart"), [])
    assert [holder["Phase"] for holder in agent.get("/v1/shoal/holders")[0]["Holders"]] == ["draining"]
    assert process.wait(PATIENCE_S) == 0
    assert time.monotonic() - signalled >= 1
    assert agent.get("/v1/shoal/holders") == []


def test_operators_drain_survives_a_restart(sandbox, start):
    agent = start_system_agent(sandbox)
    first = start()
    agent.put("/v1/agent/service/maintenance/cart-8080?enable=true")
    first.finish()
    second = start()
    assert agent.instances("cart") == []
    agent.put("/v1/agent/service/maintenance/cart-8080?enable=false")
    poll_equal("the instances", lambda: agent.instances("cart"), CART)
    assert "cart-8080 is in maintenance" in second.finish()


def test_process_holds_an_instance_that_was_registered_for_it(sandbox, start):
    agent = start_system_agent(sandbox)
    agent.put("/v1/agent/service/register", {"ID": "cart-8080", "Name": "cart", "Port": 8080})
    start()
    assert agent.instances("cart") == CART


def test_deregistered_instance_stays_out(sandbox, start):
    agent = start_system_agent(sandbox)
    caller = start()
    sandbox.run("shoal", "deregister", "cart-8080")
    assert select.select([caller.process.stderr], [], [], PATIENCE_S)[0], "the caller does not warn"
    assert "will not be registered again" in caller.process.stderr.readline()
    assert agent.instances("cart") == []
    assert caller.finish() == ""
