"""Envoy, and Python's gRPC client, which finds its servers by `xds:///NAME`.

All cases share one sandbox, because gRPC's threads stay in the network namespace in which they started.
"""

import asyncio
import json
import os
import signal
import statistics
import time
from collections import Counter
from collections.abc import Callable
from pathlib import Path
from typing import Any

import grpc
import pytest

from system.harness import PATIENCE_S, poll, poll_equal, programs

from .calls import Calls
from .definitions import KINDS, expect_known, fetch
from .envoy_proxy import Load, configuration, expect_servers, listener, responders
from .services import PORTS, Cluster, example, listens

pytestmark = pytest.mark.clients
CALL_TIMEOUT_S = 10.0
CALLS_IN_FLIGHT = 3_000
# Share of the calls that a server with weight 3 gets beside one with weight 1, with room for chance.
SHARE = (0.68, 0.82)


def caller(name: str) -> Callable[[], str]:
    """A function that calls a service and returns the name of the server."""
    variables: dict[str, Any] = {}
    exec(example("import grpc").replace("xds:///web", f"xds:///{name}"), variables)
    channel: grpc.Channel = variables["channel"]
    call: grpc.UnaryUnaryMultiCallable[bytes, bytes] = channel.unary_unary("/test.Echo/Say")
    return lambda: call(b"", timeout=CALL_TIMEOUT_S).decode()


@pytest.fixture(scope="module")
def shared_cluster(module_sandbox):
    cluster = Cluster(module_sandbox)
    # gRPC reads this file once per process.
    bootstrap = module_sandbox.home / "bootstrap.json"
    bootstrap.write_text(cluster.near.cli("xds", "bootstrap", "--socket", cluster.near.socket))
    os.environ["GRPC_XDS_BOOTSTRAP"] = str(bootstrap)
    return cluster


@pytest.fixture
def cluster(shared_cluster):
    """Also fails a case in which a client has rejected a resource."""
    yield shared_cluster
    while shared_cluster.servers:
        shared_cluster.servers.popitem()[1].stop(signal.SIGKILL)
    assert "shoal_xds_rejected_total 0\n" in shared_cluster.near.text("GET", "/metrics")


@pytest.fixture
def start_envoy(cluster):
    program = programs.venv(Path(__file__).with_name("requirements.txt")) / "bin/envoy"

    def start(port, *flags):
        envoy = cluster.sandbox.spawn("envoy", program, "--disable-hot-restart", *flags)
        cluster.servers["envoy"] = envoy
        envoy.wait_until("Envoy listens", lambda: listens(port))
        return f"http://127.0.0.1:{port}"

    return start


@pytest.mark.parametrize("kind", KINDS)
def test_messages_match_the_definitions_in_both_protocols(cluster, kind):
    cluster.register("defined", "x", 80, Check=None)
    poll("the instance is known", lambda: cluster.usable("defined"))

    full, delta = fetch(cluster.near.socket, kind, "defined")

    resource = kind()
    assert full.resources[0].Unpack(resource)
    for message in full, delta, resource:
        expect_known(message)
    assert delta.resources[0].name == "defined"
    assert delta.resources[0].resource == full.resources[0]


def test_grpc_calls_succeed_while_servers_change_and_the_agent_restarts(cluster):
    """Servers are added, drained and killed, and the agent restarts, while a client calls all the time."""
    for name in ("a", "b", "c"):
        cluster.start("grpc", "echo", name)
    with Calls(caller("echo")) as calls:
        began = time.monotonic()
        for name in ("a", "b", "c"):
            calls.wait_for(name)
        cluster.start("grpc", "echo", "d")
        calls.wait_for("d")
        cluster.drain("a")
        calls.wait_without("a")
        cluster.servers.pop("a").stop()
        cluster.deregister("a")
        number = calls.expect_no_error(began, "a server was added, another one drained")

        restart = time.monotonic()
        cluster.near.kill()
        time.sleep(1)
        cluster.near.start()
        cluster.start("grpc", "echo", "e")
        calls.wait_for("e")
        number += calls.expect_no_error(restart, "the agent was killed and started again")
        for name in ("b", "c", "d"):
            calls.wait_for(name)

        killed = time.monotonic()
        cluster.servers.pop("b").stop(signal.SIGKILL)
        poll("the agent knows that b is gone", lambda: "b" not in cluster.usable("echo"))
        known = time.monotonic()
        calls.wait_without("b")
        time.sleep(1)
        after = calls.expect_no_error(known, "the failure of a server was known")
        failed = sum(bool(call.error) for call in calls.since(killed))
    print(
        f"gRPC: no error in {number} calls while servers were added and drained and the agent restarted; {failed} "
        f"until the failure of a killed one was known after {known - killed:.1f} s, none in {after} calls since then"
    )


def test_grpc_follows_weights_and_tags(cluster):
    cluster.start("grpc", "shop", "light", Tags=["v1"], Weights={"Passing": 1, "Warning": 1})
    cluster.start("grpc", "shop", "heavy", Tags=["v2"], Weights={"Passing": 3, "Warning": 1})
    poll("both are known", lambda: len(cluster.usable("shop")) == 2)
    call = caller("shop")
    counts = Counter(call() for _ in range(1_000))
    share = counts["heavy"] / counts.total()
    assert SHARE[0] <= share <= SHARE[1], counts
    assert {caller("v2.shop")() for _ in range(20)} == {"heavy"}


def test_grpc_call_to_an_absent_service_fails_at_once(cluster):
    began = time.monotonic()
    with pytest.raises(grpc.RpcError) as raised:
        caller("absent")()
    assert raised.value.code() == grpc.StatusCode.UNAVAILABLE
    assert time.monotonic() - began <= CALL_TIMEOUT_S / 2


