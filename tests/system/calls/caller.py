"""The Python caller of test_table.py, which describes the input and the output."""

import asyncio
import inspect
import socket
import sys
from contextlib import closing
from http.client import HTTPConnection
from typing import Any
from urllib.request import urlopen


def _with_socket(address: Any, timeout: float) -> None:
    with socket.socket() as connection:
        connection.settimeout(timeout)
        connection.connect(address)
        connection.sendall(b"POST / HTTP/1.1\r\n\r\n")
        if not connection.recv(1):
            raise ConnectionResetError


async def _with_uvloop(address: Any, timeout: float) -> None:
    reader, writer = await asyncio.wait_for(asyncio.open_connection(*address), timeout)
    with closing(writer):
        writer.write(b"POST / HTTP/1.1\r\n\r\n")
        await asyncio.wait_for(reader.readexactly(1), timeout)


def _with_http_client(address: Any, timeout: float) -> None:
    with closing(HTTPConnection(address.host, address.port, timeout=timeout)) as connection:
        connection.request("POST", "/")
        connection.getresponse().read()


def _with_urllib(address: Any, timeout: float) -> None:
    urlopen(f"http://{address}/", b"", timeout).read()


def _with_urllib3(address: Any, timeout: float, method: str = "POST") -> None:
    library().request(method, f"http://{address}/", timeout=timeout)


def _with_urllib3_put(address: Any, timeout: float) -> None:
    _with_urllib3(address, timeout, "PUT")


def _with_requests(address: Any, timeout: float) -> None:
    library().post(f"http://{address}/", timeout=timeout)


def _with_httpx(address: Any, timeout: float) -> None:
    library().post(f"http://{address}/", timeout=timeout, follow_redirects=True, verify=False)


async def _with_httpx_async(address: Any, timeout: float) -> None:
    async with library().AsyncClient(follow_redirects=True, verify=False) as client:
        await client.post(f"http://{address}/", timeout=timeout)


def _with_httpx_http2(address: Any, timeout: float) -> None:
    with library().Client(http2=True, verify=False) as client:
        client.post(f"https://{address}/", timeout=timeout)


async def _with_httpx_http2_async(address: Any, timeout: float) -> None:
    async with library().AsyncClient(http2=True, verify=False) as client:
        await client.post(f"https://{address}/", timeout=timeout)


def _with_grpc(address: Any, timeout: float) -> None:
    with library().insecure_channel(str(address)) as channel:
        channel.unary_unary("/Payment/Charge")(b"", timeout=timeout)


def _with_grpc_stream(address: Any, timeout: float) -> None:
    with library().insecure_channel(str(address)) as channel:
        list(channel.unary_stream("/Payment/Charge")(b"", timeout=timeout))


async def _with_grpc_async(address: Any, timeout: float) -> None:
    async with library().aio.insecure_channel(str(address)) as channel:
        await channel.unary_unary("/Payment/Charge")(b"", timeout=timeout)


async def _with_aiohttp(address: Any, timeout: float, method: str = "POST") -> None:
    async with library().request(method, f"http://{address}/", timeout=library().ClientTimeout(timeout)) as response:
        await response.read()


async def _with_aiohttp_put(address: Any, timeout: float) -> None:
    await _with_aiohttp(address, timeout, "PUT")


def _with_httplib2(address: Any, timeout: float) -> None:
    library().Http(timeout=timeout).request(f"http://{address}/", "POST")


def _with_connectrpc(address: Any, timeout: float, **options: Any) -> None:
    empty = library("google.protobuf.empty_pb2").Empty
    method = library("connectrpc.method")
    codec = library("connectrpc.compat").google_protobuf_binary_codec()
    options |= {"codec": codec, "timeout_ms": int(timeout * 1000)}
    client = library("connectrpc.client").ConnectClientSync(f"http://{address}", **options)
    kinds = {"idempotency_level": method.IdempotencyLevel.UNKNOWN, "stream_type": method.StreamType.UNARY}
    charge = method.MethodInfo(name="Charge", service_name="Payment", input=empty, output=empty, **kinds)
    client.execute_unary(request=empty(), method=charge)


def _with_connectrpc_grpc(address: Any, timeout: float) -> None:
    pyqwest = library("pyqwest")
    client = pyqwest.SyncClient(pyqwest.SyncHTTPTransport(http_version=pyqwest.HTTPVersion.HTTP2))
    _with_connectrpc(address, timeout, http_client=client, protocol=library("connectrpc.protocol").ProtocolType.GRPC)


def _with_redis(address: Any, timeout: float, retries: int = 0) -> None:
    retry = library("redis.retry").Retry(library("redis.backoff").NoBackoff(), retries)
    with library().Redis(*address, socket_timeout=timeout, socket_connect_timeout=timeout, retry=retry) as client:
        client.incr("orders")


def _with_redis_retrying(address: Any, timeout: float) -> None:
    """The default also retries, but after random pauses."""
    _with_redis(address, timeout, 1)


def _with_psycopg(address: Any, _timeout: float) -> None:
    with closing(library().connect(host=address.host, port=address.port, user="app", connect_timeout=2)) as connection:
        connection.autocommit = True
        connection.cursor().execute("insert into orders default values")


def _with_psycopg2(address: Any, timeout: float) -> None:
    _with_psycopg(address, timeout)


async def _with_asyncpg(address: Any, timeout: float) -> None:
    connection = await library().connect(host=address.host, port=address.port, user="app", timeout=timeout)
    try:
        await connection.execute("insert into orders default values")
    finally:
        connection.terminate()


def library(name: str = "") -> Any:
    """Imports on demand, because all libraries together take seconds."""
    return __import__(name or sys.argv[1].partition("-")[0], fromlist=["*"])


def _call(name: str, *flags: str) -> None:
    request = globals()["_with_" + sys.argv[1].replace("httpx2", "httpx").replace("-", "_").replace(".", "_")]
    with library("shoal").follow(name) as service:
        if inspect.iscoroutinefunction(request):
            run = library().run if request is _with_uvloop else asyncio.run
            run(service.call_async(request, timeout=1, idempotent=bool(flags), standby=True))
        else:
            service.call(request, timeout=1, idempotent=bool(flags), standby=True)


if __name__ == "__main__":
    library()
    for line in sys.stdin:
        try:
            _call(*line.split())
            print("ok", flush=True)
        except Exception as error:  # noqa: BLE001 - the test judges it
            print(" ".join(repr(error).split()), flush=True)
