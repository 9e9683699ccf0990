"""Docker as a process, its command line, and an image of a small web server."""

from __future__ import annotations

import io
import os
import shutil
import signal
import subprocess
import tarfile
from pathlib import Path
from typing import IO

from agents import PATIENCE_S, Failure, UnixConnection, poll

SOCKET = Path("/run/docker.sock")
PID_FILE = Path("/run/docker.pid")
# Debian's programs, also where others are installed.
ENVIRONMENT = {"PATH": "/usr/sbin:/usr/bin:/sbin:/bin", "HOME": os.environ["TMPDIR"]}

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


class Engine:
    """Docker with all of its files below a directory."""

    def __init__(self, work: Path) -> None:
        self.log = work / "docker.log"
        self._data = work / "docker"
        self._process: subprocess.Popen[bytes] | None = None

    def start(self, *flags: str) -> None:
        """Starts the daemon, and waits until it answers."""
        PID_FILE.unlink(missing_ok=True)
        # There is nothing outside of the namespace that firewall rules could lead to.
        own = ["--data-root", str(self._data), "--storage-driver=overlay2", "--iptables=false", "--ip6tables=false"]
        with self.log.open("ab") as log:
            self._process = subprocess.Popen(["dockerd", *own, *flags], env=ENVIRONMENT, stdout=log, stderr=log)
        poll("Docker answers", self._answers)

    def _answers(self) -> bool:
        if self._process is None or self._process.poll() is not None:
            raise Failure("Docker has ended")
        connection = UnixConnection(SOCKET, PATIENCE_S)
        try:
            connection.request("GET", "/_ping")
            return connection.getresponse().status == 200
        except OSError:
            return False
        finally:
            connection.close()

    def end(self, how: signal.Signals) -> None:
        """Ends the daemon."""
        if self._process is not None:
            self._process.send_signal(how)
            self._process.wait(PATIENCE_S)
            self._process = None


def docker(*words: str, stdin: IO[bytes] | None = None) -> str:
    """Runs a command of Docker, and returns what it prints."""
    ended = subprocess.run(
        ["docker", *words], env=ENVIRONMENT, stdin=stdin, capture_output=True, text=True, check=False
    )
    if ended.returncode != 0:
        raise Failure(f"docker {' '.join(words)}: {ended.stderr.strip()}")
    return ended.stdout.strip()


def run(name: str, *options: str) -> None:
    """Starts a new container of the web server."""
    docker("run", "--detach", "--name", name, "--hostname", name, *options, IMAGE)


def pack_web_server(work: Path) -> Path:
    """Makes an archive with the files of the web server from busybox."""
    busybox = shutil.which("busybox")
    if busybox is None:
        raise Failure("there is no busybox")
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


def import_web_server(work: Path) -> None:
    """Makes the image of the web server."""
    with pack_web_server(work).open("rb") as archive_file:
        changes = ["--change", "ENV PATH=/bin", "--change", "EXPOSE 80", "--change", 'CMD ["serve"]']
        docker("import", *changes, "-", IMAGE, stdin=archive_file)