def test_grpc_allows_thousands_of_calls_in_flight(cluster):
    asyncio.run(call_patient_server(cluster))


async def call_patient_server(cluster):
    """A server answers only when thousands of calls of one client have arrived."""
    arrived: asyncio.Queue[None] = asyncio.Queue()
    complete = asyncio.Event()

    async def answer(request: bytes, context: object) -> bytes:
        arrived.put_nowait(None)
        await complete.wait()
        return request

    handler = grpc.method_handlers_generic_handler("test.Echo", {"Say": grpc.unary_unary_rpc_method_handler(answer)})
    server = grpc.aio.server(handlers=[handler])
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    cluster.register("patient", "patient", port)
    poll("the server is known", lambda: bool(cluster.usable("patient")))
    async with grpc.aio.insecure_channel("xds:///patient") as channel:
        call: grpc.aio.UnaryUnaryMultiCallable[bytes, bytes] = channel.unary_unary("/test.Echo/Say")
        calls = []
        try:
            # One after the other, because the server rejects calls that it has not accepted after a while.
            for _ in range(CALLS_IN_FLIGHT):
                calls.append(call(b""))
                await asyncio.wait_for(arrived.get(), PATIENCE_S)
            complete.set()
            await asyncio.gather(*calls)
        except TimeoutError:
            pytest.fail(f"call {len(calls)} of {CALLS_IN_FLIGHT} in flight did not arrive")
        finally:
            await server.stop(None)


def test_grpc_reaches_each_replacement_server(cluster, setting):
    """Measures from a registration with another agent until the new server answers the first call."""
    # Enough for the median. The 99th percentile needs more.
    rounds = setting("rounds", 20)
    ports = cluster.serve("grpc", "s", rounds + 1)
    delays = []
    cluster.register("fast", "s0", ports[0])
    with Calls(caller("fast")) as calls:
        calls.wait_for("s0")
        for number in range(1, rounds + 1):
            # Past the time in which the agent gathers the changes of the last round.
            time.sleep(0.05)
            began = time.monotonic()
            cluster.register("fast", f"s{number}", ports[number])
            delays.append((calls.wait_for(f"s{number}") - began) * 1_000)
            cluster.deregister(f"s{number - 1}")
        calls.expect_no_error(0, "servers were replaced one after the other")
    tail = sorted(delays)[int(len(delays) * 0.99)]
    print(
        f"gRPC: from a registration elsewhere to the first call: {statistics.median(delays):.0f} ms, p99 {tail:.0f} ms "
        f"({rounds} rounds, calls every few ms)"
    )


def test_envoy_drops_no_request_while_servers_change(cluster, start_envoy):
    programs.debian("wrk")
    for name in ("p", "q", "r"):
        cluster.start("http", "site", name)
    port = next(PORTS)
    file = cluster.sandbox.home / "envoy.json"
    file.write_text(json.dumps(configuration(cluster.near.socket, port, next(PORTS))))
    url = start_envoy(port, "-c", file, "--concurrency", "1")
    expect_servers(url, {"p", "q", "r"})

    loads = [Load(url + path, 8) for path in ("/", "/ads")]
    cluster.start("http", "site", "s")
    expect_servers(url, {"p", "q", "r", "s"})
    cluster.drain("p")
    cluster.drain("q")
    expect_servers(url, {"r", "s"})
    for name in ("p", "q"):
        cluster.servers.pop(name).stop()
        cluster.deregister(name)
    for load in loads:
        requests, errors = load.result()
        assert errors == 0, f"of {requests} requests while servers were added and drained"

    cluster.servers.pop("r").stop(signal.SIGKILL)
    poll_equal("passing instances", lambda: cluster.usable("site"), {"s"})
    expect_servers(url, {"s"})
    requests, errors = Load(url, 2).result()
    assert errors == 0, f"of {requests} requests after a server's failure was known"

    cluster.drain("s")
    expect_servers(url, {"HTTP Error 503: Service Unavailable"})


def test_envoy_example_avoids_dead_servers_and_uses_the_standby_last(cluster, start_envoy):
    # Without checks, the agent never learns that a server has died.
    for name, priority in (("first", 0), ("second", 0), ("standby", 1)):
        cluster.start("http", "web", name, Check=None, Priority=priority)
    port = next(PORTS)
    file = cluster.sandbox.home / "example.yaml"
    file.write_text(example("static_resources").replace("/run/shoal/agent.sock", str(cluster.near.socket)))
    routes = [{"match": {"prefix": "/"}, "route": {"cluster": "web"}}]
    more = json.dumps({"static_resources": {"listeners": [listener(port, routes)]}})
    url = start_envoy(port, "-c", file, "--config-yaml", more)
    poll_equal("the servers that respond", lambda: responders(url), {"first", "second"})

    for dies, remains in (("first", "second"), ("second", "standby")):
        cluster.servers.pop(dies).stop(signal.SIGKILL)
        # These requests make Envoy eject the server.
        responders(url)
        assert responders(url) == {remains}


def test_grpc_reaches_a_local_server_while_the_cluster_is_down(cluster, request):
    cluster.register("remote", "remote", 80, Check=None)
    poll("the agents are one cluster", lambda: cluster.usable("remote"))
    (port,) = cluster.serve("grpc", "here")
    cluster.near.put("/v1/agent/service/register", {"Name": "here", "Address": "127.0.0.1", "Port": port})

    cluster.far.kill()
    request.addfinalizer(cluster.far.start)
    cluster.near.kill()
    cluster.near.start()

    assert caller("here")() == "here"
