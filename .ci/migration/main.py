"""Moves three hosts from Consul to Shoal and back while processes are killed: `main.py PATH-OF-SHOAL [--removal]`.

Three more hosts have Consul's servers. Each service runs on two hosts, and callers use both directories all the time.
No request may fail, and `shoal consul diff` must be empty after each step. Each kind of process is killed once.
"""

from __future__ import annotations

import statistics
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

import page
from agents import Failure, poll
from callers import PORTS, Callers, by_http, serve
from hosts import PATIENCE_S, Host, run
from tokens import check_tokens_and_expiry

SERVICES = {"c1": ("web", "db"), "c2": ("web", "cart"), "c3": ("cart", "db")}
SERVERS = [f"10.0.0.{n}" for n in (1, 2, 3)]


def register(host: Host, port: int, service: str) -> None:
    """Registers an instance, and waits until it passes."""
    check = {"TCP": f"127.0.0.1:{PORTS[service]}", "Interval": "1s"}
    definition = {"Name": service, "Port": PORTS[service], "Tags": ["v1"], "Meta": {"team": "shop"}, "Check": check}
    host.ask(port, "PUT", "/v1/agent/service/register", {**definition, "Weights": {"Passing": 7, "Warning": 2}})
    path = f"/v1/agent/health/service/id/{service}"
    poll(f"{service} passes", lambda: host.request(port, "GET", path)[0] == 200, PATIENCE_S)


