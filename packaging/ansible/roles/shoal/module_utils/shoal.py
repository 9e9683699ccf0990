"""What the role's modules share: the host's agent, its files and its package."""

from __future__ import annotations

import base64
import hashlib
import http.client
import json
import os
import shlex
import shutil
import socket
import subprocess
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

BINARY = Path("/usr/bin/shoal")
CONFIG_DIR = Path("/etc/shoal")
KEY_FILE = CONFIG_DIR / "gossip.key"
SETTINGS_FILE = CONFIG_DIR / "site.toml"
CACHE = Path("/var/cache/shoal-ansible")
# Exists from a change of the files until the agent has read them. Unlike a handler, it survives an interrupted run.
PENDING = CACHE / "pending"
# What the changed files contained when the agent was last ready.
BACKUP = CACHE / "backup.json"
NO_AGENT_STATUS = 3


def output(module: Any, *command: object, **options: Any) -> Any:
    """The standard output of a command. Fails the module if the command fails."""
    return module.run_command([str(word) for word in command], check_rc=True, **options)[1]


def apt_get(module: Any, *arguments: str) -> None:
    """Runs apt-get without questions."""
    command = ["apt-get", "--yes", "-o", "DPkg::Lock::Timeout=120", *arguments]
    output(module, *command, environ_update={"DEBIAN_FRONTEND": "noninteractive"})


def unit_is(module: Any, state: str, unit: str) -> bool:
    """Whether a unit is active, or enabled."""
    return bool(module.run_command(["systemctl", f"is-{state}", unit])[0] == 0)


def last_obstacle(module: Any, obstacle: Callable[[], str | None]) -> str | None:
    """Polls until there is no obstacle. Returns the last one after the module's timeout."""
    deadline = time.monotonic() + module.params["timeout"]
    while True:
        reason = obstacle()
        if reason is None or time.monotonic() > deadline:
            return reason
        time.sleep(0.25)


def wait(module: Any, obstacle: Callable[[], str | None]) -> None:
    """Fails the module if an obstacle outlasts its timeout."""
    reason = last_obstacle(module, obstacle)
    if reason is not None:
        module.fail_json(msg=f"timed out after {module.params['timeout']} s: {reason}")


def key_id(module: Any, text: str | None = None) -> str:
    """The public ID of a key, by default the module's, as docs/internals/protocol.md defines it."""
    try:
        key = base64.b64decode((text or module.params["key"]).strip(), validate=True)
    except ValueError:
        key = b""
    if len(key) != 32:
        module.fail_json(msg="shoal_key: expected one base64-encoded 32-byte key, as printed by `shoal keygen`")
    return max(hashlib.sha256(key).hexdigest()[:8], "00000001")


def permissions(path: Path) -> tuple[str, int]:
    """The owner and mode of a managed file. Secrets exclude the group, whose members may only use the socket."""
    return ("root", 0o644) if path.parent == CONFIG_DIR and path.suffix == ".toml" else ("shoal", 0o600)


def is_current(path: Path, content: bytes) -> bool:
    """Whether a managed file has this content, and the right owner and mode."""
    try:
        return path.read_bytes() == content and (path.owner(), path.stat().st_mode & 0o777) == permissions(path)
    except (FileNotFoundError, KeyError):
        return False


def make_directory(path: Path) -> None:
    """Creates a directory that everybody can read, whatever the umask."""
    if not path.exists():
        path.mkdir()
        path.chmod(0o755)


def replace_file(path: Path, content: bytes | None) -> None:
    """Writes a managed file atomically, or removes it."""
    if content is None:
        if path.exists():
            path.unlink()
        return
    make_directory(path.parent)
    owner, mode = permissions(path)
    with tempfile.NamedTemporaryFile(dir=path.parent, prefix=".", delete=False) as file:
        file.write(content)
        file.flush()
        shutil.chown(file.name, owner, owner)
        os.fchmod(file.fileno(), mode)
        os.fsync(file.fileno())
    Path(file.name).replace(path)


def file_diff(path: Path, before: str | None, after: str | None) -> dict[str, str]:
    """An entry for `--diff`."""
    return {"before_header": str(path), "after_header": str(path), "before": before or "", "after": after or ""}


def read_backup() -> dict[Path, bytes | None]:
    """The contents of the backup. None stands for a file that did not exist."""
    saved = json.loads(BACKUP.read_text()) if BACKUP.exists() else {}
    return {Path(path): None if text is None else base64.b64decode(text) for path, text in saved.items()}


def back_up(files: dict[Path, bytes | None]) -> None:
    """Adds to the backup. Entries of an interrupted run stay, because no agent has been ready with its files."""
    entries = {**files, **read_backup()}.items()
    saved = {str(path): None if content is None else base64.b64encode(content).decode() for path, content in entries}
    with tempfile.NamedTemporaryFile("w", dir=CACHE, delete=False) as file:
        json.dump(saved, file)
    Path(file.name).replace(BACKUP)


def previous_package(package: Path) -> Path:
    """Where the installed version is kept while another one takes its place in the cache."""
    return package.with_name(f"previous{package.suffix}")


def refusal(module: Any, forecast: dict[str, Any]) -> str | None:
    """Why the agent must not be restarted with the files on disk."""
    if forecast.get("failure"):
        return f"the agent would not start with this configuration: {forecast['failure']}"
    if forecast.get("leaves_cluster") and not module.params["allow_cluster_move"]:
        return (
            f"the agent would leave its cluster {forecast['leaves_cluster']}: check `cluster` in the settings, or set "
            "shoal_allow_cluster_move to true"
        )
    return None


