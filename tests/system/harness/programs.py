"""Installs other programs and Shoal's releases. This also works in a sandbox, although that has no route out."""

import os
import subprocess
from functools import cache
from pathlib import Path
from tempfile import TemporaryDirectory

from .namespaces import isolate

ROOT = Path(__file__).resolve().parents[3]
_ORIGINAL_ENVIRONMENT = dict(os.environ)


def outside(*words: str | Path) -> str:
    """Runs an installer in the checkout, with the real network, mounts and environment. Returns its output."""
    isolate()
    # Process 1 is the init that `isolate` has started, which never enters a sandbox.
    command = ["nsenter", "--target=1", "--net", "--mount", "env", f"--chdir={ROOT}", *words]
    return subprocess.check_output(command, env=_ORIGINAL_ENVIRONMENT, stdin=subprocess.DEVNULL, text=True).strip()


@cache
def debian(*programs: str) -> None:
    """Installs each `PROGRAM[:PACKAGE]` that is missing."""
    outside(".ci/install", *programs)


def conda(*packages: str) -> Path:
    """Installs each `PACKAGE[=VERSION]` from conda-forge, and returns their prefix."""
    return Path(outside(".ci/conda", *packages))


def venv(requirements: Path) -> Path:
    """Installs programs from PyPI, and returns their prefix."""
    return Path(outside(".ci/venv", requirements))


def npm(package: str) -> Path:
    """Installs `PACKAGE@VERSION` from npm, and returns a `node_modules` that contains it."""
    prefix = ROOT / "target/tools" / f"npm-{package.replace('/', '-')}"
    if not (prefix / "installed").exists():
        prefix.mkdir(parents=True, exist_ok=True)
        flags = ["--loglevel=error", "--prefer-offline", "--ignore-scripts", "--no-audit", "--no-fund"]
        # Concurrent runs take turns.
        outside("flock", prefix, "npm", "install", "--prefix", prefix, *flags, package)
        (prefix / "installed").touch()
    return prefix / "node_modules"


@cache
def _packed_node_client() -> bytes:
    (ROOT / "target/tools").mkdir(parents=True, exist_ok=True)
    with TemporaryDirectory(dir=ROOT / "target/tools") as directory:
        return Path(outside("packaging/npm", directory)).read_bytes()


def node_client(project: Path) -> None:
    """Puts the checkout's package `shoal-directory` into the `node_modules` of a project."""
    installed = project / "node_modules/shoal-directory"
    installed.mkdir(parents=True, exist_ok=True)
    subprocess.run(["tar", "-xz", "--strip-components=1", "-C", installed], input=_packed_node_client(), check=True)


def releases() -> list[str]:
    """The commits of the releases that tests compare this version with, the newest last."""
    return subprocess.check_output([ROOT / ".ci/release", "list"], text=True).split()


def release(commit: str) -> Path:
    """The binary of a release. `commit` can be `newest`."""
    if commit == "newest":
        commit = releases()[-1]
    binary = ROOT / f"target/tools/shoal-{commit}/shoal"
    if not binary.exists():
        binary.parent.mkdir(parents=True, exist_ok=True)
        # A concurrent run must never see half a file.
        partial = binary.with_suffix(f".{os.urandom(4).hex()}")
        outside(".ci/release", "program", commit, partial)
        partial.replace(binary)
    return binary
