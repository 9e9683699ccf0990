"""Three fresh hosts, and the packages to install on them. The sandbox is the operator's workstation."""

import json
import os
import shutil
import sys
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import Any

from system.harness import Network, Sandbox, SystemdHost, concurrently, poll, programs

WORKSTATION = "10.0.0.254"
# The release from which the playbooks upgrade.
RELEASE = programs.releases()[-1]
SSH_OPTIONS = "User root\nStrictHostKeyChecking no\nUserKnownHostsFile /dev/null\nLogLevel error\nBatchMode yes\n"
INSTALL_TIMEOUT_S = 600

# Most conditions in this suite start processes.
poll_slowly = partial(poll, patience_s=90, interval_s=0.5)


class Server(SystemdHost):
    """A host as the operator's shell sees it."""

    def output(self, script: str, stdin: str = "") -> str:
        """The stripped output of a script that must succeed. It has enough time to install packages."""
        return self.run("bash", "--norc", "-ec", script, stdin=stdin, timeout_s=INSTALL_TIMEOUT_S).strip()

    def shoal(self, command: str) -> Any:
        """The JSON output of a `shoal` command."""
        return json.loads(self.output(f"shoal {command} --format json"))


class Datacenter:
    """Hosts with `package` in /root. The workstation serves that package's directory over HTTP.

    `with_ansible` adds Ansible, RPM packages, and the packages of `RELEASE`.
    """

    def __init__(
        self,
        workstation: Sandbox,
        shoal: Path,
        *,
        with_ansible: bool = False,
        names: Sequence[str] = ("web-1", "web-2", "web-3"),
    ) -> None:
        programs.debian("dpkg-deb:dpkg", "rpmbuild:rpm", "ssh:openssh-client", "curl")
        self.workstation = workstation
        self._image = Path(programs.outside("tests/system/production/image"))
        self._network = Network(workstation)

        packages = Path(programs.outside("mktemp", "-d"))
        workstation.cleanup.callback(shutil.rmtree, packages)
        formats = "deb,rpm" if with_ansible else "deb"
        binary = f"{os.uname().machine}={shoal}"
        programs.outside("env", "XZ_LEVEL=0", "packaging/build", packages, "--only", formats, binary)
        (self.package,) = packages.glob("*.deb")
        if with_ansible:
            programs.outside("tests/system/systemd/pack-release", RELEASE, programs.release(RELEASE), packages, formats)
            workstation.use(Path(programs.outside(".ci/ansible-tools")).parent)
            workstation.environment["LC_ALL"] = "C.UTF-8"
        workstation.spawn("packages", sys.executable, "-m", "http.server", "-b", WORKSTATION, "-d", packages, "80")

        self._ssh_key = workstation.home / "id"
        workstation.run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", self._ssh_key)
        (workstation.home / "ssh_config").write_text(f"{SSH_OPTIONS}IdentityFile {self._ssh_key}\nIdentitiesOnly yes\n")
        workstation.run("mount", "--bind", "ssh_config", "/etc/ssh/ssh_config")

        self.hosts = [self.create_host(number, name) for number, name in enumerate(names, 1)]
        concurrently([host.boot for host in self.hosts])
        poll_slowly("the packages are served", lambda: self.hosts[0].succeeds(f"curl -f http://{WORKSTATION}/"))
        for host in self.hosts:
            shutil.copy(self.package, host.root / "root")

    def create_host(self, number: int, name: str = "") -> Server:
        """A host, by default web-NUMBER, ready to boot. It uses systemd-resolved, and root can log in from anywhere."""
        host = Server(self._network, name or f"web-{number}", number, self._image)
        host.write("/root/.ssh/config", SSH_OPTIONS)
        shutil.copy(self._ssh_key, host.root / "root/.ssh/id_ed25519")
        shutil.copy(self._ssh_key.with_suffix(".pub"), host.root / "root/.ssh/authorized_keys")
        self.workstation.run("ln", "-sf", "../run/systemd/resolve/stub-resolv.conf", host.root / "etc/resolv.conf")
        return host
