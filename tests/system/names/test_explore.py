"""Random events, after each of which no address may lead to another service. `--set seed=7 --set steps=500`."""

import random
import signal
from functools import partial

import pytest

from system.harness import concurrently, poll

from .hosts import call
from .proxies import NamesProxy

SERVICES = [f"service-{number}" for number in range(6)]
# Each name's last label is its service. The last four services never exist.
NAMES = [*SERVICES, *(f"v2.{service}" for service in SERVICES), *(f"junk-{number}" for number in range(4))]


def service_of(name):
    return name.rpartition(".")[2]


class Exploration:
    def __init__(self, app, seed):
        self.app = app
        self.random = random.Random(seed)
        self.names = NamesProxy(app)
        self.servers = {service: app.server(service) for service in SERVICES}
        self.registered = set()
        self.addresses = {}
        self.arrange_collisions()
        self.names.start()

    def arrange_collisions(self):
        """Gives half of the services the addresses that the others would choose."""
        for holder, rival in zip(SERVICES[:3], SERVICES[3:], strict=True):
            self.addresses[holder] = self.names.hosts_line(rival).split()[0]
        header = self.names.table.read_text().splitlines(keepends=True)[0]
        lines = [f"{address} {name}.virtual dns -\n" for name, address in self.addresses.items()]
        self.names.table.write_text("".join([header, *lines]))

    def note(self, name, address):
        assert self.addresses.setdefault(name, address) == address, f"{name} has changed its address"
        assert len(set(self.addresses.values())) == len(self.addresses), f"{name} shares its address"

    def resolve(self):
        name = self.random.choice(NAMES)
        self.note(name, self.names.address_of(name))

    def reserve(self):
        name = self.random.choice(NAMES)
        self.note(name, self.names.hosts_line(name).split()[0])

    def register(self):
        self.start_agent()
        service = self.random.choice(SERVICES)
        self.app.register(service, service, Port=self.servers[service].port, Tags=["v2"])
        self.registered.add(service)

    def deregister(self):
        self.start_agent()
        if self.registered:
            service = self.random.choice(sorted(self.registered))
            self.app.agent.put(f"/v1/agent/service/deregister/{service}")
            self.registered.remove(service)

    def start_agent(self):
        if not self.app.agent.is_started:
            self.app.agent.start()

    def stop_agent(self):
        if self.app.agent.is_started:
            self.app.agent.stop(signal.SIGUSR2)

    def reload(self):
        # A successor would wait for the agent.
        self.start_agent()
        self.names.reload()

    def restart_proxy(self):
        self.names.process.stop(self.random.choice([signal.SIGINT, signal.SIGKILL]))
        self.names.start()

    def check_address(self, name, port):
        service = service_of(name)

        def attempt(timeout_s):
            result = call(self.app.host, self.addresses[name], port, line=service, timeout_s=timeout_s)
            assert result == service or result not in SERVICES, f"{name} leads to {result}"
            return result == service

        if service in self.registered and self.app.agent.is_started:
            poll(f"{name} leads to its service", partial(attempt, 1))
        else:
            attempt(0.05)

    def check(self):
        # Callers use their cached addresses first, and dial the port of any service.
        port = self.random.choice(list(self.servers.values())).port
        concurrently([partial(self.check_address, name, port) for name in self.addresses])
        name = self.random.choice(list(self.addresses))
        self.note(name, self.names.address_of(name))
        # This also finds a request that was delivered after its caller had given up.
        for service, server in self.servers.items():
            assert set(server.received) <= {service}


@pytest.mark.parametrize("steps", [25, pytest.param(300, marks=pytest.mark.release)])
def test_no_address_ever_leads_to_another_service(app, setting, steps):
    run = Exploration(app, setting("seed", 1))
    weights = {
        run.resolve: 4,
        run.reserve: 1,
        run.register: 4,
        run.deregister: 2,
        run.stop_agent: 1,
        run.start_agent: 1,
        run.reload: 2,
        run.restart_proxy: 2,
    }

    for step, event in enumerate(run.random.choices(list(weights), list(weights.values()), k=setting("steps", steps))):
        print(step, event.__name__)
        event()
        run.check()

    assert any(server.received for server in run.servers.values())
