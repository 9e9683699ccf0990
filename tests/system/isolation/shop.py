"""A shop that calls one of two payment servers, and a user's test that cuts the link to one of them."""

from __future__ import annotations

from pathlib import Path

PAYMENT = """
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

class Payment(BaseHTTPRequestHandler):
    def do_POST(self):
        self.send_response(200)
        self.end_headers()

ThreadingHTTPServer(("0.0.0.0", 80), Payment).serve_forever()
"""
SHOP = """
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.request import urlopen

import shoal

ATTEMPTS = 2
payments = shoal.follow("payment")

def pay():
    for _ in range(ATTEMPTS):
        address = payments.choose()
        try:
            with urlopen(f"http://{address}/", data=b"", timeout=0.5):
                return True
        except OSError:
            payments.avoid(address)
    return False

class Shop(BaseHTTPRequestHandler):
    def do_POST(self):
        self.send_response(200 if pay() else 502)
        self.end_headers()

ThreadingHTTPServer(("0.0.0.0", 80), Shop).serve_forever()
"""
TEST = """
from http.client import HTTPConnection

def checkout(address):
    shop = HTTPConnection(*address, timeout=5)
    shop.request("POST", "/")
    return shop.getresponse().status == 200

def test_shop_survives_a_cut_to_one_replica(shoal_sandbox_factory):
    sandbox = shoal_sandbox_factory(["web", "a", "b"], isolate=True)
    web, a, b = sandbox.hosts
    for host in a, b:
        host.run("shoal", "run", "payment", "--port", "80", "--", "python", "plain_payment.py")
    web.run("shoal", "run", "shop", "--port", "80", "--", "python", "shop.py")
    web.wait_for("payment", on=[a, b])
    web.wait_for("shop")
    sandbox.cut(web, a)
    assert all(checkout(web.forward(web.ip, 80)) for _ in range(20))
"""


def write_shop(directory: Path, *, retries: bool = True) -> None:
    """Saves the two servers and their test."""
    (directory / "plain_payment.py").write_text(PAYMENT)
    (directory / "shop.py").write_text(SHOP if retries else SHOP.replace("ATTEMPTS = 2", "ATTEMPTS = 1"))
    (directory / "test_shop.py").write_text(TEST)
