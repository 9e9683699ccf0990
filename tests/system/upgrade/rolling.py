"""An encrypted cluster whose agents are replaced one by one, while its services and its key change."""

from __future__ import annotations

import signal
import time
from pathlib import Path
from typing import Any

from system.harness import Agent, Sandbox, poll

from . import registrations
from .table import Expected, Watcher, settle, shown, snapshot

AGENTS = 5
# Services of one host that do not fit into one datagram.
MANY = 300


class Services:
    """Services that are registered, changed and removed while the agents are replaced."""

    def __init__(self, expected: Expected) -> None:
        self._expected = expected
        # The ports of the services of each host, the oldest service first.
        self._ports: dict[str, dict[str, int]] = {}
        self._made = 0

    def add(self, agent: Agent) -> None:
        """Registers another service."""
        self._register(agent, f"made-{self._made}")

    def remove(self, agent: Agent) -> None:
        """Removes the oldest service of the host."""
        service = next(iter(self._ports[agent.name]))
        self._expected.allow((agent.name, service), None)
        agent.put(f"/v1/agent/service/deregister/{service}")
        del self._ports[agent.name][service]

    def change(self, agent: Agent) -> None:
        """Gives a service another port, takes one out of use, and registers one."""
        changed, paused, *_ = self._ports[agent.name]
        self._maintain(agent, changed, on=False)
        self._register(agent, changed)
        self._maintain(agent, paused, on=True)
        self.add(agent)

    def _register(self, agent: Agent, service: str) -> None:
        self._made += 1
        self._ports.setdefault(agent.name, {})[service] = self._made
        self._expect(agent, service, "passing")
        check = {"TTL": registrations.NEVER, "Status": "passing"}
        agent.put("/v1/agent/service/register", {**self._body(agent, service), "ID": service, "Check": check})

    def _maintain(self, agent: Agent, service: str, *, on: bool) -> None:
        self._expect(agent, service, "maintenance" if on else "passing")
        agent.put(f"/v1/agent/service/maintenance/{service}?enable={str(on).lower()}")

    def _body(self, agent: Agent, service: str) -> dict[str, Any]:
        port = self._ports[agent.name][service]
        return {"Name": "web", "Port": port, "Tags": [agent.name], "Meta": {"made": service}}

    def _expect(self, agent: Agent, service: str, status: str) -> None:
        body = self._body(agent, service)
        record = {**body, "Service": body["Name"], "Weights": {"Passing": 1, "Warning": 1}}
        self._expected.allow((agent.name, service), shown(status, record))


