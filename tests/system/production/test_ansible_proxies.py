"""The role's `shoal_proxies` and `shoal_names`, with the oldest and newest ansible-core.

The proxies forward to the host's SSH server. The cases share one host. Each begins with the proxies of `PROXIES`,
and the last removes Shoal.
"""

import json
from pathlib import Path

import pytest

from system.harness import Sandbox, programs

from .datacenter import Datacenter, poll_slowly
from .playbooks import Fleet

pytestmark = [pytest.mark.release, pytest.mark.shipped]

INVENTORY = """
shoal:
  hosts:
    web-1: { ansible_host: 10.0.0.1 }
  vars:
    shoal_package: "{{ inventory_dir }}/shoal.deb"
    shoal_key: "{{ lookup('ansible.builtin.file', inventory_dir ~ '/gossip.key') }}"
    shoal_join: []
    shoal_resolver: none
    shoal_services:
      ssh: { port: 22, tags: [blue, green] }
    shoal_proxies_web:
      ssh: { listen: 2200 }
"""
BLUE = {"service": "ssh", "tags": ["blue"], "listen": 2201}
GREEN = {"service": "ssh", "tags": ["green"], "listen": "127.0.0.1:2202", "patience": "1m30s"}
PROXIES = {"blue": BLUE, "green": GREEN}


@pytest.fixture(scope="module", params=["oldest", "newest"])
def installed(request, shoal):
    with Sandbox(shoal) as sandbox:
        sandbox.use(Path(programs.outside(".ci/ansible-tools", request.param)).parent)
        sandbox.environment["LC_ALL"] = "C.UTF-8"
        fleet = Fleet(Datacenter(sandbox, shoal, names=["web-1"]))
        fleet.variables, fleet.inventory = {"shoal_proxies": PROXIES}, "inventory.yml"
        (fleet.directory / "inventory.yml").write_text(INVENTORY)
        fleet.play("site.yml --check")
        yield fleet


@pytest.fixture
def fleet(installed):
    installed.play("site.yml")
    return installed


def processes(fleet):
    """The process IDs of the running proxies, by name."""
    host = fleet.hosts[0]
    units = host.output("systemctl list-units --plain --no-legend --state=running 'shoal-proxy@*' | cut -d' ' -f1")
    return {
        unit.removeprefix("shoal-proxy@").removesuffix(".service"): host.output(f"systemctl show -P MainPID {unit}")
        for unit in units.split()
    }


def arguments(fleet, name):
    return fleet.hosts[0].output(f"cat /proc/{processes(fleet)[name]}/cmdline").split("\0")[2:-1]


def forwards(fleet, port, name="127.0.0.1"):
    return fleet.hosts[0].succeeds(f"timeout 10 head -c 4 </dev/tcp/{name}/{port} | grep SSH-")


def test_proxies_forward_also_after_a_reboot_and_a_second_run_changes_nothing(fleet):
    host = fleet.hosts[0]
    before = processes(fleet)
    assert before.keys() == {"ssh", "blue", "green"}
    assert fleet.play("site.yml") == 0
    assert processes(fleet) == before
    host.output("sync")
    host.cut_power()
    host.boot()
    poll_slowly("all proxies forward", lambda: all(forwards(fleet, port) for port in (2200, 2201, 2202)))


def test_only_changed_proxies_restart_and_they_can_swap_ports(fleet):
    before = processes(fleet)
    swapped = {"blue": BLUE | {"listen": 2202}, "green": GREEN | {"listen": 2201}}
    assert fleet.play("site.yml --check", shoal_proxies=swapped) > 0
    assert processes(fleet) == before
    fleet.play("site.yml", shoal_proxies=swapped, shoal_settings={"http": "127.0.0.1:8500"})
    after = processes(fleet)
    assert {name for name in before if before[name] != after[name]} == {"blue", "green"}
    assert "--listen=2202" in arguments(fleet, "blue") and forwards(fleet, 2202)


def test_run_completes_an_interrupted_change(fleet):
    file = "/etc/default/shoal-proxy-blue"
    fleet.hosts[0].output(f"sed -i s/2201/2203/ {file}")
    fleet.play("site.yml", shoal_proxies=PROXIES | {"blue": BLUE | {"listen": 2203}})
    assert forwards(fleet, 2203)


