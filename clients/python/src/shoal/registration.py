"""Keeps an instance registered for as long as the process that registered it wants."""

from __future__ import annotations

import atexit
import logging
import os
import threading
from collections.abc import Mapping
from types import TracebackType

from shoal.errors import Error
from shoal.holding import Claim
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

    def __init__(self, agent: Agent, definition: Mapping[str, object], ttl: float, *, sets_weight: bool = False) -> None:
        """Register the instance, and start to send heartbeats."""
        self.id = str(definition["ID"])
        self._ttl = ttl
        self._claim = Claim(agent, definition, sets_weight=sets_weight)
        self._process = os.getpid()
        self._is_closing = threading.Event()
        # This thread makes all further calls, so that no heartbeat can overtake the deregistration.
        self._thread = threading.Thread(target=self._run, name=f"shoal {self.id}", daemon=True)
        try:
            self._claim.send_heartbeat()
            self._thread.start()
            atexit.register(self.close)
        except (KeyboardInterrupt, SystemExit):
            # A signal arrived. The agent may have accepted the claim, and the caller gets nothing to close.
            self._is_closing.set()
            self._thread = threading.Thread(target=self._run, daemon=True)
            self._thread.start()
            self.close()
            raise

    def close(self) -> None:
        """Deregister the instance. Errors are logged, since the instance becomes critical without heartbeats."""
        if os.getpid() != self._process:
            return
        atexit.unregister(self.close)
        self._is_closing.set()
        self._thread.join(_CLOSE_MAX)

    def __enter__(self) -> Registration:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()

    def _run(self) -> None:
        interval = self._ttl / _HEARTBEATS_PER_TTL
        is_failing = False
        while not self._is_closing.wait(min(interval, _RETRY_MAX) if is_failing else interval):
            try:
                self._claim.send_heartbeat()
                if is_failing:
                    _log.warning("heartbeats of %s succeed again", self.id)
                is_failing = False
            except Error as error:
                if not is_failing:
                    _log.warning("heartbeats of %s fail: %s", self.id, error)
                is_failing = True
        try:
            self._claim.release()
        except Error as error:
            _log.warning("cannot deregister %s; it will become critical within %g s: %s", self.id, self._ttl, error)
