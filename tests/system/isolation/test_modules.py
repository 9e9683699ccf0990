"""The Node client and docs/examples/shoal.go under faults.

caller.mjs and caller.go register `cart` and follow `payment`. For each line of input, which is a path and the call's
options, they print the response or the error. The paths `address`, `signals` and `bug` send no request. With the
argument `graceful` they count signals, and exit only when their input ends or says `exit`.
"""

import json
import select
import shutil
import signal
import subprocess
import threading
from collections import Counter
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from socketserver import ThreadingUnixStreamServer

import pytest

from system.harness import PATIENCE_S, ROOT, poll_equal, programs

from .users import run_on

pytestmark = pytest.mark.release

HERE = Path(__file__).parent
PAYMENT = """
import os, time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

class Payment(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_POST(self):
        host = os.environ["SANDBOX_HOST"]
        with open("requests", "a") as log:
            print(host, file=log)
        if self.path == "/hang":
            time.sleep(600)
        if self.path == "/close":
            self.close_connection = True
            return
        self.send_response(int(self.path[1:]))
        self.send_header("Content-Length", len(host))
        self.end_headers()
        self.wfile.write(host.encode())

ThreadingHTTPServer(("0.0.0.0", 80), Payment).serve_forever()
"""


class Caller:
    def __init__(self, host, command, env):
        variables = [f"{name}={value}" for name, value in env.items()]
        self.process = host.run(
            "env", *variables, *command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, bufsize=1
        )
        assert self.read() == "ready"

    def read(self):
        assert select.select([self.process.stdout], [], [], PATIENCE_S)[0], "the caller hangs"
        return self.process.stdout.readline().strip()

    def call(self, line):
        print(line, file=self.process.stdin)
        return self.read()

    def results(self, line, times=20):
        return Counter(self.call(line) for _ in range(times))


@pytest.fixture(scope="module")
def go_caller(tmp_path_factory):
    programs.debian("go:golang-go")
    module = tmp_path_factory.mktemp("go")
    (module / "shoal").mkdir()
    shutil.copy(ROOT / "docs/examples/shoal.go", module / "shoal")
    shutil.copy(HERE / "caller.go", module)
    (module / "go.mod").write_text("module example.com/cart\n\ngo 1.19\n")
    subprocess.run(["go", "build", "-buildvcs=false"], cwd=module, check=True)
    return (module / "cart").read_bytes()


@pytest.fixture(params=["node", "go"])
def language(request):
    return request.param


@pytest.fixture
def start(language, go_caller, user, cluster):
    """Starts a caller on host a."""
    programs.node_client(user.home)
    shutil.copy(HERE / "caller.mjs", user.home)
    (user.home / "caller").write_bytes(go_caller)
    (user.home / "caller").chmod(0o755)
    command = [shutil.which("node"), "caller.mjs"] if language == "node" else ["./caller"]
    return lambda *arguments, **env: Caller(cluster.hosts[0], [*command, *arguments], env)


def serve(cluster, *options_of_c):
    """Starts payment on b and c, and waits until a knows both."""
    a, b, c = cluster.hosts
    for host, options in (b, ()), (c, options_of_c):
        host.run("shoal", "run", "payment", "--port", 80, *options, "--", "python", "-c", PAYMENT)
    poll_equal("the instances", lambda: sum(instance.is_usable for instance in a.client.instances("payment")), 2)


def take_requests(user):
    """The hosts that have received requests since the last time."""
    hosts = (user.home / "requests").read_text().split()
    (user.home / "requests").unlink()
    return hosts


def register(host, name, *options):
    run_on(host, "shoal", "register", "payment", "--id", name, *options)


def test_cut_costs_no_idempotent_request_on_kept_connections(cluster, start):
    a, b, _ = cluster.hosts
    serve(cluster)
    caller = start()
    assert set(caller.results("200", 40)) == {"b", "c"}
    cluster.cut(a, b)
    assert caller.results("200 idempotent") == {"c": 20}


def test_sent_request_is_repeated_only_if_that_is_safe(cluster, user, start):
    serve(cluster)
    caller = start()
    for path in "hang", "close":
        assert caller.call(path).startswith("error")
        assert len(take_requests(user)) == 1
    for line in "hang idempotent", "close idempotent", "503":
        assert caller.call(line).startswith("error")
        first, second, _ = take_requests(user)
        assert first != second
    assert caller.call("500 idempotent") in ("b", "c")
    assert len(take_requests(user)) == 1


def test_standby_is_used_only_if_asked_for(cluster, user, start, language):
    a, b, _ = cluster.hosts
    serve(cluster, "--priority", 1)
    caller, other = start(), start()
    assert caller.results("address standby") == {f"{b.ip}:80": 20}
    cluster.cut(a, b)
    assert caller.call("200 idempotent").startswith("error")
    assert not (user.home / "requests").exists()
    # Only Go can tell that the request timed out before it was sent.
    assert (other.call("200 standby") == "c") == (language == "go")
    assert other.call("200 standby") == "c"


def test_refused_connection_is_retried_but_the_callers_own_errors_blame_nobody(cluster, start, language):
    a, b, _ = cluster.hosts
    serve(cluster, "--priority", 1)
    caller = start()
    assert caller.call("bug idempotent standby") == f"error: {b.ip}:80"
    if language == "go":
        assert caller.call("hang idempotent standby impatient").startswith("error")
    assert caller.call("200 standby") == "b"

    register(a, "refusing", "--port", "81", "--weight", "1000")
    poll_equal("the result", lambda: caller.call("address"), f"{a.ip}:81")
    assert caller.results("200") == {"b": 20}
    assert caller.results("address") == {f"{b.ip}:80": 20}


