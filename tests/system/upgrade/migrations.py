"""Follows the procedures of docs/operations/transitions.md on four real agents, forwards and backwards, under load.

Each host has an instance of `web`, and looks `web` up all the time, except while its own agent restarts. Every lookup
must return all instances of its cluster. Each migration is called off twice, after two hosts and after all four, and is
then carried through to its deadline. `advice.py` tests what the doctor says meanwhile.
"""

from __future__ import annotations

import json
import shutil
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from datetime import UTC, datetime
from functools import partial
from pathlib import Path

from system.harness import PATIENCE_S, Agent, Machine, poll

HOSTS = 4
# Agents stop sending the former way 30 s before the deadline.
LAST_DEADLINE_S = 55
PLAIN = "allow_plaintext = true"


def until(seconds: float) -> str:
    """The setting for a deadline."""
    return f"former_until = {datetime.fromtimestamp(time.time() + seconds, UTC):%Y-%m-%dT%H:%M:%SZ}"


class Cluster:
    """Four agents and their callers."""

    def __init__(self, machine: Machine) -> None:
        self.machine = machine
        self.home = machine.home
        self.agents = [Agent.on_loopback(machine, f"n{n}", n + 2, f"--config=n{n}.toml") for n in range(HOSTS)]
        self.join = f"join = {json.dumps([agent.address for agent in self.agents[:2]])}"
        self.is_up = {agent.name: threading.Lock() for agent in self.agents}
        # The hosts whose instances each host must return, apart from those that move.
        self.expected = {agent.name: set(self.is_up) for agent in self.agents}
        self.movers: set[str] = set()
        self.lookups = 0
        self.failures: list[str] = []
        self.step = "start"
        self.is_over = threading.Event()

    def new_key(self) -> str:
        """Makes a key file, and returns its path in quotes."""
        path = self.home / f"key-{time.monotonic_ns()}"
        self.machine.run("shoal", "keygen", path)
        return json.dumps(str(path))

    def start(self, agent: Agent, settings: str) -> None:
        """Starts an agent with these settings."""
        (self.home / f"{agent.name}.toml").write_text(f"{self.join}\n{settings}\n")
        agent.start()

    def change(self, hosts: int, settings: str, meanwhile: Callable[[], object] = lambda: None) -> None:
        """Restarts the first hosts with these settings, one at a time. `meanwhile` runs while an agent is stopped."""
        for agent in self.agents[:hosts]:
            self.step = f"{agent.name} gets {settings!r}"
            with self.is_up[agent.name]:
                agent.put("/v1/shoal/stop")
                agent.process.wait(PATIENCE_S)
                meanwhile()
                self.start(agent, settings)
            # Nothing is awaited: callers get time to fail in each intermediate state.
            time.sleep(3)

    def call(self, agent: Agent) -> None:
        """Looks `web` up until the run is over."""
        while not self.is_over.wait(0.02):
            with self.is_up[agent.name]:
                found = {it["Node"]["Node"] for it in agent.get("/v1/health/service/web?passing&preferred")}
            self.lookups += 1
            if found - self.movers != self.expected[agent.name]:
                self.failures.append(f"{agent.name} returns {sorted(found)} after {self.step}")

    @contextmanager
    def under_load(self, settings: list[str]) -> Iterator[None]:
        """Starts the agents with these settings, and has callers use all hosts that do not move."""
        for agent, own in zip(self.agents, settings, strict=True):
            self.start(agent, own)
            agent.put("/v1/agent/service/register", {"Name": "web"})
        staying = [agent for agent in self.agents if agent.name not in self.movers]
        poll(
            "all hosts know web",
            lambda: all(self.nodes(it) - self.movers == self.expected[it.name] for it in staying),
        )
        with ThreadPoolExecutor(HOSTS) as pool:
            callers = [pool.submit(self.call, agent) for agent in staying]
            try:
                yield
            finally:
                self.is_over.set()
            for caller in callers:
                caller.result()
        assert not self.failures, (
            f"{len(self.failures)} of {self.lookups} lookups failed; the first: {self.failures[0]}"
        )

    def nodes(self, agent: Agent) -> set[str]:
        """The hosts on which an agent knows an instance of `web`, healthy or not."""
        return {it["Node"]["Node"] for it in agent.get("/v1/health/service/web")}

    def ask(self, agent: Agent, command: str) -> str:
        """The JSON that a command prints."""
        return self.machine.attempt("shoal", command, "--format=json", "--socket", agent.socket).stdout

    def expect_changed(self, hosts: int) -> None:
        """A host that has changed and one that may not have both know how far the migration is."""
        for agent in self.agents[0], self.agents[-1]:
            members = sorted(json.loads(self.ask(agent, "migration"))["members"], key=lambda it: str(it["node"]))
            assert [it["has_changed"] for it in members] == [n < hosts for n in range(HOSTS)], (
                f"{hosts} hosts have changed, but {agent.name} shows {members}"
            )
            advice = self.ask(agent, "doctor")
            assert "transition_open" in advice
            assert "keyring install" not in advice
            assert "key_missing" not in advice

    def migrate(self, before: str, plan: Callable[[], tuple[str, str]]) -> None:
        """Runs a migration in both directions. `plan` returns the settings for it, and those for calling it off."""
        with self.under_load([before] * HOSTS):
            for hosts in 2, HOSTS:
                (forwards, back), deadline = plan(), until(600)
                self.change(hosts, f"{forwards}\n{deadline}")
                self.expect_changed(hosts)
                self.change(hosts, f"{back}\n{deadline}" if "former_" in back else back)
                self.change(hosts, before)
            self.carry_through(plan()[0])

    def carry_through(self, settings: str) -> None:
        """Migrates all hosts, and waits for the deadline."""
        end = time.monotonic() + LAST_DEADLINE_S + 5
        self.change(HOSTS, f"{settings}\n{until(LAST_DEADLINE_S)}")
        self.step = "the deadline"
        time.sleep(max(0, end - time.monotonic()))


