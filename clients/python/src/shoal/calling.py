"""The tries of one `Balancer.call`, which are the same with threads and with asyncio."""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import contextmanager

from shoal.catalog import Address
from shoal.choices import Choices
from shoal.errors import Error
from shoal.failures import FailureKind, classify
from shoal.transport import seconds

_TRIES_MAX = 3
_AVOID_SECONDS = 10.0
# An address that no call has tried for this long after its avoidance is forgotten.
_FORGET_SECONDS = 60.0


class AvoidedAddresses:
    """Addresses, each until a deadline. It has no lock, because a fork can copy a lock that is held."""

    def __init__(self) -> None:
        """Begin with none."""
        self._until: dict[Address, float] = {}

    def __contains__(self, address: Address) -> bool:
        """Return whether the address is avoided now."""
        return self._until.get(address, float("-inf")) > time.monotonic()

    def renew(self, address: Address, duration: float) -> bool:
        """Avoid an address again if it was avoided lately, and return whether it was."""
        is_known = address in self._until
        if is_known:
            self._until[address] = time.monotonic() + duration
        return is_known

    def add(self, address: Address, duration: float) -> None:
        """Avoid an address for some seconds, and forget those whose time is long over."""
        self._until[address] = time.monotonic() + duration
        long_ago = time.monotonic() - _FORGET_SECONDS
        for known, until in self._until.copy().items():
            if until <= long_ago:
                # Another thread may have avoided this address again since the copy.
                latest = self._until.pop(known, long_ago)
                if latest > long_ago:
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

    def choose(self, choices: Choices) -> Address:
        """Prefer instances that this call has not tried, and among those the ones that are not avoided."""
        try:
            return choices.pick(self._doubt, standby=self._uses_standby)
        except Error:
            if self._last_error is None:
                raise
        raise self._last_error

    def _doubt(self, address: Address) -> int:
        return 2 * self._tried.count(address) + (address in self._failed or address in self._avoided)

    @contextmanager
    def attempt(self, address: Address) -> Iterator[None]:
        """Surround one request, and suppress its exception if another try is to follow."""
        self._tried.append(address)
        started = time.monotonic()
        # One call tries a failed instance, and keeps the others away. A request that began before the failure of
        # another does not prove a recovery.
        is_trial = self._failed.renew(address, max(_AVOID_SECONDS, self.timeout))
        try:
            yield
        except Exception as error:
            elapsed = time.monotonic() - started
            kind = classify(error, address, elapsed)
            if kind is FailureKind.UNRELATED and elapsed >= self.timeout:
                kind = FailureKind.NO_RESPONSE  # the timeout of a library that we do not know
            if kind is FailureKind.UNRELATED:
                if is_trial:
                    self._failed.discard(address)
                raise
            self._failed.add(address, _AVOID_SECONDS)
            if len(self._tried) == _TRIES_MAX or not (kind is FailureKind.NOT_SENT or self._is_idempotent):
                raise
            self._last_error = error
        else:
            if is_trial:
                self._failed.discard(address)
