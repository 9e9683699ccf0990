"""Runs inside gVisor: starts an agent and a proxy, and prints as JSON what a direct and a proxied caller get.

The argument is a directory for the agent.
"""

import json
import os
import socket
import struct
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor

SERVER_PORT = 7001
PROXY_PORT = 7002
TIMEOUT_S = 30


def start_proxy(home: str) -> None:
    """Returns once the proxy listens."""
    os.environ["SHOAL_SOCKET"] = f"{home}/agent.sock"
    flags = ["--bind=127.0.0.1", f"--socket={home}/agent.sock", f"--data-dir={home}/data"]
    subprocess.Popen(["shoal", "agent", *flags], stdout=sys.stderr)
    deadline = time.monotonic() + TIMEOUT_S
    while subprocess.run(["shoal", "register", "db", f"127.0.0.1:{SERVER_PORT}"], stdout=sys.stderr).returncode:
        assert time.monotonic() < deadline, "the agent does not start"
        time.sleep(0.5)
    words = ["shoal", "proxy", "db", f"--listen={PROXY_PORT}"]
    proxy = subprocess.Popen(words, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    assert proxy.stdout
    assert any("forwarding" in line for line in proxy.stdout), "the proxy does not start"


def transfer(sender: socket.socket, receiver: socket.socket) -> str:
    """Sends so much that the proxy's buffers fill."""
    sent = os.urandom(8 << 20)

    def send() -> None:
        sender.sendall(sent)
        sender.shutdown(socket.SHUT_WR)

    received = bytearray()
    with ThreadPoolExecutor() as pool:
        pool.submit(send)
        try:
            while data := receiver.recv(1 << 20):
                received += data
        except TimeoutError:
            return f"hangs after {len(received)} of {len(sent)} bytes"
    return "intact" if received == sent else "corrupt"


def finish(sender: socket.socket, receiver: socket.socket) -> str:
    """Sends a short message whose FIN arrives with its bytes."""
    sender.setsockopt(socket.IPPROTO_TCP, socket.TCP_CORK, 1)
    sender.sendall(b"x")
    sender.shutdown(socket.SHUT_WR)
    try:
        return "clean end" if [receiver.recv(1), receiver.recv(1)] == [b"x", b""] else "corrupt"
    except TimeoutError:
        return "hangs"


def abort(sender: socket.socket, receiver: socket.socket) -> str:
    """Resets the connection in the middle of a message."""
    sender.sendall(b"x")
    receiver.recv(1)
    sender.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    sender.close()
    try:
        receiver.recv(1)
    except ConnectionResetError:
        return "reset"
    return "clean end"


def main() -> None:
    """Tries each action in both directions, on a new connection."""
    socket.setdefaulttimeout(TIMEOUT_S)
    listener = socket.create_server(("127.0.0.1", SERVER_PORT))
    start_proxy(sys.argv[1])
    results: dict[str, dict[str, str]] = {"direct": {}, "proxied": {}}
    for side, port in ("direct", SERVER_PORT), ("proxied", PROXY_PORT):
        for action in (transfer, finish, abort):
            for sender in ("caller", "server"):
                with socket.create_connection(("127.0.0.1", port)) as caller, listener.accept()[0] as server:
                    ends = (caller, server) if sender == "caller" else (server, caller)
                    results[side][f"{action.__name__} by the {sender}"] = action(*ends)
    print(json.dumps(results))


if __name__ == "__main__":
    main()
