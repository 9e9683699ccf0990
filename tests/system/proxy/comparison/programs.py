"""Models of programs that call `server.py`, each with the habits of a real client.

A program acts only when it is given a turn. So a direct and a proxied copy make the same number of attempts, however
busy the machine is, and no fault begins or ends in the middle of an attempt.
"""

import select
import socket
import struct
import time
from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Callable
from enum import Enum, auto

from system.harness import Machine

TIMEOUT_S = 1.0


class Harm(Enum):
    """What a program can suffer."""

    LOST = "messages that counted as delivered, and never arrived"
    REPEATED = "surplus deliveries of a message"
    HUNG = "waits that outlasted the fault for good"
    TRUNCATED = "streams that were cut short without an error"
    INTERRUPTED = "connections that ended, although they could have survived"
    REFUSED = "failures to connect to a server that worked"


class Phase(Enum):
    """When a turn is."""

    # The server responds, so a timeout could only measure the load of the machine.
    SERVING = auto()
    OUTAGE = auto()
    # The fault is over. A program finishes its work, and starts only what shows that it works again.
    RECOVERY = auto()


class Program(ABC):
    """Call `take_turn` until `is_working`, and then during the fault. Repeat that after `begin_recovery`."""

    # Whether it gets turns only in the last seconds of a fault.
    is_idle = False
    has_keepalive = False

    def __init__(self, name: str, machine: Machine, target: tuple[str, int], executed: Callable[[], list[str]]) -> None:
        self.name = name
        self.failed_connects = 0
        self.ended_connections = 0
        self._machine = machine
        self._target = target
        self._executed = executed
        self._socket: socket.socket | None = None
        self._unread = b""

    @abstractmethod
    def take_turn(self, phase: Phase) -> None:
        """Makes at most one attempt."""

    @abstractmethod
    def begin_recovery(self) -> None:
        """From now on, only new work counts for `is_working`."""

    @abstractmethod
    def is_working(self) -> bool:
        """Whether its latest work has succeeded."""

    @abstractmethod
    def harms(self) -> Counter[Harm]:
        """Compares what the program was told with what was delivered."""

    def abort(self) -> None:
        """Resets the connection, if there is one."""
        if self._socket:
            self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        self._close()

    def _close(self) -> None:
        if self._socket:
            self._socket.close()
        self._socket = None
        self._unread = b""

    def _connect(self) -> socket.socket | None:
        try:
            with self._machine.inside():
                connection = socket.create_connection(self._target, TIMEOUT_S)
        except OSError:
            self.failed_connects += 1
            return None
        if self.has_keepalive:
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
            for option, value in (socket.TCP_KEEPIDLE, 2), (socket.TCP_KEEPINTVL, 1), (socket.TCP_KEEPCNT, 3):
                connection.setsockopt(socket.IPPROTO_TCP, option, value)
        return connection

    def _send(self, line: str, flags: int = 0) -> bool:
        """Connects if necessary, and returns whether the kernel took the line."""
        self._socket = self._socket or self._connect()
        if not self._socket:
            return False
        try:
            self._socket.sendall(f"{line}\n".encode(), flags)
        except OSError:
            self._note_end(is_clean=False)
            return False
        return True

    def _receive(self, wait_s: float = 0) -> list[str]:
        """Returns the lines that have arrived, and drops a connection that has ended."""
        lines: list[bytes] = []
        while self._socket and _is_readable(self._socket, wait_s):
            wait_s = 0
            try:
                data = self._socket.recv(1 << 16)
            except OSError:
                self._note_end(is_clean=False)
                break
            *complete, self._unread = (self._unread + data).split(b"\n")
            lines += complete
            if not data:
                self._note_end(is_clean=True)
        return [line.decode() for line in lines]

    def _note_end(self, *, is_clean: bool) -> None:
        self.ended_connections += 1
        self._close()


def _is_readable(connection: socket.socket, wait_s: float) -> bool:
    poller = select.poll()
    poller.register(connection, select.POLLIN)
    return bool(poller.poll(wait_s * 1000))


class Sender(Program):
    """Sends numbered messages, and repeats each until it counts as delivered."""

    _delivered = 0
    # The number of the message that shows that the program works.
    _proof = 0

    def begin_recovery(self) -> None:
        """The next message is the last."""
        self._proof = self._delivered

    def is_working(self) -> bool:
        """Both sides know that the message has arrived."""
        return self._is_done() and self._message(self._proof) in self._executed()

    def harms(self) -> Counter[Harm]:
        """Counts the messages that the server has executed never, or more than once."""
        executions = Counter(self._executed())
        counts = [executions[self._message(number)] for number in range(self._delivered + 1)]
        repeated = sum(max(count - 1, 0) for count in counts)
        return Counter({Harm.LOST: counts[: self._delivered].count(0), Harm.REPEATED: repeated})

    def _is_done(self) -> bool:
        return self._delivered > self._proof

    def _message(self, number: int) -> str:
        return f"{self.name} {number}"


