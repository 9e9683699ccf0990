"""Chooses an instance, also from a list that follows a service."""

from __future__ import annotations

import logging
import random
import threading
import time
from collections.abc import Sequence

from shoal.catalog import Address, Instance
from shoal.errors import Error, NoHealthyInstanceError, UnknownServiceError
from shoal.transport import seconds
from shoal.watching import Watch

_log = logging.getLogger("shoal")


def choose_among(found: Sequence[Instance], name: str, tag: str | None) -> Address:
    """Return the address of one healthy instance, at random by weight."""
    if not found:
        raise UnknownServiceError(f"no instance of {name!r} is registered" + (f" with tag {tag!r}" if tag else ""))
    best = [i for i in found if i.status == "passing"] or [i for i in found if i.is_usable]
    if not best:
        raise NoHealthyInstanceError(f"no instance of {name!r} is healthy: `shoal checks {name}` says why")
    weights = [instance.weight for instance in best]
    return random.choices(best, weights if any(weights) else None)[0].address


class Balancer:
    """The instances of one service, which a thread keeps up to date until `close` or the end of a `with` block.

    Its methods read from memory, so threads and asyncio can use them. While the agent is away, the last list stays. A
    process that was forked needs its own.
    """

    def __init__(self, changes: Watch, name: str, tag: str | None) -> None:
        """Wait for the first list, and start the thread."""
        self._changes, self._name, self._tag = changes, name, tag
        self._instances = next(changes).instances
        self._avoided_until: dict[Address, float] = {}
        self._avoiding = threading.Lock()
        threading.Thread(target=self._follow, name="shoal-follow", daemon=True).start()

    def _follow(self) -> None:
        try:
            for change in self._changes:
                self._instances = change.instances
        except Error:
            _log.exception("%s is no longer followed; the last list stays", self._name)

    @property
    def instances(self) -> list[Instance]:
        """All instances, healthy or not."""
        return [instance for instance in self._instances if not self._tag or self._tag in instance.tags]

    def choose(self) -> Address:
        """Return the address of one healthy instance. An avoided one is chosen only if there is no other."""
        found, now = self.instances, time.monotonic()
        others = [i for i in found if i.is_usable and self._avoided_until.get(i.address, now) <= now]
        return choose_among(others or found, self._name, self._tag)

    def avoid(self, address: Address, duration: float = 10.0) -> None:
        """Leave out an instance for some seconds, because a request to it has failed."""
        now = time.monotonic()
        with self._avoiding:
            current = {known: until for known, until in self._avoided_until.items() if until > now}
            self._avoided_until = {**current, address: now + seconds("duration", duration, 0)}

    def close(self) -> None:
        """Stop following the service."""
        self._changes.close()

    def __enter__(self) -> Balancer:
        """Return this list."""
        return self

    def __exit__(self, *_: object) -> None:
        """Stop following the service."""
        self.close()
