"""Programs that serve, and callers that look them up for each request."""

from __future__ import annotations

import http.client
import itertools
import json
import random
import socket
import struct
import threading
import time
from collections.abc import Callable

from hosts import Host

PORTS = {"web": 8081, "cart": 8082, "db": 8083}
# Like a resolver, a caller repeats a lookup that gets no answer or a server's error. An empty answer is a failure.
# This patience covers an election after a server was killed. by_the_page.py holds callers to the times of the page.
LOOKUP_PATIENCE_S = 60.0


def serve(host: Host, service: str, port: int) -> None:
    """Starts a program that answers each connection with the name of its service."""
    with host.inside():
        listener = socket.create_server(("", port))

    def accept() -> None:
        while True:
            with listener.accept()[0] as connection:
                connection.send(service.encode())

    threading.Thread(target=accept, daemon=True).start()


def by_http(host: Host, port: int, service: str) -> list[str]:
    """The addresses of the passing instances of `NAME` or `TAG.NAME`."""
    tag, _, name = service.rpartition(".")
    status, text = host.request(port, "GET", f"/v1/health/service/{name}?passing" + (f"&tag={tag}" if tag else ""))
    if status != 200:
        raise OSError(f"{status} {text}")
    return [entry["Service"]["Address"] or entry["Node"]["Address"] for entry in json.loads(text)]


def by_dns(host: Host, port: int, service: str) -> list[str]:
    """The same from the A records, whose names are compressed."""
    name = b"".join(bytes([len(label)]) + label.encode() for label in f"{service}.service.consul.".split("."))
    question = struct.pack(">6H", 1, 0x100, 1, 0, 0, 0) + name + struct.pack(">2H", 1, 1)
    with host.inside(), socket.socket(type=socket.SOCK_DGRAM) as sender:
        sender.settimeout(1)
        sender.connect(("127.0.0.1", port + 100))
        sender.send(question)
        answer = sender.recv(4096)
    if answer[3] & 15 == 2:
        raise OSError("SERVFAIL")
    records = (len(question) + 16 * n for n in range(answer[7]))
    return [socket.inet_ntoa(answer[at + 12 : at + 16]) for at in records]


class Callers:
    """One caller for each way to look up, and each port that `ports` names on a host."""

    def __init__(self, hosts: list[Host], ports: list[Callable[[Host], int]]) -> None:
        self.requests: list[float] = []
        self.repeated: list[float] = []
        self.failures: list[str] = []
        self._ended = threading.Event()
        cases = itertools.product(hosts, ports, (by_http, by_dns))
        self._threads = [threading.Thread(target=self._call, args=case, daemon=True) for case in cases]
        for thread in self._threads:
            thread.start()

    def _call(self, host: Host, port: Callable[[Host], int], look_up: Callable[[Host, int, str], list[str]]) -> None:
        while not self._ended.wait(0.1):
            service = random.choice(list(PORTS))
            began = time.monotonic()
            try:
                for attempt in itertools.count():
                    try:
                        found = look_up(host, port(host), service)
                        self.repeated.extend([time.monotonic() - began] if attempt else [])
                        break
                    except (OSError, http.client.HTTPException):
                        if time.monotonic() - began > LOOKUP_PATIENCE_S:
                            raise
                        time.sleep(0.02)
                if not found:
                    raise OSError("the answer has no instance")
                with host.inside(), socket.create_connection((random.choice(found), PORTS[service]), 30) as program:
                    if program.recv(10).decode() != service:
                        raise OSError("another program answers")
            except (OSError, http.client.HTTPException, LookupError, ValueError) as error:
                when = time.strftime("%T", time.gmtime())
                self.failures.append(f"{when} {host.name}:{port(host)} {look_up.__name__} {service}: {error}")
            self.requests.append(time.monotonic() - began)

    def end(self) -> None:
        """Waits for the last requests."""
        self._ended.set()
        for thread in self._threads:
            thread.join()
