"""Builds and starts the callers, and reads their results.

Every caller is run as `PROGRAM SERVICE new|kept COUNT INTERVAL_MS`. It follows the service, prints `ready`, and waits
for a line on standard input. Then it sends COUNT requests, without waiting for responses unless the interval is 0. For
each request it prints `SECONDS BODY`, where the body is the name of the server's host, or `failed`. The
variable `TRY_TIMEOUT_MS` limits each of its tries.
"""

import shutil
import subprocess
import tempfile
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from caller import REQUEST_TIMEOUT_S
from servers import EXAMPLES, SERVICE, start_haproxy, start_nginx

from system.harness import Sandbox
from system.isolation.users import PYTHON

# A caller's name, and whether its connections are `new` or `kept`.
Row = tuple[str, str]

HERE = Path(__file__).resolve().parent
CALLERS = ("Python", "Rust", "Node", "Go", "HAProxy", "nginx", "DNS")
PROXIES = {"HAProxy": start_haproxy, "nginx": start_nginx}
# Each kind of connection has its own proxy, so that one does not benefit from the failures that the other has seen.
PROXY_PORTS = {("HAProxy", "new"): 8080, ("HAProxy", "kept"): 8081, ("nginx", "new"): 8082, ("nginx", "kept"): 8083}


@dataclass(frozen=True)
class RequestResult:
    """The duration of one request, and the host that served it. `host` is `None` if the request failed."""

    seconds: float
    host: str | None


class RunningCaller:
    """A caller's process. Call `wait_until_ready`, `begin` and `results` in this order."""

    def __init__(self, host: Any, command: list[str | Path], count: int, interval_ms: int) -> None:
        self._command, self._count = command, count
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        self._process = host.run(*command, count, interval_ms, text=True, **pipes)

    def wait_until_ready(self) -> None:
        """Returns once the caller has its list of instances."""
        line = self._process.stdout.readline()
        assert line == "ready\n", f"{self._command} printed {line!r}: expected `ready`"

    def begin(self) -> None:
        """Starts the requests."""
        print(file=self._process.stdin, flush=True)

    def results(self) -> list[RequestResult]:
        """Waits for all requests. A response after the request's timeout counts as a failure."""
        results = []
        for line in self._process.stdout:
            seconds, body = line.split()
            has_failed = body == "failed" or float(seconds) > REQUEST_TIMEOUT_S
            results.append(RequestResult(float(seconds), None if has_failed else body))
        assert len(results) == self._count, f"{self._command} reported {len(results)} requests: expected {self._count}"
        return results


class CallerPrograms:
    """The command lines of all callers."""

    def __init__(self, sandbox: Sandbox, rust_caller: Path) -> None:
        python: list[str | Path] = [PYTHON, "-B", HERE / "caller.py"]
        self._home = sandbox.home
        self._commands: dict[str, list[str | Path]] = {
            "Python": python,
            "Rust": [rust_caller],
            "Node": ["node", HERE / "caller.mjs"],
            "Go": [_build_go_caller(sandbox)],
            "DNS": [*python, f"--host={SERVICE}.service.consul"],
            **{proxy: [*python, "--host=127.0.0.1"] for proxy in PROXIES},
        }

    def start(self, host: Any, row: Row, count: int, interval_ms: int, try_timeout_ms: int) -> RunningCaller:
        """Starts a caller. A proxy runs on the same host as its client."""
        name, connections = row
        command = ["env", f"TRY_TIMEOUT_MS={try_timeout_ms}", *self._commands[name]]
        if name in PROXIES:
            port = PROXY_PORTS[name, connections]
            PROXIES[name](host, Path(tempfile.mkdtemp(dir=self._home)), port)
            command = [*command, f"--port={port}"]
        return RunningCaller(host, [*command, SERVICE, connections], count, interval_ms)


def _build_go_caller(sandbox: Sandbox) -> Path:
    """Copies the example into a module, as a user would."""
    module = sandbox.home / "go-caller"
    (module / "shoal").mkdir(parents=True)
    (module / "go.mod").write_text("module example.com/cart\n\ngo 1.19\n")
    shutil.copy(EXAMPLES / "shoal.go", module / "shoal")
    shutil.copy(HERE / "caller.go", module)
    subprocess.run(["env", "CGO_ENABLED=0", "go", "build", "-o", "caller"], cwd=module, check=True)
    return module / "caller"
