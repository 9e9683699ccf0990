"""A random host with a configuration, and how Shoal differs from Consul there."""

from __future__ import annotations

import ipaddress
import json
import os
import re
import shutil
import tomllib
from collections.abc import Iterator
from dataclasses import dataclass
from random import Random
from typing import Any
from urllib.parse import urlsplit

from system.harness import Host, Sandbox

from . import settings as drawn
from .probes import ALLOWED, ANONYMOUS, OTHER_CIPHER, TLS_12, Outcomes, effective_settings, probe
from .processes import (
    CASE,
    CONSUL_DIRECTORY,
    NOBODY,
    SHOAL_FLAGS,
    SHOAL_HOME,
    Refused,
    consul_agent,
    shoal,
    shoal_agent,
)
from .settings import DEFAULT_PORTS
from .topology import Topology

# What Consul's refusals contain, and the key that causes each.
REFUSALS = {
    "blocked": "http_config.block_endpoints",
    "restricted": "http_config.allow_write_http_from",
    "Permission denied": "acl.default_policy",
}
HANDSHAKES = {
    ANONYMOUS: [],
    TLS_12: ["tls_min_version"],
    OTHER_CIPHER: ["tls_min_version", "tls_cipher_suites"],
}


def seconds(duration: str) -> float:
    """Reads a duration as either agent prints it."""
    units = {"ms": 0.001, "s": 1, "m": 60, "h": 3600}
    return sum(float(number) * units[unit] for number, unit in re.findall(r"([\d.]+)(ms|s|m|h)", duration))


def with_port(recursor: str) -> str:
    """Adds the default port."""
    if re.fullmatch(r"(\[.*\]|[^:]*):\d+", recursor):
        return recursor
    return f"[{recursor}]:53" if ":" in recursor else f"{recursor}:53"


# Consul's key, its name in Consul's effective settings and in Shoal's, and the part of the value that has an effect.
VALUES: list[tuple[str, str, str, Any]] = [
    ("datacenter", "Datacenter", "cluster", str),
    ("node_name", "NodeName", "node", str),
    ("enable_local_script_checks", "EnableLocalScriptChecks", "enable_local_script_checks", bool),
    ("enable_script_checks", "EnableRemoteScriptChecks", "enable_script_checks", bool),
    ("domain", "DNSDomain", "dns_domain", lambda name: name.lower().rstrip(".")),
    ("alt_domain", "DNSAltDomain", "dns_alt_domain", lambda name: name or ""),
    ("recursors", "DNSRecursors", "dns_recursors", lambda all_: [with_port(it) for it in all_]),
    ("dns_config.only_passing", "DNSOnlyPassing", "dns_only_passing", bool),
    ("dns_config.enable_truncate", "DNSEnableTruncate", "dns_enable_truncate", bool),
    ("dns_config.a_record_limit", "DNSARecordLimit", "dns_a_record_limit", int),
    ("dns_config.udp_answer_limit", "DNSUDPAnswerLimit", "dns_udp_answer_limit", int),
    ("dns_config.recursor_timeout", "DNSRecursorTimeout", "dns_recursor_timeout", seconds),
    ("dns_config.node_ttl", "DNSNodeTTL", "dns_node_ttl", lambda ttl: int(seconds(ttl))),
    (
        "dns_config.service_ttl",
        "DNSServiceTTL",
        "dns_service_ttl",
        lambda ttls: {name: int(seconds(ttl)) for name, ttl in ttls.items()},
    ),
    (
        "dns_config.soa.min_ttl",
        "DNSSOA",
        "dns_soa_min_ttl",
        lambda soa: soa["Minttl"] if isinstance(soa, dict) else seconds(soa),
    ),
]


@dataclass
class Difference:
    """One way in which the agents differ, and the keys of which a comment has to name one."""

    kind: str
    detail: str
    keys: list[str]


