"""Callers look up a service at their own host's agent, and count the seconds for which the result is wrong."""

from __future__ import annotations

import random
import socket
import struct
import threading
import time
from collections.abc import Callable
from http.client import HTTPConnection

from fleet import Fleet
from hosts import DNS_PORT, HTTP_PORT, REQUEST_ERRORS, TIMEOUT_S, StormHost, request

COLUMNS = ("empty", "stale", "alone", "error")
# Random intervals sample outages without bias, even those shorter than one interval.
INTERVAL_S = (0.25, 0.75)
# How long a starting agent may refuse connections.
STARTUP_S = 2

Lookup = Callable[[HTTPConnection, str], set[int]]


def over_http(connection: HTTPConnection, service: str) -> set[int]:
    """The ports of the passing instances. With `stale`, any Consul server may respond, even without a leader."""
    entries = request(connection, "GET", f"/v1/health/service/{service}?passing&stale")
    return {entry["Service"]["Port"] for entry in entries}


def over_dns(_: HTTPConnection, service: str) -> set[int]:
    """The ports in the service's SRV records."""
    name = b"".join(bytes([len(label)]) + label.encode() for label in (service, "service", "consul", ""))
    query = struct.pack("!6H", 1, 0x100, 1, 0, 0, 1) + name + struct.pack("!HH", 33, 1)
    # Without EDNS, Consul returns at most three records.
    edns = struct.pack("!BHHIH", 0, 41, 4096, 0, 0)
    with socket.socket(type=socket.SOCK_DGRAM) as udp:
        udp.settimeout(TIMEOUT_S)
        udp.connect(("127.0.0.1", DNS_PORT))
        udp.send(query + edns)
        response = udp.recv(4096)
    flags, records = struct.unpack_from("!2xH2xH", response)
    if flags & 0xF not in (0, 3):
        raise OSError(f"response code {flags & 0xF}: expected NOERROR or NXDOMAIN")
    position = len(query)
    ports = set()
    for _record in range(records):
        while 0 < response[position] < 0xC0:
            position += response[position] + 1
        position += 2 if response[position] else 1
        length, port = struct.unpack_from("!8xH4xH", response, position)
        ports.add(port)
        position += 10 + length
    return ports


class Callers:
    """One caller for each host, service and interface."""

    def __init__(self, fleet: Fleet) -> None:
        self.last_inexact = time.monotonic()
        self._fleet = fleet
        self._seconds = dict.fromkeys(COLUMNS, 0.0)
        self._lock = threading.Lock()
        for host in fleet.hosts:
            for service in {instance.service for instance in fleet.instances}:
                for lookup in (over_http, over_dns):
                    threading.Thread(target=self._poll, args=(host, service, lookup), daemon=True).start()

    def take_seconds(self) -> dict[str, float]:
        """The caller-seconds in each column since the last call."""
        with self._lock:
            seconds, self._seconds = self._seconds, dict.fromkeys(COLUMNS, 0.0)
        return seconds

    def _poll(self, host: StormHost, service: str, lookup: Lookup) -> None:
        connection = HTTPConnection("127.0.0.1", HTTP_PORT, TIMEOUT_S)
        agent = None
        with host.inside():
            while True:
                if agent is not host.agent:
                    agent = host.agent
                    connection.close()
                sent = time.monotonic()
                ports = None
                try:
                    ports = lookup(connection, service)
                    column = self._fleet.judge(host, service, sent, ports)
                except REQUEST_ERRORS as error:
                    connection.close()
                    is_starting = isinstance(error, ConnectionRefusedError) and sent < host.agent_started + STARTUP_S
                    column = None if is_starting else "error"
                # Neither product can respond while the local agent is down.
                if not agent or agent is not host.agent or sent < host.sick_until:
                    column = None
                if ports != self._usable_ports(host, service):
                    self.last_inexact = time.monotonic()
                time.sleep(max(0, sent + random.uniform(*INTERVAL_S) - time.monotonic()))
                if column:
                    with self._lock:
                        self._seconds[column] += time.monotonic() - sent

    def _usable_ports(self, host: StormHost, service: str) -> set[int]:
        instances = (instance for instance in self._fleet.instances if instance.service == service)
        return {instance.port for instance in instances if self._fleet.is_usable(instance, host)}
