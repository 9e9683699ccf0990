"""Python's gRPC client, which finds its servers by `xds:///NAME`."""

from __future__ import annotations

import asyncio
import os
import signal
import statistics
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Callable
from pathlib import Path
from typing import Any

import grpc
from agents import PATIENCE_S, Failure, poll
from calls import Calls
from services import SERVER, Cluster, example, free_ports, listens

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


def configure(cluster: Cluster, work: Path) -> None:
    """Writes the bootstrap file as a user would. The client reads it once in a process."""
    print_it = [str(cluster.program), "xds", "bootstrap", "--socket", str(cluster.near.socket)]
    file = work / "bootstrap.json"
    file.write_bytes(subprocess.run(print_it, check=True, stdout=subprocess.PIPE).stdout)
    os.environ["GRPC_XDS_BOOTSTRAP"] = str(file)


def test_changes(cluster: Cluster) -> str:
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
        cluster.servers.pop("a").end()
        cluster.deregister("a")
        number = calls.expect_no_error(began, "a server was added, another one drained")

        restart = time.monotonic()
        cluster.near.end()
        time.sleep(1)
        cluster.near.start(cluster.program)
        cluster.near.wait_ready()
        cluster.start("grpc", "echo", "e")
        calls.wait_for("e")
        number += calls.expect_no_error(restart, "the agent was killed and started again")
        for name in ("b", "c", "d"):
            calls.wait_for(name)

        killed = time.monotonic()
        cluster.servers.pop("b").end(signal.SIGKILL)
        poll("the agent knows that b is gone", lambda: "b" not in cluster.usable("echo"))
        known = time.monotonic()
        calls.wait_without("b")
        time.sleep(1)
        after = calls.expect_no_error(known, "the failure of a server was known")
        failed = sum(bool(call.error) for call in calls.since(killed))
    return (
        f"gRPC: no error in {number} calls while servers were added and drained and the agent restarted; {failed} "
        f"until the failure of a killed one was known after {known - killed:.1f} s, none in {after} calls since then"
    )


def test_selection(cluster: Cluster) -> str:
    """Tags select instances, weights share the calls, and a service without instances fails at once."""
    cluster.start("grpc", "shop", "light", Tags=["v1"], Weights={"Passing": 1, "Warning": 1})
    cluster.start("grpc", "shop", "heavy", Tags=["v2"], Weights={"Passing": 3, "Warning": 1})
    poll("both are known", lambda: len(cluster.usable("shop")) == 2)
    call = caller("shop")
    counts = Counter(call() for _ in range(1_000))
    share = counts["heavy"] / counts.total()
    if not SHARE[0] <= share <= SHARE[1]:
        raise Failure(f"weights 3 and 1 shared the calls {counts}")
    if {caller("v2.shop")() for _ in range(20)} != {"heavy"}:
        raise Failure("v2.shop is not only the instance with this tag")
    began = time.monotonic()
    try:
        caller("absent")()
    except grpc.RpcError as error:
        status = error.code()
        if status != grpc.StatusCode.UNAVAILABLE or time.monotonic() - began > CALL_TIMEOUT_S / 2:
            raise Failure(f"a call of an absent service ended with {error}") from error
    else:
        raise Failure("a service without instances answered")
    return f"gRPC: weight 3 beside 1 got {share:.0%} of the calls; tags select instances"


async def test_calls_in_flight(cluster: Cluster) -> str:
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
            raise Failure(f"call {len(calls)} of {CALLS_IN_FLIGHT} in flight did not arrive") from None
        finally:
            await server.stop(None)
    return f"gRPC: {CALLS_IN_FLIGHT} calls were in flight at once, and none failed"


def test_without_cluster(cluster: Cluster) -> str:
    """An agent starts while its cluster is down. A new client reaches the servers of its host."""
    server = cluster.start("grpc", "unused", "here")
    cluster.near.put("/v1/agent/service/register", {"Name": "here", "Address": "127.0.0.1", "Port": server.port})
    cluster.far.end()
    cluster.near.end()
    cluster.near.start(cluster.program)
    cluster.near.wait_ready()
    began = time.monotonic()
    try:
        caller("here")()
    except grpc.RpcError as error:
        raise Failure(f"a call to a server of the same host ended with {error}") from error
    return f"gRPC: an agent without its cluster gave out its own server after {time.monotonic() - began:.1f} s"


def test_delay(cluster: Cluster, rounds: int) -> str:
    """Measures from a registration with another agent until the new server answers the first call."""
    ports = free_ports(rounds + 1)
    addresses = [f"127.0.0.1:{port}" for port in ports]
    servers = subprocess.Popen([sys.executable, str(SERVER), "grpc", "s", *addresses])
    delays = []
    try:
        poll("all servers listen", lambda: listens(ports[-1]))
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
    finally:
        servers.kill()
        servers.wait()
    tail = sorted(delays)[int(len(delays) * 0.99)]
    return (
        f"gRPC: from a registration elsewhere to the first call: {statistics.median(delays):.0f} ms, p99 {tail:.0f} ms "
        f"({rounds} rounds, calls every few ms)"
    )
