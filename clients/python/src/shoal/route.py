"""Which socket a client uses, and how long it waits for an agent that has gone away."""

from __future__ import annotations

import os
import time
from pathlib import Path

from shoal.address import SYSTEM_SOCKET, AgentAddress

# Shorter than the limit of `Registration.close`, so that it logs a missing agent before the program exits.
_OUTAGE_SECONDS_MAX = 1.8


class Route:
    """What a client remembers about its agent. Each field is replaced whole, so threads and forks need no lock."""

    def __init__(self, own: AgentAddress, *, retries_outages: bool) -> None:
        self._own = own
        self._retries_outages = retries_outages
        self._answered: AgentAddress | None = None
        # All calls share this deadline, so that a long outage fails fast.
        self._outage_ends: float | None = None

    def address(self, *, is_lookup: bool) -> AgentAddress:
        """Return where a request goes. Only lookups fall back, so that nothing registers in a cluster by accident."""
        if not is_lookup or self._own.is_chosen:
            return self._own
        if self._answered:
            return self._answered
        # A socket that refuses connections belongs to a crashed agent, whose cluster may differ from the system's.
        if not os.path.lexists(self._own.text) and os.path.lexists(SYSTEM_SOCKET):
            return AgentAddress(SYSTEM_SOCKET, is_chosen=False)
        return self._own

    def note_answer(self, address: AgentAddress) -> None:
        """Keep to the first socket that answers."""
        self._answered = self._answered or address
        if address == self._answered:
            self._outage_ends = None

    def may_retry(self, address: AgentAddress) -> bool:
        """Return whether the agent may just be restarting. Otherwise the caller's fallback must not wait."""
        if address != self._answered:
            return False
        if self._retries_outages:
            now = time.monotonic()
            self._outage_ends = ends = self._outage_ends or now + _OUTAGE_SECONDS_MAX
            return now < ends
        try:
            # An agent writes to this file when it stops for a restart.
            lock = Path(os.path.realpath(address.text.removeprefix("unix:")) + ".lock").stat()
        except OSError:
            return False
        return lock.st_size > 0 and 0 <= time.time() - lock.st_mtime < _OUTAGE_SECONDS_MAX
