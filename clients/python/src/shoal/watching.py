"""The iterator of changes, for threads and for asyncio."""

from __future__ import annotations

import asyncio
import logging
import os
import sys
import threading
import weakref
from concurrent.futures import Future
from contextlib import suppress

from shoal.changes import Change, follow
from shoal.errors import Error
from shoal.process import has_green_threads, suits_threads
from shoal.transport import Agent, ForkedError, Interrupter

_log = logging.getLogger("shoal")

_FORKED = "this watch began before the process forked: call watch() again in this process"

# One for each watch that a background thread of this process reads.
_in_background: weakref.WeakSet[Interrupter] = weakref.WeakSet()


def _warn_of_lost_threads() -> None:
    """Tell a new gunicorn worker that its master's watches are gone. Other children rarely need them."""
    if "gunicorn" in sys.modules and not all(interrupter.is_interrupted for interrupter in _in_background):
        _log.warning(
            "a watch in a thread of the parent process will not keep this worker current:"
            " use follow(), or start the thread in each worker"
        )
    _in_background.clear()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_warn_of_lost_threads)


class Watch:
    """The changes of a service, for `for` and `async for`. `close` or the end of a `with` block ends them.

    Once the iteration has begun, a forked process cannot continue it.
    """

    def __init__(self, agent: Agent, path: str) -> None:
        """Prepare the stream, without connecting yet."""
        self._interrupter = Interrupter()
        self._changes = follow(agent, path, self._interrupter)
        self._pending: Future[Change | None] | None = None
        self._process: int | None = None
        weakref.finalize(self, self._interrupter.interrupt)

    def _require_own_process(self) -> None:
        """Refuse to read a connection that the parent reads too, since each would get half of the changes."""
        if not self._process:
            self._process = os.getpid()
            is_background = threading.current_thread() is not threading.main_thread()
            if is_background and not has_green_threads():
                _in_background.add(self._interrupter)
            if is_background and not suits_threads():
                _log.warning(
                    "a watch in this thread will not keep uWSGI's workers current:"
                    " pass --enable-threads, and start the thread in each worker"
                )
        if self._process != os.getpid():
            raise Error(_FORKED)

    def end_with_task(self) -> Watch:
        """Close this watch if the current asyncio task is cancelled: `asyncio.run` waits for threads in `next`."""
        with suppress(RuntimeError):  # No event loop runs in this thread.
            task, interrupter = asyncio.current_task(), self._interrupter
            if task:

                def end(done: asyncio.Task[object]) -> None:
                    if done.cancelled():
                        interrupter.interrupt()

                task.add_done_callback(end)
                weakref.finalize(self, task.remove_done_callback, end)
        return self

    def close(self) -> None:
        """End the iteration, also if another thread or task waits in it."""
        self._interrupter.interrupt()
        with suppress(ValueError):  # The thread that waits ends the generator.
            self._changes.close()

    def __enter__(self) -> Watch:
        """Return this watch."""
        return self

    def __exit__(self, *_: object) -> None:
        """Close this watch."""
        self.close()

    def __iter__(self) -> Watch:
        """Return this watch."""
        return self

    def __next__(self) -> Change:
        """Wait for the next change."""
        self._require_own_process()
        try:
            return next(self._changes)
        except ForkedError:
            raise Error(_FORKED) from None

    def __aiter__(self) -> Watch:
        """Return this watch."""
        return self

    async def __anext__(self) -> Change:
        """Wait for the next change. If the wait is cancelled, the next one gets that change."""
        self._require_own_process()
        if not self._pending:
            future: Future[Change | None] = Future()
            future.set_running_or_notify_cancel()
            self._pending, changes = future, self._changes

            def read() -> None:
                try:
                    future.set_result(next(changes, None))
                except Exception as error:  # noqa: BLE001 - the task that waits raises it
                    future.set_exception(error)

            # Not in an executor, whose threads keep the program from ending.
            threading.Thread(target=read, name="shoal-watch", daemon=True).start()
        change = await asyncio.wrap_future(self._pending)
        self._pending = None
        if change is None:
            raise StopAsyncIteration
        return change