class DatabaseDriver(Sender):
    """Awaits each response without a timeout, on a pooled connection. After an error, it reconnects and retries."""

    is_idle = True
    _is_waiting = False

    def take_turn(self, phase: Phase) -> None:
        """Sends a request, unless one is outstanding, and looks for the response."""
        request = self._message(self._delivered)
        if not self._is_waiting:
            if phase is Phase.RECOVERY and self._is_done():
                return
            # A pool notices that an idle connection has ended.
            self._receive()
            self._is_waiting = self._send(request)
        responses = self._receive(TIMEOUT_S)
        if responses:
            assert [response.partition(" ")[2] for response in responses] == [request]
            self._delivered += 1
        if responses or not self._socket:
            self._is_waiting = False


class HttpClient(DatabaseDriver):
    """Also closes its connection and retries if a response is late, like `curl --max-time 1 --retry`."""

    is_idle = False

    def take_turn(self, phase: Phase) -> None:
        """Gives up on a request that gets no response."""
        super().take_turn(phase)
        if self._is_waiting and phase is Phase.OUTAGE:
            self._close()
            self._is_waiting = False


class Logger(Sender):
    """Connects, writes a line and closes, like `logger --tcp`. A line counts as delivered once the kernel takes it."""

    def take_turn(self, phase: Phase) -> None:
        """Writes a line."""
        if phase is Phase.RECOVERY and self._is_done():
            return
        # The line then leaves with the FIN, so a busy machine cannot put a pause between them.
        if self._send(self._message(self._delivered), socket.MSG_MORE):
            self._delivered += 1
        self._close()

    def _message(self, number: int) -> str:
        return f"wait {super()._message(number)}"


class Rsyslog(Logger):
    """Only writes too, but keeps its connection, and tests before each line whether that has ended."""

    def take_turn(self, phase: Phase) -> None:
        """Writes a line."""
        self._receive()
        if phase is Phase.RECOVERY and (self._is_done() or self._has_lines_in_flight()):
            return
        if self._send(self._message(self._delivered)):
            self._delivered += 1

    def _has_lines_in_flight(self) -> bool:
        """Further lines would share their fate, so the number of losses would depend on a retransmission's timer."""
        return self._socket is not None and self._message(self._delivered - 1) not in self._executed()


class Download(Program):
    """Reads an endless stream without a timeout. If the stream ends, it resumes at the first line that it lacks."""

    def __init__(self, name: str, machine: Machine, target: tuple[str, int], executed: Callable[[], list[str]]) -> None:
        super().__init__(name, machine, target, executed)
        self._harms: Counter[Harm] = Counter()
        self._next = 0
        self._latest_sent_at = 0.0
        self._fresh_from = 0.0

    def take_turn(self, phase: Phase) -> None:
        """Reads what has arrived."""
        for line in self._receive():
            number, sent_at, padding = line.split()
            assert padding == "." * 2000, f"{self.name}: line {number} is corrupt"
            self._harms[Harm.LOST] += max(int(number) - self._next, 0)
            self._harms[Harm.REPEATED] += max(self._next - int(number), 0)
            self._next = int(number) + 1
            self._latest_sent_at = float(sent_at)
        if not self._socket:
            self._send(f"stream {self._next}")

    def begin_recovery(self) -> None:
        """Lines that were queued somewhere do not show that the stream flows."""
        self._fresh_from = time.monotonic()

    def is_working(self) -> bool:
        """A fresh line has arrived."""
        return self._latest_sent_at > self._fresh_from

    def harms(self) -> Counter[Harm]:
        """Counts gaps, repetitions and clean ends."""
        return self._harms.copy()

    def _note_end(self, *, is_clean: bool) -> None:
        self._harms[Harm.TRUNCATED] += is_clean
        super()._note_end(is_clean=is_clean)


class Subscriber(Download):
    """Also has a TCP keepalive, which ends a dead connection after 5 s."""

    has_keepalive = True


PROGRAMS: tuple[type[Program], ...] = (DatabaseDriver, HttpClient, Logger, Rsyslog, Download, Subscriber)
