"""Chooses an instance, also from a list that follows a service."""

from __future__ import annotations

import inspect
import logging
import os
import threading
import time
import weakref
from collections.abc import Awaitable, Callable
from typing import TypeVar

from shoal.calling import AvoidedAddresses, CallTries
from shoal.catalog import Address, Instance
from shoal.choices import Choices
from shoal.errors import Error, InvalidArgumentError
from shoal.process import suits_threads
from shoal.transport import Agent, Interrupter, quoted, seconds

_log = logging.getLogger("shoal")
_Result = TypeVar("_Result")

# Seconds between two requests for the list: after an answer, and after a failure.
_PAUSE, _RETRY_PAUSE = 0.005, 0.5
# After a change, the pause grows with the list, so that a deployment cannot take the application's core.
_PAUSE_PER_INSTANCE = 0.00005
# Without a thread, callers make the requests. An agent that hangs may delay one of them by this many seconds, and the
# following pause is this many times as long as the failed request took.
_CALLER_WAIT_MAX, _CALLER_PAUSE_FACTOR = 1.0, 10


def ranked_path(name: str, tag: str | None) -> str:
    """Return the request for the instances of a service with their ranks, the nearest first."""
    return f"/v1/health/service/{quoted(name)}?ranked&near=_agent" + (f"&tag={quoted(tag)}" if tag else "")


def choices_path(name: str, tag: str | None) -> str:
    """Return the same request for a caller that chooses one instance, and so prefers passing ones."""
    return ranked_path(name, tag) + "&prefer=passing"


class _Follower:
    """One process's copy of a list, and the thread that updates it. A forked process makes a new follower."""

    def __init__(self, agent: Agent, name: str, tag: str | None, known: Choices | Error) -> None:
        self._agent, self._name, self._tag = agent, name, tag
        self.known = known
        # For each process ID, the follower that won the race to replace this one.
        self.successors: dict[int, _Follower] = {}
        self._process = os.getpid()
        self._interrupter = Interrupter()
        self._thread: threading.Thread | None = None
        self._index = 0
        self._has_warned = False
        self._next_refresh = 0.0

    def for_this_process(self) -> _Follower:
        """Return a follower without a thread that begins with this list."""
        return _Follower(self._agent, self._name, self._tag, self.known)

    @property
    def is_inherited(self) -> bool:
        return self._process != os.getpid()

    @property
    def is_running(self) -> bool:
        # After a fork without hooks, Python still reports the parent's threads as alive.
        return not self.is_inherited and self._thread is not None and self._thread.is_alive()

    def read(self, agent: Agent) -> None:
        """Wait until the list differs from the known one, or for half of the time that the agent may take."""
        wait = f"&index={self._index}&wait={int(agent.timeout * 500) + 1}ms"
        with agent.open("GET", choices_path(self._name, self._tag) + wait, interrupter=self._interrupter) as answer:
            earlier = self.known if isinstance(self.known, Choices) else Choices(self._name, self._tag)
            self.known = earlier.updated(answer.read())
            if self._thread:
                self._index = int(answer.headers.get("X-Consul-Index", 0))

    def update(self, agent: Agent) -> bool:
        """Read the list and return whether that worked. Log the start and the end of an outage."""
        try:
            self.read(agent)
        except Error as error:
            self._index = 0
            if isinstance(self.known, Error):
                self.known = error
            elif not (self._has_warned or self._interrupter.is_interrupted or self.is_inherited):
                self._has_warned = True
                _log.warning("cannot watch %s; keeping the last known instances: %s", self._name, error)
            return False
        if self._has_warned:
            self._has_warned = False
            _log.warning("the instances of %s are current again", self._name)
        return True

    def refresh(self) -> None:
        """Update the list for a caller in a process that cannot have a thread."""
        started = time.monotonic()
        if started >= self._next_refresh and not self.update(self._agent.within(_CALLER_WAIT_MAX)):
            now = time.monotonic()
            self._next_refresh = now + (now - started) * _CALLER_PAUSE_FACTOR

    def start(self) -> None:
        self._thread = threading.Thread(target=self._follow, name="shoal-follow", daemon=True)
        self._thread.start()

    def _follow(self) -> None:
        pause = _PAUSE
        while not self._interrupter.wait(pause) and not self.is_inherited:
            before = self._index
            self.update(self._agent)
            pause = _PAUSE if self._index else _RETRY_PAUSE
            if before not in (0, self._index) and isinstance(self.known, Choices):
                pause += _PAUSE_PER_INSTANCE * len(self.known.instances)
        if self.is_inherited:
            # This is a greenlet that the fork has copied. `threading` has forgotten it, so its exit would raise.
            threading.Event().wait()

    def stop(self) -> None:
        self._interrupter.interrupt()


