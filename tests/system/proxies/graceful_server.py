"""A server that stops gracefully: on SIGTERM, `graceful_server.py PORT` closes its port and finishes its requests."""

import signal
import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


class Server(ThreadingHTTPServer):
    """Waits for its threads when it closes."""

    request_queue_size = 1024
    daemon_threads = False

    def handle_error(self, request: object, client_address: object) -> None:
        """HAProxy resets the connections of its checks."""


class Handler(BaseHTTPRequestHandler):
    """Handles one request on each connection."""

    def do_POST(self) -> None:
        """Responds with status 200."""
        self.send_response_only(200)
        self.send_header("Content-Length", "0")
        self.end_headers()


if __name__ == "__main__":
    with Server(("", int(sys.argv[1])), Handler) as server:
        signal.signal(signal.SIGTERM, lambda *_: threading.Thread(target=server.shutdown).start())
        server.serve_forever(poll_interval=0.01)
