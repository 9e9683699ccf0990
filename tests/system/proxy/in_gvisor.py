"""Runs inside gVisor: starts an agent and a proxy, and prints as JSON what a direct and a proxied caller get.

The argument is a directory for the agent.
"""

import json
import os
import signal
import socket
import struct
import subprocess
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial

SERVER_PORT = 7001
PROXY_PORT = 7002
TIMEOUT_S = 30


def start_proxy(home: str) -> int:
    """Returns the proxy's process ID once it listens."""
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
    return proxy.pid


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


def finish(proxy: int, sender: socket.socket, receiver: socket.socket) -> str:
    """Sends a short message while the proxy is suspended, so that it finds the bytes and the FIN together."""
    os.kill(proxy, signal.SIGSTOP)
    os.waitpid(proxy, os.WUNTRACED)
    sender.sendall(b"x")
    sender.shutdown(socket.SHUT_WR)
    os.kill(proxy, signal.SIGCONT)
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
    actions: dict[str, Callable[[socket.socket, socket.socket], str]] = {
        "transfer": transfer,
        "finish": partial(finish, start_proxy(sys.argv[1])),
        "abort": abort,
    }
    results: dict[str, dict[str, str]] = {"direct": {}, "proxied": {}}
    for side, port in ("direct", SERVER_PORT), ("proxied", PROXY_PORT):
        for name, action in actions.items():
            for sender in ("caller", "server"):
                with socket.create_connection(("127.0.0.1", port)) as caller, listener.accept()[0] as server:
                    ends = (caller, server) if sender == "caller" else (server, caller)
                    results[side][f"{name} by the {sender}"] = action(*ends)
    print(json.dumps(results))


if __name__ == "__main__":
    main()
