"""Callers that look `web` up through the agent, and send HTTP requests to the result. Nothing is retried."""

from __future__ import annotations

import http.client
import itertools
import random
import threading
import time
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass

from system.harness import Api, Machine, endpoints, poll

from .servers import DRAIN_S, SLOW_S, body

CALLS_PER_S = 20
# Callers use an address for a while after the lookup, so a server that stops without a drain refuses them.
CACHE_S = 0.3
CONCURRENT_CALLS_MAX = 50


def instances(agent: Api) -> list[tuple[str, int]]:
    """The addresses and ports that a lookup returns."""
    return endpoints(agent.get("/v1/health/service/web?passing"))


def request(machine: Machine, port: int, seconds: int = 0, address: str = "127.0.0.1") -> None:
    """Raises an error unless the whole response arrives."""
    with closing(machine.api(port, address).open(f"/{seconds}")) as response:
        assert response.status == 200, f"status {response.status}"
        assert response.read() == body(seconds), "wrong response"


@dataclass(frozen=True)
class Call:
    """The outcome of a lookup and its request."""

    duration_s: float
    error: str | None


class Load:
    """A context manager that makes calls at a fixed rate, one slow call a second among them."""

    def __init__(self, machine: Machine, agent: Api) -> None:
        self._machine = machine
        self._agent = agent
        self._calls: list[Future[Call]] = []
        self._pool = ThreadPoolExecutor(CONCURRENT_CALLS_MAX)
        self._stopped = threading.Event()
        self._thread = threading.Thread(target=self._generate)

    def __enter__(self) -> Load:
        self._thread.start()
        poll("the first calls complete", lambda: len(self._calls) > 1 and self._calls[1].done())
        return self

    def __exit__(self, _kind: object, _error: object, _traceback: object) -> None:
        self._stopped.set()
        self._thread.join()
        self._pool.shutdown()
        calls = [future.result() for future in self._calls]
        self.errors = [call.error for call in calls if call.error]
        self.slow = sum(call.duration_s > DRAIN_S for call in calls)
        print(f"{len(calls)} requests, {self.slow} longer than the drain, {len(self.errors)} failed")

    def assert_no_failure(self) -> None:
        """Call this after the load has stopped."""
        assert self.errors == []
        assert self.slow > 0, "no request outlasted the drain"

    def _generate(self) -> None:
        for number in itertools.count():
            self._calls.append(self._pool.submit(self._call, 0 if number % CALLS_PER_S else SLOW_S))
            if self._stopped.wait(1 / CALLS_PER_S):
                return

    def _call(self, seconds: int) -> Call:
        began, port, error = time.monotonic(), None, None
        try:
            found = instances(self._agent)
            assert found, "the lookup returned no instance"
            address, port = random.choice(found)
            time.sleep(CACHE_S)
            request(self._machine, port, seconds, address)
        except (OSError, http.client.HTTPException, AssertionError) as cause:
            error = f"{time.strftime('%T')} port {port}, /{seconds}: {cause!r}"
        return Call(time.monotonic() - began, error)
