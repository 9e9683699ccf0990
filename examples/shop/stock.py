"""A replica of the stock service. `shoal run` registers it, and drains it before it stops."""

import os
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


class Stock(BaseHTTPRequestHandler):
    """Names its host in each response, so that a caller can see a failover."""

    def do_GET(self) -> None:
        """Respond with the stock."""
        body = f"42 in stock on {os.environ['SANDBOX_HOST']}\n".encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


ThreadingHTTPServer((os.environ["SANDBOX_IP"], 9000), Stock).serve_forever()