class Cluster:
    """Agents on loopback, what each of them should show, and what went wrong."""

    def __init__(self, sandbox: Sandbox, program: Path) -> None:
        self._sandbox = sandbox
        self._program = program
        key_file = sandbox.home / "keys"
        key_file.touch(0o600)
        key_file.write_text(self._new_key())
        definitions = sandbox.home / "definitions.toml"
        definitions.write_text(registrations.DEFINITIONS)
        flags = ["--key-file", str(key_file), *(f"--join=127.0.0.{n + 2}" for n in range(AGENTS))]
        more = ["--enable-script-checks", "--config", str(definitions)]
        self.agents = [
            Agent.on_loopback(sandbox, f"host-{n}", n + 2, *flags, *(more if n == 0 else [])) for n in range(AGENTS)
        ]
        self._faults: list[str] = []
        self._expected = Expected()
        self._services = Services(self._expected)
        self._watchers: dict[str, Watcher] = {}

    def begin(self) -> None:
        """Starts all agents, and registers the first services."""
        for agent in self.agents:
            agent.start(self._program, wait=False)
        for agent in self.agents:
            agent.wait_ready()
        poll("all are members", lambda: all(len(a.get("/v1/shoal/members")) == AGENTS for a in self.agents))
        # One host has one of everything; what its agent makes of that is what all have to show.
        registrations.register(self.agents[0])
        for n in range(MANY):
            self.agents[1].put("/v1/agent/service/register", {"Name": "many", "ID": f"many-{n}"})
        for agent in self.agents[:2]:
            for key, now in snapshot(agent).items():
                if key[0] == agent.name:
                    self._expected.allow(key, now)
        for agent in self.agents:
            for _ in range(3):
                self._services.add(agent)
        for agent in self.agents:
            self._watch(agent)
        self.settle()

    def wait_for_version(self, program: Path) -> None:
        """Waits until all agents show that all run this program."""
        text = self._sandbox.run(program, "--version")

        def agree() -> bool:
            members = [member for agent in self.agents for member in agent.get("/v1/shoal/members")]
            return all(member["version"] == text.split()[1] for member in members)

        poll(f"all agents show {text.strip()}", agree)

    def settle(self) -> None:
        """Waits until all agents show everything that was done."""
        settle(list(self._watchers.values()), self._expected, self._faults)

    def replace(self, agent: Agent, program: Path) -> None:
        """Replaces an agent as the package does. The old one exits without leaving the cluster, and the new one
        resumes from its data directory before others miss it."""
        before = registrations.registered(agent)
        other = self.agents[self.agents.index(agent) - 1]
        self._watchers[agent.name].end()
        ended = time.monotonic()
        agent.stop(signal.SIGUSR2)
        agent.start(program, wait=False)
        # Before the new agent is there to be told.
        self._services.remove(other)
        agent.wait_ready()
        print(f"{agent.name} runs {program} after a gap of {time.monotonic() - ended:.2f} s; peers may notice 0.5 s")
        assert differences(before, registrations.registered(agent)) == []
        self._watch(agent)
        # While the new agent is still learning what the others know.
        self._services.change(other)
        self.settle()
        self._services.remove(agent)
        self._services.change(agent)
        self.settle()

    def change_key(self) -> None:
        """Lets the cluster seal with another key; each step is told to another agent."""
        first, second, third, *_ = self.agents

        def keys(agent: Agent) -> dict[str, dict[str, Any]]:
            return {key["id"]: key for key in agent.get("/v1/shoal/keyring")["keys"]}

        (old,) = keys(first)
        first.put("/v1/shoal/keyring/install", {"Key": self._new_key()})
        (new,) = keys(first).keys() - {old}
        # An agent refuses a step for which it does not know the others to be ready.
        poll("all agents have the new key", lambda: keys(second).get(new, {}).get("have") == AGENTS)
        second.put(f"/v1/shoal/keyring/use/{new}")
        poll("all agents use the new key", lambda: keys(third)[new]["use"] == AGENTS)
        third.put(f"/v1/shoal/keyring/remove/{old}")
        poll("the old key is removed", lambda: all(list(keys(agent)) == [new] for agent in self.agents))

    def leave(self, agent: Agent) -> None:
        """Ends an agent so that it leaves, which takes its services away: shows that the watchers would notice."""
        self._watchers[agent.name].end()
        agent.stop(signal.SIGTERM)
        others = {other.name for other in self.agents} - {agent.name}

        def noticed() -> set[str]:
            return {fault.split()[0] for fault in self._faults if fault.endswith("is gone")}

        poll("the others show that the services of an agent that leaves are gone", lambda: others <= noticed())

    def _watch(self, agent: Agent) -> None:
        self._watchers[agent.name] = Watcher(agent, self._expected, self._faults)

    def _new_key(self) -> str:
        return self._sandbox.run(self._program, "keygen").strip()


def differences(old: Any, new: Any, path: str = "") -> list[str]:
    """Where two answers say different things. Either version may have fields that the other does not know."""
    if not (isinstance(old, dict) and isinstance(new, dict)):
        # The new agent may run a check for the first time.
        if path.startswith("/checks/") and path.endswith("/Output") and old == "":
            return []
        return [] if old == new else [f"{path}: {old!r} was before, {new!r} is now"]
    found = [line for key in old.keys() & new.keys() for line in differences(old[key], new[key], f"{path}/{key}")]
    if path in ("/services", "/checks"):
        found += [f"{path}/{key}: only {'before' if key in old else 'now'}" for key in old.keys() ^ new.keys()]
    return found
