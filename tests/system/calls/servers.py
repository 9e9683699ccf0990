"""Servers that count the requests that they execute, and then fail in one way or respond."""

import socket
import ssl
import struct
import threading
from contextlib import ExitStack, closing, suppress

from . import frames

# Packets to this address vanish.
SILENT_HOST = "10.9.9.2"
# Connect checks the type before it reads the body, and then needs a valid Protobuf message, which "hi" is.
HEAD = b"HTTP/1.1 200 OK\r\nContent-Type: application/proto\r\n"
OK = HEAD + b"Connection: close\r\nContent-Length: 2\r\n\r\nhi"


def redirect(target: str) -> bytes:
    """A whole response."""
    return f"HTTP/1.1 303 See Other\r\nLocation: {target}\r\nConnection: close\r\nContent-Length: 0\r\n\r\n".encode()


def postgres(kind: bytes, body: bytes = b"") -> bytes:
    """One message of Postgres's protocol."""
    return kind + struct.pack("!I", len(body) + 4) + body


def mysql(sequence: int, body: bytes) -> bytes:
    """One packet of MySQL's protocol."""
    return struct.pack("<I", len(body) | sequence << 24) + body


def mongodb(request: bytes) -> bytes:
    """A reply that serves for the handshake and for an insertion alike."""
    numbers = {"ok": 1, "n": 1, "ismaster": 1, "minWireVersion": 0, "maxWireVersion": 25}
    fields = b"".join(b"\x10%s\0%s" % (name.encode(), struct.pack("<i", value)) for name, value in numbers.items())
    number, _, operation = struct.unpack_from("<iii", request, 4)
    # OP_MSG gets the same, and the first handshake's OP_QUERY gets OP_REPLY.
    operation, head = (2013, bytes(5)) if operation == 2013 else (1, bytes(16) + struct.pack("<i", 1))
    body = head + struct.pack("<i", len(fields) + 5) + fields + b"\0"
    return struct.pack("<iiii", len(body) + 16, 0, number, operation) + body


MYSQL_OK = b"\0\0\0\2\0\0\0"
READY = postgres(b"Z", b"I")
# What a server sends after it has executed a request. It then closes the connection.
RESPONSES = {
    "closes": b"",
    "resets": b"",
    "exits": b"",
    "hangs": b"",
    "cuts the body": HEAD + b"Content-Length: 9\r\n\r\nok",
    "cuts the last body": HEAD + b"Connection: close\r\nContent-Length: 9\r\n\r\nok",
    "cuts between chunks": HEAD + b"Transfer-Encoding: chunked\r\n\r\n2\r\nok\r\n",
    "cuts the last chunks": HEAD + b"Connection: close\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nok\r\n",
    "cuts the status line": b"HTTP/1.",
    "redirects to a closed port": redirect("http://127.0.0.1:2/"),
    "redirects to a silent host": redirect(f"http://{SILENT_HOST}/"),
    "redirects to an unknown name": redirect("http://nowhere.invalid/"),
    "redirects to itself and exits": redirect("/receipt"),
    "shuts Postgres down": postgres(b"E", b"SFATAL\0VFATAL\0C57P01\0Mterminating connection\0\0"),
    "shuts MySQL down": mysql(1, b"\xff\x1d\x04#08S01Server shutdown in progress"),
}
UNSENT = ["refuses", "refuses by name", "is silent"]