class Case:
    """A host with a configuration that Consul accepts, and what Consul does there."""

    def __init__(self, host: Host, random: Random) -> None:
        self.host = host
        self.topology = Topology.draw(random)
        self.settings = drawn.draw(random, self.topology)
        self.ports = {name: self.settings.get(f"ports.{name}", port) for name, port in DEFAULT_PORTS.items()}
        self.translation = ""
        shutil.rmtree(CASE, ignore_errors=True)
        CONSUL_DIRECTORY.mkdir(parents=True)
        SHOAL_HOME.mkdir()
        os.chown(SHOAL_HOME, NOBODY, NOBODY)
        drawn.write(random, self.settings, CONSUL_DIRECTORY)
        self.topology.apply(host)
        with consul_agent(self.host, "acl.enabled" in self.settings) as log:
            self.advertised = re.findall(r"Cluster Addr: (\S+)", log)[0]
            self.consul = self.probe(self.ports)
            self.effective: dict[str, Any] = {}
            for listener in ("http", "https"):
                for address in list(self.consul[listener])[:1]:
                    with host.inside():
                        self.effective |= effective_settings(listener, address, self.ports[listener])

    def probe(self, ports: dict[str, int]) -> dict[str, Outcomes]:
        """Probes each listener. One that is off is sought at its usual port."""
        addresses = ["127.0.0.1", "::1", *self.topology.addresses()]
        usual = DEFAULT_PORTS | {"https": 8501}
        with self.host.inside():
            return {name: probe(name, addresses, port if port > 0 else usual[name]) for name, port in ports.items()}

    def commented(self) -> set[str]:
        """The keys with which comments begin."""
        return set(re.findall(r"^# ([\w.]+)(?: \(\S+\))?: ", self.translation, re.MULTILINE))

    def differences(self) -> Iterator[Difference]:
        """Runs the translation."""
        self.translation = shoal(self.host, "consul", "config", "--access=open", CONSUL_DIRECTORY)
        (CASE / "from-consul.toml").write_text(self.translation)
        gossip_keys = ["advertise_addr"] if "advertise_addr" in self.settings else ["bind_addr"]
        try:
            checked = tomllib.loads(shoal(self.host, "config", "check", *SHOAL_FLAGS))
        except Refused as error:
            is_gossip = re.search(r"\b(bind|advertise) = ", str(error))
            yield Difference(
                "the check fails", str(error), [*gossip_keys, "bind_addr", "serf_lan"] if is_gossip else []
            )
            return
        for key, theirs, ours, effect in VALUES:
            if self.effective and effect(self.effective[theirs]) != effect(checked.get(ours)):
                yield Difference(f"{key} differs", f"{self.effective[theirs]}, {checked.get(ours)}", [key])
        low_ports = [f"ports.{name}" for name, port in self.ports.items() if 0 < port < 1024]
        # The operator follows the comment.
        is_privileged = bool(self.commented().intersection(low_ports))
        try:
            with shoal_agent(self.host, is_privileged):
                (member,) = json.loads(shoal(self.host, "members", "--format=json"))
                advertised = member["address"].rpartition(":")[0].strip("[]")
                if advertised != self.advertised:
                    yield Difference("another address is advertised", f"{self.advertised}, {advertised}", gossip_keys)
                for listener, outcomes in self.probe(self.ports).items():
                    yield from self.compare_listener(listener, outcomes)
                yield from self.swap()
        except Refused as error:
            is_gossip = re.search(r"\b(bind|advertise) = ", str(error))
            yield Difference("an agent exits", str(error), [*gossip_keys, "bind_addr", "serf_lan"] if is_gossip else [])

    def compare_listener(self, listener: str, ours: Outcomes) -> Iterator[Difference]:
        """Compares the addresses of a listener, and what callers may do there."""
        theirs = self.consul[listener]
        if theirs.keys() != ours.keys():
            keys = [f"addresses.{listener}" if self.settings.get(f"addresses.{listener}") else "client_addr"]
            # A template that selects nothing falls back to `client_addr`.
            keys += ["client_addr"] * ("{{" in self.settings.get(f"addresses.{listener}", ""))
            keys += ["ca_path"] * (listener == "https" and not ours)
            is_exposed = any(not ipaddress.ip_address(it).is_loopback for it in ours.keys() - theirs.keys())
            detail = f"{list(theirs)}, {list(ours)}"
            yield Difference(f"{listener} has other addresses", detail, keys if theirs and not is_exposed else [])
        for address, outcomes in ours.items():
            expected = theirs.get(address) or next(iter(theirs.values()), {})
            for attempt, outcome in expected.items():
                if (outcome == ALLOWED) != (outcomes[attempt] == ALLOWED):
                    keys = HANDSHAKES.get(attempt, [key for text, key in REFUSALS.items() if text in outcome])
                    yield Difference(f"callers can {attempt}", f"{address}: {outcome}, {outcomes[attempt]}", keys)

    def swap(self) -> Iterator[Difference]:
        """Moves Consul's ports while Shoal has the old ones, and moves them back."""
        variables = CASE / "shoal-consul"
        urls = [
            f"{listener}://{f'[{address}]' if ':' in address else address}:{self.ports[listener]}"
            for listener in ("https", "http")
            for address in self.consul[listener]
        ]
        variables.write_text(f"CONSUL_HTTP_ADDR={urls[0] if urls else f'unix://{CASE}/consul.sock'}\n")
        files = {path: path.read_text() for path in CONSUL_DIRECTORY.iterdir()}
        command = ["consul", "swap-ports", f"--env-file={variables}", str(CONSUL_DIRECTORY)]
        shoal(self.host, *command)
        shutil.rmtree(CASE / "consul")
        with consul_agent(self.host, "acl.enabled" in self.settings) as log:
            found = re.findall(r"(HTTPS?|DNS): (-?\d+)", log)
            moved = {name.lower(): int(port) for name, port in found}
            after = self.probe(moved)
        for listener, outcomes in after.items():
            before = self.consul[listener]
            if bool(before) != bool(outcomes) or any(before.get(address) != it for address, it in outcomes.items()):
                yield Difference(f"the swap changes {listener}", f"{before}, {outcomes}", [])
        if urls:
            url = urlsplit(re.findall(r"ADDR=(.*)", variables.read_text())[0])
            if url.port != moved[url.scheme] or url.hostname not in after[url.scheme]:
                yield Difference("the swap cuts off `shoal consul`", variables.read_text(), [])
        shoal(self.host, *command, "--undo")
        is_restored = files == {path: path.read_text() for path in CONSUL_DIRECTORY.iterdir()}
        if not is_restored or (urls and f"={urls[0]}\n" not in variables.read_text()):
            yield Difference("the way back leaves a change", variables.read_text(), [])


def accepted_case(sandbox: Sandbox, seed: int) -> Case:
    """Draws until Consul starts."""
    random = Random(seed)
    refusal = ""
    for attempt in range(100):
        try:
            return Case(Host(sandbox, f"h{seed}-{attempt}"), random)
        except Refused as error:
            refusal = str(error)
    raise AssertionError(f"Consul accepts no configuration: {refusal}")
