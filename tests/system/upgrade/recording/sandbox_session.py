"""Records what `shoal sandbox` prints at its start, and how its control API responds to each kind of request."""

from __future__ import annotations

import json
import subprocess
from http.client import HTTPConnection
from pathlib import Path
from urllib.parse import urlsplit

HOSTS = "web,main,spare"
# Runs on the host `main`.
APPLICATION = ["run", "db", "--", "sleep", "600"]
REQUESTS: list[tuple[str, str, object]] = [
    ("POST", "hosts/web/wait", {"service": "db"}),
    ("POST", "hosts/web/wait", {"service": "db", "on": ["main"], "timeout_s": 15}),
    ("POST", "hosts/web/wait", {"service": "db", "on": ["spare"], "timeout_s": 0.1}),
    ("GET", "report", None),
    ("POST", "report", None),
    ("POST", "partition", {"groups": [["web", "main"]]}),
    ("POST", "partition", {"groups": [["web"], ["web"]]}),
    ("POST", "heal", None),
    *[
        ("POST", f"hosts/spare/{fault}", None)
        for fault in ("freeze", "freeze", "resume", "kill-agent", "start-agent", "restart-agent", "power-off")
    ],
    ("POST", "hosts/spare/freeze", None),
    ("POST", "hosts/spare/power-on", None),
    ("POST", "hosts/nobody/freeze", None),
    ("GET", "heal", None),
]


def record_session(program: Path) -> dict[str, object]:
    """Returns the description, and each request with its status. Only a successful wait has a body for programs."""
    command = [str(program), "sandbox", "--hosts", HOSTS, "--log-level", "warn"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as sandbox:
        assert sandbox.stdout
        description = json.loads(sandbox.stdout.readline())
        control, main = urlsplit(description["control"]), description["hosts"][1]
        application = subprocess.Popen([*main["exec"], program, *APPLICATION])
        requests = []
        for method, path, body in REQUESTS:
            connection = HTTPConnection(control.netloc)
            connection.request(method, f"{control.path}/{path}", None if body is None else json.dumps(body))
            response = connection.getresponse()
            request = {"method": method, "path": path, "body": body, "status": response.status}
            if path.endswith("/wait") and response.status == 200:
                request["response"] = response.read().decode().replace(main["ip"], "MAIN_IP")
            requests.append(request)
            connection.close()
    application.wait()
    for host in description["hosts"]:
        host["exec"][0] = program.name
    return {"hosts": HOSTS, "application": APPLICATION, "description": description, "requests": requests}
