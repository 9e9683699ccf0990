"""The benchmark's Python caller. It is also the DNS baseline, and the proxies' client. See callers.py for its usage."""

import argparse
import os
import select
import socket
import sys
import time
from collections import defaultdict, deque
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from http.client import HTTPConnection, HTTPException
from importlib import import_module

TRY_TIMEOUT_S = int(os.environ.get("TRY_TIMEOUT_MS", "500")) / 1000
REQUEST_TIMEOUT_S = 3
# More than can be in flight, so that no request waits for another.
THREADS_MAX = 100


class ConnectionPool:
    """An HTTP client without retries, which threads can share."""

    def __init__(self, keeps_connections: bool) -> None:
        self._keeps_connections = keeps_connections
        self._idle: defaultdict[tuple[str, int], deque[HTTPConnection]] = defaultdict(deque)

    def get(self, address: tuple[str, int], timeout_s: float) -> str:
        """Returns the body of `GET /`, or `failed` for an error status."""
        connection = self._take_idle(address) or self._connect(address)
        try:
            connection.sock.settimeout(timeout_s)
            connection.request("GET", "/", headers={} if self._keeps_connections else {"Connection": "close"})
            response = connection.getresponse()
            body = response.read().decode()
        except (OSError, HTTPException):
            connection.close()
            raise
        if self._keeps_connections and not response.will_close:
            self._idle[address].append(connection)
        else:
            connection.close()
        return body if response.status == 200 else "failed"

    def _take_idle(self, address: tuple[str, int]) -> HTTPConnection | None:
        """Skips connections that the server has closed, as urllib3 does."""
        with suppress(IndexError):
            while True:
                connection = self._idle[address].pop()
                if not select.select([connection.sock], [], [], 0)[0]:
                    return connection
                connection.close()
        return None

    def _connect(self, address: tuple[str, int]) -> HTTPConnection:
        """Resolves a name through glibc, and tries each of its addresses in turn."""
        connection = HTTPConnection(*address)
        connection.sock = socket.create_connection(address, TRY_TIMEOUT_S)
        return connection


def measure(request: Callable[[], str], due: float) -> str:
    """Returns the request's line of output. Its time counts from `due`, so a late start is not hidden."""
    try:
        body = request()
    except Exception as error:
        print(repr(error), file=sys.stderr)
        body = "failed"
    return f"{time.monotonic() - due:.4f} {body}"


def main() -> None:
    """Sends the requests once a line arrives on standard input."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--host", help="send requests to this host instead of following the service")
    parser.add_argument("--port", type=int, default=80)
    parser.add_argument("service")
    parser.add_argument("connections", choices=["new", "kept"])
    parser.add_argument("count", type=int)
    parser.add_argument("interval_ms", type=int)
    options = parser.parse_args()
    pool = ConnectionPool(options.connections == "kept")
    service = None if options.host else import_module("shoal").follow(options.service)

    def request() -> str:
        if service is None:
            return pool.get((options.host, options.port), REQUEST_TIMEOUT_S)
        return str(service.call(pool.get, timeout=TRY_TIMEOUT_S, idempotent=True))

    print("ready", flush=True)
    sys.stdin.readline()
    if not options.interval_ms:
        for _ in range(options.count):
            print(measure(request, time.monotonic()))
        return
    start, lines = time.monotonic(), []
    with ThreadPoolExecutor(THREADS_MAX) as threads:
        for index in range(options.count):
            due = start + index * options.interval_ms / 1000
            time.sleep(max(due - time.monotonic(), 0))
            lines.append(threads.submit(measure, request, due))
    for line in lines:
        print(line.result())


if __name__ == "__main__":
    main()
