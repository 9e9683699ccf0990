"""Stops each procedure of docs/transitions.md at each of its steps, and does what `shoal doctor` says.

    unshare -n python3 .ci/upgrading/advice.py SHOAL

The operator reads the doctor on one host, carries out the first piece of advice that it has not followed yet, and asks
again, until nothing is left. It understands advice by its words, so advice that is new or reworded fails the run until
somebody has taught it to the operator. A fifth agent belongs to an intruder who has the old settings and keeps calling.
In the end the trusted hosts must be one cluster, and the intruder must never have had a new key.

The agents use addresses of the network namespace, because the doctor gives other advice on loopback.
"""

from __future__ import annotations

import json
import re
import shutil
import signal
import subprocess
import sys
import tempfile
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Any

from agents import Agent, Failure, poll
from migrations import HOSTS, PLAIN, until

NETWORK = "10.77"
# Findings about the machine, or about what the restarts themselves cause. They do not concern keys or names.
UNRELATED = re.compile(r"buffer|disk|clock|stall|cpu|load|socket|suspect|slow|loss|catching|health|record|xds|flap")


class Site:
    """Four trusted hosts and the intruder."""

    def __init__(self, shoal: Path, home: Path, number: int) -> None:
        self.shoal, self.home = shoal, home
        self.agents = [
            Agent(home / f"n{n}", f"n{n}", f"{NETWORK}.{number}.{n + 1}", ["--config", str(home / f"n{n}.toml")])
            for n in range(HOSTS + 1)
        ]
        *self.trusted, self.intruder = self.agents
        self.join = f"join = {json.dumps([it.address for it in self.trusted])}"
        self.settings: dict[str, str] = {}
        # What every host is to have in the end, and the `former_` settings that lead there.
        self.goal = self.former = ""
        self.story: list[str] = []

    def new_key(self, name: str) -> str:
        """Makes a key file, and returns its path in quotes."""
        subprocess.run([self.shoal, "keygen", self.home / name], check=True, stdout=subprocess.DEVNULL)
        return json.dumps(str(self.home / name))

    def run(self, agent: Agent, *words: str) -> str:
        """What a command prints on a host."""
        line = [str(self.shoal), *words, "--socket", str(agent.socket)]
        return subprocess.run(line, capture_output=True, text=True, check=False).stdout

    def deploy(self, agent: Agent, settings: str, meanwhile: Callable[[], object] = lambda: None) -> None:
        """Starts or restarts an agent with these settings. `meanwhile` runs while it is stopped."""
        if agent.name in self.settings:
            self.run(agent, "stop")
            # It exits by itself.
            agent.end(signal.SIGCONT)
        meanwhile()
        self.settings[agent.name] = settings
        (self.home / f"{agent.name}.toml").write_text(f"{self.join}\n{settings}\n")
        agent.start(self.shoal)
        agent.wait_ready()

    def start(self, settings: str) -> None:
        """Forms a cluster of all agents."""
        for agent in self.agents:
            self.deploy(agent, settings)
        poll("the cluster forms", lambda: all(len(self.alive(it)) == len(self.agents) for it in self.agents))

    def alive(self, agent: Agent) -> set[str]:
        """The members that an agent shows as alive."""
        return {it["Name"] for it in agent.get("/v1/agent/members") if it["Status"] == 1}

    def keys(self, agent: Agent) -> set[str]:
        """The IDs of the keys that an agent has."""
        return {it["id"] for it in json.loads(self.run(agent, "keyring", "list", "--format", "json") or "[]")}

    def is_done(self) -> bool:
        """Whether the trusted hosts have the wanted settings and are one cluster."""
        names = {it.name for it in self.trusted}
        return all(self.goal in self.settings[it.name] and self.alive(it) >= names for it in self.trusted)

    def bring_in(self, agents: list[Agent], settings: str) -> None:
        """Gives the settings to those of the hosts that are trusted and lack the wanted ones."""
        for agent in agents:
            if agent in self.trusted and self.goal not in self.settings[agent.name]:
                self.deploy(agent, settings)

    def named(self, advice: str) -> Agent:
        """The host that a piece of advice names."""
        return next(it for it in self.trusted if re.search(rf"\b{it.name}\b", advice))

    def follow(self, here: Agent, finding: dict[str, Any]) -> None:
        """Does what a finding on the host `here` says."""
        advice, about = finding["do"], f"{finding['about']} {finding['do']}"
        there = [it for it in self.agents if it != here and re.search(rf"\b({it.name}|{it.address})\b", about)]
        everything = f"{self.goal}\n{self.former}"
        actions: dict[str, Callable[[], object]] = {
            "restart all agents with the new configuration": partial(self.bring_in, self.trusted, everything),
            "give [a-z ]+ that you trust the new configuration": partial(self.bring_in, self.trusted, everything),
            "only if you trust that host, make key \\w+ the only key": partial(self.bring_in, there, self.goal),
            "lacks its cluster's current key, make that key the only": partial(
                self.bring_in, [here, *there], self.goal
            ),
            "start this agent with the cluster's key file": partial(self.bring_in, [here], self.goal),
            "start the agent at \\S+ with the cluster's key file": partial(self.bring_in, there, self.goal),
            "compare `shoal info`|compare `cluster`": partial(self.bring_in, [here, *there], self.goal),
            "point key_file to a file with only the cluster's current key": partial(self.deploy, here, self.goal),
            "if the new name is a mistake.*otherwise set `join`": partial(self.deploy, here, self.goal),
            "add the former_ settings": lambda: self.deploy(self.named(advice), everything),
            "run `shoal doctor` on": partial(self.consult_trusted, there),
            "wait for the deadline|`shoal keyring list` shows|act on the other findings": lambda: None,
        }
        known = [action for words, action in actions.items() if re.search(words, advice)]
        if not known:
            raise Failure(f"the operator does not understand {finding['name']} on {here.name}: {advice}")
        known[0]()

    def consult_trusted(self, agents: list[Agent]) -> None:
        """Consults the doctor on those of the hosts that the operator trusts."""
        for agent in agents:
            if agent in self.trusted:
                self.consult(agent)

    def consult(self, agent: Agent) -> None:
        """Follows the first piece of advice on a host that has not been followed yet."""
        for finding in json.loads(self.run(agent, "doctor", "--format", "json"))["findings"]:
            line = f"{agent.name}: {finding['name']} about {finding['about']}: {finding['do']}"
            if line not in self.story and not UNRELATED.search(finding["name"]):
                self.story.append(line)
                self.follow(agent, finding)
                return

    def obey(self, agent: Agent) -> None:
        """Follows the doctor on one host until the procedure is done, and then its remaining advice."""
        old = self.keys(self.intruder)

        def step() -> bool:
            followed = len(self.story)
            self.consult(agent)
            if self.keys(self.intruder) - old:
                raise Failure("the intruder has a new key")
            return len(self.story) == followed and self.is_done()

        poll("following the doctor finishes the procedure", step, patience_s=120)


