"""Requests to the agent, and exceptions that say what to do when one fails.

Each request has its own connection. Threads therefore share no socket, and a forked process never reads from one that
it has inherited. While the agent restarts, a request is repeated if it is a lookup or has not been sent yet.
"""

from __future__ import annotations

import copy
import io
import json
import os
import socket
import threading
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException, HTTPResponse, IncompleteRead
from typing import Any, Callable, TypeVar
from urllib.parse import quote

from shoal.address import SYSTEM_SOCKET, AgentAddress
from shoal.errors import (
    AccessDeniedError,
    AgentTimeoutError,
    Error,
    InvalidArgumentError,
    NoAgentError,
    UnknownServiceError,
)
from shoal.route import Route

_SECONDS_MAX = 86_400
_RETRY_PAUSE = 0.02

T = TypeVar("T")


class ConflictError(Error):
    """The request does not fit the other holders of an instance."""


class ForkedError(Error):
    """The process forked during a request, whose response belongs to the parent."""


_REFUSALS = {400: InvalidArgumentError, 403: AccessDeniedError, 404: UnknownServiceError, 409: ConflictError}


def seconds(name: str, value: float, least: float) -> float:
    """Return a duration that was given as an argument, if it can work."""
    if not isinstance(value, (int, float)) or not least <= value <= _SECONDS_MAX:
        raise InvalidArgumentError(f"{name} {value!r}: expected a number of seconds from {least} to {_SECONDS_MAX}")
    return value


def quoted(text: str) -> str:
    """Encode a name for a path or a query, so that it stays text whatever it contains."""
    if not isinstance(text, str) or not text:
        raise InvalidArgumentError(f"name {text!r}: expected a string of at least one character")
    return quote(text, safe="", errors="replace")


def as_json(body: Mapping[str, object]) -> str:
    """Encode a request body that contains arguments of the caller."""
    try:
        return json.dumps(body)
    except (TypeError, ValueError) as error:
        raise InvalidArgumentError(str(error)) from error


class Interrupter:
    """Ends the requests and pauses of a thread from another one."""

    def __init__(self) -> None:
        """Begin without a request."""
        self.is_interrupted = False
        # The process that waits, and how to wake it.
        self._waiter: tuple[int, Callable[[], None]] | None = None

    def attach(self, connected: socket.socket) -> None:
        """Name the connection of the current request."""
        self._wake_with(lambda: connected.shutdown(socket.SHUT_RDWR))

    def wait(self, duration: float) -> bool:
        """Pause for some seconds, and return whether the thread is interrupted."""
        # A fork could copy a long-lived event while its lock is held.
        woken = threading.Event()
        self._wake_with(woken.set)
        woken.wait(duration)
        return self.is_interrupted

    def _wake_with(self, wake: Callable[[], None]) -> None:
        self._waiter = (os.getpid(), wake)
        if self.is_interrupted:
            self.interrupt()

    def interrupt(self) -> None:
        """End the current request or pause, and all later ones."""
        self.is_interrupted = True
        if self._waiter:
            process, wake = self._waiter
            # A forked process shares the connection, and must not end it for its parent.
            if process == os.getpid():
                with suppress(OSError):  # The request has ended already.
                    wake()


class _OwnBytes(io.RawIOBase):
    """Reads a connection only in the process that opened it. A greenlet that waits here also wakes in each child."""

    def __init__(self, connected: socket.socket) -> None:
        self._socket, self._process = connected, os.getpid()
        # This keeps the socket open if `HTTPConnection` closes it before the body is read.
        self._file = connected.makefile("rb", buffering=0)

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int | None:
        try:
            self._socket.recv(1, socket.MSG_PEEK)  # Waits without consuming anything.
        finally:
            if self._process != os.getpid():
                raise ForkedError("this request began before the process forked")
        return self._file.readinto(buffer)

    def close(self) -> None:
        self._file.close()
        super().close()


class _OwnResponse(HTTPResponse):
    def __init__(self, sock: socket.socket, *arguments: Any, **keywords: Any) -> None:
        super().__init__(sock, *arguments, **keywords)
        self.fp.close()
        self.fp = io.BufferedReader(_OwnBytes(sock))


