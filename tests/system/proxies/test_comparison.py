"""Each template behaves like a plain configuration with the same instances, in Debian's proxy and in the newest.

Each test observes the same traffic through both. The observations must be equal, apart from those in `INTENDED`.
Two more differences are intended, and not observed here. The templates avoid an unreachable instance, which
test_faults.py covers. The complete HAProxy example has timeouts of 30 s for clients and servers, and Debian's 50 s.
"""

import hashlib
import itertools
import json
import random
import socket
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from dataclasses import dataclass
from functools import partial
from http.client import HTTPConnection, IncompleteRead
from pathlib import Path

import pytest

from system.harness import PATIENCE_S, Agent, Network, concurrently, faults, hold

from .setups import EXAMPLES, NGINX_SITES, Setup, nginx_configuration, program, render

pytestmark = pytest.mark.release

HERE = Path(__file__).parent
VERSIONS = ["debian", "newest"]
NGINX = [Setup("nginx", version, site) for version in VERSIONS for site in NGINX_SITES]
HAPROXY = [Setup(name, version) for name in ("haproxy", "backends-http", "backends-tcp") for version in VERSIONS]
SETUPS = NGINX + HAPROXY
PORTS = itertools.count(8000)
REQUESTS = 100
FORGED = "192.0.2.7"


@dataclass(frozen=True)
class Difference:
    """What each side shows, in the setups and with the numbers of instances that `applies` selects."""

    observation: str
    applies: Callable[[Setup, int], bool]
    plain: object
    shipped: object


def closes_connections(setup, instances):
    """Whether Shoal's side closes connections that the plain side keeps."""
    if setup.template == "nginx":
        return not setup.is_old_nginx and "websockets" not in setup.site
    return setup.template != "backends-tcp" and instances > 1


INTENDED = [
    # A request on a kept connection to a dead host would wait for the read timeout, and nginx would not count the try.
    Difference("header connection", closes_connections, plain=None, shipped="close"),
    Difference("HTTP connections", closes_connections, plain="reused", shipped="one for each request"),
    # The connect timeout is in the `location`, which cannot know that there is no other instance to try.
    Difference("long pause", lambda setup, _: setup.template == "nginx", plain={200}, shipped={504}),
    # The spare lines, which keep one bad request from making nginx skip all instances, give a third try.
    Difference("GET executions", lambda setup, instances: setup.template == "nginx" and instances > 1, 2, 3),
]


@dataclass(frozen=True)
class Pair:
    """The ports of a setup's two running proxies."""

    setup: Setup
    instances: int
    plain: int
    shipped: int

    def compare(self, observe):
        return self.check(observe(self.plain), observe(self.shipped))

    def check(self, plain, shipped):
        """Fails on any other difference than the intended ones, and if one of those is absent. Returns `shipped`."""
        expected = dict(plain)
        for difference in INTENDED:
            if difference.observation in plain and difference.applies(self.setup, self.instances):
                assert plain[difference.observation] == difference.plain, f"{self.setup}: {difference.observation}"
                expected[difference.observation] = difference.shipped
        assert shipped == expected, str(self.setup)
        return shipped


@pytest.fixture(scope="module")
def hosts(module_sandbox):
    network = Network(module_sandbox)
    hosts = [network.host(name, number) for number, name in enumerate("ab", 1)]
    for host in hosts:
        process = host.spawn("instance", sys.executable, HERE / "instance.py", module_sandbox.home / "dropped")
        process.wait_until("the instance listens", module_sandbox.api(80, host.address).responds)
    return hosts


@pytest.fixture(scope="module")
def agent(module_sandbox):
    return Agent.on_loopback(module_sandbox, "n1", 1).start()


@pytest.fixture
def start(request, module_sandbox, hosts, agent):
    """Starts both proxies of a setup, in front of this many instances."""

    def run(setup, configure):
        port = next(PORTS)
        file = module_sandbox.home / f"{port}.conf"
        file.write_text(configure(port))
        process = module_sandbox.spawn(f"{setup}-{port}", *setup.command(file))
        request.addfinalizer(process.log.unlink)
        request.addfinalizer(process.stop)
        process.wait_until("the proxy listens", partial(listens, port))
        return port

    def start(setup, instances, *, is_grpc=False):
        port = 81 if is_grpc else 80
        for name in agent.get("/v1/agent/services"):
            agent.put(f"/v1/agent/service/deregister/{name}")
        for host in hosts[:instances]:
            agent.put(
                "/v1/agent/service/register", {"Name": "web", "ID": host.name, "Address": host.address, "Port": port}
            )
        endpoints = [f"{host.address}:{port}" for host in hosts[:instances]]
        plain = run(setup, partial(setup.plain, endpoints=endpoints, is_grpc=is_grpc))
        shipped = run(setup, partial(setup.shipped, agent=agent, is_grpc=is_grpc))
        return Pair(setup, instances, plain, shipped)

    return start


