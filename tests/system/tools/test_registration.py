"""Tools that register instances are judged by what lookups return."""

import json
from pathlib import Path

import pytest

from system.harness import poll_equal, programs

from . import registrator
from .cluster import AGENT, AGENT_PORT, REGISTER, lone_agent, lone_consul, start_backend

pytestmark = pytest.mark.release
VAULT_VERSION = "2.0.1"


def test_vault_gets_traffic_only_while_unsealed(sandbox):
    agent = lone_agent(sandbox)
    config = {
        "storage": {"inmem_ha": {}},
        "listener": {"tcp": {"address": "127.0.0.1:8200", "tls_disable": True}},
        "api_addr": "http://127.0.0.1:8200",
        "disable_mlock": True,
        "service_registration": {"consul": {"address": AGENT}},
    }
    (sandbox.home / "vault.json").write_text(json.dumps(config))
    binary = programs.conda(f"vault={VAULT_VERSION}") / "bin/vault"
    process = sandbox.spawn("vault", binary, "server", "-config=vault.json", env={"CHECKPOINT_DISABLE": "1"})
    vault = sandbox.api(8200)
    process.wait_until("Vault has registered", lambda: vault.responds() and agent.get("/v1/health/checks/vault"))
    assert agent.instances("vault") == []

    secrets = vault.put("/v1/sys/init", {"secret_shares": 1, "secret_threshold": 1})
    vault.put("/v1/sys/unseal", {"key": secrets["keys"][0]})
    poll_equal("active instances", lambda: len(agent.get("/v1/health/service/vault?passing&tag=active")), 1)
    assert agent.instances("vault") == [("127.0.0.1", 8200)]

    operator = sandbox.api(8200, headers={"X-Vault-Token": secrets["root_token"]})
    assert operator.request("PUT", "/v1/sys/seal")[0] == 204
    poll_equal("instances while sealed", lambda: agent.instances("vault"), [])

    process.stop()
    assert agent.get("/v1/agent/services") == {}


def ansible(sandbox, module, **arguments):
    """The output of one task."""
    program = programs.venv(Path(__file__).with_name("requirements.txt")) / "bin/ansible"
    words = ["localhost", "-m", f"community.general.{module}", "-a", json.dumps({"host": "127.0.0.1", **arguments})]
    done = sandbox.attempt(program, *words, env={"LC_ALL": "C.UTF-8"})
    return done.stdout + done.stderr


def test_ansible_registers_moves_and_removes_an_instance(sandbox):
    agent = lone_agent(sandbox)
    web = {"id": "web", "name": "web", "address": "127.0.0.1", "tags": ["blue"]}

    for port, outcome in ((9001, "CHANGED"), (9001, "SUCCESS"), (9002, "CHANGED")):
        assert f"| {outcome}" in ansible(sandbox, "consul_agent_service", **web, service_port=port)
        assert agent.instances("web") == [("127.0.0.1", port)]

    assert "| CHANGED" in ansible(sandbox, "consul_agent_service", id="web", state="absent")
    assert agent.instances("web") == []


@pytest.mark.parametrize("start_agent", [lone_agent, lone_consul], ids=["shoal", "consul"])
def test_ansible_adds_and_removes_a_check(sandbox, start_agent):
    agent = start_agent(sandbox)
    agent.put(REGISTER, {"Name": "web", "Port": 9001})
    check = {"id": "alive", "name": "alive", "service_id": "web", "ttl": "1h"}

    for _ in range(2):
        assert "| CHANGED" in ansible(sandbox, "consul_agent_check", **check)
        assert agent.get("/v1/health/service/web?passing") == []

    assert "| CHANGED" in ansible(sandbox, "consul_agent_check", id="alive", state="absent")
    assert agent.get("/v1/health/service/web?passing")


@pytest.mark.parametrize("transport", ["tcp", "unix"])
def test_registrator_replaces_only_its_own_instances(sandbox, transport):
    agent = lone_agent(sandbox)
    api = agent if transport == "unix" else sandbox.api(AGENT_PORT)
    agent.put(REGISTER, {"Name": "web", "Port": 9000})

    for container, port in (("blue", 9001), ("green", 9002)):
        start_backend(sandbox, "127.0.0.1", port)
        registrator.synchronise(api, "gateway", {container: port, "broken": 9003})

        poll_equal("instances", lambda: agent.instances("web"), [("127.0.0.1", 9000), ("127.0.0.1", port)])
