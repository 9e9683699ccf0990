"""A host's whole life under the playbooks, with the oldest and newest ansible-core: groups, mistakes, theft, removal.

The cases share the hosts, and are in the order in which they change them. web-4 is the one that gets stolen.
"""

import json
import shutil
from pathlib import Path

import pytest

from system.harness import Sandbox, programs

from .datacenter import Datacenter, poll_slowly
from .playbooks import Fleet

pytestmark = [pytest.mark.release, pytest.mark.shipped]

INVENTORY = """
shoal:
  children:
    web:
      hosts:
        web-1: { ansible_host: 10.0.0.1 }
        web-2: { ansible_host: 10.0.0.2 }
        web-3: { ansible_host: 10.0.0.3 }
      vars:
        shoal_services_web:
          ssh: { port: 22 }
    db:
      hosts:
        web-4: { ansible_host: 10.0.0.4 }
      vars:
        shoal_settings_db:
          tag: { role: db }
        shoal_services_db:
          pg: { port: 5432 }
  vars:
    shoal_package: "{{ inventory_dir }}/shoal.deb"
    shoal_key: "{{ lookup('ansible.builtin.file', inventory_dir ~ '/gossip.key') }}"
    shoal_join: [10.0.0.1, 10.0.0.2, 10.0.0.3]
    shoal_settings:
      cluster: prod
      dns_domain: consul.
      http: 127.0.0.1:8500
      tag: { zone: a }
    shoal_services:
      node: { port: 1 }
    shoal_secret_files:
      cloud.json: "{{ lookup('ansible.builtin.file', inventory_dir ~ '/cloud.json') }}"
"""
STOLEN_LINE = "        web-4: { ansible_host: 10.0.0.4 }\n"
OLD_DROP_IN = "/etc/systemd/resolved.conf.d/shoal.conf"


@pytest.fixture(scope="module", params=["oldest", "newest"])
def fleet(request, shoal):
    with Sandbox(shoal) as sandbox:
        sandbox.use(Path(programs.outside(".ci/ansible-tools", request.param)).parent)
        sandbox.environment["LC_ALL"] = "C.UTF-8"
        fleet = Fleet(Datacenter(sandbox, shoal, names=[f"web-{number}" for number in range(1, 5)]))
        fleet.variables, fleet.inventory = {}, "inventory.yml"
        (fleet.directory / "inventory.yml").write_text(INVENTORY)
        (fleet.directory / "cloud.json").write_text(json.dumps({"secret": fleet.new_secret(), "enabled": True}))
        fleet.hosts[0].write(OLD_DROP_IN, "[Resolve]\nDNS=127.0.0.1:8600\nDomains=~consul\nDNSSEC=false\n")
        override = "[Service]\nEnvironment=SERVER=127.0.0.1:5300\n"
        fleet.hosts[1].write("/etc/systemd/system/shoal-resolved.service.d/override.conf", override)
        fleet.play("site.yml")
        yield fleet


def status_of(name, host):
    return next((member["status"] for member in host.shoal("members") if member["name"] == name), "left")


def test_groups_add_to_the_fleet_and_the_old_drop_in_is_replaced(fleet):
    first, *_, last = fleet.hosts
    assert fleet.on_all("shoal status --format json | grep -c '\"prod\"'") == ["1"] * 4
    tags = {member["name"]: member["tags"] for member in first.shoal("members")}
    assert (tags["web-1"], tags["web-4"]) == ({"zone": "a"}, {"zone": "a", "role": "db"})
    assert {row["service"]: row["instances"] for row in first.shoal("services")} == {"node": 4, "ssh": 3, "pg": 1}
    assert json.loads(last.output("cat /etc/shoal/ansible/cloud.json"))["enabled"] is True
    first.output(f"test ! -e {OLD_DROP_IN}; getent hosts pg.service.consul")
    assert fleet.play("site.yml") == 0


def test_diff_shows_a_service_without_its_credentials_and_dates_need_no_quotes(fleet):
    fleet.secrets += ["url-password", "url-key"]
    url = "http://user:url-password@127.0.0.1:1/health?key=url-key"
    check = {"http": url, "interval": "1m", "header": {"X-Key": [fleet.new_secret()]}}
    (fleet.directory / "date.yml").write_text(
        "shoal_settings_rename: { cluster: next, former_cluster: prod, former_until: 2099-03-01T18:00:00Z }"
    )
    fleet.play("site.yml --check -l web-4 -e @date.yml", shoal_services_db={"pg": {"port": 5433, "check": check}})
    assert '+    "port": 5433' in fleet.log and "127.0.0.1:1/health" in fleet.log and "2099-03-01T18:00:00" in fleet.log


def test_role_stops_before_a_move_to_another_cluster(fleet):
    with fleet.unchanged():
        fleet.play("site.yml", fails_with="would leave its cluster prod", shoal_settings={"http": "127.0.0.1:8500"})


