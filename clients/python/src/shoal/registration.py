"""Keeps an instance registered for as long as the process that registered it wants."""

from __future__ import annotations

import atexit
import logging
import os
from collections.abc import Mapping
from types import TracebackType

from shoal.errors import Error
from shoal.holding import Claim, NoClaimsError
from shoal.process import NativeEvent, is_uwsgi_master, lacks_threads, start_native_thread
from shoal.transport import Agent, seconds

_log = logging.getLogger("shoal")

# One heartbeat may be late, and another may be lost.
_HEARTBEATS_PER_TTL = 3
# While heartbeats fail, the next attempt follows after this time at most, so that a restarted agent is noticed soon.
_RETRY_MAX = 1.0
# An agent that does not answer delays `close`, and with it the end of the program, by this time at most.
_CLOSE_MAX = 2.0
# The agent removes the instance of a program that crashed when it has been critical for this time.
REMOVED_AFTER = "1h"


def ttl_check(instance: str, ttl: float) -> dict[str, object]:
    """Describe the check that is critical after `ttl` seconds without a heartbeat."""
    milliseconds = seconds("ttl", ttl, 1) * 1000
    return {"CheckID": f"service:{instance}", "TTL": f"{milliseconds:.0f}ms", "Status": "passing"}


class Registration:
    """A registered instance. Use it in a `with` statement, or call `close` at the end.

    A thread sends heartbeats, and registers the instance again if a restarted agent has lost it. The instance is
    deregistered when the program ends normally, even without `close`. After a crash it becomes critical when its
    TTL is over. A forked process leaves the registration of its parent alone. An instance that somebody deregisters
    stays so.

    Several processes can register the same id. Lookups return the port of the newest one, and the previous one again
    when that closes or crashes.
    """

    def __init__(self, agent: Agent, definition: Mapping[str, object], ttl: float, terms: Mapping[str, bool]) -> None:
        """Register the instance, and start to send heartbeats."""
        self._ttl = ttl
        self._claim = Claim(agent, definition, terms)
        self._process = os.getpid()
        self._is_closing, self._is_closed = NativeEvent(), NativeEvent()
        # Without threads, uWSGI's master never releases the GIL. A thread that waits for it makes new workers hang.
        self._has_thread = not (lacks_threads() and is_uwsgi_master())
        try:
            self._claim.send_heartbeat()
            if lacks_threads():
                _log.warning(
                    "uWSGI runs no threads while it is idle, so %s will turn critical: pass --enable-threads", self.id
                )
            self._start()
            atexit.register(self.close)
        except (KeyboardInterrupt, SystemExit):
            # A signal arrived. The agent may have accepted the claim, and the caller gets nothing to close.
            self._is_closing.set()
            self._start()
            self.close()
            raise

    @property
    def id(self) -> str:
        """The ID of the instance."""
        return self._claim.id

    def _start(self) -> None:
        # This thread makes all further calls, so that no heartbeat can overtake the deregistration.
        if self._has_thread:
            start_native_thread(self._run, f"shoal {self.id}")

    def close(self) -> None:
        """Deregister the instance. Errors are logged, since the instance becomes critical without heartbeats."""
        if os.getpid() != self._process:
            return
        atexit.unregister(self.close)
        self._is_closing.set()
        if not (self._has_thread or self._is_closed.wait(0)):
            self._release()
        self._is_closed.wait(_CLOSE_MAX)

    def __enter__(self) -> Registration:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()

    def _run(self) -> None:
        interval = self._ttl / _HEARTBEATS_PER_TTL
        failure: type[Error] | None = None
        while not self._is_closing.wait(min(interval, _RETRY_MAX) if failure else interval):
            if os.getpid() != self._process:  # A green thread, such as eventlet's, continues after a fork.
                return
            try:
                self._claim.send_heartbeat()
                if failure:
                    _log.warning("heartbeats of %s succeed again", self.id)
                failure = None
            except Error as error:
                # A server without claims usually appears after an outage, whose report must not hide it.
                if not failure or (isinstance(error, NoClaimsError) and failure is not NoClaimsError):
                    _log.warning("heartbeats of %s fail: %s", self.id, error)
                failure = type(error)
        if os.getpid() == self._process:
            self._release()

    def _release(self) -> None:
        try:
            self._claim.release()
        except Error as error:
            _log.warning("cannot deregister %s; it will become critical within %g s: %s", self.id, self._ttl, error)
        finally:
            self._is_closed.set()
