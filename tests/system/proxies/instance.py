"""An instance that reports what reaches it: `instance.py LOG` serves HTTP on port 80, and gRPC on port 81."""

import base64
import hashlib
import json
import sys
import time
import uuid
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import grpc

# RFC 6455, section 1.3.
WEBSOCKET_GUID = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11"


class Server(ThreadingHTTPServer):
    """Has room for the connections that arrive together after a pause."""

    request_queue_size = 1024

    def handle_error(self, request: object, client_address: object) -> None:
        """HAProxy resets its connections."""


class Handler(BaseHTTPRequestHandler):
    """Handles one connection. The first segment of a request's path selects the behaviour."""

    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def setup(self) -> None:
        """Names the connection. Its port would not do, because the kernel reuses ports."""
        super().setup()
        self.connection_id = uuid.uuid4().hex

    def log_message(self, *_: object) -> None:
        """Logs nothing."""

    def do_GET(self) -> None:
        """Handles a request of any method."""
        body = self._read_body()
        match self.path.split("/")[1]:
            case "websocket" if self.headers.get_all("Connection") == ["upgrade"]:
                self._echo_frame()
            case "cut-length":
                self._send_and_close("Content-Length: 100\r\n\r\nhalf")
            case "cut-chunked" if self.request_version == "HTTP/1.1":
                self._send_and_close("Transfer-Encoding: chunked\r\n\r\n4\r\nhalf\r\n")
            case "cut-chunked":
                self._send_and_close("\r\nhalf")
            case "drop":
                with Path(sys.argv[1]).open("a") as log:
                    print(self.command, self.path, file=log)
                self.close_connection = True
            case "close-silently":
                # Like Python's own server, it obeys `Connection: close` without repeating the header. It closes late.
                self.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")
                time.sleep(0.2 if self.close_connection else 0)
            case "slow":
                # Concurrent requests then need a connection each.
                time.sleep(0.2)
                self._report(body)
            case _:
                self._report(body)

    do_POST = do_PUT = do_GET

    def _read_body(self) -> bytes:
        if self.headers["Transfer-Encoding"] != "chunked":
            return self.rfile.read(int(self.headers["Content-Length"] or 0))
        body = b""
        while size := int(self.rfile.readline(), 16):
            body += self.rfile.read(size + 2)[:-2]
        self.rfile.readline()
        return body

    def _report(self, body: bytes) -> None:
        headers = {name.lower(): ", ".join(self.headers.get_all(name, [])) for name in self.headers}
        report = {
            "version": self.request_version,
            "headers": headers,
            "body": hashlib.sha256(body).hexdigest(),
            "connection": self.connection_id,
        }
        text = json.dumps(report)
        closing = "Connection: close\r\n" if self.close_connection else ""
        self.wfile.write(f"HTTP/1.1 200 OK\r\n{closing}Content-Length: {len(text)}\r\n\r\n{text}".encode())

    def _send_and_close(self, rest: str) -> None:
        self.wfile.write(f"HTTP/1.1 200 OK\r\n{rest}".encode())
        self.close_connection = True

    def _echo_frame(self) -> None:
        digest = hashlib.sha1(f"{self.headers['Sec-WebSocket-Key']}{WEBSOCKET_GUID}".encode()).digest()
        self.send_response_only(101)
        self.send_header("Connection", "upgrade")
        self.send_header("Upgrade", "websocket")
        self.send_header("Sec-WebSocket-Accept", base64.b64encode(digest).decode())
        self.end_headers()
        # The client sends one short frame, whose mask is zero.
        kind, length, *_ = self.rfile.read(6)
        length &= 0x7F
        self.wfile.write(bytes([kind, length]) + self.rfile.read(length))
        self.close_connection = True


def report_peer(_request: bytes, context: grpc.ServicerContext) -> bytes:
    """The address and port of the connection on which the call has arrived."""
    return context.peer().encode()


if __name__ == "__main__":
    service = grpc.method_handlers_generic_handler("test", {"Peer": grpc.unary_unary_rpc_method_handler(report_peer)})
    grpc_server = grpc.server(ThreadPoolExecutor(4), [service])
    grpc_server.add_insecure_port("0.0.0.0:81")
    grpc_server.start()
    Server(("", 80), Handler).serve_forever()
