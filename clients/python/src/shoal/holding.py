"""Holds an instance for one process, which may share it with others."""

from __future__ import annotations

import json
import logging
import os
import secrets
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from http.client import HTTPResponse

from shoal.errors import Error, InvalidArgumentError, UnknownServiceError
from shoal.transport import Agent, ConflictError, as_json

_log = logging.getLogger("shoal")
_SHUTTING_DOWN = "the agent is shutting down"
_SHUTDOWN_PAUSE = 0.02
_SHUTDOWN_TRIES = 50


class NoClaimsError(Error):
    """The server at the agent's address does not know claims."""


def _new_holder_path() -> str:
    return f"/v1/shoal/holders/{secrets.randbits(63) + 1}"


class Claim:
    """Holds an instance by repeating a claim. The agent decides whether it counts, and says why not."""

    def __init__(self, agent: Agent, definition: Mapping[str, object], terms: Mapping[str, bool]) -> None:
        """Prepare the claim, without sending it yet. `terms` are further fields of the API's `Claim`."""
        self._terms = terms
        self._agent, self._definition = agent, definition
        self.id = str(definition["ID"])
        self._path = _new_holder_path()
        self._receipt: object = None
        self._dismissed: str | None = None
        self._maintenance: str | None = None

    def send_heartbeat(self) -> None:
        """Send the claim."""
        claim = {"Service": self._definition, "PID": os.getpid(), "Receipt": self._receipt, **self._terms}
        with self._open("PUT", as_json(claim)) as response:
            standing = json.load(response)
            # Only the first answer has advice. Later warnings, such as that of a full disk, would repeat.
            if self._receipt is None and (warning := response.getheader("X-Shoal-Warning")):
                _log.warning("%s: %s", self.id, warning)
            self._receipt, self.id = standing["Receipt"], standing["Receipt"]["ID"]
            dismissed, maintenance = standing["Receipt"]["Dismissed"], standing["Maintenance"]
        if dismissed == "critical-too-long" and not self._dismissed:
            _log.warning("%s was deregistered because a check was critical for too long", self.id)
        elif dismissed and not self._dismissed:
            _log.warning("somebody deregistered %s: the instance will not be registered again", self.id)
        if maintenance and maintenance != self._maintenance:
            _log.warning("%s is in maintenance until an operator turns it off: %r", self.id, maintenance)
        self._dismissed, self._maintenance = dismissed, maintenance

    def release(self) -> None:
        """End the claim. The instance falls back to an earlier holder or to its definition, or is deregistered."""
        # A stopping agent refuses what it has not saved yet. Once it has gone, the transport waits for its restart.
        for tries_left in reversed(range(_SHUTDOWN_TRIES)):
            try:
                with self._open("DELETE"):
                    return
            except Error as error:
                if str(error) != _SHUTTING_DOWN or not tries_left:
                    raise
            time.sleep(_SHUTDOWN_PAUSE)

    def reopen(self) -> None:
        """Allow heartbeats after `release`. The agent refuses a released holder's number, so this takes a new one.

        The receipt stays, so that a dismissed holder remains dismissed, and a newer holder keeps the instance.
        """
        self._path = _new_holder_path()

    @contextmanager
    def _open(self, method: str, body: str | None = None) -> Iterator[HTTPResponse]:
        try:
            with self._agent.open(method, self._path, body) as response:
                yield response
        except UnknownServiceError:
            # An agent accepts any holder's number, so a 404 means that the server lacks the route.
            raise NoClaimsError(
                "the server responds to /v1/shoal/holders with 404: expected a Shoal agent of version 0.8.0 or later"
            ) from None
        except ConflictError as error:
            raise InvalidArgumentError(str(error)) from None
