"""Takes three hosts through the life of a cluster with the playbooks, starting from the last release.

The hosts differ: web-1 has systemd-resolved, web-2 has dnsmasq and downloads its package, and web-3 has unbound and the
RPM package.
"""

from __future__ import annotations

import base64
import hashlib
import json
import os
import re
import shutil
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from containers import WORKSTATION, Host, run, wait_until

RELEASE = "52b6f35"
SSH_SERVICE = {"port": 22, "check": {"tcp": "127.0.0.1:22", "interval": "5s"}}


class Fleet:
    """The hosts, and a copy of the packaged playbooks with the example inventory, which `variables` override."""

    def __init__(self, work: Path, hosts: list[Host], package: Path, build: str) -> None:
        self.hosts = hosts
        self.package = package
        self.build = build
        run("dpkg-deb", "--extract", package, work / "unpacked")
        self.directory = work / "unpacked/usr/share/shoal/ansible"
        (self.directory / "host_vars").mkdir()
        self.settings: dict[str, Any] = {"http": "127.0.0.1:8500"}
        self.variables: dict[str, Any] = {"shoal_settings": self.settings}
        self.secrets: list[str] = []
        self.change_key()
        self.select_package(package.with_name(f"shoal-{RELEASE}.deb"))

    def new_secret(self) -> str:
        """A key or token that no output may contain."""
        self.secrets.append(base64.b64encode(os.urandom(32)).decode())
        return self.secrets[-1]

    def change_key(self) -> str:
        """Puts a new key in the inventory, and returns it."""
        key = self.new_secret()
        (self.directory / "gossip.key").write_text(key + "\n")
        return key

    def select_package(self, deb: Path) -> None:
        """Puts a version in the inventory."""
        shutil.copy(deb, self.directory / "shoal.deb")
        checksum = "sha256:" + hashlib.sha256(deb.read_bytes()).hexdigest()
        download = {"shoal_package": f"http://{WORKSTATION}/{deb.name}", "shoal_package_checksum": checksum}
        (self.directory / "host_vars/web-2.json").write_text(json.dumps(download))
        (self.directory / "host_vars/web-3.json").write_text(
            json.dumps({"shoal_package": str(deb.with_suffix(".rpm"))})
        )

    def play(self, arguments: str, fails_with: str = "", **overrides: Any) -> int:
        """Runs a playbook verbosely and with diffs, and returns the number of changes."""
        (self.directory / "extra.json").write_text(json.dumps(self.variables | overrides))
        done = subprocess.run(
            f"ansible-playbook -i inventory.example.yml -e @extra.json -vvv --diff {arguments}".split(),
            cwd=self.directory,
            env=os.environ | {"ANSIBLE_PIPELINING": "1", "ANSIBLE_PYTHON_INTERPRETER": "/usr/bin/python3"},
            input="",
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=600,
        )
        log = done.stdout
        assert not any(secret in log for secret in self.secrets), f"{arguments} prints a secret"
        report = "\n".join(re.findall(r"^\[ERROR.*", log, re.MULTILINE)) + log[-2500:]
        assert bool(done.returncode) == bool(fails_with) and fails_with in log, f"{arguments}:\n{report}"
        return sum(map(int, re.findall(r" changed=(\d+) ", log)))

    def on_all(self, script: str) -> list[str]:
        """The output of a script on each host."""
        return [host.run(script) for host in self.hosts]

    def processes(self) -> list[str]:
        """The agents' process IDs."""
        return self.on_all("systemctl show --property=MainPID --value shoal")

    def snapshot(self) -> list[tuple[str, str]]:
        """Each host's files in /etc, and its agent's process."""
        files = self.on_all("find /etc -type f -print0 | sort -z | xargs -0 md5sum | md5sum")
        return list(zip(files, self.processes(), strict=True))

    @contextmanager
    def unchanged(self, *indexes: int) -> Iterator[None]:
        """Expects that these hosts, or all, keep their files and their agent."""
        before = self.snapshot()
        yield
        after = self.snapshot()
        for index in indexes or range(3):
            assert before[index] == after[index], f"{self.hosts[index].name} was changed"

    @contextmanager
    def losing_no_lookup(self) -> Iterator[None]:
        """Expects that all lookups on all hosts return all three instances."""
        wait_until("all instances pass", lambda: self.on_all("shoal resolve ssh | wc -l") == ["3"] * 3)
        for host in self.hosts:
            shutil.copy(Path(__file__).with_name("lookups.py"), host.root / "root")
        self.on_all("rm -f stop; systemd-run -u lookups -p StandardOutput=truncate:/root/log python3 /root/lookups.py")
        yield
        self.on_all("touch stop")
        wait_until(
            "the lookups stop", lambda: not any(host.succeeds("systemctl is-active lookups") for host in self.hosts)
        )
        logs = self.on_all("cat log")
        assert all(log.isdigit() and int(log) > 0 for log in logs), f"lookups failed: {logs}"
        print(f"none of {sum(map(int, logs))} lookups failed")


