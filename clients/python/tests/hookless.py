"""Imitates uWSGI's fork, after which `threading` does not know that its threads are gone.

The C library's `fork` would be closer, but its child hangs in CPython if another thread was waiting for the GIL. The
system tests run the real uWSGI.
"""

import os
import threading


def fork() -> int:
    """Fork a child in which the parent's threads seem to be alive."""
    threads = threading.enumerate()
    child = os.fork()
    if not child:
        for thread in threads:
            vars(thread)["is_alive"] = lambda: True
    return child
