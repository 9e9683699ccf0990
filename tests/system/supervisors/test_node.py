"""The Node client under PM2 and `node:cluster`, in a worker thread, and in bundles."""

import json
import shutil
import signal
import subprocess
import threading
import time
from contextlib import contextmanager
from http.client import HTTPConnection, HTTPException
from pathlib import Path

import pytest

from system.harness import PATIENCE_S, Agent, poll, poll_equal, programs

pytestmark = pytest.mark.release

PORT = 8080
# A caller's list is this much older than the agent's.
LAG_S = 0.3


class Project:
    """An application with the package, on a host with an agent."""

    def __init__(self, sandbox):
        self.sandbox = sandbox
        self.agent = Agent.on_loopback(sandbox, "n1", 1).start()
        self.home = sandbox.home / "app"
        shutil.copytree(Path(__file__).parent / "node", self.home)
        programs.node_client(self.home)
        variables = {
            "SHOAL_SOCKET": self.agent.socket,
            "PM2_HOME": self.home / "pm2",
            "PM2_DISABLE_VERSION_CHECK": "true",
        }
        self.prefix = ["env", f"--chdir={self.home}", *(f"{name}={value}" for name, value in variables.items())]

    def run(self, *command):
        return self.sandbox.run(*self.prefix, *command)

    @contextmanager
    def running(self, *command):
        with subprocess.Popen([*self.prefix, *command]) as process:
            try:
                yield process
            finally:
                process.kill()

    def holders(self):
        """The process IDs that hold the only instance."""
        held = self.agent.get("/v1/shoal/holders")
        assert len(held) <= 1, held
        return {holder["PID"] for instance in held for holder in instance["Holders"]}

    def wait_for_holders(self, count):
        poll_equal("holders", lambda: len(self.holders()), count)
        return self.holders()

    @contextmanager
    def under_load(self):
        """Sends requests while recent lookups have returned the instance. Yields the lookups that were empty."""
        empty, failures, succeeded, done = [], [], [], threading.Event()

        def send():
            returned_at = 0
            while not done.wait(0.005):
                if self.agent.find("/v1/shoal/resolve/web"):
                    returned_at = time.monotonic()
                else:
                    empty.append(time.monotonic())
                if time.monotonic() < returned_at + LAG_S:
                    connection = HTTPConnection("127.0.0.1", PORT, timeout=PATIENCE_S)
                    try:
                        connection.request("POST", "/")
                        succeeded.append(connection.getresponse().read())
                    except (OSError, HTTPException) as error:
                        failures.append(error)
                    connection.close()

        thread = threading.Thread(target=send)
        thread.start()
        try:
            poll("a request succeeds", lambda: succeeded)
            yield empty
        finally:
            done.set()
            thread.join()
        assert failures == []


@pytest.fixture
def project(sandbox):
    return Project(sandbox)


def assert_orderly_stop(project, process):
    with project.under_load():
        process.terminate()
        assert process.wait(PATIENCE_S) == 0
    assert project.agent.get("/v1/agent/services") == {}


def test_workers_of_a_cluster_share_an_instance_until_the_last_one_stops(project):
    with project.running("node", "cluster.mjs") as primary:
        first, *others = project.wait_for_holders(3)

        with project.under_load() as empty:
            project.run("kill", str(first))
            assert project.wait_for_holders(2) == set(others)

        assert empty == []
        assert_orderly_stop(project, primary)


def test_workers_deregister_when_their_primary_is_killed(project):
    with project.running("node", "cluster.mjs") as primary:
        project.wait_for_holders(3)
        primary.send_signal(signal.SIGKILL)
        poll_equal("services", lambda: project.agent.get("/v1/agent/services"), {})


@pytest.mark.parametrize("flags", [[], ["--instances=2"]], ids=["fork", "cluster"])
def test_pm2_reloads_and_stops_without_a_failed_request(project, flags):
    pm2 = programs.npm("pm2@7.1.5") / ".bin/pm2"
    project.run(pm2, "start", "server.mjs", "--name=web", *flags)
    try:
        before = project.wait_for_holders(1 + len(flags))
        with project.under_load() as empty:
            project.run(pm2, "reload", "web")
            poll("new holders", lambda: len(now := project.holders()) == len(before) and not now & before)
        # In fork mode, the old process exits before the new one starts.
        assert bool(empty) == (not flags)

        with project.under_load():
            project.run(pm2, "stop", "web")

        assert project.agent.get("/v1/agent/services") == {}
        assert [entry["pm2_env"]["exit_code"] for entry in json.loads(project.run(pm2, "jlist"))] == [0] * len(before)
        assert "SIGKILL" not in (project.home / "pm2/pm2.log").read_text()
    finally:
        project.run(pm2, "kill")


def test_worker_thread_closes_when_it_is_told_to(project):
    with project.running("node", "threads.mjs") as process:
        assert project.wait_for_holders(1) == {process.pid}
        assert_orderly_stop(project, process)


def test_worker_thread_that_exits_deregisters(project):
    with project.running("node", "threads.mjs") as process:
        project.wait_for_holders(1)
        process.send_signal(signal.SIGUSR2)
        poll_equal("services", lambda: project.agent.get("/v1/agent/services"), {})
        assert process.poll() is None


@pytest.mark.parametrize(("module_format", "bundle"), [("esm", "bundle.mjs"), ("cjs", "bundle.cjs")])
def test_bundle_needs_no_other_file(project, module_format, bundle):
    esbuild = programs.npm("esbuild@0.28.2") / ".bin/esbuild"
    flags = ["--bundle", "--minify", "--platform=node", f"--format={module_format}", f"--outfile={bundle}"]
    project.run(esbuild, "server.mjs", *flags)
    shutil.rmtree(project.home / "node_modules")

    with project.running("node", bundle) as process:
        project.wait_for_holders(1)
        assert_orderly_stop(project, process)
    with project.running("node", bundle, "exits") as process:
        assert process.wait(PATIENCE_S) == 3
    poll_equal("services", lambda: project.agent.get("/v1/agent/services"), {})
