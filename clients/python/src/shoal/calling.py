"""The tries of one `Balancer.call`, which are the same with threads and with asyncio."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager

from shoal.catalog import Address, Instance
from shoal.failures import FailureKind, classify
from shoal.transport import seconds

_TRIES_MAX = 3
_AVOID_SECONDS = 10.0


class AvoidedAddresses:
    """Addresses, each until a deadline. It has no lock, because a fork can copy a lock that is held."""

    def __init__(self) -> None:
        """Begin with none."""
        self._until: dict[Address, float] = {}

    def __contains__(self, address: Address) -> bool:
        """Return whether the address is avoided now."""
        return self._until.get(address, float("-inf")) > time.monotonic()

    def add(self, address: Address, duration: float) -> None:
        """Avoid an address for some seconds, and forget those whose time is over."""
        now = time.monotonic()
        self._until[address] = now + duration
        for known, until in self._until.copy().items():
            if until <= now:
                # Another thread may have avoided this address again since the copy.
                latest = self._until.pop(known, now)
                if latest > now:
                    self._until.setdefault(known, latest)

    def discard(self, address: Address) -> None:
        """Stop avoiding an address."""
        self._until.pop(address, None)


class CallTries:
    """Chooses the instance for each try, and decides what follows a failure."""

    def __init__(
        self, failed: AvoidedAddresses, avoided: AvoidedAddresses, *, timeout: float, idempotent: bool, standby: bool
    ) -> None:
        """Prepare a call. All calls of a list share `failed`, and `avoided` has the addresses that the user avoids."""
        self.timeout = seconds("timeout", timeout, 0.001)
        self._failed, self._avoided = failed, avoided
        self._is_idempotent, self._uses_standby = idempotent, standby
        self._tried: list[Address] = []
        self._last_error: Exception | None = None

    def choose(self, found: Sequence[Instance], choose_among: Callable[[Sequence[Instance]], Address]) -> Address:
        """Prefer instances that this call has not tried, and among those the ones that are not avoided."""
        allowed = [i for i in found if i.is_usable and (self._uses_standby or not i.is_standby)]
        if not allowed and self._last_error:
            raise self._last_error
        doubts = [self._doubt(instance.address) for instance in allowed]
        least = min(doubts, default=None)
        return choose_among([i for i, doubt in zip(allowed, doubts) if doubt == least] or found)

    def _doubt(self, address: Address) -> tuple[int, bool]:
        return self._tried.count(address), address in self._failed or address in self._avoided

    @contextmanager
    def attempt(self, address: Address) -> Iterator[None]:
        """Surround one request, and suppress its exception if another try is to follow."""
        self._tried.append(address)
        started, had_failed = time.monotonic(), address in self._failed
        try:
            yield
        except Exception as error:
            elapsed = time.monotonic() - started
            kind = classify(error, address, elapsed)
            if kind is FailureKind.UNRELATED and elapsed >= self.timeout:
                kind = FailureKind.NO_RESPONSE  # the timeout of a library that we do not know
            if kind is FailureKind.UNRELATED:
                raise
            self._failed.add(address, _AVOID_SECONDS)
            if len(self._tried) == _TRIES_MAX or not (kind is FailureKind.NOT_SENT or self._is_idempotent):
                raise
            self._last_error = error
        else:
            # A request that began before the failure of another does not prove a recovery.
            if had_failed:
                self._failed.discard(address)
