"""The instances and the network as they really are. Lookups are judged against this state."""

from __future__ import annotations

import contextlib
import socket
import threading
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field

from hosts import StormHost

from system.harness.faults import filter_input

# Every instance has its own port, which identifies it in a response.
PORTS = range(20000, 21000)
# How long a product may take to return a usable instance, and to stop returning an unusable one.
RETURN_WITHIN_S = 5
WITHDRAW_WITHIN_S = 3


@dataclass(eq=False)
class Instance:
    """An HTTP server. It is usable if it has no defects and the caller can reach it."""

    host: StormHost
    service: str
    port: int
    defects: set[str] = field(default_factory=lambda: {"stopped", "deregistered"})
    listener: socket.socket | None = None
    # Cleared while the server is frozen. Its kernel then still accepts connections.
    is_scheduled: threading.Event = field(default_factory=threading.Event)

    def serve(self, listener: socket.socket) -> None:
        """Responds to health checks until the listener is shut down."""
        self.is_scheduled.set()
        with listener, contextlib.suppress(OSError):
            while True:
                with listener.accept()[0] as connection, contextlib.suppress(OSError):
                    self.is_scheduled.wait()
                    connection.settimeout(0.3)
                    connection.recv(4096)
                    status = b"500 Failing" if "failing" in self.defects else b"200 OK"
                    connection.sendall(b"HTTP/1.0 " + status + b"\r\n\r\n")


class Fleet:
    """Applies changes, and records since when each instance has been usable or unusable for each host."""

    def __init__(self, hosts: list[StormHost]) -> None:
        self.hosts = hosts
        self.instances: list[Instance] = []
        self._cut_off: Sequence[StormHost] = ()
        self._services_cross = False
        self._since: dict[tuple[StormHost, Instance, bool], float] = {}
        self._lock = threading.Lock()

    def is_usable(self, instance: Instance, caller: StormHost) -> bool:
        """Whether the caller should send requests to the instance."""
        return not instance.defects and (self._services_cross or not self._are_apart(caller, instance.host))

    def judge(self, caller: StormHost, service: str, sent: float, ports: set[int]) -> str | None:
        """What is wrong with the response to a lookup that began at `sent`: `empty`, `stale`, `alone` or nothing."""
        since = self._since
        for instance in self.instances:
            if instance.service != service:
                continue
            if not ports and sent - since.get((caller, instance, True), sent) >= RETURN_WITHIN_S:
                return "empty"
            if instance.port in ports and sent - since.get((caller, instance, False), sent) >= WITHDRAW_WITHIN_S:
                others = (other for other in self.instances if other.service == service)
                return "stale" if any(self.is_usable(other, caller) for other in others) else "alone"
        return None

    def instance_on(self, host: StormHost) -> Instance:
        """The host's newest instance."""
        return next(instance for instance in reversed(self.instances) if instance.host is host)

    def deploy(self, host: StormHost, service: str) -> None:
        """Starts and registers a new instance."""
        with self._lock:
            instance = Instance(host, service, PORTS[len(self.instances)])
            self.instances.append(instance)
        self.repair(instance)

    def repair(self, instance: Instance) -> None:
        """Removes all defects."""
        for defect in ("stopped", "frozen", "failing", "deregistered", "drained"):
            if defect in instance.defects:
                self.set_defect(instance, defect, present=False)

    def set_defect(self, instance: Instance, defect: str, *, present: bool = True) -> None:
        """The defects are `stopped`, `frozen`, `failing`, `deregistered` and `drained`."""
        with self._lock:
            instance.defects = instance.defects | {defect} if present else instance.defects - {defect}
            endpoint = (instance.host.address, instance.port)
            with self._transition():
                match defect, present:
                    case "stopped", True:
                        assert instance.listener
                        instance.listener.shutdown(socket.SHUT_RDWR)
                    case "stopped", False:
                        with instance.host.inside():
                            instance.listener = socket.create_server(endpoint)
                        threading.Thread(target=instance.serve, args=[instance.listener], daemon=True).start()
                    case "frozen", True:
                        instance.is_scheduled.clear()
                    case "frozen", False:
                        instance.is_scheduled.set()
                    case "deregistered", True:
                        self._write(instance, f"deregister/{instance.port}")
                    case "deregistered", False:
                        check = {"HTTP": "http://{}:{}/".format(*endpoint), "Interval": "1s", "Timeout": "2s"}
                        body = {"ID": str(instance.port), "Name": instance.service, "Port": instance.port}
                        self._write(instance, "register", body | {"Check": check})
                    case "drained", _:
                        self._write(instance, f"maintenance/{instance.port}?enable={str(present).lower()}")

    @contextlib.contextmanager
    def partition(self, cut_off: Sequence[StormHost], *, services_cross: bool = False) -> Iterator[None]:
        """Drops packets between these hosts and the rest. With `services_cross`, only the agents are cut off."""
        self._set_partition(cut_off, services_cross)
        yield
        self._set_partition((), False)

    def _set_partition(self, cut_off: Sequence[StormHost], services_cross: bool) -> None:
        accepted = [f"tcp {end} {PORTS[0]}-{PORTS[-1]} accept" for end in ("sport", "dport") if services_cross]
        with self._lock:
            self._cut_off = cut_off
            self._services_cross = services_cross
            with self._transition():
                for host in self.hosts:
                    dropped = [f"ip saddr {peer.address} drop" for peer in self.hosts if self._are_apart(host, peer)]
                    filter_input(host, accepted + dropped)

    def _are_apart(self, first: StormHost, second: StormHost) -> bool:
        return (first in self._cut_off) != (second in self._cut_off)

    @contextlib.contextmanager
    def _transition(self) -> Iterator[None]:
        """Old facts end before the action and new facts begin after it, so a change in progress is never judged."""
        facts = [(host, instance, self.is_usable(instance, host)) for host in self.hosts for instance in self.instances]
        self._since = {fact: self._since[fact] for fact in facts if fact in self._since}
        yield
        self._since = dict.fromkeys(facts, time.monotonic()) | self._since

    @staticmethod
    def _write(instance: Instance, path: str, body: object = None) -> None:
        # Consul applies a write locally at once, but responds only when its servers do, which would stall the schedule.
        arguments = ["PUT", f"/v1/agent/service/{path}", body, 300]
        writer = threading.Thread(target=instance.host.call, args=arguments, daemon=True)
        writer.start()
        writer.join(1)
