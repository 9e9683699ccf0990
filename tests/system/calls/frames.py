"""Just enough of HTTP/2 (RFC 9113) and gRPC for a server to fail at an exact point of a stream."""

import socket
import struct
from collections.abc import Callable

DATA, HEADERS, RST_STREAM, SETTINGS, PING, GOAWAY = 0, 1, 3, 4, 6, 7
END_STREAM, ACK, END_HEADERS = 1, 1, 4
INTERNAL_ERROR, REFUSED_STREAM = 2, 7
NOT_FOUND, INTERNAL, UNAVAILABLE = 5, 13, 14
PREFACE_BYTES = 24


def _frame(kind: int, flags: int, stream: int, payload: bytes = b"") -> bytes:
    return len(payload).to_bytes(3) + struct.pack("!BBI", kind, flags, stream) + payload


def _headers(stream: int, fields: dict[str, str], flags: int = 0) -> bytes:
    """HPACK's plainest form, for texts of up to 126 bytes."""
    block = "".join(f"\0{chr(len(name))}{name}{chr(len(value))}{value}" for name, value in fields.items())
    return _frame(HEADERS, END_HEADERS | flags, stream, block.encode())


def _head(stream: int) -> bytes:
    return _headers(stream, {":status": "200", "content-type": "application/grpc"})


def _half(stream: int) -> bytes:
    """Ends within a gRPC message of two bytes."""
    return _head(stream) + _frame(DATA, 0, stream, b"\0\0\0\0\2h")


def _status(stream: int, code: int, message: str = "") -> bytes:
    return _headers(stream, {"grpc-status": str(code), "grpc-message": message}, END_STREAM)


def _reset(stream: int, code: int = INTERNAL_ERROR) -> bytes:
    return _frame(RST_STREAM, 0, stream, code.to_bytes(4))


def _go_away(stream: int) -> bytes:
    return _frame(GOAWAY, 0, 0, struct.pack("!II", stream, INTERNAL_ERROR))


# What a server sends on a stream. The connection then stays open, unless the behaviour ends with "closes".
STREAM_FAILURES: dict[str, Callable[[int], bytes]] = {
    "refuses the stream": lambda stream: _reset(stream, REFUSED_STREAM),
    "resets the stream": _reset,
    "resets the stream in the body": lambda stream: _half(stream) + _reset(stream),
    "sends half and closes": _half,
    "sends half, goes away and closes": lambda stream: _half(stream) + _go_away(stream),
}
# The messages quote the errors of the application's own upstream, which must not be mistaken for the instance's.
_QUOTE = "stock: rpc error: code = Unavailable desc = 14 UNAVAILABLE: Received RST_STREAM"
APPLICATION_ERRORS: dict[str, Callable[[int], bytes]] = {
    "returns INTERNAL": lambda stream: _head(stream) + _status(stream, INTERNAL, _QUOTE),
    "returns NOT_FOUND": lambda stream: _head(stream) + _status(stream, NOT_FOUND, _QUOTE),
}
STREAM_RESPONSES: dict[str, Callable[[int], bytes]] = {
    **STREAM_FAILURES,
    **APPLICATION_ERRORS,
    "returns UNAVAILABLE": lambda stream: _head(stream) + _status(stream, UNAVAILABLE),
    "responds": lambda stream: _half(stream) + _frame(DATA, 0, stream, b"i") + _status(stream, 0),
}


def _receive(connection: socket.socket, length: int) -> bytes:
    received = b""
    while len(received) < length:
        if not (part := connection.recv(length - len(received))):
            raise ConnectionResetError
        received += part
    return received


def greet(connection: socket.socket) -> None:
    """Exchanges the prefaces."""
    _receive(connection, PREFACE_BYTES)
    connection.sendall(_frame(SETTINGS, 0, 0))


def read_request(connection: socket.socket) -> int:
    """Returns the stream of the next complete request."""
    while True:
        length, kind, flags, stream = struct.unpack("!3sBBI", _receive(connection, 9))
        payload = _receive(connection, int.from_bytes(length))
        if kind in (SETTINGS, PING) and not flags & ACK:
            connection.sendall(_frame(kind, ACK, 0, payload if kind == PING else b""))
        elif kind in (DATA, HEADERS) and flags & END_STREAM:
            return int(stream)