def prepare_hosts(fleet: Fleet) -> None:
    """Gives the hosts their resolvers, and tells rpm about the libraries that Debian's packages provide."""
    for host, resolver in zip(fleet.hosts[1:], ("dnsmasq", "unbound"), strict=True):
        host.run(
            "apt-get purge -y systemd-resolved; rm -f /etc/resolv.conf; echo nameserver 127.0.0.1 >/etc/resolv.conf\n"
            f"apt-get install -y {resolver} dns-root-data; systemctl start {resolver}"
        )
    required = set(run("rpm", "-qp", "--requires", *fleet.package.parent.glob("*.rpm")).splitlines())
    provides = "".join(f"Provides: {name}\n" for name in required if not name.startswith(("rpmlib(", "config(")))
    spec = f"Name: base\nVersion: 1\nRelease: 1\nSummary: base\nLicense: MIT\n{provides}%description\n%files\n"
    fleet.hosts[2].run("cat >base.spec; rpmbuild -bb base.spec; rpm --install rpmbuild/RPMS/*/base-*.rpm", spec)


def check_mode_leaves_fresh_hosts_alone(fleet: Fleet) -> None:
    """Check mode reports changes on fresh hosts, and makes none."""
    with fleet.unchanged():
        assert fleet.play("site.yml --check") > 0
    fleet.on_all("test ! -e /var/cache/shoal-ansible")


def sets_up_the_release(fleet: Fleet) -> None:
    """The role forms a cluster, and a second run changes nothing."""
    fleet.play("site.yml")
    assert [host.shoal("status")["members"] for host in fleet.hosts] == [3] * 3
    assert fleet.on_all("stat -c '%U %a' /etc/shoal/gossip.key") == ["shoal 600"] * 3
    with fleet.unchanged():
        assert fleet.play("site.yml") == 0


def upgrades(fleet: Fleet) -> None:
    """An upgrade brings every agent to the new build, with a setting that only the new build knows."""
    fleet.select_package(fleet.package)
    fleet.settings["metrics"] = "private:9946"
    with fleet.losing_no_lookup():
        fleet.play("upgrade.yml")
        wait_until(
            "every agent reports the new build",
            lambda: {member["version"] for host in fleet.hosts for member in host.shoal("members")} == {fleet.build},
        )
    for host in fleet.hosts:
        assert fleet.build in run("curl", "-fsS", f"http://{host.address}:9946/metrics")


def rotates_the_key(fleet: Fleet) -> None:
    """A rotation needs no restart, and continues after each step at which it may have been interrupted."""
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
                first.run(f"shoal keyring {step} -", key)
                wait_until("all have the key", lambda: all(row["have"] == 3 for row in first.shoal("keyring list")))
            fleet.play("rotate-key.yml")
            wait_until("one key is left", lambda: all(len(host.shoal("keyring list")) == 1 for host in fleet.hosts))
            assert fleet.on_all("cat /etc/shoal/gossip.key") == [key] * 3
            assert first.shoal("status")["key"] == hashlib.sha256(base64.b64decode(key)).hexdigest()[:8]
        assert fleet.play("rotate-key.yml site.yml") == 0
    assert fleet.processes() == processes


def reloads(fleet: Fleet) -> None:
    """Services and tokens come and go by reloads, and other people's files stay."""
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
    services = "curl -fsS http://127.0.0.1:8500/v1/agent/services"
    assert not first.succeeds(services)
    for token in tokens:
        assert set(json.loads(first.run(f"{services} -H 'X-Consul-Token: {token}'"))) == {"db", "other", "ssh"}
    fleet.play("site.yml")
    assert set(json.loads(first.run(services))) == {"other", "ssh"}
    assert fleet.on_all("ls -A /etc/shoal/ansible") == [""] * 3
    assert fleet.processes() == processes


