"""The application that each server runs. It calls the service `stock`, and registers as `shop`.

With WHEN=import it calls the client at import time, and otherwise in each worker's first request. With PATCH=1 it
applies gevent's patches first. As a program, it serves from the processes of `multiprocessing`.
"""

import importlib
import os

if os.environ.get("PATCH"):
    importlib.import_module("gevent.monkey").patch_all()

import json
import multiprocessing
import socket
import sys
import threading
import time
from collections.abc import Awaitable, Callable
from http.client import HTTPConnection
from typing import Any
from wsgiref.simple_server import make_server

# The client is on the path of the servers, but not on that of the type checker.
shoal = importlib.import_module("shoal")


class Uses:
    """One use of each long-lived object of the client."""

    def __init__(self) -> None:
        self.owner = os.getpid()
        self.registration = shoal.register("shop", ttl=2)
        self.changes = shoal.watch("stock")
        self.stock = shoal.follow("stock")


uses = [Uses()] if os.environ["WHEN"] == "import" else []
first_requests: dict[int, object] = {}
watched: list[int] = []


def watch() -> None:
    """Keeps `watched` current."""
    for change in uses[0].changes:
        watched[:] = [instance.address.port for instance in change.instances]


def respond() -> bytes:
    """Calls `stock`, and reports the result."""
    request = object()
    if first_requests.setdefault(os.getpid(), request) is request:
        if not uses:
            uses.append(Uses())
        threading.Thread(target=watch, daemon=True).start()
    while not uses:
        time.sleep(0.01)
    host, port = uses[0].stock.choose()
    connection = HTTPConnection(host, port, timeout=10)
    try:
        connection.request("GET", "/")
        version = connection.getresponse().read().decode()
    except OSError as error:
        version = repr(error)
    finally:
        connection.close()
    return json.dumps({"worker": os.getpid(), "owner": uses[0].owner, "version": version, "watched": watched}).encode()


def application(_environ: object, start_response: Callable[..., object]) -> list[bytes]:
    """The WSGI application."""
    body = respond()
    start_response("200 OK", [("Content-Length", str(len(body)))])
    return [body]


async def asgi(_scope: object, _receive: object, send: Callable[[Any], Awaitable[None]]) -> None:
    """The ASGI application."""
    await send({"type": "http.response.start", "status": 200})
    await send({"type": "http.response.body", "body": respond()})


def serve(listener: socket.socket) -> None:
    """Serves requests in a process of `multiprocessing`."""
    server = make_server("127.0.0.1", 0, application)
    server.socket = listener
    server.serve_forever()


def main() -> None:
    """Keeps two workers running."""
    context: Any = multiprocessing.get_context(sys.argv[1])
    listener = socket.create_server(("127.0.0.1", 8000))
    workers: list[multiprocessing.Process] = []
    while True:
        workers = [worker for worker in workers if worker.is_alive()]
        if len(workers) < 2:
            workers.append(context.Process(target=serve, args=(listener,)))
            workers[-1].start()
        time.sleep(0.1)


if __name__ == "__main__":
    main()
