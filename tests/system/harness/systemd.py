"""Hosts that boot a whole distribution under systemd-nspawn, for tests of packages and units."""

import os
import signal
from contextlib import AbstractContextManager, suppress
from pathlib import Path

from . import programs
from .hosts import Network
from .machines import Machine, Process
from .namespaces import namespace
from .polling import poll

BOOT_PATIENCE_S = 90.0


class SystemdHost(Machine):
    """A container at PREFIX.NUMBER, on the interface host0. Its files are in `root`, an overlay of `image`.

    Write the files that it needs at boot, and then call `boot`. Commands run in its /root. A run that is killed, rather
    than interrupted with Ctrl-C, leaves the host's empty cgroups behind.
    """

    def __init__(self, network: Network, name: str, number: int, image: Path) -> None:
        programs.debian("systemd-nspawn:systemd-container", "pgrep:procps")
        super().__init__(name, f"{network.prefix}.{number}", network.sandbox.home / name)
        self.environment = {"PATH": "/usr/sbin:/usr/bin:/sbin:/bin", "HOME": "/root"}
        self.sandbox = network.sandbox
        self.root = self.home / "root"
        self._bridge = network.name
        self._systemd_pid: int | None = None
        self._nspawn: Process | None = None
        self.sandbox.run("mount", "--mkdir", "--bind", image, self.root)
        self.sandbox.overlay(str(self.root))
        self.write("/etc/hostname", name)
        self.write("/etc/hosts", f"127.0.0.1 localhost {name}\n")
        self.write("/etc/machine-id", os.urandom(16).hex() + "\n")
        interface = f"[Match]\nName=host0\n[Network]\nAddress={self.address}/24\n"
        self.write("/etc/systemd/network/10-lan.network", interface)
        self.sandbox.run("systemctl", f"--root={self.root}", "enable", "systemd-networkd")

    def wrap(self, *words: str | Path) -> list[str]:
        """nsenter forks to enter the PID namespace, so signals do not reach the program. Use units for daemons."""
        assert self._systemd_pid, f"{self.name} has not booted"
        return super().wrap("nsenter", f"--target={self._systemd_pid}", "--all", "env", "--chdir=/root", *words)

    @property
    def pid(self) -> int:
        """The process ID of the host's systemd, which identifies its namespaces."""
        assert self._systemd_pid, f"{self.name} has not booted"
        return self._systemd_pid

    def inside(self) -> AbstractContextManager[None]:
        """Sockets that the calling thread opens meanwhile belong to this host."""
        return namespace("net", Path(f"/proc/{self._systemd_pid}/ns/net"))

    def write(self, path: str, text: str) -> None:
        """Writes a file, and creates its directory."""
        file = self.root / path.lstrip("/")
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)

    def succeeds(self, script: str) -> bool:
        """Whether a script exits with status 0."""
        return self.attempt("bash", "--norc", "-ec", script).returncode == 0

    def boot(self) -> None:
        """Starts systemd, and waits for its units and the address. The journal of Shoal's unit goes to `shoal.log`."""
        # In a shared cgroup, each systemd would mistake the other hosts' services for its own.
        script = ""
        # systemd-nspawn copies the path from one hierarchy to the other, so both need the same name.
        name = f"shoal-{os.urandom(4).hex()}-{self.name}"
        for parent in _own_cgroups():
            cgroup = parent / name
            cgroup.mkdir()
            self.sandbox.cleanup.callback(_remove_cgroup, cgroup)
            script += f"echo $$ >'{cgroup}/cgroup.procs'\n"
        boot = programs.ROOT / "tests/system/systemd/boot"
        command = [str(boot), str(self.root), f"--machine={self.name}", f"--network-bridge={self._bridge}"]
        nspawn = self.sandbox.spawn(f"{self.name}/console", "sh", "-ec", script + 'exec setsid "$@"', "sh", *command)

        def find_systemd() -> str:
            assert nspawn.poll() is None, f"{self.name}: systemd-nspawn exited with status {nspawn.returncode}"
            return self.sandbox.attempt("pgrep", f"--parent={nspawn.pid}", "--exact", "systemd").stdout

        self._systemd_pid = int(poll(f"{self.name} starts systemd", find_systemd, BOOT_PATIENCE_S, 0.2))
        is_up = f"systemctl is-active multi-user.target && ip address | grep -F {self.address}/"
        poll(f"{self.name} boots", lambda: self.succeeds(is_up), BOOT_PATIENCE_S, 0.5)
        self.spawn("shoal", "journalctl", "--follow", "--unit=shoal")
        self._nspawn = nspawn

    def cut_power(self) -> None:
        """Ends all processes at once. The link goes down first, so that peers see no closed connections."""
        assert self._systemd_pid and self._nspawn, f"{self.name} has not booted"
        self.sandbox.ip(f"link set vb-{self.name} down")
        os.kill(self._systemd_pid, signal.SIGKILL)
        self._nspawn.wait(BOOT_PATIENCE_S)
        self._systemd_pid = None
        # The kernel removes the pair of interfaces only some time after the namespace.
        self.sandbox.attempt("ip", "link", "delete", f"vb-{self.name}")


def _own_cgroups() -> list[Path]:
    """This process's cgroup in each hierarchy in which systemd tracks processes."""
    mounts = {"name=systemd": ["/sys/fs/cgroup/systemd"], "": ["/sys/fs/cgroup", "/sys/fs/cgroup/unified"]}
    candidates = []
    for line in Path("/proc/self/cgroup").read_text().splitlines():
        _, controllers, path = line.split(":", 2)
        candidates += [Path(mount + path) for mount in mounts.get(controllers, [])]
    return [path for path in candidates if (path / "cgroup.procs").exists()]


def _remove_cgroup(cgroup: Path) -> None:
    """Kills the processes of a cgroup and its descendants, because only empty cgroups can be removed."""

    def is_removed() -> bool:
        for directory, _, _ in os.walk(cgroup, topdown=False):
            # Processes exit meanwhile, and a cgroup is busy until the last has.
            with suppress(OSError):
                # A process outside this run's PID namespace would be listed as 0.
                for pid in set(Path(directory, "cgroup.procs").read_text().split()) - {"0"}:
                    os.kill(int(pid), signal.SIGKILL)
                Path(directory).rmdir()
        return not cgroup.exists()

    poll(f"{cgroup} is removed", is_removed, BOOT_PATIENCE_S)
