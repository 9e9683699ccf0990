"""The two ends of a request through a proxy, as a program for isolated hosts.

`traffic.py serve` responds with its host's name. `traffic.py send COUNT PORT...` sends ten requests a second to
each local port, on new connections, and prints each port's results as JSON. `traffic.py keep PORT...` opens ten
connections to each port and makes a request on each. After a line of input, it makes another on each.
"""

import asyncio
import json
import os
import sys
import time
from contextlib import closing, suppress

INTERVAL_S = 0.1
TIMEOUT_S = 10


async def respond(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Responds to requests. For `/drop`, prints the request line and closes the connection instead."""
    name = os.environ["SANDBOX_HOST"]
    # HAProxy's checks close their connections without a request.
    with closing(writer), suppress(OSError, asyncio.IncompleteReadError):
        while b" /drop" not in (head := await reader.readuntil(b"\r\n\r\n")):
            writer.write(f"HTTP/1.1 200 OK\r\nContent-Length: {len(name)}\r\n\r\n{name}".encode())
            if b"connection: close" in head.lower() or b" HTTP/1.0" in head:
                return
        print(head.splitlines()[0].decode(), flush=True)


async def serve() -> None:
    """Serves port 80 forever."""
    server = await asyncio.start_server(respond, os.environ["SANDBOX_IP"], 80)
    await server.serve_forever()


async def fetch(port: int) -> str:
    """The name of the host that responded, or an empty string for an error."""
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    with closing(writer):
        writer.write(b"GET / HTTP/1.1\r\nHost: web\r\nConnection: close\r\n\r\n")
        head, _, body = (await reader.read()).partition(b"\r\n\r\n")
    return body.decode() if head.startswith(b"HTTP/1.1 200") else ""


async def measure(port: int, delay_s: float) -> tuple[str, float]:
    """Sends a request after a delay, and returns who responded and how many seconds that took."""
    await asyncio.sleep(delay_s)
    start = time.monotonic()
    try:
        host = await asyncio.wait_for(fetch(port), TIMEOUT_S)
    except (OSError, TimeoutError):
        host = ""
    return host, time.monotonic() - start


async def send(count: int, ports: list[int]) -> None:
    """Sends on a fixed schedule, so that a slow response does not hold back later requests."""
    results = {port: asyncio.gather(*(measure(port, n * INTERVAL_S) for n in range(count))) for port in ports}
    print(json.dumps({port: await result for port, result in results.items()}))


async def keep(ports: list[int]) -> None:
    """Prints the ports on which a request has failed, for each of the two rounds."""

    async def succeeds(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> bool:
        writer.write(b"GET / HTTP/1.1\r\nHost: web\r\n\r\n")
        with suppress(TimeoutError, asyncio.IncompleteReadError):
            return b"HTTP/1.1 200" in await asyncio.wait_for(reader.readuntil(b"\r\n\r\n"), TIMEOUT_S)
        return False

    kept = [(port, await asyncio.open_connection("127.0.0.1", port)) for port in ports * 10]
    for _ in range(2):
        results = await asyncio.gather(*(succeeds(*streams) for _, streams in kept))
        print(sorted({port for (port, _), result in zip(kept, results, strict=True) if not result}), flush=True)
        sys.stdin.readline()


if __name__ == "__main__":
    match sys.argv[1], [int(word) for word in sys.argv[2:]]:
        case "send", [count, *ports]:
            asyncio.run(send(count, ports))
        case "keep", ports:
            asyncio.run(keep(ports))
        case _:
            asyncio.run(serve())
