"""A throwaway cluster for tests, with faults on request. It runs `shoal sandbox`, which needs Linux but not root.

With pytest, use the fixture `shoal_sandbox`. Elsewhere, write `with Sandbox() as sandbox`.
With `file=`, the sandbox also starts the commands of a `sandbox.toml`, and can run its probe as a load.

By default all hosts share the machine's network, so a partition affects only the agents. With `isolate=True`, each host
has its own network, and faults apply to the traffic of applications too.
"""

from __future__ import annotations

import json
import os
import shlex
import shutil
import subprocess
import sys
import sysconfig
import tempfile
from collections.abc import Iterable, Iterator, Mapping
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import dataclass
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from typing import IO, Any
from urllib.parse import urlsplit

from shoal.address import host_and_port
from shoal.catalog import Address
from shoal.client import Client
from shoal.errors import Error

__all__ = ["Host", "Load", "LoadFailure", "Sandbox", "SandboxError", "WaitTimeoutError"]

_LOG_BYTES_MAX = 100_000
_END_SECONDS_MAX = 20

running: list[Sandbox] = []
"""The sandboxes whose logs a failed test shows."""


class SandboxError(Error):
    """The sandbox could not start, or refused a request."""


class WaitTimeoutError(SandboxError, AssertionError):
    """A lookup did not return what the test waited for. The message says what every host sees."""


@dataclass(frozen=True)
class LoadFailure:
    """A probe of a load that failed."""

    at_s: float
    """The seconds since the start of the load."""
    error: str


class Load:
    """The result of `Sandbox.load`. Its attributes exist only after the block, so an early assertion cannot pass."""

    probes: int
    """The number of probes that were sent."""
    failures: list[LoadFailure]
    slowest_s: float
    """The duration of the slowest probe, in seconds."""

    def __repr__(self) -> str:
        return f"Load({vars(self)})"


class _Processes:
    """Child processes with their output."""

    def __init__(self) -> None:
        self.cleanup = ExitStack()
        self._logs: dict[str, IO[bytes]] = {}

    def start(self, title: str, command: list[str], **options: Any) -> subprocess.Popen[Any]:
        log = self.cleanup.enter_context(tempfile.TemporaryFile())  # noqa: SIM115 - the stack closes it
        self._logs[f"{title} ({len(self._logs)})" if title in self._logs else title] = log
        # In a session of its own, it can clean up after a test whose whole process group was killed.
        defaults = {"stdin": subprocess.DEVNULL, "stdout": log, "stderr": log, "start_new_session": True}
        options = {**defaults, **options}
        process = self.cleanup.enter_context(subprocess.Popen(command, **options))  # noqa: S603 - the test's own command
        self.cleanup.callback(_reap, process)
        return process

    def logs(self) -> dict[str, str]:
        return {title: _tail(log.fileno()) for title, log in self._logs.items() if not log.closed}


def _reap(process: subprocess.Popen[Any]) -> None:
    try:
        process.wait(_END_SECONDS_MAX)
    except subprocess.TimeoutExpired:
        process.kill()


def _tail(file: int) -> str:
    start = max(os.fstat(file).st_size - _LOG_BYTES_MAX, 0)
    return os.pread(file, _LOG_BYTES_MAX, start).decode(errors="replace")


def _request(url: str, body: Mapping[str, object] | None = None) -> str:
    __tracebackhide__ = True
    parts = urlsplit(url)
    try:
        with closing(HTTPConnection(parts.netloc, timeout=None)) as connection:
            connection.request("POST", parts.path, json.dumps(body))
            response = connection.getresponse()
            text = response.read().decode()
    except (OSError, HTTPException) as error:
        raise SandboxError(f"the sandbox has ended: {error}") from None
    if response.status != HTTPStatus.OK:
        raise (WaitTimeoutError if response.status == HTTPStatus.CONFLICT else SandboxError)(text.strip())
    return text


def _names(hosts: Host | str | Iterable[Host | str]) -> list[str]:
    return [str(hosts)] if isinstance(hosts, (Host, str)) else [str(host) for host in hosts]


def _address(text: str) -> Address:
    return Address(*host_and_port(text.strip()))


def _search_path() -> str:
    """Return `PATH` as if this virtual environment were activated."""
    scripts, path = sysconfig.get_path("scripts"), os.environ.get("PATH", os.defpath)
    return f"{path}:{scripts}" if sys.prefix == sys.base_prefix else f"{scripts}:{path}"