def encryption(cluster: Cluster) -> None:
    """Encryption for a running cluster."""
    key = cluster.new_key()
    cluster.migrate(PLAIN, lambda: (f"key_file = {key}\nformer_plaintext = true", f"{PLAIN}\nformer_key_file = {key}"))


def leak(cluster: Cluster) -> None:
    """A key has leaked."""
    old = cluster.new_key()

    def plan() -> tuple[str, str]:
        new = cluster.new_key()
        return f"key_file = {new}\nformer_key_file = {old}", f"key_file = {old}\nformer_key_file = {new}"

    cluster.migrate(f"key_file = {old}", plan)


def rename(cluster: Cluster) -> None:
    """Renaming the cluster."""
    before = f"key_file = {cluster.new_key()}"
    cluster.migrate(before, lambda: (f'{before}\ncluster = "production"\nformer_cluster = "shoal"', before))


def move(cluster: Cluster) -> None:
    """Moving a host to another cluster of the same name, and back."""
    mover, staging, _, production = cluster.agents
    settings = {it: f'key_file = {cluster.new_key()}\njoin = ["{it.address}"]' for it in (staging, production)}
    cluster.join, cluster.movers = "", {mover.name}
    cluster.expected = {"n1": {"n1", "n2"}, "n2": {"n1", "n2"}, "n3": {"n3"}}

    def is_only_with(host: Agent) -> bool:
        return [it for it in settings if mover.name in cluster.nodes(it)] == [host]

    with cluster.under_load([settings[staging]] * 3 + [settings[production]]):
        for host in production, staging:
            mover.put("/v1/agent/maintenance?enable=true")
            cluster.change(1, settings[host])
            mover.put("/v1/agent/maintenance?enable=false")
            poll(f"the host is in the cluster of {host.name} alone", partial(is_only_with, host))


def restore(cluster: Cluster) -> None:
    """Restoring a host from a backup that is older than the cluster's key, and then from a current one."""
    host, old, new = cluster.agents[0], cluster.new_key(), cluster.new_key()

    def put_back(backup: Path) -> None:
        shutil.rmtree(host.data)
        shutil.copytree(backup, host.data)

    with cluster.under_load([f"key_file = {old}"] * HOSTS):
        cluster.change(1, f"key_file = {old}", partial(shutil.copytree, host.data, cluster.home / "older"))
        cluster.carry_through(f"key_file = {new}\nformer_key_file = {old}")
        cluster.change(1, f"key_file = {new}", partial(shutil.copytree, host.data, cluster.home / "current"))
        for backup in "older", "current":
            cluster.change(1, f"key_file = {new}", partial(put_back, cluster.home / backup))