def test_tags_reach_the_proxy_as_they_are_written(fleet):
    tags = ["two words", "it's", 'a"b', "back\\slash\\", "$HOME ${HOME}", "%i", "`id`;#", "--help", "é", "{{ 1 }}"]
    lines = "".join(f"      - !unsafe {json.dumps(tag)}\n" for tag in tags)
    (fleet.directory / "odd.yml").write_text(f"shoal_proxies_odd:\n  odd:\n    listen: 2203\n    tags:\n{lines}")
    fleet.play("site.yml -e @odd.yml")
    assert arguments(fleet, "odd") == ["--listen=2203", *(f"--tag={tag}" for tag in sorted(tags)), "--", "odd"]
    assert fleet.play("site.yml -e @odd.yml") == 0


def test_invalid_proxies_change_nothing(fleet):
    before = fleet.snapshot(), processes(fleet)
    for proxies, error in (
        ([], "a mapping in shoal_proxies"),
        ({"../up": BLUE}, "expected a name"),
        ({"blue": {"listen": 80}}, "listen is 80"),
        ({"blue": {"listen": 2200}}, "both listen at 2200"),
        ({"blue": BLUE | {"tag": "blue"}}, "there is no setting tag"),
        ({"blue": BLUE | {"tags": ["a\nb"]}}, "expected one line of text"),
        ({"blue": BLUE | {"port": 22}}, "expected the name of a port"),
        ({"blue": BLUE | {"patience": 30}}, "expected a duration"),
    ):
        fleet.play("site.yml", fails_with=error, shoal_proxies=proxies)
    assert (fleet.snapshot(), processes(fleet)) == before


def test_proxy_that_does_not_start_gets_its_previous_settings_back(fleet):
    before = fleet.snapshot()
    unusable = {"blue": BLUE | {"listen": "198.51.100.9:2201"}}
    fleet.play("site.yml", fails_with="the previous proxies were restored", shoal_proxies=unusable)
    assert "is not an address of this host" in fleet.log
    assert fleet.snapshot() == before and forwards(fleet, 2201) and forwards(fleet, 2202)


def test_names_are_turned_on_changed_and_turned_off(fleet):
    host = fleet.hosts[0]
    leftovers = "ip rule; find /etc /run -name '*shoal-names*' -o -name shoal-proxy -o -name shoal-proxy.service"
    process = "systemctl show -P MainPID shoal-proxy"
    pristine = host.output(leftovers)
    fleet.play("site.yml", shoal_names=True)
    assert forwards(fleet, 22, "ssh.virtual.consul")
    assert fleet.play("site.yml", shoal_names=True) == 0

    before = host.output(process)
    fleet.play("site.yml", shoal_names=True, shoal_names_clusters=["eu"])
    assert host.succeeds("getent hosts ssh.virtual.eu.consul") and host.output(process) == before
    fleet.play("site.yml", fails_with="proxies were restored", shoal_names=True, shoal_names_options="--from nowhere")
    assert forwards(fleet, 22, "ssh.virtual.consul")
    fleet.play("site.yml", shoal_names=True, shoal_names_options=["--from", "172.17.0.0/16"])
    assert "from 172.17.0.0/16" in host.output("ip rule")

    fleet.play("site.yml")
    assert host.output(process) == "0" and host.output(leftovers) == pristine


@pytest.mark.parametrize("resolver", ["dnsmasq", "unbound"])
def test_other_resolvers_forward_names(fleet, resolver):
    host = fleet.hosts[0]
    host.output(
        "systemctl stop systemd-resolved; mv /etc/resolv.conf /root; echo nameserver 127.0.0.1 >/etc/resolv.conf\n"
        f"apt-get install -y {resolver} dns-root-data; systemctl start {resolver}"
    )
    fleet.play("site.yml", shoal_names=True, shoal_resolver=resolver)
    assert forwards(fleet, 22, "ssh.virtual.consul") and forwards(fleet, 22, "ssh.virtual.any.consul")
    host.output(f"apt-get purge -y {resolver}; mv /root/resolv.conf /etc; systemctl start systemd-resolved")


def test_role_removes_only_its_own_proxies(fleet):
    host = fleet.hosts[0]
    host.write("/etc/default/shoal-proxy-manual", "OPTIONS=ssh --listen 2299\n")
    host.output("systemctl enable --now shoal-proxy@manual")
    before = processes(fleet)
    fleet.play("site.yml", shoal_proxies={"blue": BLUE}, shoal_names=True)
    assert processes(fleet) == {name: before[name] for name in ("ssh", "blue", "manual")}
    assert host.output("find /etc -name 'shoal-proxy?green*'") == ""

    fleet.play("remove.yml -e shoal_remove=web-1")
    assert processes(fleet) == {}
    assert host.output("find /etc -name 'shoal*'") == "/etc/default/shoal-proxy-manual"
    assert host.output("find /var/lib /run -name '*shoal-names*' -o -name shoal-proxy; ip rule list pref 1245") == ""