def rejects_mistakes(fleet: Fleet) -> None:
    """An invalid definition or a port that is taken changes no host."""
    first = fleet.hosts[0]
    first.run("systemd-run python3 -m http.server --directory /srv 9000")
    wait_until("the port is taken", lambda: first.succeeds("curl http://127.0.0.1:9000/"))
    with fleet.unchanged():
        fleet.play("site.yml", fails_with="configuration is invalid", shoal_services={"db": {"port": 70000}})
        fleet.play("site.yml", fails_with="was reverted", shoal_settings=fleet.settings | {"metrics": "private:9000"})
        fleet.play("site.yml", fails_with="did you mean shoal_services?", shoal_service={})
        fleet.play("site.yml", fails_with="Expected a list in shoal_join.", shoal_join="10.0.0.1")
        assert fleet.play("site.yml --check") == 0


def resolver_follows_its_agent(fleet: Fleet) -> None:
    """A rollout of a new DNS port that stops halfway leaves every host able to resolve."""
    second = fleet.hosts[1]
    second.run("systemd-run python3 -m http.server --directory /srv 9053")
    wait_until("the port is taken", lambda: second.succeeds("curl http://127.0.0.1:9053/"))
    fleet.play("site.yml", fails_with="was reverted", shoal_dns_port=9053)
    fleet.on_all("getent hosts ssh.service.consul")
    fleet.play("site.yml")


def stops_at_the_first_broken_host(fleet: Fleet) -> None:
    """A rollout stops at a host that does not come back, and continues once that host is repaired."""
    second = fleet.hosts[1]
    drop_in = "/etc/systemd/system/shoal.service.d/broken.conf"
    second.write(drop_in, "[Service]\nEnvironment=SHOAL_CLUSTER=elsewhere\n")
    second.run("systemctl daemon-reload")
    fleet.settings["history_max_mb"] = 32
    before = fleet.processes()
    with fleet.unchanged(2):
        fleet.play("upgrade.yml", fails_with="the agent is not ready", shoal_timeout=10)
    assert fleet.processes()[0] != before[0]
    with fleet.unchanged():
        for playbook in ("upgrade.yml", "rotate-key.yml", "site.yml"):
            fleet.play(playbook, fails_with="the agent is not ready", shoal_timeout=1)
    second.run(f"rm {drop_in}; systemctl daemon-reload; systemctl stop shoal")
    with fleet.unchanged(0):
        fleet.play("site.yml")
    assert fleet.processes()[2] != before[2]


def locks_out_no_failed_member(fleet: Fleet) -> None:
    """A rotation refuses to go on while a failed member lacks the key. A member that was given up can return."""
    first, _, third = fleet.hosts
    third.run("ip link set host0 down")
    wait_until("web-3 fails", lambda: first.shoal("status")["failed"] == [third.name])
    old = first.shoal("status")["key"]
    key = fleet.change_key()
    rotation = "rotate-key.yml --limit !web-3"
    with fleet.unchanged():
        fleet.play(rotation, fails_with="failed members lack key")
        first.run("shoal keyring install", key)
        fleet.play(rotation, fails_with="failed members lack key")
    assert first.shoal("status")["key"] == old
    first.run("shoal force-leave web-3")
    fleet.play(rotation)
    third.run("systemctl stop shoal; ip link set host0 up")
    wait_until("web-3 is reachable", lambda: third.succeeds(f"curl -m 1 http://{WORKSTATION}/"))
    fleet.play("site.yml")
    wait_until("web-3 uses the new key", lambda: [row["use"] for row in third.shoal("keyring list")] == [3])


def check(work: Path, hosts: list[Host], package: Path, build: str) -> None:
    """Runs the scenario."""
    fleet = Fleet(work, hosts, package, build)
    prepare_hosts(fleet)
    for step in (
        check_mode_leaves_fresh_hosts_alone,
        sets_up_the_release,
        upgrades,
        rotates_the_key,
        reloads,
        rejects_mistakes,
        resolver_follows_its_agent,
        stops_at_the_first_broken_host,
        locks_out_no_failed_member,
    ):
        began = time.monotonic()
        step(fleet)
        print(f"{step.__doc__} ({time.monotonic() - began:.0f} s)")
    journals = "".join(fleet.on_all("journalctl --all --output=verbose"))
    assert not any(secret in journals for secret in fleet.secrets), "a host's journal contains a secret"