def migration(site: Site, *, kind: str, changed: int, seconds: int, asked: int) -> None:
    """`changed` hosts have new settings with a deadline in `seconds`. The operator is on host `asked`."""
    old, new = site.new_key("old"), site.new_key("new")
    before, site.goal, former = {
        "encryption": (PLAIN, f"key_file = {new}", "former_plaintext = true"),
        "leak": (f"key_file = {old}", f"key_file = {new}", f"former_key_file = {old}"),
        "rename": (f"key_file = {old}", f'key_file = {old}\ncluster = "production"', 'former_cluster = "shoal"'),
    }[kind]
    site.start(before)
    site.former = f"{former}\n{until(seconds)}"
    site.bring_in(site.trusted[:changed], f"{site.goal}\n{site.former}")
    site.obey(site.trusted[asked])


def hasty(site: Site, *, asked: int) -> None:
    """In the middle of replacing a key, the second host gets the new key without the `former_` settings."""
    old = f"key_file = {site.new_key('old')}"
    site.start(old)
    site.goal, site.former = f"key_file = {site.new_key('new')}", f"former_{old}\n{until(600)}"
    site.bring_in(site.trusted[:2], f"{site.goal}\n{site.former}")
    site.deploy(site.trusted[1], site.goal)
    advice = "add the former_ settings of the other changed hosts on n1"
    poll("the doctor names the cause", lambda: advice in site.run(site.trusted[asked], "doctor", "--format", "json"))
    site.obey(site.trusted[asked])


def restore(site: Site, *, asked: int) -> None:
    """After a leak, the last host is restored from an older backup, key file included."""
    old, new, host = f"key_file = {site.new_key('old')}", f"key_file = {site.new_key('new')}", site.trusted[-1]
    site.start(old)
    site.deploy(host, old, partial(shutil.copytree, host.data, site.home / "backup"))
    site.goal, site.former = new, f"former_{old}\n{until(-60)}"
    site.bring_in(site.trusted, f"{new}\n{site.former}")

    def put_back() -> None:
        shutil.rmtree(host.data)
        shutil.copytree(site.home / "backup", host.data)

    site.deploy(host, old, put_back)
    site.obey(site.trusted[asked])


def main() -> None:
    """Reads the command line, and runs the situations, some at a time."""
    if len(sys.argv) != 2:
        sys.exit(f"usage: unshare -n {sys.argv[0]} SHOAL")
    if any(json.loads(subprocess.check_output(["ip", "-json", "link", "show", "up"]))):
        sys.exit("this network has interfaces that are up: expected a new namespace (unshare -n)")
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    subprocess.run(["ip", "address", "add", f"{NETWORK}.0.1/16", "dev", "lo"], check=True)
    situations = [
        partial(migration, kind=kind, changed=changed, seconds=seconds, asked=asked)
        for kind in ("encryption", "leak", "rename")
        for changed in (1, HOSTS - 1)
        for seconds in (600, -60)
        for asked in (0, HOSTS - 1)
    ]
    situations += [partial(restore, asked=asked) for asked in (0, HOSTS - 1)]
    situations += [partial(hasty, asked=asked) for asked in (1, HOSTS - 1)]

    def run(number: int, situation: partial[None]) -> bool:
        name = f"{situation.func.__name__} {situation.keywords}"
        with tempfile.TemporaryDirectory() as work:
            site = Site(Path(sys.argv[1]).resolve(), Path(work), number + 1)
            try:
                situation(site)
                print(f"{name}: followed {len(site.story)} pieces of advice", flush=True)
            except Failure as failure:
                print(f"{name}: FAILED: {failure}", *site.story, sep="\n  ", flush=True)
                return False
            finally:
                for agent in site.agents:
                    agent.end()
        return True

    with ThreadPoolExecutor(5) as pool:
        sys.exit(0 if all(list(pool.map(run, range(len(situations)), situations))) else 1)


if __name__ == "__main__":
    main()