class Host:
    """One host of a sandbox. A fault returns once it is in effect, which is before other hosts notice it."""

    def __init__(self, description: Mapping[str, Any], control: str, processes: _Processes) -> None:
        self.name: str = description["name"]
        self.ip: str = description["ip"]
        """The address at which other hosts reach it. Its applications find it in `SANDBOX_IP`.

        Without `isolate`, they must bind this address. With `isolate`, they can bind `0.0.0.0`, and the test reaches
        them only through `forward`.
        """
        self.socket: str = description["socket"]
        self.http = _address(description["http"])
        """Where the test reaches its agent's HTTP API and dashboard, regardless of network faults."""
        self.dns = _address(description["dns"])
        """Where the test reaches its agent's DNS server, regardless of network faults."""
        self.env: dict[str, str] = description["env"]
        """The environment variables of its applications."""
        self.client = Client(self.socket)
        self._exec: list[str] = description["exec"]
        self._control, self._processes = f"{control}/hosts/{self.name}", processes

    def __repr__(self) -> str:
        return self.name

    def run(
        self, *command: str | int | os.PathLike[str], env: Mapping[str, str] | None = None, **options: Any
    ) -> subprocess.Popen[Any]:
        """Start an application, which freezes and dies with this host, and return without waiting for it.

        `env` adds environment variables. The other options are those of `subprocess.Popen`.
        """
        words = [str(word) for word in command]
        variables = {**os.environ, "PATH": _search_path(), "PYTHONUNBUFFERED": "1", **(env or {})}
        return self._processes.start(f"{self.name}: {shlex.join(words)}", self._exec + words, env=variables, **options)

    def wait_for(
        self, service: str, *, on: Host | str | Iterable[Host | str] | None = None, timeout: float = 15.0
    ) -> list[Address]:
        """Wait until this host's lookup returns the service on exactly these hosts, and return its addresses.

        Without `on`, any instance will do. With `on=[]`, wait until there is none.
        """
        __tracebackhide__ = True
        wanted = {"service": service, "on": None if on is None else _names(on), "timeout_s": timeout}
        found = [urlsplit(f"//{line}") for line in _request(f"{self._control}/wait", wanted).splitlines()]
        return [Address(parts.hostname or "", parts.port or 0) for parts in found]

    def forward(self, to: Host | str, port: int) -> Address:
        """Return a local address whose TCP and UDP traffic goes from this host to a port of `to`.

        `to` is one of the sandbox's hosts, or its name or IP address. The traffic meets the faults between the two
        hosts. Connections are accepted locally, so a connect timeout appears as a read timeout, and a refusal as a
        reset. Asking again returns the same address. Needs `isolate` or a file.
        """
        return _address(_request(f"{self._control}/forward", {"to": str(to), "port": port}))

    def power_off(self) -> None:
        """Kill its agent and applications without warning.

        With `isolate`, callers get no response. Otherwise their connections are refused.
        """
        _request(f"{self._control}/power-off")

    def power_on(self) -> None:
        """Boot it, which starts its agent and its commands from the file, but not the applications of `run`."""
        _request(f"{self._control}/power-on")

    def restart(self) -> None:
        """Stop its commands with SIGTERM, start those that the file has now, and wait for its services."""
        __tracebackhide__ = True
        _request(f"{self._control}/restart")

    def freeze(self) -> None:
        """Suspend its agent and applications, like a paused virtual machine. With `isolate`, it drops all packets."""
        _request(f"{self._control}/freeze")

    def hang(self) -> None:
        """Suspend its agent and applications, while its kernel still accepts connections."""
        _request(f"{self._control}/hang")

    def resume(self) -> None:
        """Let it continue after `freeze` or `hang`."""
        _request(f"{self._control}/resume")

    def slow(self, seconds: float) -> None:
        """Add up to 60 seconds to each round trip with another host, half in each direction. Needs `isolate`.

        The delays of two slow hosts add up. `slow(0)` and `Sandbox.heal` end it.
        """
        _request(f"{self._control}/slow", {"delay_s": seconds})

    def lose(self, share: float) -> None:
        """Drop a share, from 0 to 1, of its packets to and from other hosts. Needs `isolate`.

        `lose(0)` and `Sandbox.heal` end it.
        """
        _request(f"{self._control}/lose", {"share": share})

    def kill_agent(self) -> None:
        """Kill its agent. Its applications keep running."""
        _request(f"{self._control}/kill-agent")

    def start_agent(self) -> None:
        """Start its killed agent."""
        _request(f"{self._control}/start-agent")

    def restart_agent(self) -> None:
        """Restart its agent as an upgrade does."""
        _request(f"{self._control}/restart-agent")


