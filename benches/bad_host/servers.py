"""The service's instances, and the proxies as docs/integrations/rendering.md sets them up."""

import shlex
import subprocess
import tempfile
from pathlib import Path
from typing import Any

from system.harness import ROOT, Page, poll
from system.isolation.users import run_on

EXAMPLES = ROOT / "docs/examples"
# The name that both templates serve by default.
SERVICE = "web"
DRAIN = "2s"


def start_instance(host: Any, *flags: str, drop_log: Path | None = None) -> subprocess.Popen[bytes]:
    """Starts and registers a server that responds with its host's name. SIGTERM drains and stops it.

    With `drop_log`, the server logs each request there, and closes the connection without a response.
    """
    action = f"access_log {drop_log}; return 444" if drop_log else f"return 200 {host.name}"
    nginx = _configure_nginx(Path(tempfile.mkdtemp()), f"server {{ listen 80; {action}; }}")
    holder = ["shoal", "run", SERVICE, "--port=80", f"--drain={DRAIN}", "--stop-signal=QUIT", *flags]
    process: subprocess.Popen[bytes] = host.run(*holder, "--", *nginx)
    return process


def start_haproxy(host: Any, directory: Path, port: int) -> None:
    """Starts HAProxy with the complete example, and a renderer that reloads it."""
    config, master = directory / "haproxy.cfg", directory / "master.sock"
    render: list[str | Path] = ["env", f"HTTP_PORT={port}", "shoal", "render", EXAMPLES / "haproxy.cfg.j2", config]
    run_on(host, *render, "--once")
    # The example logs each request to standard output.
    host.run("haproxy", "-W", "-S", master, "-f", config, stdout=subprocess.DEVNULL)
    poll("HAProxy starts", master.exists)
    host.run(*render, "--exec", shlex.join([str(EXAMPLES / "reload-haproxy"), str(master)]))
    _wait_for_port(host, port)


def start_nginx(host: Any, directory: Path, port: int) -> None:
    """Starts nginx with the example's upstreams and the guide's `location`, and a renderer that reloads it."""
    upstreams = directory / "upstreams.conf"
    blocks = Page.read("docs/integrations/rendering.md").blocks("nginx")
    (location,) = (block for block in blocks if block.startswith("location / {"))
    nginx = _configure_nginx(directory, f"include {upstreams}; server {{ listen {port};\n{location}\n}}")
    render: list[str | Path] = ["shoal", "render", EXAMPLES / "nginx-upstreams.conf.j2", upstreams]
    run_on(host, *render, "--once")
    host.run(*nginx)
    poll("nginx starts", (directory / "nginx.pid").exists)
    host.run(*render, "--exec", shlex.join([*nginx, "-s", "reload"]))
    _wait_for_port(host, port)


def _configure_nginx(directory: Path, http: str) -> list[str]:
    """Writes a configuration with these lines in its `http` block, and returns the command that uses it."""
    temporary = " ".join(f"{kind}_temp_path tmp;" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
    config = f"daemon off; user root; pid nginx.pid; events {{ }}\nhttp {{ access_log off; {temporary}\n{http}\n}}\n"
    (directory / "nginx.conf").write_text(config)
    return ["nginx", "-p", str(directory), "-e", "stderr", "-c", "nginx.conf"]


def _wait_for_port(host: Any, port: int) -> None:
    run_on(host, "socat", "-u", "/dev/null", f"TCP:127.0.0.1:{port},retry=100,interval=0.1")
