"""Follows a service through the agent's stream of events, also across restarts of the agent."""

from __future__ import annotations

import json
import logging
from collections.abc import Generator, Iterable, Iterator
from dataclasses import dataclass, replace

from shoal.catalog import Instance, parse_watched
from shoal.errors import AccessDeniedError, Error, InvalidArgumentError
from shoal.transport import Agent, ForkedError, Interrupter

_log = logging.getLogger("shoal")

# The agent sends a comment every 15 s. Without one for this long, it hangs.
_SILENCE_MAX = 40.0
# Pause before a reconnect.
_PAUSE = 0.5

# The node and the id of an instance.
_Key = tuple[str, str]


@dataclass(frozen=True)
class Change:
    """What differs from the previous item of a watch. In the first item, all instances are `added`."""

    instances: tuple[Instance, ...]
    """All instances of the service after this change, healthy or not."""
    added: tuple[Instance, ...]
    changed: tuple[Instance, ...]
    """Their new state."""
    removed: tuple[Instance, ...]
    """Their last state."""


def follow(agent: Agent, path: str, interrupter: Interrupter) -> Generator[Change, None, None]:
    """Yield all instances of the service whose stream has this path, then each change."""
    known: dict[_Key, Instance] = {}
    last_id = ""
    is_first, is_interrupted = True, False
    while not interrupter.is_interrupted:
        try:
            # With the id of the last event, the agent continues after it. If it cannot, it sends a new snapshot.
            headers = {"Last-Event-ID": last_id}
            with agent.open("GET", path, headers=headers, silence_max=_SILENCE_MAX, interrupter=interrupter) as stream:
                for event in _events(stream):
                    is_interrupted = False
                    last_id = event.get("id", "")
                    change = _apply(known, _news(known, event))
                    if is_first or change.added or change.changed or change.removed:
                        is_first = False
                        yield change
        except (AccessDeniedError, ForkedError, InvalidArgumentError):
            raise
        except Error as error:
            if interrupter.is_interrupted:
                return
            if is_first:
                raise
            if not is_interrupted:
                _log.warning("the stream %s was interrupted: %s", path, error)
            is_interrupted = True
        interrupter.wait(_PAUSE)


def _events(stream: Iterable[bytes]) -> Iterator[dict[str, str]]:
    """Read server-sent events: lines with a field each, and an empty line at the end of an event."""
    event: dict[str, str] = {}
    for line in stream:
        name, _, value = line.decode().rstrip("\n").partition(": ")
        if name:
            event[name] = value
        elif "data" in event:
            yield event
            event = {}


def _news(known: dict[_Key, Instance], event: dict[str, str]) -> dict[_Key, Instance | None]:
    """Return the new states of the instances that an event is about: `None` for one that was removed."""
    data = json.loads(event["data"])
    if event["event"] == "snapshot":
        listed = {(entry["node"], entry["service"]["ID"]): parse_watched(entry) for entry in data["instances"]}
        return {**dict.fromkeys(known), **listed}
    if "instance" in data:
        key = (data["node"], data["instance"]["service"]["ID"])
        return {key: None if data["kind"] == "instance-removed" else parse_watched(data["instance"])}
    if "check" in data:
        key = (data["node"], data["check"]["service_id"])
        # The event has the status of the instance that results from all of its checks.
        return {key: replace(known[key], status=data["status"])} if key in known else {}
    return {}


def _apply(known: dict[_Key, Instance], news: dict[_Key, Instance | None]) -> Change:
    """Update the known instances, and return what differs."""
    added: list[Instance] = []
    changed: list[Instance] = []
    removed: list[Instance] = []
    for key, instance in news.items():
        before = known.get(key)
        if instance == before:
            continue
        if instance is None:
            removed.append(known.pop(key))
        else:
            (changed if before else added).append(instance)
            known[key] = instance
    return Change(tuple(known.values()), tuple(added), tuple(changed), tuple(removed))
