"""Which socket a client uses, and how long it waits for an agent that has gone away."""

from __future__ import annotations

import os
import time

from shoal.address import SYSTEM_SOCKET, AgentAddress

# Shorter than the limit of `Registration.close`, so that it logs a missing agent before the program exits.
_OUTAGE_SECONDS_MAX = 1.8


class Route:
    """What a client remembers about its agent. Each field is replaced whole, so threads and forks need no lock."""

    def __init__(self, own: AgentAddress) -> None:
        self._own = own
        self._answered: AgentAddress | None = None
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
        """Return whether the agent may just be restarting. Calls share one deadline, so a long outage fails fast."""
        if address != self._answered:
            return False
        now = time.monotonic()
        self._outage_ends = ends = self._outage_ends or now + _OUTAGE_SECONDS_MAX
        return now < ends
