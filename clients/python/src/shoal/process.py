"""What a forking server does to the threads and connections of this package.

A fork drops native threads, but gevent's threads are greenlets, which continue in the child. uWSGI forks from C and
runs no fork hooks. Therefore each thread and connection records the ID of its process, and compares it before it acts.
"""

from __future__ import annotations

import _thread
import os
import sys
import threading
from contextlib import suppress
from typing import Any, Callable


def _unpatched(name: str) -> Any:
    """Return the original of a function of `_thread` if gevent has replaced it, or else `None`."""
    monkey = sys.modules.get("gevent.monkey")
    if monkey and monkey.is_module_patched("_thread"):
        return monkey.get_original("_thread", name)
    return None


def has_green_threads() -> bool:
    """Return whether new threads are gevent's greenlets."""
    return _unpatched("start_new_thread") is not None


def has_eventlet_threads() -> bool:
    """Return whether new threads are eventlet's greenlets, which `start_native_thread` does not bypass."""
    patcher = sys.modules.get("eventlet.patcher")
    return bool(patcher and patcher.is_monkey_patched("thread"))


def start_native_thread(run: Callable[[], None], name: str) -> None:
    """Start a daemon thread of the operating system, even under gevent.

    A greenlet would never run in gunicorn's master, which does not yield, but would run in each of its workers.
    """
    start = _unpatched("start_new_thread")
    if start:
        start(run, ())
    else:
        threading.Thread(target=run, name=name, daemon=True).start()


class NativeEvent:
    """An event that works between native threads, even under gevent. It cannot be cleared."""

    def __init__(self) -> None:
        self._is_set = False
        self._gate = (_unpatched("allocate_lock") or _thread.allocate_lock)()
        self._gate.acquire()

    def set(self) -> None:
        """Wake all waiting threads."""
        self._is_set = True
        with suppress(RuntimeError):  # The gate is open already.
            self._gate.release()

    def wait(self, timeout: float) -> bool:
        """Wait for at most this many seconds, and return whether the event is set."""
        if not self._is_set and self._gate.acquire(timeout=timeout):
            self.set()  # Opens the gate for the next thread.
        return self._is_set


def lacks_threads() -> bool:
    """Return whether this is uWSGI without `--enable-threads`, which holds the GIL except during a request."""
    return not getattr(sys.modules.get("uwsgi"), "has_threads", True)


def is_uwsgi_master() -> bool:
    """Return whether this is uWSGI's master, which forks workers for as long as it runs."""
    uwsgi = sys.modules.get("uwsgi")
    return bool(uwsgi and hasattr(uwsgi, "masterpid") and uwsgi.masterpid() == os.getpid())


def suits_threads() -> bool:
    """Return whether a background thread would run here, without endangering the server.

    uWSGI forks its workers without taking the GIL. If another thread holds the GIL then, the new worker hangs.
    """
    uwsgi = sys.modules.get("uwsgi")
    if not (uwsgi and hasattr(uwsgi, "has_threads")):
        return True
    return bool(uwsgi.has_threads and (uwsgi.worker_id() or uwsgi.mule_id()))
