"""Docker and Podman in the sandbox, and an image of a small web server."""

import io
import shutil
import tarfile
from functools import partial
from pathlib import Path

from system.harness import ROOT, Api, Process, Sandbox, UnixConnection, programs

DOCKER_SOCKET = Path("/run/docker.sock")
PODMAN_SOCKET = Path("/run/podman/podman.sock")
# Debian's programs, also where others are installed.
ENVIRONMENT = {"PATH": "/usr/sbin:/usr/bin:/sbin:/bin"}
# Enough to build an image on a busy machine.
COMMAND_TIMEOUT_S = 600

CONTAINERFILE = ROOT / "packaging/Containerfile"
# The image on which it builds.
BASE = "debian:trixie-slim"

IMAGE = "example.org/shop/web:1"
# Serves $PAGE or its host name on each of $PORTS. After the signal to stop, it serves for $LINGER seconds.
SERVE = """#!/bin/sh
echo ${PAGE:-$(hostname)} >/index.html
trap 'sleep ${LINGER:-0}; exit 0' TERM
for port in ${PORTS:-80}; do httpd -f -p $port -h / & done
while :; do wait; done
"""
# Passes once the container serves.
HEALTH = ["--health-cmd", "wget -q -O /dev/null http://127.0.0.1/", "--health-interval", "500ms"]


class Docker:
    """A running daemon that has `IMAGE`. Calling it runs a `docker` command."""

    def __init__(self, sandbox: Sandbox) -> None:
        programs.debian("dockerd:docker.io")
        self.sandbox = sandbox
        files = pack_web_server(sandbox.home)
        # Docker also writes there.
        sandbox.overlay("/etc", "/opt")
        self.start()
        self("import", "--change=ENV PATH=/bin", "--change=EXPOSE 80", '--change=CMD ["serve"]', files, IMAGE)

    def __call__(self, *words: str | Path) -> str:
        """The stripped output of a command that must succeed."""
        return self.sandbox.run("docker", *words, env=ENVIRONMENT, timeout_s=COMMAND_TIMEOUT_S).strip()

    def start(self, *flags: str) -> None:
        """Starts the daemon, and waits until it responds."""
        Path("/run/docker.pid").unlink(missing_ok=True)
        storage = [f"--data-root={self.sandbox.home}/docker", "--storage-driver=overlay2"]
        # The sandbox has no route to which firewall rules could apply.
        firewall = ["--iptables=false", "--ip6tables=false"]
        self.process = self.sandbox.spawn("docker", "dockerd", *storage, *firewall, *flags, env=ENVIRONMENT)
        api = Api("Docker", partial(UnixConnection, DOCKER_SOCKET))
        self.process.wait_until("Docker responds", lambda: api.responds("/_ping"))
        api.text("GET", "/_ping")

    def serve(self, name: str, *options: str) -> None:
        """Starts a new container of the web server."""
        self("run", "--detach", "--name", name, "--hostname", name, *options, IMAGE)

    def remove_all(self) -> None:
        """Removes the containers, whose cgroups would outlive the sandbox."""
        if containers := self("ps", "--all", "--quiet").split():
            self("rm", "--force", *containers)


class Podman:
    """Podman without systemd, in a version of conda-forge or in "debian". Calling it runs a `podman` command."""

    def __init__(self, sandbox: Sandbox, version: str) -> None:
        programs.debian("podman", "runc", "catatonit", "iptables")
        prefix = Path("/usr") if version == "debian" else programs.conda(f"podman={version}")
        self.sandbox = sandbox
        sandbox.tmpfs("/var/lib")
        backend = "netavark" if (prefix / "lib/podman/netavark").exists() else "cni"
        (sandbox.home / "containers.conf").write_text(f"""
            [containers]
            default_ulimits = []
            log_driver = "k8s-file"
            [engine]
            cgroup_manager = "cgroupfs"
            events_logger = "file"
            runtime = "runc"
            helper_binaries_dir = ["{prefix}/lib/podman", "/usr/bin"]
            [network]
            network_backend = "{backend}"
            network_config_dir = "{sandbox.home}/networks"
            cni_plugin_dirs = ["{prefix}/lib/cni"]
            firewall_driver = "iptables"
        """)
        self._command = [str(prefix / "bin/podman"), "--storage-driver=vfs", "--log-level=error"]
        self._environment = {**ENVIRONMENT, "CONTAINERS_CONF": str(sandbox.home / "containers.conf")}

    def __call__(self, *words: str | Path) -> str:
        """The output of a command that must succeed."""
        return self.sandbox.run(*self._command, *words, env=self._environment, timeout_s=COMMAND_TIMEOUT_S)

    def spawn(self, *words: str) -> Process:
        """Starts a command in the background."""
        return self.sandbox.spawn("podman", *self._command, *words, env=self._environment)


def pack_web_server(work: Path) -> Path:
    """Makes an archive with the files of the web server from busybox."""
    programs.debian("busybox:busybox-static")
    busybox = shutil.which("busybox")
    assert busybox
    files = work / "web.tar"
    with tarfile.open(files, "w") as archive:
        archive.add(busybox, "bin/busybox")
        for applet in ("sh", "hostname", "httpd", "sleep", "wget"):
            link = tarfile.TarInfo(f"bin/{applet}")
            link.type, link.linkname = tarfile.SYMTYPE, "busybox"
            archive.addfile(link)
        script = tarfile.TarInfo("bin/serve")
        script.mode, script.size = 0o755, len(SERVE)
        archive.addfile(script, io.BytesIO(SERVE.encode()))
    return files