class Balancer:
    """The instances of one service, which a thread keeps up to date until the list is closed or dropped.

    Its methods read from memory, so threads and asyncio can use them. While the agent is away, the last list stays and
    a warning is logged. In a forked process, the first call waits for a fresh list and starts a new thread. In uWSGI's
    master, and in its workers if threads are disabled, each call asks the agent instead.
    """

    # This class has no locks. A fork can copy one while it is held, and a native one blocks all greenlets under gevent.

    def __init__(self, agent: Agent, name: str, tag: str | None, *, start_without_agent: bool = False) -> None:
        """Wait for the first list, and start the thread."""
        self._agent, self._name, self._tag = agent, name, tag
        self._avoided = AvoidedAddresses()
        # `choose` ignores the failures of `call`, because they would send its caller to a standby.
        self._failed = AvoidedAddresses()
        self._is_closed = False
        self._follower = _Follower(agent, name, tag, Choices(name, tag))
        try:
            self._follower.read(agent)
        except Error as error:
            if not start_without_agent or isinstance(error, InvalidArgumentError):
                raise
            self._follower.known = error
        if suits_threads():
            self._start(self._follower)

    def _start(self, follower: _Follower) -> None:
        follower.start()
        # At exit, the thread is a daemon and needs no stopping.
        weakref.finalize(self, follower.stop).atexit = False

    def _current_follower(self) -> _Follower:
        """Return a follower whose list is up to date, or that has logged why it is not."""
        follower = self._follower
        if follower.is_running or self._is_closed:
            return follower
        if not suits_threads():
            if follower.is_inherited:
                self._follower = follower = follower.for_this_process()
            follower.refresh()
            return follower
        # Concurrent callers each read a list of their own, so that none waits for another. Only one starts a thread.
        successor = follower.for_this_process()
        successor.update(self._agent)
        if follower.successors.setdefault(os.getpid(), successor) is successor:
            try:
                self._start(successor)
            finally:  # If the thread did not start, the next caller tries again.
                self._follower = successor
            if self._is_closed:
                successor.stop()
        return successor

    def _choices(self) -> Choices:
        known = self._current_follower().known
        if isinstance(known, Error):
            raise type(known)(f"the instances of {self._name!r} are not known yet: {known}")
        return known

    @property
    def instances(self) -> list[Instance]:
        """All instances, healthy or not."""
        return list(self._choices().instances)

    def choose(self) -> Address:
        """Return the address of one healthy instance. An avoided one is chosen only if there is no other."""
        return self._choices().pick(self._avoided.__contains__)

    def avoid(self, address: Address, duration: float = 10.0) -> None:
        """Leave out an instance for some seconds, because a request to it has failed."""
        self._avoided.add(address, seconds("duration", duration, 0))

    def call(
        self,
        request: Callable[[Address, float], _Result],
        *,
        timeout: float,
        idempotent: bool = False,
        standby: bool = False,
    ) -> _Result:
        """Return `request(address, timeout)` for one instance, and try others if that instance fails.

        `request` makes one request, and must give up after `timeout` seconds. After a network error or a timeout, calls
        avoid that instance for 10 s, and then until one trial call succeeds. There are three tries at most, and the
        last one's exception is raised as it is. Other exceptions, such as for an HTTP status, are raised at once.

        - `idempotent`: the request is safe to repeat. Otherwise it is retried only if it is known not to have been
          sent, because the connection could not be made or because `request` has raised `TryAnotherError`.
        - `standby`: if the primaries fail, use a standby before lookups do. That suits a cache, but not a database.
        """
        tries = CallTries(self._failed, self._avoided, timeout=timeout, idempotent=idempotent, standby=standby)
        while True:
            address = tries.choose(self._choices())
            with tries.attempt(address):
                result = request(address, tries.timeout)
                if inspect.iscoroutine(result):
                    result.close()
                    raise InvalidArgumentError(f"request {request!r} is asynchronous: expected `await call_async`")
                return result

    async def call_async(
        self,
        request: Callable[[Address, float], Awaitable[_Result]],
        *,
        timeout: float,
        idempotent: bool = False,
        standby: bool = False,
    ) -> _Result:
        """Like `call`, for a request that is awaited."""
        tries = CallTries(self._failed, self._avoided, timeout=timeout, idempotent=idempotent, standby=standby)
        while True:
            address = tries.choose(self._choices())
            with tries.attempt(address):
                return await request(address, tries.timeout)

    def close(self) -> None:
        """Stop following the service."""
        self._is_closed = True
        self._follower.stop()

    def __enter__(self) -> Balancer:
        """Return this list."""
        return self

    def __exit__(self, *_: object) -> None:
        """Stop following the service."""
        self.close()
