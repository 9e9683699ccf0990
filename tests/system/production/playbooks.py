"""Runs the packaged playbooks, and observes what they do to the hosts.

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
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from .datacenter import INSTALL_TIMEOUT_S, WORKSTATION, Datacenter, poll_slowly


class Fleet:
    """The hosts, and a copy of the packaged playbooks with the example inventory, which `variables` override."""

    def __init__(self, datacenter: Datacenter) -> None:
        self.workstation = datacenter.workstation
        self.hosts = datacenter.hosts
        self.package = datacenter.package
        self.build = self.workstation.run("shoal", "--version").split()[1]
        self.workstation.run("dpkg-deb", "--extract", self.package, "unpacked")
        self.directory = self.workstation.home / "unpacked/usr/share/shoal/ansible"
        (self.directory / "host_vars").mkdir()
        self.settings: dict[str, Any] = {"http": "127.0.0.1:8500"}
        self.variables: dict[str, Any] = {"shoal_settings": self.settings}
        self.secrets: list[str] = []
        self.change_key()
        self.inventory = "inventory.example.yml"
        self.log = ""
        shutil.copy(self.package, self.directory / "shoal.deb")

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
        command = f"ansible-playbook -i {self.inventory} -e @extra.json -vvv --diff {arguments}"
        variables = {"ANSIBLE_PIPELINING": "1", "ANSIBLE_PYTHON_INTERPRETER": "/usr/bin/python3"}
        done = self.workstation.attempt(
            "env", f"--chdir={self.directory}", *command.split(), env=variables, timeout_s=INSTALL_TIMEOUT_S
        )
        log = self.log = done.stdout + done.stderr
        assert not any(secret in log for secret in self.secrets), f"{arguments} prints a secret"
        report = "\n".join(re.findall(r"^(?:\[ERROR|ERROR|fatal| *\"msg\").*", log, re.MULTILINE)) + log[-2500:]
        assert bool(done.returncode) == bool(fails_with) and fails_with in log, f"{arguments}:\n{report}"
        return sum(map(int, re.findall(r" changed=(\d+) ", log)))

    def on_all(self, script: str) -> list[str]:
        """The output of a script on each host."""
        return [host.output(script) for host in self.hosts]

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
        """Expects that all lookups on all hosts return the three instances of `ssh`."""
        poll_slowly("all instances pass", lambda: set(self.on_all("shoal resolve ssh | wc -l")) == {"3"})
        for host in self.hosts:
            shutil.copy(Path(__file__).with_name("lookups.py"), host.root / "root")
        self.on_all("rm -f stop; systemd-run -u lookups -p StandardOutput=truncate:/root/log python3 /root/lookups.py")
        yield
        self.on_all("touch stop")
        poll_slowly(
            "the lookups stop", lambda: not any(host.succeeds("systemctl is-active lookups") for host in self.hosts)
        )
        logs = self.on_all("cat log")
        assert all(log.isdigit() and int(log) > 0 for log in logs), f"lookups failed: {logs}"
        print(f"none of {sum(map(int, logs))} lookups failed")


def prepare_hosts(fleet: Fleet) -> None:
    """Gives the hosts their resolvers, and tells rpm about the libraries that Debian's packages provide."""
    for host, resolver in zip(fleet.hosts[1:], ("dnsmasq", "unbound"), strict=True):
        host.output(
            "apt-get purge -y systemd-resolved; rm -f /etc/resolv.conf; echo nameserver 127.0.0.1 >/etc/resolv.conf\n"
            f"apt-get install -y {resolver} dns-root-data; systemctl start {resolver}"
        )
    required = set(fleet.workstation.run("rpm", "-qp", "--requires", *fleet.package.parent.glob("*.rpm")).splitlines())
    provides = "".join(f"Provides: {name}\n" for name in required if not name.startswith(("rpmlib(", "config(")))
    spec = f"Name: base\nVersion: 1\nRelease: 1\nSummary: base\nLicense: MIT\n{provides}%description\n%files\n"
    fleet.hosts[2].output("cat >base.spec; rpmbuild -bb base.spec; rpm --install rpmbuild/RPMS/*/base-*.rpm", spec)
