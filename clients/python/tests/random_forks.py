"""Uses one list and one registration from a random tree of processes and threads. The argument is the seed.

Only one process acts at a time, while its ancestors wait with their threads and connections. Each must see every
deployment, keep at most one thread for the list, and leave the registration to the first process.
"""

from __future__ import annotations

import os
import random
import signal
import sys
import threading
import traceback
from pathlib import Path

import hookless
from conftest import PATIENCE, until

import shoal

TASKS = Path("/proc/self/task")


def deploy() -> int:
    """Move the service to the next port."""
    port = 1 + sum(address.port for address in shoal.resolve("stock"))
    shoal.register_service("stock", f"http://127.0.0.1:{port}", ttl=600)
    return port


def use_from_threads(stock: shoal.Balancer, count: int) -> None:
    port = deploy()
    start = threading.Barrier(count)

    def use() -> None:
        start.wait()
        until(lambda: stock.choose().port == port)
        stock.avoid(stock.choose(), 0)

    # A failure in a thread goes to standard error, which fails the test.
    threads = [threading.Thread(target=use) for _ in range(count)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()


def act(stock: shoal.Balancer, registration: shoal.Registration, seed: str, depth: int) -> None:
    draw = random.Random(seed)
    for step in range(5):
        action = draw.choice(["deploy", "use", *["fork"] * (depth < 3)])
        if action == "deploy":
            deploy()
        elif action == "use":
            use_from_threads(stock, draw.randint(1, 6))
            # The main thread, the list's thread, and the heartbeats of the first process.
            until(lambda: len(list(TASKS.iterdir())) == (2 if depth else 3))
        else:
            closes = draw.random() < 0.5
            child = draw.choice([os.fork, hookless.fork])()
            if not child:
                try:
                    signal.alarm(int(2 * PATIENCE))
                    act(stock, registration, f"{seed}.{step}", depth + 1)
                    if closes:
                        stock.close()
                        registration.close()
                        until(lambda: len(list(TASKS.iterdir())) == 1)
                except BaseException:  # noqa: BLE001 - the child must not return into its parent's code
                    traceback.print_exc()
                    os._exit(1)
                os._exit(0)
            assert os.waitpid(child, 0)[1] == 0, f"the child {seed}.{step} failed"
        assert shoal.resolve("shop")


if __name__ == "__main__":
    deploy()
    with shoal.register("shop", ttl=600) as held, shoal.follow("stock") as followed:
        for part in range(3):
            act(followed, held, f"{sys.argv[1]}.{part}", 0)
    assert not shoal.instances("shop")