class Sandbox:
    """Real agents on simulated hosts. They and their applications end with `close`, or with this process."""

    def __init__(
        self,
        hosts: int | Iterable[str] | None = None,
        *,
        file: str | os.PathLike[str] | None = None,
        isolate: bool | None = None,
        profile: str = "local",
        config_dirs: Mapping[str, str | os.PathLike[str]] | None = None,
        env: Mapping[str, str] | None = None,
        binary: str | os.PathLike[str] = "shoal",
    ) -> None:
        """Start the agents, and wait until they have formed a cluster.

        - `hosts`: their number, or their names. The default is 3. A name such as `"db:west"` puts the host into a zone.
        - `file`: a `sandbox.toml`, instead of `hosts` and `config_dirs`. Its commands start too, and this waits until
          their services are healthy. Its hosts are isolated, unless the file or `isolate=False` says otherwise.
        - `isolate`: gives each host its own network, without a route to the internet. Where the system forbids the
          necessary namespaces, this raises `SandboxError` with the cause and the remedy.
        - `profile`: the timings of failure detection. Agents in production default to `"lan"`.
        - `config_dirs`: for some hosts' names, a directory with their definitions and settings, as in production.
        - `env`: variables for all applications and script checks. `$SANDBOX_DISK` stands for their host's directory.
        """
        program = shutil.which(os.fspath(binary), path=_search_path())
        if not program:
            raise SandboxError(f"the program {binary} was not found: install Shoal, or its wheel shoal-directory-bin")
        command = [program, "sandbox", f"--profile={profile}"]
        if hosts is not None:
            command.append(f"--hosts={hosts if isinstance(hosts, (int, str)) else ','.join(hosts)}")
        if file is not None:
            command += [str(Path(file).absolute()), "--format=json"]
        if isolate:
            command.append("--isolate")
        elif isolate is False and file is not None:
            command.append("--no-isolate")
        command += [f"--config-dir={host}={os.fspath(path)}" for host, path in (config_dirs or {}).items()]
        command += [f"--env={name}={value}" for name, value in (env or {}).items()]
        self._processes = _Processes()
        # The file's commands inherit this `PATH`, so they find the same programs as those of `Host.run`.
        variables = {**os.environ, "PATH": _search_path()}
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        self._process = self._processes.start("agents", command, env=variables, **pipes)
        line = self._process.stdout.readline() if self._process.stdout else b""
        if not line:
            with self._processes.cleanup:
                raise SandboxError(f"`{shlex.join(command)}` failed:\n{self.logs()['agents']}")
        description = json.loads(line)
        self._control: str = description["control"]
        self.hosts = tuple(Host(host, self._control, self._processes) for host in description["hosts"])
        self.forwards = {
            f"{forward['host']}:{forward['port']}": _address(forward["address"])
            for forward in description.get("forwards", ())
        }
        """The local address of each of the file's forwards, by its target, such as `"web:80"`."""
        running.append(self)

    def host(self, name: str) -> Host:
        """Return the host with this name."""
        for host in self.hosts:
            if host.name == name:
                return host
        raise SandboxError(f"there is no host {name}: expected one of {', '.join(_names(self.hosts))}")

    @contextmanager
    def load(self) -> Iterator[Load]:
        """Send the file's probe ten times a second during a `with` block, and ten more times at its end.

        A failed probe raises nothing, so assert on the result after the block.
        """
        load = Load()
        _request(f"{self._control}/load/start")
        try:
            yield load
        except Exception:
            with suppress(SandboxError):
                _request(f"{self._control}/load/stop")
            raise
        result = json.loads(_request(f"{self._control}/load/stop"))
        load.probes, load.slowest_s = result["probes"], result["slowest_s"]
        load.failures = [LoadFailure(failure["at_s"], failure["error"]) for failure in result["failures"]]

    def partition(self, *groups: Host | str | Iterable[Host | str]) -> None:
        """Cut the traffic between these groups, replacing any earlier partition. The remaining hosts form a group too.

        Without `isolate`, this affects only the agents, so applications can still connect to each other.
        """
        _request(f"{self._control}/partition", {"groups": [_names(group) for group in groups]})

    def cut(self, a: Host | str, b: Host | str, *, one_way: bool = False) -> None:
        """Drop all packets between two hosts, or with `one_way` only those from `a` to `b`. Needs `isolate`.

        Cuts add up, and last until `heal`.
        """
        _request(f"{self._control}/cut", {"from": str(a), "to": str(b), "one_way": one_way})

    def heal(self) -> None:
        """End all network faults: the partition, cuts, delays and packet loss."""
        _request(f"{self._control}/heal")

    def expose(self, port: int) -> Address:
        """Let every host reach this TCP and UDP port of the test's `127.0.0.1`, and return the address that they use.

        This traffic meets no fault. Without `isolate`, the hosts can already reach every port.
        """
        return _address(_request(f"{self._control}/expose", {"port": port}))

    def report(self) -> str:
        """Return the timeline, and after an empty line each host's state, active faults, applications and lookups."""
        return _request(f"{self._control}/report")

    def logs(self) -> dict[str, str]:
        """Return the last 100 KB of the output of the agents and of each application.

        The output of the file's commands is in the agents' log, as `HOST | line`.
        """
        return self._processes.logs()

    def close(self) -> None:
        """End all agents and applications."""
        if self in running:
            running.remove(self)
        self._process.terminate()
        self._processes.cleanup.close()

    def __enter__(self) -> Sandbox:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
