"""The calls of this package, for one agent."""

from __future__ import annotations

import os
from collections.abc import Iterable, Mapping

from shoal.address import AgentAddress, host_and_port
from shoal.balancer import Balancer, choices_path, ranked_path
from shoal.catalog import Address, Instance, parse_health
from shoal.choices import Choices
from shoal.errors import InvalidArgumentError, UnknownServiceError
from shoal.registration import REMOVED_AFTER, Registration, ttl_check
from shoal.route import Route
from shoal.transport import Agent, quoted, seconds
from shoal.watching import Watch


class Client:
    """Talks to one agent. Each function of `shoal` is this method of a client with the defaults.

    Threads can share a client. It opens a connection for each call.
    """

    def __init__(
        self,
        address: str | os.PathLike[str] | None = None,
        *,
        token: str | None = None,
        timeout: float = 10.0,
        retry_outages: bool = False,
    ) -> None:
        """Prepare a client, without connecting yet.

        - `address`: the path of the agent's socket, or `tcp://HOST:PORT`. By default `$SHOAL_SOCKET`, or else the
          socket of this user's agent. Without such an agent, lookups use the system's.
        - `token`: for an agent that requires one over TCP. By default `$SHOAL_HTTP_TOKEN`.
        - `timeout`: how many seconds the agent may take for an answer.
        - `retry_outages`: wait up to 2 s in every outage of the agent, and not only after an announced restart.
        """
        self._retry_outages = retry_outages
        self._address = os.fspath(address) if address else None
        self._routes: dict[AgentAddress, Route] = {}
        self._token = token
        self._timeout = seconds("timeout", timeout, 0.001)

    @property
    def _agent(self) -> Agent:
        """The agent for the next calls. Its default address follows from the environment of this moment."""
        token = self._token or os.environ.get("SHOAL_HTTP_TOKEN", "")
        address = AgentAddress.find(self._address)
        route = self._routes.setdefault(address, Route(address, retries_outages=self._retry_outages))
        return Agent(route, token.strip(), self._timeout)

    def register(
        self,
        name: str,
        *,
        port: int = 0,
        address: str = "",
        id: str | None = None,
        tags: Iterable[str] = (),
        meta: Mapping[str, str] | None = None,
        weight: int | None = None,
        priority: int = 0,
        all_instances: bool = False,
        single_writer: bool = False,
        ttl: float = 10.0,
        checks: Iterable[Mapping[str, object]] = (),
    ) -> Registration:
        """Register an instance of a service, and send its heartbeats from a thread while this program runs.

        - `address`: IP address or host name. Defaults to this host's address.
        - `id`: unique on this host. By default the name, or NAME-PORT if a process on another port has that. If the
          name has a definition or is a single writer, all processes share the default.
        - `weight`: share of traffic, relative to other instances. If given, it overrides the weight in a definition
          with the same id. Otherwise the definition's weight applies, or else 1.
        - `priority`: above 0 for a standby, which is returned only if no instance with a lower number is usable.
        - `all_instances`: callers get every instance of the service, whatever its zone and priority.
        - `single_writer`: callers get an instance of the service only while it is the only one that passes.
        - `ttl`: the instance is critical after this time without a heartbeat, in seconds.
        - `checks`: further checks, which the agent runs, with the fields of `RegisterCheck` in
          docs/reference/api-schemas.md:
          `{"HTTP": "http://127.0.0.1:8080/health", "Interval": "5s"}`.
        """
        if not isinstance(port, int):
            raise InvalidArgumentError(f"port {port!r}: expected a number, such as int({port!r})")
        if isinstance(tags, str):
            raise InvalidArgumentError(f"tags {tags!r}: expected a list, such as [{tags!r}]")
        meta = dict(meta or {})
        if priority:
            meta["shoal-priority"] = str(priority)
        if all_instances:
            meta["shoal-all-instances"] = "true"
        if single_writer:
            meta["shoal-single-writer"] = "true"
        share = 1 if weight is None else weight
        definition = {
            "ID": id or name,
            "Name": name,
            "Address": address,
            "Port": port,
            "Tags": list(tags),
            "Meta": meta,
            "Weights": {"Passing": share, "Warning": share},
            "Checks": [{**ttl_check(id or name, ttl), "DeregisterCriticalServiceAfter": REMOVED_AFTER}, *checks],
        }
        return Registration(self._agent, definition, ttl, {"SetsWeight": weight is not None, "DefaultID": not id})

    def register_service(self, name: str, url: str, *, ttl: float = 10.0) -> None:
        """Register the service at a URL, and send no heartbeats: the program has to call `send_heartbeat`.

        Only the host and the port of the URL are registered. The service is critical when it has not got a
        heartbeat for `ttl` seconds, and stays registered until `deregister_service`.
        """
        host, port = host_and_port(url)
        checks = [ttl_check(name, ttl)]
        definition = {"ID": name, "Name": name, "Address": host, "Port": port, "Checks": checks}
        self._agent.put("/v1/agent/service/register?replace-existing-checks=true", definition)
        # A check that was registered before still has its old status.
        self.send_heartbeat(name)

    def send_heartbeat(self, name: str) -> None:
        """Report that a service from `register_service` is alive."""
        try:
            self._agent.put(f"/v1/agent/check/update/{quoted(f'service:{name}')}", {"Status": "passing"})
        except UnknownServiceError:
            raise UnknownServiceError(f"{name!r} is not registered on this host, or has no TTL") from None

    def deregister_service(self, name: str) -> None:
        """Deregister a service of this host, by its name in `register_service` or by its id."""
        self._agent.put(f"/v1/agent/service/deregister/{quoted(name)}")

    def resolve(self, name: str, *, tag: str | None = None) -> list[Address]:
        """Return the addresses of the healthy instances, the nearest first.

        Standbys, and instances in other zones or on silent hosts, are excluded while a better one is usable.
        Instances with a warning come last. The list is empty if no instance is healthy or registered.
        """
        path = f"/v1/shoal/resolve/{quoted(name)}" + (f"?tag={quoted(tag)}" if tag else "")
        return self._agent.get(path, lambda rows: [Address(row["address"], row["port"]) for row in rows])

    def choose(self, name: str, *, tag: str | None = None) -> Address:
        """Return the address of one healthy instance, at random by weight."""
        return Choices(name, tag, self._agent.get(choices_path(name, tag), parse_health)).pick()

    def follow(self, name: str, *, tag: str | None = None, start_without_agent: bool = False) -> Balancer:
        """Return a list of instances that follows all changes, to choose one for each request.

        With `start_without_agent`, this succeeds even if no agent answers yet. Using the list then raises the latest
        error, until the first instances have arrived.
        """
        return Balancer(self._agent, name, tag, start_without_agent=start_without_agent)

    def instances(self, name: str, *, tag: str | None = None) -> list[Instance]:
        """Return all instances with their tags, metadata and checks, healthy or not, the nearest first."""
        return self._agent.get(ranked_path(name, tag), parse_health)

    def watch(self, name: str) -> Watch:
        """Yield the instances of a service at once, and again after each change.

        It works with `for` and `async for`, and waits until it is closed, or until the asyncio task that called this is
        cancelled. When the agent restarts, it continues with what has changed in the meantime.
        """
        return Watch(self._agent, f"/v1/shoal/watch?service={quoted(name)}").end_with_task()
