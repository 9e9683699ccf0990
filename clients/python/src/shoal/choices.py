"""Prepares a list of instances once, so that choosing one costs the same however long the list is."""

from __future__ import annotations

import itertools
import json
import random
from collections.abc import Callable, Iterable, Sequence
from operator import attrgetter

from shoal.catalog import Address, Instance, parse_health
from shoal.errors import NoHealthyInstanceError, UnknownServiceError

# This cannot occur inside of a JSON string, where quotes are escaped, and no nested object of an entry begins so.
_ENTRY_START = b'{"Node":{'


class _RankGroup:
    """Instances with the same rank."""

    def __init__(self, instances: Iterable[Instance]) -> None:
        self.instances = list(instances)
        self._sums = list(itertools.accumulate(instance.weight for instance in self.instances))

    def draw(self) -> Address:
        return random.choices(self.instances, cum_weights=self._sums if self._sums[-1] else None)[0].address

    def least_doubted(self, doubt: Callable[[Address], int]) -> tuple[int, Address]:
        # Drawing again among the best after a miss gives each of those its exact share.
        drawn = self.draw()
        if not doubt(drawn):
            return 0, drawn
        doubts = [doubt(instance.address) for instance in self.instances]
        least = min(doubts)
        return least, _RankGroup(instance for instance, own in zip(self.instances, doubts) if own == least).draw()


class Choices:
    """One version of the instances of a service."""

    def __init__(self, name: str, tag: str | None, instances: Sequence[Instance] = ()) -> None:
        """Group the usable instances by rank."""
        self._name, self._tag, self.instances = name, tag, instances
        self._parsed: dict[bytes, Instance] = {}
        usable = sorted((instance for instance in instances if instance.is_usable), key=attrgetter("rank"))
        self._groups = [_RankGroup(group) for _, group in itertools.groupby(usable, attrgetter("rank"))]

    def updated(self, response: bytes) -> Choices:
        """Return the choices in a newer response. Only the entries that differ from ours are parsed."""
        head, *entries = response.split(_ENTRY_START)
        if not entries:
            return Choices(self._name, self._tag, parse_health(json.loads(head)))
        # Each entry ends with the list's comma or bracket.
        parsed = {
            entry: self._parsed.get(entry) or parse_health([json.loads(_ENTRY_START + entry.rstrip()[:-1])])[0]
            for entry in entries
        }
        choices = Choices(self._name, self._tag, list(parsed.values()))
        choices._parsed = parsed
        return choices

    def pick(self, doubt: Callable[[Address], int] = lambda _: 0, *, standby: bool = True) -> Address:
        """Choose by weight among the usable instances with the least doubt, and then with the best rank."""
        picks = []
        for group in self._groups:
            if standby or not group.instances[0].is_standby:
                picks.append(group.least_doubted(doubt))
                if not picks[-1][0]:
                    break
        if picks:
            return min(picks, key=lambda pick: pick[0])[1]
        if self.instances:
            raise NoHealthyInstanceError(
                f"no instance of {self._name!r} is healthy: `shoal services {self._name}` says why"
            )
        tagged = f" with tag {self._tag!r}" if self._tag else ""
        raise UnknownServiceError(f"no instance of {self._name!r} is registered{tagged}")
