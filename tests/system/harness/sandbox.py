"""A throwaway machine, which contains all processes, networks and files of a test."""

from __future__ import annotations

import os
import signal
import subprocess
import tempfile
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import ClassVar
from unittest.mock import patch

from . import programs
from .machines import Machine, tail
from .namespaces import isolate, namespace
from .polling import poll


class Sandbox(Machine):
    """A context manager that moves the calling thread, and all that it starts, into new namespaces.

    Inside, the only interface is loopback, /run is empty, and `shoal` in PATH is the binary under test. `home` is in
    memory unless the caller provides a directory outside /run. Closing runs the callbacks of `cleanup`, kills what
    was started inside, and restores the environment. Only one sandbox can be open at a time.
    """

    current: ClassVar[Sandbox | None] = None
    # First in PATH, and readable by users who cannot enter the checkout.
    bin = Path("/run/bin")

    def __init__(self, shoal: Path, home: Path = Path("/run/work")) -> None:
        super().__init__("sandbox", "127.0.0.1", home)
        self._shoal = shoal.resolve(strict=True)

    def __enter__(self) -> Sandbox:
        assert not Sandbox.current, "a sandbox is already open: a file cannot use both `sandbox` and `module_sandbox`"
        isolate()
        programs.debian("ip:iproute2", "hostname")
        with ExitStack() as stack:
            for kind in ("mnt", "net", "uts", "ipc"):
                stack.enter_context(namespace(kind))
            # Variables such as SHOAL_SOCKET, DOCKER_HOST and http_proxy would point out of the sandbox.
            self.environment = {"HOME": str(self.home), "TMPDIR": "/run/tmp"}
            path = f"{self.bin}:{os.environ['PATH']}:/usr/sbin:/sbin"
            stack.callback(_replace_environment, _replace_environment(self.environment | {"PATH": path}))
            stack.enter_context(patch.object(tempfile, "tempdir", "/run/tmp"))
            stack.callback(_kill_processes, spared=_live_processes())
            self._populate()
            self.cleanup = stack.pop_all()
        Sandbox.current = self
        return self

    def __exit__(self, _kind: object, error: BaseException | None, _traceback: object) -> None:
        Sandbox.current = None
        with self.cleanup:
            if error:
                error.add_note(self.logs())

    def _populate(self) -> None:
        self.tmpfs("/run")
        self.tmpfs("/run/tmp", "/dev/shm", mode="1777")
        self.home.mkdir(exist_ok=True)
        self.bin.mkdir()
        (self.bin / "shoal").touch()
        self.run("mount", "--bind", "-o", "ro", self._shoal, self.bin / "shoal")
        self.ip("link set lo up")

    def tmpfs(self, *directories: str, mode: str = "755") -> None:
        """Hides each directory behind an empty one. For a directory that does not exist, first `overlay` its parent."""
        for directory in directories:
            subprocess.run(["mount", "--mkdir", "-t", "tmpfs", "-o", f"mode={mode}", "tmpfs", directory], check=True)

    def overlay(self, *directories: str) -> list[Path]:
        """Keeps changes to directories such as /etc in the sandbox. Install Debian's programs before this.

        Returns the directories that receive the changes.
        """
        uppers = [Path(tempfile.mkdtemp()) for _ in directories]
        for directory, upper in zip(directories, uppers, strict=True):
            upper.chmod(Path(directory).stat().st_mode)
            layers = f"lowerdir={directory},upperdir={upper},workdir={tempfile.mkdtemp()}"
            self.run("mount", "-t", "overlay", "-o", layers, "overlay", directory)
        return uppers

    def use(self, prefix: Path) -> None:
        """Adds the result of `programs.conda` or `programs.venv` to PATH, on all hosts."""
        others = os.environ["PATH"].removeprefix(f"{self.bin}:")
        os.environ["PATH"] = f"{self.bin}:{prefix}/bin:{prefix}/sbin:{others}"

    def logs(self) -> str:
        """The end of each `*.log` in `home` and up to two directories below it."""
        files = sorted(file for depth in range(3) for file in self.home.glob("*/" * depth + "*.log"))
        return "\n".join(f"== {file.relative_to(self.home)}\n{tail(file)}" for file in files)


def _replace_environment(variables: dict[str, str]) -> dict[str, str]:
    """Returns the previous variables. Those of pytest stay, because it fails if they disappear."""
    previous = {name: os.environ.pop(name) for name in list(os.environ) if not name.startswith("PYTEST_")}
    os.environ.update(variables)
    return previous


def _live_processes() -> set[int]:
    """After `isolate`, /proc lists only the processes of this run."""
    live = set()
    for directory in Path("/proc").glob("[0-9]*"):
        with suppress(FileNotFoundError, ProcessLookupError):
            if b"State:\tZ" not in (directory / "status").read_bytes():
                live.add(int(directory.name))
    return live


def _kill_processes(spared: set[int]) -> None:
    """Also finds daemons, which have left their parent and their process group."""

    def none_left() -> bool:
        remaining = _live_processes() - spared
        for pid in remaining:
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        return not remaining

    poll("the sandbox's processes exit", none_left)