def unit_environment() -> dict[str, str]:
    """The settings that the unit passes to the agent as variables."""
    variables = {"SHOAL_SOCKET": "/run/shoal/agent.sock"}
    file = Path("/etc/default/shoal")
    for line in file.read_text().splitlines() if file.exists() else []:
        name, _, value = (part.strip() for part in line.partition("="))
        if name.startswith("SHOAL_"):
            variables[name] = " ".join(shlex.split(value)) if value.startswith(("'", '"')) else value
    return variables


class LocalAgent:
    """The packaged agent, which may not be running or even installed."""

    def __init__(self, module: Any) -> None:
        self.module = module
        self.socket = unit_environment()["SHOAL_SOCKET"]

    def run(self, *arguments: str, check: bool = True, stdin: str | None = None) -> Any:
        """Returns the exit status, standard output and standard error of a command."""
        return self.module.run_command([str(BINARY), *arguments, "--socket", self.socket], check_rc=check, data=stdin)

    def query(self, *arguments: str) -> Any:
        """The JSON output of a command that must succeed."""
        return json.loads(self.run(*arguments, "--format", "json")[1])

    def status(self) -> Any:
        """The output of `shoal status`, or None without an agent. A denied request fails the module."""
        if not BINARY.exists():
            return None
        code, text, error = self.run("status", "--format", "json", check=False)
        if code not in (0, NO_AGENT_STATUS):
            self.module.fail_json(msg=error)
        return json.loads(text) if code == 0 else None

    def unreadiness(self) -> str | None:
        """Why the agent is not ready."""
        code, _, error = self.run("status", "--ready", check=False)
        return f"the agent is not ready: run `shoal doctor` on this host. {error}".strip() if code else None

    def restart(self) -> None:
        """Restarts the agent without leaving the cluster, or starts it."""
        # systemd before version 244 restarts with SIGTERM, which would make the agent leave the cluster.
        if int(output(self.module, "systemctl", "--version").split()[1]) < 244 and self.status() is not None:
            self.run("stop")
        if self.module.run_command(["systemctl", "restart", "shoal"])[0] != 0:
            log = output(self.module, "journalctl", "--unit=shoal", "--lines=10", "--output=cat")
            self.module.fail_json(msg="the agent failed to start", log=log.splitlines())

    def is_outdated(self) -> bool:
        """Whether the running agent is another build than the installed binary."""
        return bool(self.query("status")["version"] != output(self.module, BINARY, "--version").split()[1])

    def forecast(self) -> dict[str, Any]:
        """How the files differ from what the agent runs."""
        connection = http.client.HTTPConnection("localhost")
        with socket.socket(socket.AF_UNIX) as stream:
            stream.settimeout(30)
            stream.connect(self.socket)
            connection.sock = stream
            connection.request("GET", "/v1/shoal/doctor")
            response = connection.getresponse()
            body = response.read().decode()
        if response.status != 200:
            self.module.fail_json(msg=f"GET /v1/shoal/doctor: status {response.status}: {body}")
        return dict(json.loads(body)["restart"])


class PackageFile:
    """A Debian or RPM package on the host, with its `version` and the `installed_version` or None."""

    def __init__(self, module: Any, path: str) -> None:
        self.module = module
        self.path = path
        self.is_rpm = path.endswith(".rpm")
        if self.is_rpm:
            query = ["rpm", "--query", "--queryformat", "installed %{VERSION}-%{RELEASE}"]
            self.version = output(module, *query, "--package", path).split()[1]
        else:
            query = ["dpkg-query", "--show", "--showformat", "${db:Status-Status} ${Version}"]
            self.version = output(module, "dpkg-deb", "--field", path, "Version").strip()
        state, _, version = module.run_command([*query, "shoal"], expand_user_and_vars=False)[1].partition(" ")
        self.installed_version = version if state == "installed" else None
        self.is_installed = self.installed_version == self.version

    def install(self) -> None:
        """Installs, upgrades or downgrades. The package's scripts restart a running agent."""
        if self.is_rpm:
            # dnf, yum and zypper each need other options for an unsigned file, and there is no dependency to fetch.
            output(self.module, "rpm", "--upgrade", "--oldpackage", self.path)
        else:
            options = ["--allow-downgrades", "--no-remove", "-o", "DPkg::Options::=--force-confold"]
            apt_get(self.module, "install", *options, self.path)

    def unpack_binary(self, directory: Path) -> Path:
        """Returns the package's binary without installing it."""
        if not self.is_rpm:
            output(self.module, "dpkg-deb", "--extract", self.path, directory / "package")
            return directory / "package/usr/bin/shoal"
        binary = directory / "shoal"
        # `run_command` collects output in quadratic time, which takes minutes at this size.
        archive = subprocess.check_output(["rpm2cpio", self.path])
        binary.write_bytes(cpio_member(archive, b"./usr/bin/shoal"))
        binary.chmod(0o755)
        return binary


def cpio_member(archive: bytes, name: bytes) -> bytes:
    """A file of an archive in the `newc` format. Minimal hosts lack the program cpio."""
    offset = 0
    while archive.startswith(b"070701", offset):
        size = int(archive[offset + 54 : offset + 62], 16)
        name_end = offset + 110 + int(archive[offset + 94 : offset + 102], 16)
        start = (name_end + 3) & ~3
        if archive[offset + 110 : name_end - 1] == name:
            return archive[start : start + size]
        offset = (start + size + 3) & ~3
    raise ValueError(f"shoal_package: expected a package that contains {name.decode()}")
