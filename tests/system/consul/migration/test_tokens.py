"""The rules for tokens in docs/consul/migrating.md and docs/consul/sync.md."""

import pytest

from system.harness import Network

from ..common import install_consul
from ..hosts import wait
from .tokens import OWN, AclHost


@pytest.fixture(scope="module")
def host(module_sandbox):
    install_consul(module_sandbox)
    host = AclHost(Network(module_sandbox))
    host.start_agents()
    return host


@pytest.fixture
def copier(host):
    host.start_copying()
    yield
    host.kill("copier")


def test_callers_own_token_reaches_consul(host):
    status, _ = host.http(8520, OWN).request("PUT", f"/v1/kv/a?token={host.tokens['blind']}", 1)
    assert status == 403


@pytest.mark.usefixtures("copier")
def test_token_that_cannot_see_an_instance_does_not_remove_its_copy(host):
    host.kill("copier")
    host.use_token("blind")
    host.start("copier")
    wait("the hidden instance is reported", lambda: "cannot read web at consul" in host.log("copier"))
    # This ends the first pass. A token that changes during a pass is used at once, and again in the next pass.
    wait("the other copy is refused", lambda: "shoal:cart is not registered" in host.log("copier"))
    assert "deregistered" not in host.log("copier")

    host.use_token("enough")
    wait("both are renewed", lambda: host.registrations() == {"consul:web": 2, "shoal:cart": 2})
    assert "deregistered" not in host.log("copier")
    assert "may not read the node" not in host.log("copier")


@pytest.mark.usefixtures("copier")
def test_token_that_cannot_read_the_node_is_reported_and_still_copies(host):
    assert "may not read the node" not in host.log("copier")

    host.use_token("nodeless")

    wait("a hidden node is reported", lambda: "may not read the node alone" in host.log("copier"))
    wait("the copy in Consul gets the new token", lambda: host.registrations() == {"consul:web": 1, "shoal:cart": 2})
    assert "deregistered" not in host.log("copier")
