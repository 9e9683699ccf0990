"""The caller's side of connections to `server.py`."""

import select
import socket
import struct
import threading
import time
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from itertools import count

from system.harness import PATIENCE_S, Machine, hold, poll

# Of more resets, only the first and the last are printed.
SHOWN_MAX = 10


class Connection:
    """A connection with the kernel's defaults, as in a program that sets no option."""

    def __init__(self, machine: Machine, address: str, port: int) -> None:
        with machine.inside():
            self.socket = socket.create_connection((address, port), timeout=2 * PATIENCE_S)
        self._reader = self.socket.makefile("rb")

    def send(self, line: str) -> None:
        """Sends a request."""
        self.socket.sendall(f"{line}\n".encode())

    def receive(self, line: str) -> str:
        """Reads the response to this request, and returns the name of the server's host."""
        response = self._reader.readline().decode()
        name, _, echo = response.partition(" ")
        assert echo == f"{line}\n", f"got {response!r}, expected the response to {line!r}"
        return name

    def ask(self, line: str = "hello") -> str:
        """Makes a request, and returns the name of the server's host."""
        self.send(line)
        return self.receive(line)

    def state(self) -> str:
        """`open`, `reset`, or `closed` after a FIN. It reads nothing."""
        poller = select.poll()
        poller.register(self.socket, select.POLLRDHUP)
        events = sum(event for _, event in poller.poll(0))
        if events & select.POLLERR:
            return "reset"
        return "closed" if events else "open"

    def close(self) -> None:
        """Closes the connection with a FIN."""
        self._reader.close()
        self.socket.close()

    def abort(self) -> None:
        """Closes the connection with a reset."""
        self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        self.close()


def wait_for_resets(
    connections: Mapping[str, Connection], since: float, patience_s: float = PATIENCE_S
) -> dict[str, float]:
    """Returns the seconds from `since` to each reset, and prints them."""
    times: dict[str, float] = {}

    def all_are_reset() -> bool:
        for name, connection in connections.items():
            state = connection.state()
            assert state != "closed", f"{name}: got a FIN, expected a reset"
            if state == "reset":
                times.setdefault(name, time.monotonic() - since)
        return len(times) == len(connections)

    try:
        poll(f"{len(connections)} resets", all_are_reset, patience_s, interval_s=0.05)
    finally:
        shown = list(times.items())
        if len(shown) > SHOWN_MAX:
            shown = [("first", shown[0][1]), (f"last of {len(shown)}", shown[-1][1])]
        print("resets:", ", ".join(f"{name} {seconds:.1f} s" for name, seconds in shown))
    return times


def hold_open(connections: Mapping[str, Connection], duration_s: float) -> None:
    """Checks that no connection ends for this long."""
    began = time.monotonic()

    def all_are_open() -> bool:
        ended = {name: state for name, each in connections.items() if (state := each.state()) != "open"}
        assert not ended, f"after {time.monotonic() - began:.1f} s: {ended}"
        return True

    hold("the connections stay open", all_are_open, duration_s)
    all_are_open()


@contextmanager
def in_use(connections: Sequence[Connection], pause_s: float = 0.02) -> Iterator[None]:
    """Makes one request after another on each connection. All must succeed, also one that begins after the block."""
    is_over = threading.Event()

    def use(connection: Connection) -> None:
        for number in count():
            is_last = is_over.wait(pause_s)
            connection.ask(f"request {number}")
            if is_last:
                return

    with ThreadPoolExecutor(len(connections)) as pool:
        futures = [pool.submit(use, connection) for connection in connections]
        try:
            yield
        finally:
            is_over.set()
        for future in futures:
            future.result()
