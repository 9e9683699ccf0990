"""Keeps an instance registered for as long as the process that registered it wants."""

from __future__ import annotations

import atexit
import logging
import os
import time
from collections.abc import Mapping
from types import TracebackType
from typing import Callable

from shoal.errors import Error
from shoal.holding import Claim, NoClaimsError
from shoal.process import NativeEvent, has_eventlet_threads, is_uwsgi_master, lacks_threads, start_native_thread
from shoal.sigterm import add_withdrawal, remove_withdrawal
from shoal.transport import Agent, seconds

_log = logging.getLogger("shoal")

# One heartbeat may be late, and another may be lost.
_HEARTBEATS_PER_TTL = 3
# While heartbeats fail, the next attempt follows after this time at most, so that a restarted agent is noticed soon.
_RETRY_MAX = 1.0
# An agent that does not answer delays `close`, and with it the end of the program, by this time at most.
_CLOSE_MAX = 2.0
# How long SIGTERM keeps the instance of a surviving process deregistered. It exceeds the usual stop timeouts, of which
# systemd's 90 s is the longest, so that a slow shutdown does not get traffic again.
_WITHDRAWN_FOR = 120.0
# The agent removes the instance of a program that crashed when it has been critical for this time.
REMOVED_AFTER = "1h"


def ttl_check(instance: str, ttl: float) -> dict[str, object]:
    """Describe the check that is critical after `ttl` seconds without a heartbeat."""
    milliseconds = seconds("ttl", ttl, 1) * 1000
    return {"CheckID": f"service:{instance}", "TTL": f"{milliseconds:.0f}ms", "Status": "passing"}


class _Tenure:
    """The time from a claim to its release. Ending it never blocks, so a signal handler can do that."""

    def __init__(self) -> None:
        self.is_ending, self.is_released = NativeEvent(), NativeEvent()
        self._deadline: float | None = None

    def end(self) -> None:
        """Ask the registration's thread to release the claim."""
        self._deadline = self._deadline or time.monotonic() + _CLOSE_MAX
        self.is_ending.set()

    def wait_for_release(self) -> None:
        """Wait after `end`. All callers share one deadline, so repeated signals do not prolong a shutdown."""
        if self._deadline:
            self.is_released.wait(max(self._deadline - time.monotonic(), 0))


class Registration:
    """A registered instance. Use it in a `with` statement, or call `close` at the end.

    A thread sends heartbeats, and registers the instance again if a restarted agent has lost it. The instance is
    deregistered when the program ends normally, even without `close`. After a crash it becomes critical when its
    TTL is over. A forked process leaves the registration of its parent alone. An instance that somebody deregisters
    stays so.

    SIGTERM deregisters the instance too, and then has its usual effect. A process that still runs two minutes after its
    last SIGTERM registers again. The README has the limits.

    Several processes can register the same id. Lookups return the port of the newest one, and the previous one again
    when that closes or crashes.
    """

    def __init__(self, agent: Agent, definition: Mapping[str, object], ttl: float, terms: Mapping[str, bool]) -> None:
        """Register the instance, and start to send heartbeats."""
        self._ttl = ttl
        self._claim = Claim(agent, definition, terms)
        self._process = os.getpid()
        self._is_closing = NativeEvent()
        self._tenure = _Tenure()
        self._withdrawn_until = 0.0
        # Without threads, uWSGI's master never releases the GIL. A thread that waits for it makes new workers hang.
        self._has_thread = not (lacks_threads() and is_uwsgi_master())
        try:
            self._claim.send_heartbeat()
            if lacks_threads():
                _log.warning(
                    "uWSGI runs no threads while it is idle, so %s will turn critical: pass --enable-threads", self.id
                )
            self._start()
            # A signal handler usually interrupts eventlet's hub, and cannot wait for a greenlet there.
            if self._has_thread and not has_eventlet_threads():
                add_withdrawal(self._withdraw)
            atexit.register(self.close)
        except (KeyboardInterrupt, SystemExit):
            # A signal arrived. The agent may have accepted the claim, and the caller gets nothing to close.
            self._is_closing.set()
            self._tenure.end()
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
        tenure = self._tenure
        tenure.end()
        if not (self._has_thread or tenure.is_released.wait(0)):
            self._release(tenure)
        tenure.wait_for_release()
        remove_withdrawal(self._withdraw)

    def _withdraw(self) -> Callable[[], None]:
        """Begin to release the claim on SIGTERM, and return a function that waits for the release."""
        if os.getpid() != self._process:  # uWSGI forks without running the hooks.
            return lambda: None
        self._withdrawn_until = time.monotonic() + _WITHDRAWN_FOR
        tenure = self._tenure
        tenure.end()
        return tenure.wait_for_release

    def __enter__(self) -> Registration:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()

    def _run(self) -> None:
        self._hold(self._tenure)
        while not self._is_closing.wait(max(self._withdrawn_until - time.monotonic(), 0)):
            if os.getpid() != self._process:
                return
            # `close` and `_withdraw` write their state before they read the tenure, and this does the opposite. So they
            # either end the new tenure, or the condition below sees their state.
            self._tenure = tenure = _Tenure()
            if self._is_closing.wait(0) or time.monotonic() < self._withdrawn_until:
                tenure.is_released.set()
                continue
            _log.warning("the process still runs %g s after SIGTERM, so %s registers again", _WITHDRAWN_FOR, self.id)
            self._claim.reopen()
            self._hold(tenure)

    def _hold(self, tenure: _Tenure) -> None:
        """Send heartbeats until the tenure ends, and release the claim."""
        interval = self._ttl / _HEARTBEATS_PER_TTL
        failure: type[Error] | None = None
        while not tenure.is_ending.wait(min(interval, _RETRY_MAX) if failure else interval):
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
            self._release(tenure)

    def _release(self, tenure: _Tenure) -> None:
        try:
            self._claim.release()
        except Error as error:
            _log.warning("cannot deregister %s; it will become critical within %g s: %s", self.id, self._ttl, error)
        finally:
            tenure.is_released.set()
