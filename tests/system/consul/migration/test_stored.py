"""`shoal consul diff` warns about keys and sessions that nothing would forward, and still exits with status 0."""

import base64

import pytest

from system.harness import Network

from ..common import install_consul
from ..hosts import wait
from .hosts import MigratingHost

MASTER = "consul-master-token"
# The policy of docs/consul/migrating.md, which does not cover keys.
DOCUMENTED_RULES = """
agent_prefix "" { policy = "read" }
node_prefix "" { policy = "read" }
service_prefix "" { policy = "write" }
query_prefix "" { policy = "read" }
session_prefix "" { policy = "read" }
"""
ADVICE = "set up forwarding"


@pytest.fixture(scope="module")
def host(module_sandbox):
    install_consul(module_sandbox)
    host = MigratingHost(Network(module_sandbox), "alone", "10.0.0.99")
    acl = {"enabled": True, "default_policy": "deny", "tokens": {"master": MASTER, "agent": MASTER}}
    host.consul_settings = {"server": True, "bootstrap": True, "primary_datacenter": "dc1", "acl": acl}
    host.consul_settings["performance"] = {"raft_multiplier": 1}
    host.start("consul")
    host.start("shoal")
    consul = host.http(8500, MASTER)
    wait("ACLs work", lambda: consul.request("GET", "/v1/acl/tokens")[0] == 200)
    wait("the node is in the catalog", lambda: consul.get("/v1/health/state/passing"))
    return host


@pytest.fixture
def consul(host):
    api = host.http(8500, MASTER)
    yield api
    api.text("DELETE", "/v1/kv/?recurse")
    for session in api.get("/v1/session/list"):
        api.put(f"/v1/session/destroy/{session['ID']}")


def warnings(host, token=MASTER):
    done = host.attempt("shoal", "consul", "diff", env={"CONSUL_HTTP_TOKEN": token})
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stderr


@pytest.mark.usefixtures("consul")
def test_empty_store_causes_no_warning(host):
    assert ADVICE not in warnings(host)


def test_top_level_keys_and_sessions_are_named(host, consul):
    consul.put("/v1/session/create", {"Name": "rabbitmq"})
    assert "warning: Consul holds sessions (rabbitmq). Shoal reports every key as absent" in warnings(host)

    for key in ("config/shop/payments", "config/shop/limits", "motd"):
        consul.put(f"/v1/kv/{key}", "value")
    assert "warning: Consul holds keys (config/, motd) and sessions (rabbitmq)." in warnings(host)


def test_long_list_of_keys_is_abandoned(host, consul):
    value = base64.b64encode(b"value").decode()
    for batch in range(20):
        keys = [f"{batch}-{number}-{'k' * 1000}" for number in range(64)]
        consul.put("/v1/txn", [{"KV": {"Verb": "set", "Key": key, "Value": value}} for key in keys])
    assert "warning: Consul holds many keys." in warnings(host)


def test_token_that_cannot_list_keys_is_reported(host, consul):
    consul.put("/v1/acl/policy", {"Name": "documented", "Rules": DOCUMENTED_RULES})
    token = consul.put("/v1/acl/token", {"Policies": [{"Name": "documented"}]})["SecretID"]
    consul.put("/v1/kv/config/shop/payments", "value")
    assert "warning: cannot tell whether Consul holds keys (the token may not list them)." in warnings(host, token)


def test_warning_follows_a_reload_of_the_consul_setting(host, consul):
    consul.put("/v1/kv/config/shop/payments", "value")
    file = host.home / "shoal.toml"
    settings = file.read_text()

    file.write_text(settings + 'consul = "127.0.0.1:8500"\n')
    host.run("shoal", "reload")
    assert "Consul holds" not in warnings(host)

    file.write_text(settings)
    host.run("shoal", "reload")
    assert ADVICE in warnings(host)
