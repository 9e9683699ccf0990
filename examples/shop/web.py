"""The shop's front page. It calls the stock service at the address in its argument, and knows nothing of Shoal."""

import os
import sys
from contextlib import closing
from http.client import HTTPConnection, HTTPException
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

# Longer than the second after which `shoal proxy` tries another replica, and shorter than a probe's deadline of 4 s.
TIMEOUT_S = 3


class FrontPage(BaseHTTPRequestHandler):
    """Calls the stock service once for each request. It never retries, so the tests see every failure."""

    def do_GET(self) -> None:
        """Respond with the stock, or with status 502 and the cause."""
        try:
            with closing(HTTPConnection(sys.argv[1], timeout=TIMEOUT_S)) as stock:
                stock.request("GET", "/")
                status, body = 200, stock.getresponse().read()
        except (OSError, HTTPException) as error:
            status, body = 502, f"stock: {error}\n".encode()
        self.send_response(status)
        self.send_header("Content-Type", "text/plain")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


ThreadingHTTPServer((os.environ["SANDBOX_IP"], 8080), FrontPage).serve_forever()
