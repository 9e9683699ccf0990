"""The life of a cluster under the playbooks of packaging/ansible, starting from the newest release.

The fixtures `fresh`, `released` and `fleet` are successive states of the same hosts, so the cases are in that order.
"""

import base64
import hashlib
import json

import pytest

from .datacenter import RELEASE, WORKSTATION, Datacenter, poll_slowly
from .playbooks import Fleet, prepare_hosts

pytestmark = [pytest.mark.release, pytest.mark.shipped]

SSH_SERVICE = {"port": 22, "check": {"tcp": "127.0.0.1:22", "interval": "5s"}}
SERVICES = "curl -fsS http://127.0.0.1:8500/v1/agent/services"
STATUS = "curl -sS -o /dev/null -w '%{http_code}' http://127.0.0.1:8500/v1/agent/services"


@pytest.fixture(scope="module")
def fresh(module_sandbox, shoal):
    fleet = Fleet(Datacenter(module_sandbox, shoal, with_ansible=True))
    fleet.select_package(fleet.package.with_name(f"shoal-{RELEASE}.deb"))
    prepare_hosts(fleet)
    return fleet


@pytest.fixture(scope="module")
def released(fresh):
    fresh.play("site.yml")
    return fresh


@pytest.fixture(scope="module")
def fleet(released):
    """Upgraded without a failed lookup, and with a new setting."""
    fleet = released
    fleet.select_package(fleet.package)
    fleet.settings["metrics"] = "private:9946"
    with fleet.losing_no_lookup():
        fleet.play("upgrade.yml")
        poll_slowly(
            "every agent reports the new build",
            lambda: {member["version"] for host in fleet.hosts for member in host.shoal("members")} == {fleet.build},
        )
    return fleet


def with_token_file(fleet, token):
    """The variables for a token in `http_token_file`."""
    settings = fleet.settings | {"http_token_file": "/etc/shoal/ansible/api.token"}
    return {"shoal_settings": settings, "shoal_secret_files": {"api.token": token}}


def test_check_mode_reports_changes_on_fresh_hosts_and_makes_none(fresh):
    with fresh.unchanged():
        assert fresh.play("site.yml --check") > 0
    fresh.on_all("test ! -e /var/cache/shoal-ansible")


def test_role_forms_a_cluster_and_a_second_run_changes_nothing(released):
    assert [host.shoal("status")["members"] for host in released.hosts] == [3] * 3
    assert released.on_all("stat -c '%U %a' /etc/shoal/gossip.key") == ["shoal 600"] * 3
    with released.unchanged():
        assert released.play("site.yml") == 0


def test_upgrade_applies_the_new_build_and_its_settings(fleet):
    for host in fleet.hosts:
        assert fleet.build in fleet.workstation.run("curl", "-fsS", f"http://{host.address}:9946/metrics")


def test_key_rotation_needs_no_restart_and_resumes_after_any_step(fleet):
    processes = fleet.processes()
    first = fleet.hosts[0]
    fleet.change_key()
    with fleet.unchanged():
        fleet.play("site.yml", fails_with="run rotate-key.yml")
        assert fleet.play("rotate-key.yml --check") > 0
        assert len(first.shoal("keyring list")) == 1
    with fleet.losing_no_lookup():
        for steps_done in ([], ["install"], ["install", "use"]):
            key = fleet.change_key()
            for step in steps_done:
                first.output(f"shoal keyring {step} -", key)
                poll_slowly("all have the key", lambda: all(row["have"] == 3 for row in first.shoal("keyring list")))
            fleet.play("rotate-key.yml")
            poll_slowly("one key is left", lambda: all(len(host.shoal("keyring list")) == 1 for host in fleet.hosts))
            assert fleet.on_all("cat /etc/shoal/gossip.key") == [key] * 3
            assert first.shoal("status")["key"] == hashlib.sha256(base64.b64decode(key)).hexdigest()[:8]
        assert fleet.play("rotate-key.yml site.yml") == 0
    assert fleet.processes() == processes


def test_services_and_tokens_change_by_reloads_and_foreign_files_stay(fleet):
    processes = fleet.processes()
    first = fleet.hosts[0]
    first.write("/etc/shoal/other.json", '{"service": {"name": "other", "port": 1}}')
    tokens = [fleet.new_secret(), fleet.new_secret()]
    check = {"http": "http://127.0.0.1:1/", "interval": "1m", "header": {"X-Key": [fleet.new_secret()]}}
    fleet.play(
        "site.yml",
        shoal_services={"ssh": SSH_SERVICE, "db": {"port": 1, "check": check}},
        shoal_tokens={"dashboard": tokens},
        shoal_secret_files={"link.key": fleet.new_secret()},
        shoal_settings=fleet.settings | {"access": {"read": ["*", "token:dashboard"]}},
    )
    assert not first.succeeds(SERVICES)
    for token in tokens:
        assert set(json.loads(first.output(f"{SERVICES} -H 'X-Consul-Token: {token}'"))) == {"db", "other", "ssh"}
    fleet.play("site.yml")
    assert set(json.loads(first.output(f"{SERVICES} --unix-socket /run/shoal/agent.sock"))) == {"other", "ssh"}
    assert fleet.on_all(f"{STATUS} -H 'X-Consul-Token: {tokens[0]}'") == ["403"] * 3
    assert fleet.on_all("ls -A /etc/shoal/ansible") == [""] * 3
    assert fleet.processes() == processes


