"""Runs on a host: a server that responds to each line with the host's name and that line.

The arguments are the address and the port. It prints each line that it receives, so its log shows what was executed.
A line that begins with `wait` gets no response. After `stall`, that connection is not read until SIGUSR1. `skip N`
discards the next N bytes. After `occupy`, no further connection is served. `count` responds with the number of
connections accepted so far. `stream N` responds for ever, with lines of a number from N on, the time and padding.
"""

import itertools
import os
import signal
import socket
import sys
import threading
import time
from contextlib import suppress

resumed = threading.Event()
occupied = threading.Event()
accepted = 0


def stream(connection: socket.socket, first: int) -> None:
    """Sends lines until the connection fails."""
    for number in itertools.count(first):
        connection.sendall(f"{number} {time.monotonic()} {'.' * 2000}\n".encode())
        time.sleep(0.2)


def serve(connection: socket.socket) -> None:
    """Serves one connection until it ends."""
    if occupied.is_set():
        threading.Event().wait()
    with connection, connection.makefile("rb") as reader, suppress(OSError):
        for line in reader:
            os.write(sys.stdout.fileno(), line)
            match line.split():
                case [b"wait", *_]:
                    continue
                case [b"stall"]:
                    resumed.wait()
                case [b"occupy"]:
                    occupied.set()
                case [b"skip", count]:
                    reader.read(int(count))
                case [b"count"]:
                    line = b"%d\n" % accepted
                case [b"stream", first]:
                    stream(connection, int(first))
            connection.sendall(socket.gethostname().encode() + b" " + line)


def main() -> None:
    """Serves until it is killed."""
    global accepted
    address, port = sys.argv[1:]
    signal.signal(signal.SIGUSR1, lambda *_: resumed.set())
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    listener = socket.create_server((address, int(port)), family=family, backlog=1024)
    while True:
        connection, _ = listener.accept()
        accepted += 1
        threading.Thread(target=serve, args=[connection], daemon=True).start()


if __name__ == "__main__":
    main()
