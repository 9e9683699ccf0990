"""Releases a process's registrations on SIGTERM, without changing what the signal does to the process.

Python's default for SIGTERM runs no exit handlers, so the agent would report a crash. Neither does a handler that ends
by restoring the default and raising the signal again, as uvicorn's does. There is no hook for that moment, so the
registrations are released first, and the signal then goes to whatever would have got it.

A handler can interrupt the main thread anywhere, even inside a lock. It therefore only wakes the registrations' own
threads, and waits for them until a deadline.
"""

from __future__ import annotations

import os
import signal
import threading
from contextlib import suppress
from pathlib import Path
from types import FrameType
from typing import Callable

# Begins a release, and returns a function that waits for it.
Withdrawal = Callable[[], Callable[[], object]]

_SIGACTION_BYTES_MAX = 256

_withdrawals: set[Withdrawal] = set()
_forking = threading.local()


class _SigtermHandler:
    """Releases the registrations, and then acts as the handler that it has replaced. `None` stands for the default."""

    def __init__(self, previous: Callable[[int, FrameType | None], object] | None) -> None:
        self.previous = previous

    def __eq__(self, other: object) -> bool:
        """Equal the default that it stands for, because some programs set their handler only in place of that."""
        return other is self or (self.previous is None and other is signal.SIG_DFL)

    def __hash__(self) -> int:
        return hash(signal.SIG_DFL)

    def __call__(self, number: int, frame: FrameType | None) -> None:
        waits = [withdraw() for withdraw in _withdrawals.copy()]
        for wait in waits:
            wait()
        if self.previous:
            self.previous(number, frame)
        elif signal.getsignal(signal.SIGTERM) is self:  # Otherwise a later handler has called this one, and decides.
            _apply_default()


def _apply_default() -> None:
    if os.getpid() != 1:  # The kernel discards a signal for which a container's first process has no handler.
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
        os.kill(os.getpid(), signal.SIGTERM)


def add_withdrawal(withdraw: Withdrawal) -> None:
    """Call this function on SIGTERM. Only the main thread can install the handler, which then serves all threads."""
    _withdrawals.add(withdraw)
    current = signal.getsignal(signal.SIGTERM)
    with suppress(ValueError, ImportError, OSError):  # This is not the main thread, or ctypes cannot be used.
        if current is signal.SIG_DFL and not _is_handled_natively():
            signal.signal(signal.SIGTERM, _SigtermHandler(None))
        elif callable(current) and not isinstance(current, _SigtermHandler):
            _swap_handler(_SigtermHandler(current))


def _swap_handler(handler: _SigtermHandler) -> None:
    """Replace a Python handler, and keep the kernel's settings. `signal.signal` alone undoes `siginterrupt`."""
    import ctypes  # noqa: PLC0415

    sigaction, settings = ctypes.CDLL(None).sigaction, ctypes.create_string_buffer(_SIGACTION_BYTES_MAX)
    sigaction(signal.SIGTERM, None, settings)
    signal.signal(signal.SIGTERM, handler)
    sigaction(signal.SIGTERM, settings, None)


def remove_withdrawal(withdraw: Withdrawal) -> None:
    """Forget the function. The handler stays, because restoring the old one could overwrite one that C code has set."""
    _withdrawals.discard(withdraw)


def _is_handled_natively() -> bool:
    """Return whether the kernel catches or ignores SIGTERM. `getsignal` misses what C code, such as uWSGI, has set."""
    try:
        lines = Path("/proc/self/status").read_bytes().splitlines()
    except OSError:
        return False
    masks = [int(line.split()[1], 16) for line in lines if line.startswith((b"SigCgt:", b"SigIgn:"))]
    return any(mask & 1 << (signal.SIGTERM - 1) for mask in masks)


def _before_fork() -> None:
    # Python discards the signals that a child has caught before its hooks run, as after an early `terminate()`.
    if isinstance(signal.getsignal(signal.SIGTERM), _SigtermHandler):
        _forking.must_unblock = signal.SIGTERM not in signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])


def _after_fork() -> None:
    if getattr(_forking, "must_unblock", False):
        _forking.must_unblock = False
        signal.pthread_sigmask(signal.SIG_UNBLOCK, [signal.SIGTERM])


def _after_fork_in_child() -> None:
    # A handler in Python would keep `terminate()` from ending a worker that is busy in C code.
    _withdrawals.clear()
    current = signal.getsignal(signal.SIGTERM)
    if isinstance(current, _SigtermHandler):
        signal.signal(signal.SIGTERM, current.previous or signal.SIG_DFL)
    _after_fork()


os.register_at_fork(before=_before_fork, after_in_parent=_after_fork, after_in_child=_after_fork_in_child)