class Migration:
    """The hosts, and the steps of the page."""

    def __init__(self, work: Path, shoal: Path) -> None:
        for command in ("ca create", "cert create -server", "cert create -client"):
            subprocess.run(["consul", "tls", *command.split()], cwd=work, check=True, capture_output=True)
        self.servers = [Host(work, shoal, f"s{n}", f"10.0.0.{n}") for n in (1, 2, 3)]
        self.clients = [Host(work, shoal, f"c{n}", f"10.0.0.1{n}") for n in (1, 2, 3)]
        self.all = self.servers + self.clients
        ca, server, client = (
            f"{work}/{name}" for name in ("consul-agent-ca", "dc1-server-consul-0", "dc1-client-consul-0")
        )
        for host in self.all:
            host.consul_settings = {"retry_join": SERVERS, "retry_interval": "1s"}
            host.shoal_settings = 'join = ["10.0.0.1"]\n'
        for host in self.servers:
            host.consul_settings |= {
                **{"server": True, "bootstrap_expect": 3, "performance": {"raft_multiplier": 3}},
                **{"ca_file": f"{ca}.pem", "cert_file": f"{server}.pem", "key_file": f"{server}-key.pem"},
                **{"verify_incoming_https": True, "addresses": {"https": host.address}, "ports": {"https": 8501}},
            }
        for host in self.clients:
            # This test restarts servers, for which the page has a setting.
            _, host.consul_hcl = page.blocks("Before you start", "hcl")
            host.shoal_settings += (
                f"consul = {[f'https://{address}:8501' for address in SERVERS]}\n"
                f'consul_server_name = "server.dc1.consul"\nconsul_ca_file = "{ca}.pem"\n'
                f'consul_cert_file = "{client}.pem"\nconsul_key_file = "{client}-key.pem"\n'
            )

    def settle(self, what: str) -> None:
        """Waits until each agent gives out two instances of each service, and `diff` is empty."""

        def is_whole() -> bool:
            ports = [(host, host.shoal_port) for host in self.clients]
            ports += [(host, host.consul_port) for host in self.clients if "consul" in host.processes]
            try:
                return all(len(by_http(host, port, service)) == 2 for host, port in ports for service in PORTS)
            except OSError:
                return False

        # A restarted Consul has critical checks until they have run, and the catalogs may not show that yet.
        for host in (host for host in self.clients if "consul" in host.processes):
            poll(f"{what}: checks of {host.name} pass", partial(self._passes, host), PATIENCE_S)
        poll(f"{what}: all instances pass", is_whole, PATIENCE_S)
        poll(f"{what}: diff is empty", lambda: self.diff() == "", PATIENCE_S)

    @staticmethod
    def _passes(host: Host) -> bool:
        return all(it["Status"] == "passing" for it in host.ask(host.consul_port, "GET", "/v1/agent/checks").values())

    def diff(self) -> str:
        """What `shoal consul diff` finds."""
        done = self.servers[1].command("shoal", "consul", "diff")
        return done.stdout + done.stderr if done.returncode else ""

    def install(self) -> None:
        """Consul alone, and then steps 1 and 2."""
        for host in self.all:
            host.start("consul")
            host.start("shoal")
        for host in self.clients:
            for service in SERVICES[host.name]:
                serve(host, service, PORTS[service])
                register(host, host.consul_port, service)
        poll("diff lists what Shoal lacks", lambda: self.diff().count("passing  missing") == 6, PATIENCE_S)
        for host in self.all:
            host.start("copier")
        self.settle("installed")

    def check_copies(self, port_of_original: int, port_of_copy: int) -> None:
        """The fields of a copy, and how soon a maintenance of the instance or its node arrives."""
        host, times = self.clients[0], []
        for entry in host.ask(port_of_copy, "GET", "/v1/health/service/web"):
            got = [entry["Service"][key] for key in ("Tags", "Weights")] + [entry["Service"]["Meta"]["team"]]
            if got != [["v1"], {"Passing": 7, "Warning": 2}, "shop"] or "shoal-copied-from" not in str(entry):
                raise Failure(f"the copy lacks something: {entry}")
        for path in ("service/maintenance/web", "maintenance") * 2:
            for enable, count in (("true", 1), ("false", 2)):
                host.ask(port_of_original, "PUT", f"/v1/agent/{path}?enable={enable}")
                began = time.monotonic()
                poll(f"{path} arrives", partial(self._has, port_of_copy, count), PATIENCE_S)
                times.append(time.monotonic() - began)
            self.settle(path)
        print(f"a change arrives after {statistics.median(times):.2f} s, at most {max(times):.2f} s")

    def _has(self, port: int, count: int) -> bool:
        return len(by_http(self.clients[2], port, "web")) == count

    def swap_ports(self, consul_port: int, shoal_port: int) -> None:
        """Step 3."""
        for host in self.clients:
            host.kill("consul")
            host.stop_shoal()
            host.consul_port, host.shoal_port = consul_port, shoal_port
            host.start("shoal")
            host.start("consul")
            host.kill("copier")
            host.start("copier")
            self.settle(f"ports of {host.name}")

    def move_registrations(self, old: int, new: int) -> None:
        """Step 4."""
        for host in self.clients:
            for service in SERVICES[host.name]:
                register(host, new, service)
            for service in SERVICES[host.name]:
                # A registration with the primary agent replaces the old one.
                if new != 8500:
                    self.settle(f"registered twice on {host.name}")
                    host.ask(old, "PUT", f"/v1/agent/service/deregister/{service}")
                poll(f"{service} is copied", partial(self._is_copied, host, old, service), PATIENCE_S)
            self.settle(f"registrations of {host.name}")

    @staticmethod
    def _is_copied(host: Host, port: int, service: str) -> bool:
        ids = host.ask(port, "GET", "/v1/agent/services")
        return service not in ids and any(it.endswith(f":{service}") for it in ids)

    def kill_first_server(self) -> None:
        """Kills it, and waits until the other two have stored a change without it.

        A server with the whole log could be elected right after its restart, and answer before it has applied that log.
        """
        self.servers[0].kill("consul")
        other = self.servers[1]
        poll("two servers write", lambda: other.request(8500, "PUT", "/v1/kv/later", time.time())[0] == 200, PATIENCE_S)

    def kill_each_process(self) -> None:
        """Each starts again. Consul also reloads, which empties its tables for a moment."""
        self.kill_first_server()
        self.servers[0].start("consul")
        self.settle("a server was killed")
        for host, what in zip(self.clients, ("consul", "shoal", "copier"), strict=True):
            host.kill(what)
            host.start(what)
            self.settle(f"{what} on {host.name} was killed")
        before = self.clients[0].log("copier").count("deregistered")
        for _ in range(10):
            self.clients[0].ask(self.clients[0].consul_port, "PUT", "/v1/agent/reload")
        self.settle("reloaded")
        if self.clients[0].log("copier").count("deregistered") != before:
            raise Failure("a reload of Consul removed copies")

    def end_agents(self) -> None:
        """Step 5."""
        for host in self.clients:
            host.kill("copier")
            host.command("shoal", "consul", "--deregister").check_returncode()
            if left := host.ask(host.consul_port, "GET", "/v1/agent/services"):
                raise Failure(f"--deregister left {left}")
        for host in self.clients:
            host.command("consul", "leave").check_returncode()
            host.processes.pop("consul").wait(PATIENCE_S)

    def use_keys(self) -> None:
        """`consul kv` and `consul lock` through Shoal, while the first server is down."""
        one, other = self.clients[:2]
        self.servers[0].kill("consul")
        poll(
            "a key is written",
            lambda: not one.command("consul", "kv", "put", "a", "1", port=8500).returncode,
            PATIENCE_S,
        )
        if (got := other.command("consul", "kv", "get", "a", port=8500)).stdout != "1\n":
            raise Failure(f"consul kv get: {got}")
        turns = one.home / "turns"
        line = ("consul", "lock", "-verbose", "job", f"echo in >>{turns}; sleep 1; echo out >>{turns}")
        with ThreadPoolExecutor() as pool:
            locked = list(pool.map(lambda host: host.command(*line, port=8500), self.clients))
        if any(it.returncode for it in locked) or turns.read_text().split() != ["in", "out"] * 3:
            raise Failure(f"consul lock: {locked}")
        session = one.ask(8500, "PUT", "/v1/session/create", {"TTL": "10s", "Node": "c1", "Checks": ["serfHealth"]})
        info = one.ask(8500, "GET", f"/v1/session/info/{session['ID']}")[0]
        if info.get("Checks") or info.get("NodeChecks") or info["Node"] not in ("s2", "s3"):
            raise Failure(f"the session: {info}")
        one.ask(8500, "PUT", "/v1/txn", [{"KV": {"Verb": "delete", "Key": "a"}}])
        self.servers[0].start("consul")

    def run(self) -> None:
        """All steps, and back."""
        self.install()
        usual = Callers(self.clients, [lambda _: 8500])
        others = [Callers(self.clients, [lambda host: 8520 if host.consul_port == 8500 else 8510])]
        self.check_copies(8500, 8520)
        self.kill_each_process()
        self.swap_ports(8510, 8500)
        self.move_registrations(8510, 8500)
        self.check_copies(8500, 8510)
        others[0].end()
        self.end_agents()
        self.use_keys()
        for host in self.clients:
            host.start("consul")
            host.start("copier")
        self.settle("Consul is back")
        others.append(Callers(self.clients, [lambda host: 8520 if host.consul_port == 8500 else 8510]))
        self.move_registrations(8500, 8510)
        self.swap_ports(8500, 8520)
        others[1].end()
        for host in self.all:
            host.kill("copier")
            host.command("shoal", "consul", "--deregister").check_returncode()
        poll("Shoal is empty", lambda: not self.clients[0].ask(8520, "GET", "/v1/catalog/services"), PATIENCE_S)
        usual.end()
        everyone = [usual, *others]
        failures, repeated = [f for it in everyone for f in it.failures], [t for it in everyone for t in it.repeated]
        print(
            f"{sum(len(it.requests) for it in everyone)} requests, {len(failures)} failed; "
            f"{len(repeated)} lookups were repeated, for at most {max(repeated, default=0):.1f} s"
        )
        if failures:
            raise Failure("\n".join(failures[:20]))


def main() -> None:
    """Runs the migration, and the test of tokens beside it."""
    shoal = Path(sys.argv[1])
    work = Path(tempfile.mkdtemp())
    run("ip link add switch up type bridge")
    with ThreadPoolExecutor() as pool:
        beside = pool.submit(check_tokens_and_expiry, Host(work, shoal, "alone", "10.0.0.99"), "--removal" in sys.argv)
        try:
            Migration(work, shoal).run()
            beside.result()
        except BaseException:
            for log in sorted(work.glob("*/*.log")):
                print(f"== {log}", *log.read_text().splitlines()[-6:], sep="\n")
            raise
    print("consul: all well")


if __name__ == "__main__":
    main()
