"""Proves from an exception's tracebacks that a request was never sent.

The class of an error proves nothing. A library reports the same refusal for its first connection, for the target of a
redirect, and for its own retry of a request that the server has already executed. But the traceback shows which
function was connecting to which address, and whether its callers had sent anything before. If a library is unknown,
or has changed so that the evidence is missing, the request counts as sent.
"""

from __future__ import annotations

import re
import socket
import traceback
from collections.abc import Callable, Mapping, Sequence
from types import FrameType
from typing import Any

from shoal.catalog import Address

_Locals = Mapping[str, Any]


def _host_and_port(settings: _Locals) -> tuple[str, int]:
    return settings["host"], int(settings["port"])


def _peer_of_connection(names: _Locals) -> tuple[str, int]:
    return names["self"].host, names["self"].port


def _peer_of_httpcore(names: _Locals) -> tuple[str, int]:
    return names["request"].url.host.decode(), names["request"].url.origin.port


def _peer_of_redis_pool(names: _Locals) -> tuple[str, int]:
    return _host_and_port(names["self"].connection_kwargs)


def _has_urllib3_sent(names: _Locals) -> bool:
    failures = {type(earlier.error).__name__ for earlier in names["retries"].history}
    return not failures <= {"NewConnectionError", "NameResolutionError", "ConnectTimeoutError"}


def _has_aiohttp_sent(names: _Locals) -> bool:
    # Since 3.10, aiohttp repeats some methods once if the connection breaks, and then clears this flag.
    may_repeat = names["method"] not in ("POST", "PATCH") and getattr(names["self"], "_retry_connection", True)
    return bool(names["history"]) or (may_repeat and not names.get("retry_persistent_connection", True))


# Functions that connect and send no request, each with a way to read the server from its local variables.
_CONNECTS_TO: dict[str, Callable[[_Locals], tuple[str, int]]] = {
    "socket.create_connection": lambda names: names["address"],
    "gevent.socket.create_connection": lambda names: names["address"],
    "asyncio.base_events.create_connection": _host_and_port,
    "asyncio.streams.open_connection": _host_and_port,
    "http.client.connect": _peer_of_connection,
    "urllib3.connection.connect": _peer_of_connection,
    "httpcore._sync.connection._connect": _peer_of_httpcore,
    "httpcore._async.connection._connect": _peer_of_httpcore,
    "aiohttp.connector.connect": lambda names: (names["req"].url.host, names["req"].url.port),
    "redis.connection.get_connection": _peer_of_redis_pool,
    "redis.asyncio.connection.get_connection": _peer_of_redis_pool,
    "psycopg.connection.connect": lambda names: _host_and_port(names["params"]),
    "psycopg.connection_async.connect": lambda names: _host_and_port(names["params"]),
    "pymysql.connections.connect": _peer_of_connection,
}
# Functions that follow redirects, log in or retry, each with a test of whether it had already sent a request.
_HAS_SENT: dict[str, Callable[[_Locals], object]] = {
    "urllib.request.error": lambda _: True,
    "xmlrpc.client.request": lambda names: names["i"],
    "urllib3.connectionpool.urlopen": _has_urllib3_sent,
    "requests.sessions.resolve_redirects": lambda _: True,
    "requests.hooks.dispatch_hook": lambda _: True,
    "httpx._client._send_handling_redirects": lambda names: names["history"],
    "redis.connection.send_packed_command": lambda _: True,
    "redis.asyncio.connection.send_packed_command": lambda _: True,
    "aiohttp.client._request": _has_aiohttp_sent,
    "aiohttp.client_middleware_digest_auth.__call__": lambda names: names["retry_count"],
}
# Installed packages that repeat a request only in the functions above.
_KNOWN_PACKAGES = {
    *("urllib3", "requests", "httpx", "httpcore", "aiohttp", "redis", "psycopg", "asyncpg", "pymysql", "sqlalchemy"),
    *("aiohappyeyeballs", "anyio", "async_timeout", "gevent", "uvloop"),
    *("ddtrace", "elasticapm", "newrelic", "opentelemetry", "sentry_sdk", "wrapt"),
}
# An established connection can also end with a refusal, but only once TCP gives up, which takes longer than this.
_REFUSAL_SECONDS_MAX = 4.0
# The event loop waits for the confirmation of a refusal, so that may take only this much longer than the refusal did.
_CONFIRMATION_SLACK_SECONDS = 0.1


def package_of(module: str) -> str:
    """Return the top-level package of a module."""
    return _unforked(module).partition(".")[0]


def _unforked(module: str) -> str:
    """Map httpx2 and httpcore2 to the packages that they fork, whose errors and functions they have kept."""
    return re.sub(r"^(httpx|httpcore)2\b", r"\1", module)


def was_never_sent(links: Sequence[BaseException], address: Address, elapsed: float) -> bool:
    """Return whether an error and its causes show that the first connection to `address` has failed."""
    frames = [frame for link in links for frame, _ in traceback.walk_tb(link.__traceback__)]
    libraries = _libraries_in(frames)
    if not libraries <= _KNOWN_PACKAGES:
        return False
    functions = [(_unforked(f"{frame.f_globals.get('__name__')}.{frame.f_code.co_name}"), frame) for frame in frames]
    try:
        if any(_HAS_SENT[name](frame.f_locals) for name, frame in functions if name in _HAS_SENT):
            return False
        # The outermost function names the instance, whereas inner ones may see a resolved address or no address.
        for name, frame in functions:
            if name in _CONNECTS_TO:
                host, port = _CONNECTS_TO[name](frame.f_locals)
                return (host.strip("[]").lower(), port) == (address.host.lower(), address.port)
    except (AttributeError, KeyError, TypeError, ValueError):
        return False
    # `socket.connect` and uvloop are compiled, so their arguments are not in the traceback.
    if not libraries <= {"asyncpg", "uvloop"}:
        return False
    code = frames[-1].f_code
    was_connecting = "connect" in code.co_names or code.co_name.endswith("create_connection")
    is_refusal = isinstance(links[-1], ConnectionRefusedError) and elapsed < _REFUSAL_SECONDS_MAX
    return was_connecting and is_refusal and _refuses(address, elapsed + _CONFIRMATION_SLACK_SECONDS)


def _libraries_in(frames: Sequence[FrameType]) -> set[str]:
    packages = [package_of(frame.f_globals.get("__name__", "")) for frame in frames]
    # The first function that `call` has called is the application's, which may be an installed package too.
    application = next((package for package in packages if package != "shoal"), "")
    is_installed = ("-packages" in frame.f_code.co_filename for frame in frames)
    installed = {package for package, is_it in zip(packages, is_installed) if is_it}
    return installed - {application, "shoal"}


def _refuses(address: Address, timeout: float) -> bool:
    try:
        socket.create_connection(address, timeout).close()
    except OSError as error:
        return isinstance(error, ConnectionRefusedError)
    return False
