"""Tells from an exception whether a request has failed because of its instance, and whether it may have been executed.

Libraries wrap the error of the socket in their own, so the errors inside an exception count too.
"""

from __future__ import annotations

import enum
import errno
import re
from collections.abc import Iterator
from typing import Any

from shoal.catalog import Address
from shoal.errors import Error, TryAnotherError
from shoal.unsent import package_of, was_never_sent

_WRAPPERS_MAX = 10
_UNREACHABLE_ERRNOS = {errno.EHOSTUNREACH, errno.ENETUNREACH, errno.EHOSTDOWN}
# These mean the same in every library.
_COMMON_ERRORS = {"ConnectionError", "TimeoutError"}
# Classes go by their package and name, because this package imports none of these libraries.
_TRANSPORT_ERRORS = {
    "socket": {"timeout", "gaierror"},
    "ssl": {"SSLEOFError", "SSLZeroReturnError"},
    "http": {"IncompleteRead", "BadStatusLine"},
    "asyncio": {"IncompleteReadError"},
    "urllib3": {"ProtocolError"},
    "requests": {"Timeout", "ChunkedEncodingError"},
    "httpx": {"TimeoutException", "NetworkError", "RemoteProtocolError"},
    "pyqwest": {"ReadError", "WriteError", "RemoteProtocolError"},
    "aiohttp": {"ClientConnectionError", "ClientPayloadError"},
    "psycopg": {"ConnectionTimeout"},
}
# Prefixes of the SQLSTATEs for a connection exception, and for a server that is stopping or starting.
_POSTGRES_STATES = ("08", "57P01", "57P02", "57P03")
# The server is stopping, cannot be reached or has gone.
_MYSQL_CODES = (1053, 2003, 2006, 2013)
_RESET_STREAM = re.compile(r"(Stream removed \()?(Received )?RST_STREAM")


class FailureKind(enum.Enum):
    """What an exception says about a request."""

    NOT_SENT = enum.auto()
    """The instance has not executed it."""
    NO_RESPONSE = enum.auto()
    """The instance may have executed it."""
    UNRELATED = enum.auto()
    """The instance is not to blame, as with status 404 or a bug in the caller."""


def classify(error: BaseException, address: Address, elapsed: float) -> FailureKind:
    """Return what `error` says about a request to `address` that has raised it after `elapsed` seconds."""
    links = list(_unwrap(error))
    for link in links:
        if isinstance(link, TryAnotherError):
            return FailureKind.NOT_SENT
        if isinstance(link, Error):
            return FailureKind.UNRELATED
    if was_never_sent(links, address, elapsed):
        return FailureKind.NOT_SENT
    return FailureKind.NO_RESPONSE if any(map(_is_broken_transport, links)) else FailureKind.UNRELATED


def _unwrap(error: BaseException) -> Iterator[BaseException]:
    for _ in range(_WRAPPERS_MAX):
        yield error
        # A request may be sent while an earlier error is being handled, so `__context__` counts only for a
        # cancellation. Before Python 3.11, that is where a task keeps the place at which it was cancelled.
        context = error.__context__ if type(error).__name__ == "CancelledError" else None
        wrapped = (error.__cause__, context, getattr(error, "reason", None), *error.args[:2])
        inner = next((item for item in wrapped if isinstance(item, BaseException)), None)
        if inner is None:
            return
        error = inner


def _is_broken_transport(error: BaseException) -> bool:
    for base in type(error).__mro__:
        if base.__name__ in _COMMON_ERRORS or base.__name__ in _TRANSPORT_ERRORS.get(package_of(base.__module__), ()):
            return True
    package, name = package_of(type(error).__module__), type(error).__name__
    if package == "grpc":
        return _is_broken_rpc(error)
    if package == "connectrpc":
        # After a reset in mid-body, the stream's error is only the context, and lends its message.
        is_reset = type(error.__context__).__name__ == "StreamError" and str(error.__context__) == str(error)
        return is_reset or getattr(getattr(error, "code", None), "name", None) == "UNAVAILABLE"
    if package in ("psycopg", "psycopg2", "asyncpg"):
        state = getattr(error, "sqlstate", None) or getattr(error, "pgcode", None)
        return state.startswith(_POSTGRES_STATES) if state else name == "OperationalError"
    if package in ("pymysql", "MySQLdb"):
        return bool(error.args) and error.args[0] in _MYSQL_CODES
    return isinstance(error, OSError) and error.errno in _UNREACHABLE_ERRNOS


def _is_broken_rpc(error: Any) -> bool:
    if not (hasattr(error, "code") and hasattr(error, "details")):
        return False
    # gRPC gives a reset stream a status that applications use too, such as INTERNAL, so only the details tell.
    return getattr(error.code(), "name", None) == "UNAVAILABLE" or bool(_RESET_STREAM.match(error.details() or ""))