class Agent:
    """Sends requests to one agent."""

    def __init__(self, route: Route, token: str, timeout: float) -> None:
        """Prepare requests, without connecting yet. `timeout` is in seconds, and `token` can be empty."""
        if not (token.isascii() and token.isprintable()):
            raise InvalidArgumentError("token: expected visible ASCII characters")
        self._route = route
        self._headers = {"Authorization": f"Bearer {token}"} if token else {}
        self.timeout = timeout

    def within(self, timeout: float) -> Agent:
        """Return the same agent with a timeout of at most this many seconds."""
        hurried = copy.copy(self)
        hurried.timeout = min(self.timeout, timeout)
        return hurried

    def get(self, path: str, parse: Callable[[Any], T]) -> T:
        """Read something, and return what `parse` makes of the answer."""
        with self.open("GET", path) as response:
            return parse(json.load(response))

    def put(self, path: str, body: Mapping[str, object] | None = None) -> None:
        """Change something, and return when the agent has done it."""
        with self.open("PUT", path, as_json(body) if body else None):
            pass

    @contextmanager
    def open(
        self,
        method: str,
        path: str,
        body: str | None = None,
        *,
        headers: Mapping[str, str] | None = None,
        silence_max: float | None = None,
        interrupter: Interrupter | None = None,
    ) -> Iterator[HTTPResponse]:
        """Send a request and lend its answer. Errors while the caller reads are explained as well.

        `silence_max` is for an answer that goes on: how many seconds can pass without a byte.
        """
        target = self._route.address(
            is_lookup=path.startswith(("/v1/health/", "/v1/shoal/resolve/", "/v1/shoal/watch"))
        )
        address, connection = target.text, target.connection(self.timeout)
        connection.response_class = _OwnResponse

        def send() -> HTTPResponse:
            with suppress(BrokenPipeError):  # An agent can refuse a request and close before the body is sent.
                connection.request(method, path, body, {**self._headers, **(headers or {})})
            if interrupter:
                interrupter.attach(connection.sock)
            return connection.getresponse()

        def is_repeatable() -> bool:
            return method == "GET" and not (interrupter and interrupter.is_interrupted)

        try:
            response = self._ride_out_restart(target, connection, send, is_repeatable)
            if response.status != HTTPStatus.OK:
                message = response.read().decode(errors="replace").strip()
                raise _REFUSALS.get(response.status, Error)(message or f"{method} {path}: status {response.status}")
            if silence_max:
                connection.sock.settimeout(silence_max)
            yield response
        except (socket.timeout, BlockingIOError) as error:
            raise AgentTimeoutError(f"the agent at {address} does not answer: {error}") from error
        except PermissionError as error:
            raise AccessDeniedError(
                f"{address} belongs to another user: run this program as that user, or set socket_group and socket_mode"
                " in the agent's configuration"
            ) from error
        except (OSError, IncompleteRead) as error:
            raise NoAgentError(
                f"no agent at {address} ({error}): set SHOAL_SOCKET to the socket of a running one, such as"
                f" {SYSTEM_SOCKET}, or start one on this host with `shoal agent`"
            ) from error
        except (HTTPException, ValueError, TypeError, LookupError) as error:
            raise Error(f"invalid response from {address}, which may not be an agent: {error!r}") from error
        finally:
            connection.close()

    def _ride_out_restart(
        self,
        target: AgentAddress,
        connection: HTTPConnection,
        send: Callable[[], HTTPResponse],
        is_repeatable: Callable[[], bool],
    ) -> HTTPResponse:
        deadline = time.monotonic() + self.timeout
        while True:
            try:
                response = send()
            except (FileNotFoundError, ConnectionError) as error:
                is_safe = isinstance(error, (FileNotFoundError, ConnectionRefusedError)) or is_repeatable()
                if not (is_safe and self._route.may_retry(target) and time.monotonic() + _RETRY_PAUSE < deadline):
                    raise
            else:
                self._route.note_answer(target)
                return response
            connection.close()
            time.sleep(_RETRY_PAUSE)
            connection.timeout = max(deadline - time.monotonic(), 0.001)
