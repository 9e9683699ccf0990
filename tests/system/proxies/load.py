"""POSTs at a fixed rate, each on a new connection and without retries.

The schedule ignores responses, because a client that waits for each one sends few requests while they are slow or fail.
"""

import random
import re
import socket
import struct
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass
from typing import Self

from system.harness import Host

RATE_PER_S = 40
TIMEOUT_S = 10
REQUEST = b"POST / HTTP/1.1\r\nHost: web\r\nContent-Length: 0\r\nConnection: close\r\n\r\n"
DNS_AGENT = ("127.0.0.1", 8600)
DNS_HEADER_BYTES = 12
TYPE_A, TYPE_SRV = 1, 33

Endpoint = tuple[str, int]


@dataclass(frozen=True)
class PostResult:
    """The end of one request. `error` is `None` for status 200."""

    monotonic_s: float
    error: str | None


class Load:
    """A context manager that sends from `host`, and calls `locate` there for each request's destination."""

    def __init__(self, host: Host, locate: Callable[[], Endpoint]) -> None:
        self.last_success_s = 0.0
        self._host = host
        self._locate = locate
        self._requests: list[Future[PostResult]] = []
        self._stopped = threading.Event()
        self._scheduler = threading.Thread(target=self._send_on_schedule)

    def __enter__(self) -> Self:
        self._scheduler.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()
        self._scheduler.join()

    def stop(self) -> None:
        """Sends no more requests. Leaving the context also waits for those in progress."""
        self._stopped.set()

    def results(self) -> list[PostResult]:
        """The results of all requests, once the load has stopped."""
        return [request.result() for request in self._requests]

    def errors(self) -> list[str]:
        """The errors of the failed requests, once the load has stopped."""
        return [result.error for result in self.results() if result.error]

    def _send_on_schedule(self) -> None:
        # The pool's threads inherit this thread's network namespace.
        with self._host.inside(), ThreadPoolExecutor(RATE_PER_S * TIMEOUT_S) as pool:
            due_s = time.monotonic()
            while not self._stopped.wait(due_s - time.monotonic()):
                self._requests.append(pool.submit(self._send))
                due_s += 1 / RATE_PER_S

    def _send(self) -> PostResult:
        error = post(self._locate)
        if error is None:
            self.last_success_s = time.monotonic()
        return PostResult(time.monotonic(), error)


def post(locate: Callable[[], Endpoint]) -> str | None:
    """Sends one request, and returns its error."""
    try:
        with socket.create_connection(locate(), TIMEOUT_S) as connection, connection.makefile("rb") as stream:
            connection.sendall(REQUEST)
            status = re.match(rb"HTTP/1\.\d (\d+)", stream.read())
    except OSError as error:
        return str(error)
    if not status:
        return "no response"
    return None if status[1] == b"200" else f"status {status[1].decode()}"


def resolve_web() -> Endpoint:
    """The first SRV record of `web`, which the local agent picks at random. Raises `OSError` if there is none."""
    response, start = _query_dns([b"web", b"service", b"consul"], TYPE_SRV)
    _priority, _weight, port = struct.unpack_from("!3H", response, start)
    # RFC 2782 forbids compression of the target.
    labels = []
    position = start + 6
    while length := response[position]:
        labels.append(response[position + 1 : position + 1 + length])
        position += 1 + length
    response, start = _query_dns(labels, TYPE_A)
    return socket.inet_ntoa(response[start : start + 4]), port


def _query_dns(labels: list[bytes], record_type: int) -> tuple[bytes, int]:
    """Returns the response, and the offset of its first record's data."""
    name = b"".join(bytes([len(label)]) + label for label in [*labels, b""])
    query = struct.pack("!6H", random.getrandbits(16), 0, 1, 0, 0, 0) + name + struct.pack("!2H", record_type, 1)
    with socket.socket(type=socket.SOCK_DGRAM) as client:
        client.settimeout(TIMEOUT_S)
        client.sendto(query, DNS_AGENT)
        response = client.recv(512)
    (record_count,) = struct.unpack_from("!H", response, 6)
    if not record_count:
        raise OSError("no DNS record")
    # The record's name points to the question's. Its type, class, TTL and length follow.
    pointer = struct.pack("!H", 0xC000 | DNS_HEADER_BYTES)
    assert response.startswith(pointer, len(query)), f"expected a compressed name in {response!r}"
    return response, len(query) + len(pointer) + 10
