"""What the agent knows about the instances of a service."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, NamedTuple


class Address(NamedTuple):
    """Where an instance listens.

    `socket.create_connection(address)` and `f"http://{address}/"` work as they are. It is a tuple, and `%` takes tuples
    apart, so write `"http://%s/" % (address,)`.
    """

    host: str
    """IP address or host name."""
    port: int
    """0 if the instance was registered without a port."""

    def __str__(self) -> str:
        """Return `host:port`, with brackets around an IPv6 address."""
        host = f"[{self.host}]" if ":" in self.host else self.host
        return f"{host}:{self.port}" if self.port else self.host


@dataclass(frozen=True)
class Check:
    """The latest result of a health check."""

    id: str
    status: str
    """`passing`, `warning` or `critical`."""
    output: str
    """What the check reported last, or the reason for a maintenance."""


@dataclass(frozen=True)
class Instance:
    """One instance of a service."""

    node: str
    """The host that it runs on."""
    id: str
    """Unique on its node."""
    address: Address
    tags: tuple[str, ...]
    meta: Mapping[str, str] = field(hash=False)
    weight: int
    """Its share of traffic at its current status, relative to other instances."""
    status: str
    """`passing`, `warning`, `critical` or `maintenance`: the worst status among the instance and node checks."""
    checks: tuple[Check, ...] = ()
    """The checks of the instance and its node. Empty in results from `watch`."""
    rank: int = 0
    """Above 0 if a better instance is usable: it is a standby, in another zone, or on a silent host. 0 in `watch`."""
    is_standby: bool = field(default=False, compare=False, repr=False)
    """Whether an instance with a lower priority number is usable. False in `watch`."""

    @property
    def is_usable(self) -> bool:
        """Whether callers may use it. A warning does not forbid that."""
        return self.status in ("passing", "warning")


def parse_health(entries: list[dict[str, Any]]) -> list[Instance]:
    """Read an answer of `GET /v1/health/service/{name}`."""
    return [
        _instance(
            entry["Service"],
            node=entry["Node"]["Node"],
            host=entry["Service"]["Address"] or entry["Node"]["Address"],
            status=_worst(entry["Checks"]),
            rank=entry.get("Rank", 0),
            is_standby=entry.get("LeftOut") == "standby",
            weight=entry.get("Weight"),
            checks=tuple(
                Check(check["CheckID"], check["Status"], check["Output"] or check["Notes"]) for check in entry["Checks"]
            ),
        )
        for entry in entries
    ]


def parse_watched(entry: dict[str, Any]) -> Instance:
    """Read an instance in an event of `GET /v1/shoal/watch`."""
    # The agent has no address for an instance whose node vanished in the meantime.
    host = entry["address"] or ""
    # A lookup shows such an instance with a critical check.
    is_barred = "barred_by" in entry and entry["status"] != "maintenance"
    status = "critical" if is_barred else entry["status"]
    return _instance(entry["service"], node=entry["node"], host=host, status=status)


def _instance(
    service: dict[str, Any],
    *,
    node: str,
    host: str,
    status: str,
    checks: tuple[Check, ...] = (),
    rank: int = 0,
    is_standby: bool = False,
    weight: int | None = None,
) -> Instance:
    return Instance(
        node=node,
        id=service["ID"],
        address=Address(host, service["Port"]),
        tags=tuple(service["Tags"]),
        meta=service["Meta"],
        weight=service["Weights"]["Warning" if status == "warning" else "Passing"] if weight is None else weight,
        status=status,
        checks=checks,
        rank=rank,
        is_standby=is_standby,
    )


def _worst(checks: list[dict[str, Any]]) -> str:
    if any(check["CheckID"].startswith(("_node_maintenance", "_service_maintenance:")) for check in checks):
        return "maintenance"
    found = {check["Status"] for check in checks}
    return next((status for status in ("critical", "warning") if status in found), "passing")