def test_agent_that_does_not_become_ready_gets_its_files_back(fleet):
    first = fleet.hosts[0]
    first.output("ip address add 198.51.100.9/32 dev lo")
    before = fleet.snapshot()
    fleet.play("site.yml", fails_with="rolled back the previous files", shoal_bind="198.51.100.9", shoal_timeout=10)
    after = fleet.snapshot()
    assert (after[0][0], after[1:]) == (before[0][0], before[1:])
    first.output("shoal status --ready; ip address del 198.51.100.9/32 dev lo")


def test_package_that_does_not_start_is_replaced_by_the_previous_one(fleet):
    fleet.workstation.run(
        "sh",
        "-ec",
        f"""dpkg-deb --raw-extract {fleet.package} broken
        sed -i 's/^Version: .*/&.1/' broken/DEBIAN/control
        sed -i 's/^ExecStart=.*/ExecStart=sh -c "exit 2"/' broken/usr/lib/systemd/system/shoal.service
        dpkg-deb -Znone --build broken {fleet.directory}/shoal.deb""",
    )
    versions = fleet.on_all("dpkg-query --show shoal")
    with fleet.unchanged(1, 2, 3):
        fleet.play("upgrade.yml", fails_with="rolled back the previous files and package", shoal_timeout=20)
    assert fleet.on_all("shoal status --ready >/dev/null; dpkg-query --show shoal") == versions
    shutil.copy(fleet.package, fleet.directory / "shoal.deb")


def test_evicted_agent_learns_nothing_changes_nothing_and_is_never_returned(fleet):
    stolen = fleet.hosts.pop()
    first, second, third = fleet.hosts
    inventory = fleet.directory / "inventory.yml"
    evict = "evict.yml -e shoal_evict=web-4 -e shoal_evict_seconds=50"
    with fleet.unchanged():
        fleet.play(evict, fails_with="no longer lists that node")
        assert "ESTABLISH SSH" not in fleet.log
        inventory.write_text(INVENTORY.replace("web-4:", "alias:"))
        fleet.play(evict, fails_with="under another name. Remove")
        inventory.write_text(INVENTORY.replace(STOLEN_LINE, ""))
        fleet.play(evict, fails_with="generate a new key")
        key = fleet.change_key()
        fleet.play(evict.replace("web-4", "web-44"), fails_with="No agent knows web-44")

    with fleet.losing_no_lookup():
        fleet.play(evict, shoal_tokens={"deploy": fleet.new_secret()})
    assert "10.0.0.4>" not in fleet.log and '"deploy"' in fleet.log and '"cloud.json"' in fleet.log

    first.output("shoal register secret-plan 80")
    stolen.output("shoal register ssh 2222; systemctl restart shoal; shoal register intruder 80")
    stolen.attempt("shoal", "join", "10.0.0.1", "10.0.0.2", "10.0.0.3")
    poll_slowly("the others learn the new service", lambda: second.succeeds("shoal resolve secret-plan"))
    assert not stolen.succeeds("shoal resolve secret-plan") and not stolen.succeeds(
        f"grep -rF {key} /etc /var/lib/shoal"
    )
    assert len(stolen.shoal("keyring list")) == 1
    for host in (first, second, third):
        assert status_of("web-4", host) == "left"
        assert {row["service"]: row["instances"] for row in host.shoal("services") if row["instances"]} == {
            "node": 3,
            "ssh": 3,
            "secret-plan": 1,
        }
    fleet.play("site.yml")
    assert fleet.play("site.yml") == 0


def test_eviction_reports_an_unreachable_host_and_a_second_run_completes_it(fleet):
    first = fleet.hosts[0]
    fleet.change_key()
    evict = "evict.yml -e shoal_evict=web-5 -e shoal_evict_unknown=true -e shoal_evict_seconds=0"
    closed_port = fleet.directory / "host_vars/web-3.yml"
    closed_port.write_text("ansible_port: 1")
    fleet.play(evict, fails_with="run the playbook again for them: web-3")
    closed_port.unlink()
    fleet.play(evict)
    poll_slowly("web-3 is back", lambda: status_of("web-3", first) == "alive")
    assert len(set(fleet.on_all("cat /etc/shoal/gossip.key"))) == 1


def test_removed_host_has_no_key_and_stays_out_after_a_reboot(fleet):
    first, _, third = fleet.hosts
    fleet.play("remove.yml", fails_with="shoal_remove")
    fleet.play("remove.yml -e shoal_remove=web-3")
    assert fleet.play("remove.yml -e shoal_remove=web-3") == 0
    third.cut_power()
    third.boot()
    assert (
        third.output("find /etc /var/lib /var/cache /usr/bin /sys/class/net/ -name 'shoal*' -not -name '*.deb'") == ""
    )
    assert status_of("web-3", first) == "left"