@pytest.fixture(params=itertools.product(SETUPS, [1, 2]), ids=lambda param: f"{param[0]}-{param[1]}")
def pair(request, start):
    return start(*request.param)


def listens(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def connect(port):
    return closing(HTTPConnection("127.0.0.1", port, PATIENCE_S))


def fetch(connection, method="GET", path="/", body=None, headers=None):
    """The instance's report of a request."""
    connection.request(method, path, body, {"Host": "shop.example", **(headers or {})})
    response = connection.getresponse()
    assert response.status == 200
    return json.load(response)


def status(port, method="GET", path="/"):
    with connect(port) as connection:
        connection.request(method, path)
        return connection.getresponse().status


def reuse(connections):
    """Classifies the upstream connections of sequential requests. A proxy may keep one for each thread and instance."""
    count = len(set(connections))
    if count == REQUESTS:
        return "one for each request"
    return "reused" if count <= REQUESTS / 10 else f"{count} for {REQUESTS} requests"


def test_every_proxy_template_is_compared():
    shipped = {file.name for file in EXAMPLES.glob("*.j2")} - {"prometheus-targets.json.j2"}
    assert shipped == {"nginx-upstreams.conf.j2", "haproxy.cfg.j2", "haproxy-backends.cfg.j2"}


def test_same_headers_arrive(pair):
    def observe(port):
        headers = {"X-Real-IP": FORGED, "X-Forwarded-For": FORGED, "Cookie": "a=b", "Authorization": "Bearer c"}
        with connect(port) as connection:
            report = fetch(connection, headers=headers)
        arrived = {f"header {name}": value for name, value in report["headers"].items()}
        return {"version": report["version"], "header connection": None, **arrived}

    seen = pair.compare(observe)

    if pair.setup.site != "bare":
        assert (seen["header host"], seen["header x-real-ip"]) == ("shop.example", "127.0.0.1")


def test_websocket_echoes_a_message(pair):
    def observe(port):
        with socket.create_connection(("127.0.0.1", port), PATIENCE_S) as client, client.makefile("rb") as reader:
            client.sendall(
                b"GET /websocket HTTP/1.1\r\nHost: shop.example\r\nConnection: upgrade\r\nUpgrade: websocket\r\n"
                b"Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n"
            )
            if reader.readline().split()[1] != b"101":
                return {"echo": None}
            while reader.readline().strip():
                pass
            client.sendall(b"\x81\x85\0\0\0\0hello")
            return {"echo": reader.read(7)}

    # nginx upgrades a connection only if the site asks for that.
    upgrades = pair.setup.template != "nginx" or "websockets" in pair.setup.site
    assert pair.compare(observe) == {"echo": b"\x81\x05hello" if upgrades else None}


def test_uploads_arrive_whole(pair):
    # More than the proxies buffer in memory, and less than nginx's default limit.
    body = random.Random(1).randbytes(900_000)

    def observe(port):
        with connect(port) as connection:
            return {
                "length": fetch(connection, "POST", body=body)["body"],
                "chunked": fetch(connection, "PUT", body=[body[:1000], body[1000:]])["body"],
                "expect": fetch(connection, "POST", body=body, headers={"Expect": "100-continue"})["body"],
            }

    assert set(pair.compare(observe).values()) == {hashlib.sha256(body).hexdigest()}


def test_cut_response_does_not_look_complete(pair):
    def looks_complete(port, path):
        with connect(port) as connection:
            connection.request("GET", path)
            try:
                response = connection.getresponse()
                response.read()
            except (IncompleteRead, ConnectionError):
                return False
            return response.status == 200

    seen = pair.compare(lambda port: {path: looks_complete(port, path) for path in ("/cut-length", "/cut-chunked")})

    # Debian's nginx defaults to HTTP/1.0, where only the closed connection ends a response without a length.
    is_http_1_0 = pair.setup.is_old_nginx and "websockets" not in pair.setup.site
    assert seen == {"/cut-length": False, "/cut-chunked": is_http_1_0}


def test_requests_need_as_many_connections(pair):
    """Connections stand for throughput, which a test cannot measure on a shared machine."""

    def observe(port):
        with connect(port) as connection:
            return {"HTTP connections": reuse([fetch(connection)["connection"] for _ in range(REQUESTS)])}

    pair.compare(observe)


@pytest.mark.parametrize("instances", [1, 2])
@pytest.mark.parametrize("setup", [setup for setup in SETUPS if setup.site == "bare"], ids=str)
def test_grpc_calls_need_as_many_connections(module_sandbox, start, setup, instances):
    def observe(port):
        peers = module_sandbox.run(sys.executable, HERE / "grpc_caller.py", str(port), str(REQUESTS))
        return {"gRPC connections": reuse(peers.splitlines())}

    seen = start(setup, instances, is_grpc=True).compare(observe)

    assert seen == {"gRPC connections": "one for each request" if setup.is_old_nginx else "reused"}


def test_no_request_goes_to_a_connection_that_the_instance_is_closing(pair):
    assert [status(pair.shipped, "POST", "/close-silently") for _ in range(4)] == [200] * 4


def count_executions(sandbox, port, method, path):
    """How often the instances receive a request whose connection they close without a response."""
    path = f"/drop/{port}/{path}"
    with suppress(ConnectionError):
        status(port, method, path)
    return (sandbox.home / "dropped").read_text().splitlines().count(f"{method} {path}")


@pytest.mark.parametrize("method", ["GET", "POST"])
def test_request_on_a_new_connection_runs_as_often(module_sandbox, pair, method):
    pair.compare(lambda port: {f"{method} executions": count_executions(module_sandbox, port, method, "first")})


def test_request_runs_three_times_at_most_and_a_post_once_in_a_busy_proxy(module_sandbox, pair):
    """A plain configuration gives no such promise, because the newest nginx tries all of its kept connections."""
    for method, limit in ("POST", 1), ("GET", 3 if pair.instances > 1 else 1):
        assert set(concurrently([partial(status, pair.shipped, path="/slow")] * 10)) == {200}
        assert 1 <= count_executions(module_sandbox, pair.shipped, method, "busy") <= limit, method


@pytest.mark.parametrize(("observation", "pause_s"), [("short pause", 3), ("long pause", 12)])
def test_requests_wait_for_a_paused_only_instance(start, hosts, observation, pause_s):
    """All setups share one pause, in which the instance's host drops every packet."""
    pairs = [start(setup, 1) for setup in SETUPS if setup.site == "bare"]
    ports = [port for pair in pairs for port in (pair.plain, pair.shipped)]

    with ThreadPoolExecutor(3 * len(ports)) as pool:
        faults.filter_input(hosts[0], ["drop"])
        try:
            # nginx sends its last SYN after 3 s, which must not race with the command that ends the pause.
            time.sleep(0.5)
            requests = {port: [pool.submit(status, port) for _ in range(3)] for port in ports}
            waiting = [request for pair in pairs for request in requests[pair.plain]]
            hold("the plain proxies wait", lambda: not any(request.done() for request in waiting), pause_s - 0.5)
        finally:
            faults.filter_input(hosts[0], [])

    seen = {port: {observation: {request.result() for request in requests[port]}} for port in ports}
    for pair in pairs:
        assert seen[pair.plain] == {observation: {200}}, str(pair.setup)
        pair.check(seen[pair.plain], seen[pair.shipped])


@pytest.mark.parametrize("version", VERSIONS)
def test_nginx_accepts_two_rendered_files_alongside_zones_with_similar_names(module_sandbox, agent, version):
    files = [["web", "a/b", "a b", "é"], ["api", "a_b", "shoal.web", "shoal:web", "web.1"]]
    upstreams = "".join(render(agent, "nginx-upstreams.conf.j2", '["web"]', json.dumps(names)) for names in files)
    zones = """
        limit_req_zone $binary_remote_addr zone=api:1m rate=10r/s;
        limit_conn_zone $binary_remote_addr zone=shoal_web:1m;
        limit_conn_zone $binary_remote_addr zone=shoal.web:1m;
        proxy_cache_path cache keys_zone=web:1m;
        ssl_session_cache shared:shoal:1m;
        upstream own { zone a_b 1m; server 127.0.0.1; }
    """
    file = module_sandbox.home / "zones.conf"
    file.write_text(nginx_configuration(next(PORTS), upstreams, "", {"http": zones}, is_grpc=False))

    module_sandbox.run(program("nginx", version), "-t", "-p", file.parent, "-e", "stderr", "-c", file)