def test_choice_follows_weights_and_skips_unusable_instances(cluster, start):
    a = cluster.hosts[0]
    assert start().call("address").startswith("error: no instance of payment")
    register(a, "light", "--port", "1")
    register(a, "heavy", "--port", "2", "--weight", "3", "--address", "::1")
    register(a, "critical", "--port", "3", "--check-ttl", "1h", "--status", "critical")
    register(a, "warning", "--port", "4", "--check-ttl", "1h", "--status", "warning")
    expected = {f"{a.ip}:1": 2500, "[::1]:2": 7500}
    assert dict(start().results("address", 10_000)) == pytest.approx(expected, rel=0.1)


def test_single_writer_has_no_fallback(cluster, start):
    a = cluster.hosts[0]
    register(a, "writer", "--port", "1", "--single-writer")
    caller = start()
    poll_equal("the result", lambda: caller.call("address standby"), f"{a.ip}:1")
    register(a, "rival", "--port", "2", "--single-writer")
    poll_equal("the result", lambda: caller.call("address standby").startswith("error: no instance"), True)


def test_last_resort_is_used(cluster, start):
    a, b, _ = cluster.hosts
    register(b, "only")
    a.wait_for("payment")
    caller = start()
    b.power_off()
    poll_equal("the instances", lambda: [instance.status for instance in a.client.instances("payment")], ["warning"])
    assert caller.results("address") == {f"{b.ip}:0": 20}


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
def test_signal_deregisters_and_leaves_shutdown_to_the_application(cluster, start, language, number):
    a = cluster.hosts[0]
    plain = start().process
    assert a.client.resolve("cart")
    plain.send_signal(number)
    assert plain.wait(PATIENCE_S) in ((-number, 128 + number) if language == "node" else (0,))
    assert a.client.instances("cart") == []

    register(a, "any", "--port", "1")
    graceful = start("graceful")
    graceful.process.send_signal(number)
    poll_equal("the instances", lambda: a.client.instances("cart"), [])
    poll_equal("the signals", lambda: graceful.call("signals"), "1")
    graceful.process.stdin.close()
    assert graceful.process.wait(PATIENCE_S) == 0


def test_restarted_program_passes_at_once_and_exit_deregisters(cluster, start):
    a = cluster.hosts[0]
    for last_input in "", "exit\n":
        start().process.kill()
        run_on(a, "shoal", "heartbeat", "cart-8080", "--status", "critical")
        process = start().process
        assert a.client.resolve("cart")
        process.communicate(last_input, PATIENCE_S)
        # A holder that was killed may remain, as a crash.
        poll_equal("other statuses", lambda: {it.status for it in a.client.instances("cart")} - {"critical"}, set())


def test_heartbeats_and_the_list_outlast_a_crash_of_the_agent(cluster, start):
    a, b, _ = cluster.hosts
    serve(cluster)
    caller = start()
    a.kill_agent()
    assert set(caller.results("200", 40)) == {"b", "c"}
    a.start_agent()
    run_on(a, "shoal", "heartbeat", "cart-8080", "--status", "critical")
    a.wait_for("cart")
    run_on(b, "shoal", "maintenance", "on")
    poll_equal("the result", lambda: caller.results("200"), {"c": 20})


def test_follows_on_after_a_hung_connection_an_error_and_a_lower_index(user, start):
    # The status and the index of each response. The index is also the port of the only instance.
    script, asked, finished = [(200, 900), None, (503, 0), (200, 500), (200, 100)], [], threading.Event()

    class FakeAgent(BaseHTTPRequestHandler):
        def do_PUT(self):
            self.rfile.read(int(self.headers.get("Content-Length", 0)))
            self.wfile.write(b'HTTP/1.0 200 OK\r\n\r\n{"Receipt": {"ID": "cart"}, "TTLSeconds": 10}')

        def do_GET(self):
            if not self.path.startswith("/v1/health/"):
                self.wfile.write(b"HTTP/1.0 404 -\r\n\r\n")
                return
            asked.append(int(self.path.rpartition("index=")[2]))
            if not (script and (response := script.pop(0))):
                self.wfile.write(b"HTTP/1.0 200 OK\r\nContent-Length: 9\r\n\r\n[")
                finished.wait()
                return
            status, index = response
            service = {"Address": "", "Port": index}
            body = json.dumps([{"Node": {"Address": "node"}, "Service": service, "Checks": [], "Rank": 0, "Weight": 1}])
            self.wfile.write(f"HTTP/1.0 {status} -\r\nX-Consul-Index: {index}\r\n\r\n{body}".encode())

    path = user.home / "fake.sock"
    with ThreadingUnixStreamServer(str(path), FakeAgent) as agent:
        path.chmod(0o666)
        threading.Thread(target=agent.serve_forever).start()
        try:
            caller = start(SHOAL_SOCKET=str(path))
            assert caller.call("address") == "node:900"
            poll_equal("the indexes", lambda: asked[:6], [0, 900, 0, 0, 500, 100])
            assert caller.call("address") == "node:100"
        finally:
            finished.set()
            agent.shutdown()