def test_api_stays_closed_after_the_last_token_until_the_inventory_opens_it(fleet):
    token = fleet.new_secret()
    fleet.play("site.yml", **with_token_file(fleet, token))
    assert fleet.on_all(f"{STATUS} -H 'X-Consul-Token: {token}'") == ["200"] * 3

    fleet.play("site.yml")
    fleet.on_all("systemctl restart shoal")
    poll_slowly("all agents are ready", lambda: all(host.succeeds("shoal status --ready") for host in fleet.hosts))
    assert fleet.play("site.yml") == 0
    assert fleet.on_all(STATUS) == ["403"] * 3

    fleet.play("site.yml", shoal_settings=fleet.settings | {"http_require_token": False})
    assert fleet.on_all(STATUS) == ["200"] * 3
    fleet.play("site.yml")
    assert fleet.on_all(STATUS) == ["200"] * 3
    assert not any("http_require_token" in text for text in fleet.on_all("cat /etc/shoal/site.toml"))


def test_invalid_variables_and_taken_ports_change_no_host(fleet):
    first = fleet.hosts[0]
    first.output("systemd-run python3 -m http.server --directory /srv 9000")
    poll_slowly("the port is taken", lambda: first.succeeds("curl http://127.0.0.1:9000/"))
    with fleet.unchanged():
        fleet.play("site.yml", fails_with="configuration is invalid", shoal_services={"db": {"port": 70000}})
        fleet.play("site.yml", fails_with="was reverted", shoal_settings=fleet.settings | {"metrics": "private:9000"})
        fleet.play("site.yml", fails_with="did you mean shoal_services?", shoal_service={})
        fleet.play("site.yml", fails_with="Expected a list in shoal_join.", shoal_join="10.0.0.1")
        assert fleet.play("site.yml --check") == 0


def test_all_hosts_resolve_after_a_change_of_the_dns_port_stops_halfway(fleet):
    second = fleet.hosts[1]
    second.output("systemd-run python3 -m http.server --directory /srv 9053")
    poll_slowly("the port is taken", lambda: second.succeeds("curl http://127.0.0.1:9053/"))
    fleet.play("site.yml", fails_with="was reverted", shoal_dns_port=9053)
    fleet.on_all("getent hosts ssh.service.consul")
    fleet.play("site.yml")


def test_rollout_stops_at_a_broken_host_and_continues_after_its_repair(fleet):
    second = fleet.hosts[1]
    drop_in = "/etc/systemd/system/shoal.service.d/broken.conf"
    second.write(drop_in, "[Service]\nEnvironment=SHOAL_CLUSTER=elsewhere\n")
    second.output("systemctl daemon-reload")
    fleet.settings["history_max_mb"] = 32
    before = fleet.processes()
    with fleet.unchanged(2):
        fleet.play("upgrade.yml", fails_with="the agent is not ready", shoal_timeout=10)
    assert fleet.processes()[0] != before[0]
    with fleet.unchanged():
        for playbook in ("upgrade.yml", "rotate-key.yml"):
            fleet.play(playbook, fails_with="the agent is not ready", shoal_timeout=1)
    # The broken host was rolled back, so it gets the new setting again.
    with fleet.unchanged(0, 2):
        fleet.play("site.yml", fails_with="the agent is not ready", shoal_timeout=1)
    second.output(f"rm {drop_in}; systemctl daemon-reload; systemctl stop shoal")
    with fleet.unchanged(0):
        fleet.play("site.yml")
    assert fleet.processes()[2] != before[2]


def test_key_rotation_locks_out_no_failed_member(fleet):
    first, _, third = fleet.hosts
    third.output("ip link set host0 down")
    poll_slowly("web-3 fails", lambda: first.shoal("status")["failed"] == [third.name])
    old = first.shoal("status")["key"]
    key = fleet.change_key()
    rotation = "rotate-key.yml --limit !web-3"
    with fleet.unchanged():
        fleet.play(rotation, fails_with="failed members lack key")
        first.output("shoal keyring install", key)
        fleet.play(rotation, fails_with="failed members lack key")
    assert first.shoal("status")["key"] == old
    first.output("shoal force-leave web-3")
    fleet.play(rotation)
    third.output("systemctl stop shoal; ip link set host0 up")
    poll_slowly("web-3 is reachable", lambda: third.succeeds(f"curl -m 1 http://{WORKSTATION}/"))
    fleet.play("site.yml")
    poll_slowly("web-3 uses the new key", lambda: [row["use"] for row in third.shoal("keyring list")] == [3])


def test_journals_contain_no_secret(fleet):
    # This case is last, so that it covers the secrets of all others.
    journals = "".join(fleet.on_all("journalctl --all --output=verbose"))
    assert [secret for secret in fleet.secrets if secret in journals] == []
