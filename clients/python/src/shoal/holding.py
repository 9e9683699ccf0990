"""The two ways to hold an instance: a claim, and the calls that agents of earlier releases know."""

from __future__ import annotations

import json
import logging
import os
import secrets
import time
from collections.abc import Mapping
from contextlib import suppress

from shoal.errors import InvalidArgumentError, UnknownServiceError
from shoal.transport import Agent, ConflictError, as_json, quoted

_log = logging.getLogger("shoal")

_DEREGISTERED = "somebody deregistered %s: the instance will not be registered again"


def put_service(agent: Agent, definition: Mapping[str, object], holder: int | None = None) -> None:
    """Register an instance that has a TTL check, or replace the one with the same id."""
    agent.put("/v1/agent/service/register", definition, {"replace-existing-checks": "true", "holder": holder})
    # A check that was registered before still has its old status.
    put_heartbeat(agent, str(definition["ID"]), holder)


def put_heartbeat(agent: Agent, instance: str, holder: int | None = None) -> None:
    """Report that an instance is alive."""
    agent.put(f"/v1/agent/check/update/{quoted(f'service:{instance}')}", {"Status": "passing"}, {"holder": holder})


class Claim:
    """Holds an instance by repeating a claim. The agent decides whether it counts, and says why not."""

    def __init__(self, agent: Agent, definition: Mapping[str, object], *, sets_weight: bool = False) -> None:
        """Prepare the claim, without sending it yet. With `sets_weight`, even a weight of 1 overrides a definition."""
        self._sets_weight = sets_weight
        self._agent, self._definition = agent, definition
        self._id = str(definition["ID"])
        self._path = f"/v1/shoal/holders/{secrets.randbits(63) + 1}"
        self._started_us = time.time_ns() // 1000
        self._receipt: object = None
        self._dismissed: str | None = None
        self._maintenance: str | None = None
        self._earlier: EarlierHolder | None = None

    def send_heartbeat(self) -> None:
        """Send the claim, or use the earlier calls while the agent is too old for it."""
        if not (self._earlier and self._earlier.is_deregistered):
            try:
                self._send()
                self._earlier = None
            except UnknownServiceError:
                if not (self._earlier or self._dismissed):
                    self._earlier = EarlierHolder(self._agent, self._definition)
                    # With a receipt, an upgraded agent knows that the holder of an earlier release is this one.
                    name = self._definition["Name"]
                    self._receipt = {"ID": self._id, "Name": name, "Order": self._started_us, "Attached": False}
            except ConflictError as error:
                raise InvalidArgumentError(str(error)) from None
        if self._earlier:
            self._earlier.send_heartbeat()

    def _send(self) -> None:
        claim = {"Service": self._definition, "PID": os.getpid(), "Receipt": self._receipt}
        if self._sets_weight:
            claim["SetsWeight"] = True
        with self._agent.open("PUT", self._path, as_json(claim)) as response:
            standing = json.load(response)
            # Only the first answer has advice. Later warnings, such as that of a full disk, would repeat.
            if self._receipt is None and (warning := response.getheader("X-Shoal-Warning")):
                _log.warning("%s: %s", self._id, warning)
            self._receipt = standing["Receipt"]
            dismissed, maintenance = standing["Receipt"]["Dismissed"], standing["Maintenance"]
        if dismissed == "critical-too-long" and not self._dismissed:
            _log.warning("%s was deregistered because a check was critical for too long", self._id)
        elif dismissed and not self._dismissed:
            _log.warning(_DEREGISTERED, self._id)
        if maintenance and maintenance != self._maintenance:
            _log.warning("%s is in maintenance until an operator turns it off: %r", self._id, maintenance)
        self._dismissed, self._maintenance = dismissed, maintenance

    def release(self) -> None:
        """End the claim. The instance falls back to an earlier holder or to its definition, or is deregistered."""
        if self._earlier:
            self._earlier.release()
        else:
            with self._agent.open("DELETE", self._path):
                pass


class EarlierHolder:
    """Holds an instance with an agent of an earlier release.

    Such an agent responds with 404 both if it has lost the instance and if somebody deregistered it. So the holder
    remembers in which run of the agent the instance last existed.
    """

    def __init__(self, agent: Agent, definition: Mapping[str, object]) -> None:
        """Prepare the holder. Its first heartbeat registers the instance."""
        self._agent, self._definition = agent, definition
        self._id = str(definition["ID"])
        self._number = secrets.randbits(63)
        self._known_in: object = None
        self.is_deregistered = False

    def send_heartbeat(self) -> None:
        """Send a heartbeat, and register the instance if this run of the agent has never had it."""
        run = self._agent.get("/v1/agent/self", lambda answer: answer["Stats"]["shoal"]["started_unix_ms"])
        if self._known_in is None:
            put_service(self._agent, self._definition, self._number)
        try:
            put_heartbeat(self._agent, self._id, self._number)
            self.is_deregistered = False
        except UnknownServiceError:
            if self._known_in != run and not self.is_deregistered:
                put_service(self._agent, self._definition, self._number)
            elif not self.is_deregistered:
                _log.warning(_DEREGISTERED, self._id)
                self.is_deregistered = True
        self._known_in = run

    def release(self) -> None:
        """Deregister the instance, unless somebody else has done so or still holds it."""
        with suppress(UnknownServiceError, ConflictError):
            self._agent.put(f"/v1/agent/service/deregister/{quoted(self._id)}", query={"holder": self._number})
