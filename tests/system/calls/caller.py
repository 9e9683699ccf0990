"""The Python caller of test_table.py, which describes the input and the output."""

import asyncio
import inspect
import socket
import sys
from contextlib import closing
from http.client import HTTPConnection
from urllib.request import urlopen

import shoal


def with_socket(address, timeout):
    with socket.socket() as connection:
        connection.settimeout(timeout)
        connection.connect(address)
        connection.sendall(b"POST / HTTP/1.1\r\n\r\n")
        if not connection.recv(1):
            raise ConnectionResetError


async def with_uvloop(address, timeout):
    reader, writer = await asyncio.wait_for(asyncio.open_connection(*address), timeout)
    with closing(writer):
        writer.write(b"POST / HTTP/1.1\r\n\r\n")
        await asyncio.wait_for(reader.readexactly(1), timeout)


def with_http_client(address, timeout):
    with closing(HTTPConnection(*address, timeout=timeout)) as connection:
        connection.request("POST", "/")
        connection.getresponse().read()


def with_urllib(address, timeout):
    urlopen(f"http://{address}/", b"", timeout).read()


def with_urllib3(address, timeout, method="POST"):
    library().request(method, f"http://{address}/", timeout=timeout)


def with_urllib3_put(address, timeout):
    with_urllib3(address, timeout, "PUT")


def with_requests(address, timeout):
    library().post(f"http://{address}/", timeout=timeout)


def with_httpx(address, timeout):
    library().post(f"http://{address}/", timeout=timeout, follow_redirects=True, verify=False)


async def with_httpx_async(address, timeout):
    async with library().AsyncClient(follow_redirects=True, verify=False) as client:
        await client.post(f"http://{address}/", timeout=timeout)


async def with_aiohttp(address, timeout, method="POST"):
    async with library().request(method, f"http://{address}/", timeout=library().ClientTimeout(timeout)) as response:
        await response.read()


async def with_aiohttp_put(address, timeout):
    await with_aiohttp(address, timeout, "PUT")


def with_httplib2(address, timeout):
    library().Http(timeout=timeout).request(f"http://{address}/", "POST")


def with_connectrpc(address, timeout):
    empty = library("google.protobuf.empty_pb2").Empty
    method = library("connectrpc.method")
    codec = library("connectrpc.compat").google_protobuf_binary_codec()
    client = library("connectrpc.client").ConnectClientSync(f"http://{address}", codec=codec, timeout_ms=timeout * 1000)
    kinds = {"idempotency_level": method.IdempotencyLevel.UNKNOWN, "stream_type": method.StreamType.UNARY}
    charge = method.MethodInfo(name="Charge", service_name="Payment", input=empty, output=empty, **kinds)
    client.execute_unary(request=empty(), method=charge)


def with_redis(address, timeout, retries=0):
    retry = library("redis.retry").Retry(library("redis.backoff").NoBackoff(), retries)
    with library().Redis(*address, socket_timeout=timeout, socket_connect_timeout=timeout, retry=retry) as client:
        client.incr("orders")


def with_redis_retrying(address, timeout):
    """The default also retries, but after random pauses."""
    with_redis(address, timeout, 1)


def with_psycopg(address, _timeout):
    with closing(library().connect(host=address.host, port=address.port, user="app", connect_timeout=2)) as connection:
        connection.autocommit = True
        connection.cursor().execute("insert into orders default values")


def with_psycopg2(address, timeout):
    with_psycopg(address, timeout)


async def with_asyncpg(address, timeout):
    connection = await library().connect(host=address.host, port=address.port, user="app", timeout=timeout)
    try:
        await connection.execute("insert into orders default values")
    finally:
        connection.terminate()


def library(name=""):
    """Imports on demand, because all libraries together take seconds."""
    return __import__(name or sys.argv[1].partition("-")[0], fromlist=["*"])


def call(name, *flags):
    request = globals()[f"with_{sys.argv[1].replace('-', '_').replace('.', '_')}"]
    with shoal.follow(name) as service:
        if inspect.iscoroutinefunction(request):
            run = library().run if request is with_uvloop else asyncio.run
            run(service.call_async(request, timeout=1, idempotent=bool(flags), standby=True))
        else:
            service.call(request, timeout=1, idempotent=bool(flags), standby=True)


if __name__ == "__main__":
    library()
    for line in sys.stdin:
        try:
            call(*line.split())
            print("ok", flush=True)
        except Exception as error:  # noqa: BLE001 - the test judges it
            print(repr(error), flush=True)