class CountingServer:
    """One instance. Its `executions` counts the requests that have arrived."""

    def __init__(self, protocol: str, behaviour: str, cleanup: ExitStack, tls: ssl.SSLContext) -> None:
        self.executions = 0
        self._tls = tls if protocol == "http2" else None
        self._serve = self._serve_streams if protocol in ("http2", "grpc") else self._serve_one_request
        self._behaviour = behaviour
        self._read_request = getattr(self, f"_read_{protocol}", self._read_http)
        successes = {
            "postgres": postgres(b"C", b"INSERT 0 1\0") + READY,
            "redis": b":1\r\n",
            "mysql": mysql(1, MYSQL_OK),
        }
        self._success = successes.get(protocol, OK)
        self._listener = cleanup.enter_context(socket.socket())
        self._listener.bind(("127.0.0.1", 0))
        self.host = {"is silent": SILENT_HOST, "refuses by name": "LocalHost"}.get(behaviour, "127.0.0.1")
        self.port = self._listener.getsockname()[1]
        if behaviour not in UNSENT:
            self._listener.listen()
            cleanup.callback(self._stop_listening)
            threading.Thread(target=self._accept, daemon=True).start()

    def _stop_listening(self) -> None:
        with suppress(OSError):
            self._listener.shutdown(socket.SHUT_RDWR)

    def _accept(self) -> None:
        with suppress(OSError):
            while True:
                threading.Thread(target=self._serve, args=[self._listener.accept()[0]], daemon=True).start()

    def _serve_one_request(self, connection: socket.socket) -> None:
        with closing(connection), suppress(OSError):
            if not self._read_request(connection):
                return
            self._execute(connection)
            connection.sendall(RESPONSES.get(self._behaviour, self._success))
            while self._behaviour in ("hangs", "responds") and connection.recv(9999):
                pass

    def _serve_streams(self, plain: socket.socket) -> None:
        with suppress(OSError), self._tls.wrap_socket(plain, server_side=True) if self._tls else plain as connection:
            frames.greet(connection)
            while True:
                stream = frames.read_request(connection)
                if self._behaviour != "refuses the stream":
                    self._execute(connection)
                if self._behaviour in frames.STREAM_RESPONSES:
                    connection.sendall(frames.STREAM_RESPONSES[self._behaviour](stream))
                if self._behaviour in ("resets", "exits"):
                    return
                if self._behaviour.endswith("closes"):
                    # Closing with unread frames would reset the connection instead.
                    connection.shutdown(socket.SHUT_WR)
                    while connection.recv(9999):
                        pass
                    return

    def _execute(self, connection: socket.socket) -> None:
        self.executions += 1
        if self._behaviour.endswith("exits"):
            self._stop_listening()
        if self._behaviour == "resets":
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))

    @staticmethod
    def _read_http(connection: socket.socket) -> object:
        return connection.recv(9999)

    @staticmethod
    def _read_redis(connection: socket.socket) -> object:
        while (commands := connection.recv(9999)) and b"INCR" not in commands:
            hello = b"%1\r\n+proto\r\n:3\r\n"
            connection.sendall(hello if b"HELLO" in commands else b"+OK\r\n" * commands.count(b"*"))
        return commands

    @staticmethod
    def _read_postgres(connection: socket.socket) -> object:
        # Requests for encryption have eight bytes.
        while len(connection.recv(9999)) == 8:
            connection.sendall(b"N")
        settings = b"server_version\x0015.0\0", b"client_encoding\0UTF8\0", b"DateStyle\0ISO, MDY\0"
        connection.sendall(postgres(b"R", bytes(4)) + b"".join(postgres(b"S", pair) for pair in settings) + READY)
        return connection.recv(9999).startswith(b"Q")

    @staticmethod
    def _read_mysql(connection: socket.socket) -> object:
        # The capabilities are LONG_PASSWORD, PROTOCOL_41, SECURE_CONNECTION and PLUGIN_AUTH.
        greeting = struct.pack("<I8sxHBHHB10x12sx", 1, b"a" * 8, 0x8201, 45, 2, 8, 21, b"a" * 12)
        connection.sendall(mysql(0, b"\n8.4.0\0" + greeting + b"mysql_native_password\0"))
        while (packet := connection.recv(9999)) and b"orders" not in packet:
            connection.sendall(mysql(packet[3] + 1, MYSQL_OK))
        return packet

    def _read_mongodb(self, connection: socket.socket) -> object:
        while (request := connection.recv(9999)) and b"orders" not in request:
            connection.sendall(mongodb(request))
        if request:
            self._success = mongodb(request)
        return request
