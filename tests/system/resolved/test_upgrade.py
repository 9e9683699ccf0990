"""Upgrades a running `shoal-resolved` of the newest release while it is queried."""

import os
import shutil
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

import pytest

from system.harness import programs
from system.production.datacenter import Datacenter
from system.production.playbooks import Fleet

from .test_forwarding import ENABLE, LISTEN_FOR_CONTAINERS, UNIT, dig, start_agent

pytestmark = pytest.mark.release

RELEASE = programs.releases()[-1]
ROLE_UNIT = "roles/shoal/files/shoal-resolved.service"


@contextmanager
def upgrading_without_a_failed_lookup(host, domain):
    programs.debian("dig:bind9-dnsutils")
    host.shell(LISTEN_FOR_CONTAINERS)
    host.sandbox.ip(f"route add 192.0.0.8 via {host.address}")
    # A restart would change the interface's index, even if no lookup happened to notice.
    link = host.shell("ip link show shoal-dns")
    done = threading.Event()

    def query():
        results = []
        while not done.wait(0.02):
            results.append(dig(host.sandbox, "192.0.0.8", domain=domain))
        return [*results, dig(host.sandbox, "192.0.0.8", domain=domain)]

    with ThreadPoolExecutor() as pool:
        lookups = pool.submit(query)
        try:
            yield
        finally:
            done.set()
    assert set(lookups.result()) == {host.address}
    print(f"none of {len(lookups.result())} lookups failed")
    assert host.shell("ip link show shoal-dns") == link
    assert "192.0.0.8" not in host.shell("ip address")

    state = "ip -4 route show table all dev shoal-dns"
    assert host.shell(state) == host.shell(f"systemctl restart shoal-resolved; {state}")


@pytest.mark.parametrize(("kind", "install"), [("deb", "dpkg --install"), ("rpm", "rpm --upgrade --nodeps --force")])
def test_package_keeps_overrides_and_containers_working(sandbox, shoal, kind, install):
    datacenter = Datacenter(sandbox, shoal, names=["web-1"])
    (host,) = datacenter.hosts
    packages = datacenter.package.parent
    if kind == "rpm":
        binary = f"{os.uname().machine}={shoal}"
        programs.outside("env", "XZ_LEVEL=0", "packaging/build", packages / "rpm", "--only", kind, binary)
    (new,) = packages.rglob(f"*.{kind}")
    programs.outside("tests/system/systemd/pack-release", RELEASE, programs.release(RELEASE), packages, kind)
    shutil.copy(new, host.root / "root/new")
    shutil.copy(packages / f"shoal-{RELEASE}.{kind}", host.root / "root/old")
    host.write(f"{UNIT}.d/override.conf", "[Service]\nEnvironment=SERVER=127.0.0.1:5300 DOMAINS=~acme\n")
    host.output(f"{install} old; {ENABLE}")
    # The upgrade restarts the package's own agent, which is not the subject here.
    start_agent(host, "--dns=127.0.0.1:5300", "--dns-domain=acme")

    with upgrading_without_a_failed_lookup(host, "acme"):
        host.output(f"{install} new")


def test_role_replaces_its_copy_of_the_unit(sandbox, shoal):
    sandbox.use(Path(programs.outside(".ci/ansible-tools")).parent)
    sandbox.environment["LC_ALL"] = "C.UTF-8"
    fleet = Fleet(Datacenter(sandbox, shoal))
    unit = fleet.directory / ROLE_UNIT
    current = unit.read_text()
    released = programs.outside("git", "show", f"{RELEASE}:packaging/ansible/{ROLE_UNIT}")
    # The comment makes the role replace the file even if the unit has not changed since the release.
    unit.write_text(f"{released}\n# From {RELEASE}\n")
    fleet.play("site.yml")

    unit.write_text(current)
    with upgrading_without_a_failed_lookup(fleet.hosts[0], "consul"):
        fleet.play("site.yml")
    assert fleet.play("site.yml") == 0
