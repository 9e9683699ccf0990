"""gunicorn and nginx as stand-ins for the page's `web-server`.

Both respond to `/SECONDS` with a response that takes about that long, and log each request to `access-PORT.log`.
"""

import re
from dataclasses import dataclass
from pathlib import Path

HOME = "/srv/web"
DRAIN_S = 2
# A slow request outlasts the drain, so it is in flight when the server is told to stop.
SLOW_S = 4
# These outlast supervisord's default stop timeout. A hung request outlasts its test too.
LONG_S = 15
HUNG_S = 300
BYTES_PER_S = 1000

APPLICATION = f"""
import time

def application(environment, start_response):
    seconds = int(environment["PATH_INFO"][1:])
    body = b"x" * {BYTES_PER_S} * seconds + b"x"
    start_response("200 OK", [("Content-Length", str(len(body)))])
    yield body[:1]
    time.sleep(seconds)
    yield body[1:]
"""
# Each slow request occupies one of the workers.
GUNICORN_SCRIPT = f"""#!/bin/sh
exec gunicorn --chdir {HOME} --bind 127.0.0.1:$2 --workers 7 --pid {HOME}/$2.pid \\
    --access-logfile {HOME}/access-$2.log application
"""
NGINX_SCRIPT = f"""#!/bin/sh
cat >{HOME}/$2.conf <<END
daemon ${{DAEMON:-off}};
pid {HOME}/$2.pid;
error_log stderr;
worker_processes 2;
events {{}}
http {{
    client_body_temp_path {HOME}/tmp;
    proxy_temp_path {HOME}/tmp;
    fastcgi_temp_path {HOME}/tmp;
    uwsgi_temp_path {HOME}/tmp;
    scgi_temp_path {HOME}/tmp;
    access_log {HOME}/access-$2.log;
    server {{ listen 127.0.0.1:$2; root {HOME}; limit_rate {BYTES_PER_S}; }}
}}
END
exec /usr/sbin/nginx -e stderr -c {HOME}/$2.conf
"""


def body(seconds: int) -> bytes:
    """The response to `/SECONDS`."""
    return b"x" * (BYTES_PER_S * seconds + 1)


@dataclass(frozen=True)
class WebServer:
    """A script that takes `--port PORT` and execs the server, and the flags that the server needs from `shoal run`."""

    name: str
    script: str
    flags: str

    @property
    def program(self) -> str:
        """The script's path."""
        return f"{HOME}/{self.name}"

    def install(self, root: Path) -> None:
        """Writes the server's files below a machine's root directory. Any user may run the server."""
        home = root / HOME.lstrip("/")
        home.mkdir(parents=True, exist_ok=True)
        home.chmod(0o777)
        (home / self.name).write_text(self.script)
        (home / self.name).chmod(0o755)
        (home / "application.py").write_text(APPLICATION)
        for seconds in (0, SLOW_S, LONG_S, HUNG_S):
            (home / str(seconds)).write_bytes(body(seconds))

    def substitute(self, recipe: str, drain_s: int = DRAIN_S) -> str:
        """One of the page's recipes with this server and a fixed drain time."""
        recipe, count = re.subn(r"( --drain 3s)? -- \S*web-server", f" --drain {drain_s}s -- SERVER", recipe)
        assert count == 1, f"expected one `shoal run` command in {recipe}"
        return recipe.replace(" -- SERVER", f"{self.flags} -- {self.program}")


GUNICORN = WebServer("gunicorn", GUNICORN_SCRIPT, "")
NGINX = WebServer("nginx", NGINX_SCRIPT, " --stop-signal QUIT")
