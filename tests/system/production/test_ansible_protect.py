"""Protected services under the role, with the oldest and newest ansible-core.

The three web hosts provide `ssh`. The caller comes last in the inventory, so it would be the last to learn a new key.
"""

import json
from pathlib import Path

import pytest

from system.harness import programs

from .datacenter import Datacenter
from .playbooks import Fleet

pytestmark = [pytest.mark.release, pytest.mark.shipped]

INVENTORY = """
shoal:
  children:
    providers:
      hosts:
        web-1: { ansible_host: 10.0.0.1 }
        web-2: { ansible_host: 10.0.0.2 }
        web-3: { ansible_host: 10.0.0.3 }
      vars:
        shoal_services:
          ssh: { port: 22 }
        shoal_service_keys_web:
          ssh: "{{ lookup('ansible.builtin.file', inventory_dir ~ '/' ~ key_name) }}"
    readers:
      hosts:
        caller: { ansible_host: 10.0.0.4 }
  vars:
    shoal_package: "{{ inventory_dir }}/shoal.deb"
    shoal_key: "{{ lookup('ansible.builtin.file', inventory_dir ~ '/gossip.key') }}"
    shoal_join: [10.0.0.1, 10.0.0.2, 10.0.0.3]
"""


def generate(fleet, name):
    """Writes a key that no output may contain, and returns the rules for it."""
    fleet.workstation.run("shoal", "protect", "keygen", fleet.directory / name)
    _, public, private = (fleet.directory / name).read_text().split()
    fleet.secrets.append(private.partition(":")[2])
    return [{"services": ["ssh", "pay-*"], "keys": [public]}]


def enforced(fleet):
    return [json.loads(text)["enforced"] for text in fleet.on_all("curl -sf 127.0.0.1:8500/v1/shoal/protect")]


def key_counts(fleet):
    return [int(count) for count in fleet.on_all("grep -rl ed25519-private: /etc/shoal | wc -l")]


@pytest.mark.parametrize("ansible", ["oldest", "newest"])
def test_role_switches_on_replaces_a_key_and_switches_off_by_reloads_alone(sandbox, shoal, ansible):
    sandbox.use(Path(programs.outside(".ci/ansible-tools", ansible)).parent)
    sandbox.environment["LC_ALL"] = "C.UTF-8"
    fleet = Fleet(Datacenter(sandbox, shoal, names=["web-1", "web-2", "web-3", "caller"]))
    fleet.inventory = "inventory.yml"
    (fleet.directory / fleet.inventory).write_text(INVENTORY)
    old, new = generate(fleet, "old"), generate(fleet, "new")
    fleet.variables["key_name"] = "old"
    fleet.play("site.yml")
    fleet.variables["shoal_resolver"] = "none"
    processes = fleet.processes()
    fleet.hosts[3].output("shoal register pay-api 80")

    with fleet.losing_no_lookup():
        fleet.play("site.yml", fails_with="would hide pay-api on caller", shoal_protect=old, shoal_timeout=3)
        assert enforced(fleet) == [[]] * 4

        fleet.play("site.yml", shoal_protect=old, shoal_allow_hiding=True)
        assert enforced(fleet) == [["ssh", "pay-*"]] * 4 and key_counts(fleet) == [1, 1, 1, 0]
        assert fleet.hosts[0].output("curl -sf 127.0.0.1:8500/v1/health/service/pay-api") == "[]"

        with fleet.unchanged():
            fleet.play("site.yml", fails_with="could no longer sign ssh", shoal_protect=new)

        fleet.play("site.yml", shoal_protect=new, key_name="new")
        assert enforced(fleet) == [["ssh", "pay-*"]] * 4
        fleet.on_all(f"! grep -r {old[0]['keys'][0]} /etc/shoal")
        assert fleet.play("site.yml", shoal_protect=new, key_name="new") == 0

        fleet.play("site.yml")
        assert enforced(fleet) == [[]] * 4
        fleet.on_all("! grep -r ed25519 /etc/shoal")

    assert fleet.processes() == processes
