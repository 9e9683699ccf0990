#!/usr/bin/env python3
"""HAProxy, nginx and JSON's parser read the files that `shoal render` makes of hostile registrations.

    .ci/registered_text.py target/release/shoal

Registrations are random, from the seed in SEED. They come from a server here that answers like an agent, since a
real one refuses most of them: what templates do has to hold alone. Each batch is one file; when a proxy refuses it,
its services are tried one by one, and the one to blame is shown.
"""

from __future__ import annotations

import http.server
import json
import os
import random
import re
import socketserver
import subprocess
import sys
import tempfile
import threading
import time
import unicodedata
import urllib.parse
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parent.parent
BATCHES = 12
SERVICES = 150
HOSTILE = [
    "\n", "\r", "\t", "\0", " ", "\\", '"', "'", "#", ";", "{", "}", "$", "${HOME}", "`", "%", "-", "--", "_", ".",
    ":", "/", "@", "*", "é", "\u2028", "\u0085", "\u200b", "\U0010ff0a", "\ufeff", "\x1b[2J", "\x7f", " } evil { ",
    "\n    server evil 6.6.6.6:1\n", ";\nserver 6.6.6.6:1;", "include /etc/passwd;", "-f", "A" * 600, "web", "10.0.0.1",
]  # fmt: skip
ADDRESSES = ["10.0.0.7", "::1", "2001:db8::7", "0.0.0.0", "nowhere.invalid", "a.b", "127.1", "1", "unix@/x", "fd@3", ""]

# Templates see this in place of the few characters that mark registered text.
MARKS = re.compile("[\U0010ff00-\U0010ff7f]")

JSON_TEMPLATE = """[{% for s in services() %}{% for i in service(s.name) %}
{"labels": {"id": "{{ i.id }}", "path": {{ i.meta.path|tojson }}}, "targets": ["{{ i.endpoint }}"]},
{% endfor %}{% endfor %} null]
"""


@dataclass
class Table:
    """The services that the server has, with their usable instances."""

    services: dict[str, list[dict[str, Any]]] = field(default_factory=dict)


class Server(socketserver.ThreadingMixIn, socketserver.UnixStreamServer):
    """Answers the questions of templates."""

    daemon_threads = True
    table: Table


class Handler(http.server.BaseHTTPRequestHandler):
    """One connection."""

    protocol_version = "HTTP/1.1"
    server: Server

    def log_message(self, format: str, *args: object) -> None:
        """Says nothing."""

    def do_GET(self) -> None:
        """Answers from the table."""
        path = urllib.parse.unquote(self.path.partition("?")[0])
        answer: object = {"node": "n1", "cluster": "c", "members": {}, "counters": {}}
        if path == "/v1/catalog/services":
            answer = {name: [] for name in self.server.table.services}
        elif path == "/v1/catalog/datacenters":
            answer = ["c"]
        elif path.startswith("/v1/health/service/"):
            name = path.removeprefix("/v1/health/service/")
            services = self.server.table.services.items()
            found = [rows for known, rows in services if MARKS.sub("\ufffd", known).lower() == name]
            answer = (found[0] or [failing_instance(name)]) if found else []
        body = json.dumps(answer).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


def text(chance: random.Random) -> str:
    """Some text, most of it hostile."""
    kind = chance.random()
    if kind < 0.2:
        return chance.choice(["/a", "web-1", "a b", "a_b", "a--20b"])
    if kind < 0.8:
        return "".join(chance.choice([*HOSTILE, "a", "b"]) for _ in range(chance.randrange(1, 6)))
    points = (chance.choice([chance.randrange(1, 0x250), chance.randrange(1, 0x110000)]) for _ in range(8))
    return "".join(chr(point) for point in points if not 0xD800 <= point < 0xE000)


def instance(chance: random.Random, service: str) -> dict[str, Any]:
    """An instance with any fields."""
    address = chance.choice(ADDRESSES) if chance.random() < 0.6 else text(chance)
    path = text(chance) if chance.random() < 0.3 else "/" + text(chance)
    weights = {"Passing": chance.choice([1, 10, 65535]), "Warning": chance.choice([0, 1])}
    return {
        "Node": {"Node": chance.choice(["n1", "n2", text(chance)]), "Address": "10.0.0.2", "Meta": {}},
        "Service": {
            "ID": text(chance) + str(chance.randrange(10**9)),
            "Service": service,
            "Address": address,
            "Port": chance.choice([0, 1, 80, 65535]),
            "Tags": [text(chance)],
            "Meta": {"path": path, text(chance): text(chance)},
            "Weights": weights,
        },
        "Checks": [{"CheckID": "c", "Status": chance.choice(["passing", "warning"])}],
        "Verdict": "usable",
    }


def failing_instance(service: str) -> dict[str, Any]:
    """An agent lists no service without an instance. Templates would read such a name as `TAG.NAME@CLUSTER`."""
    failure = {"Checks": [{"CheckID": "c", "Status": "critical"}], "Verdict": "excluded"}
    return instance(random.Random(0), service) | failure


def services(chance: random.Random) -> dict[str, list[dict[str, Any]]]:
    """Services with any names; two that differ in case alone are one to an agent."""
    named: dict[str, str] = {}
    for _ in range(SERVICES):
        # Letters newer than Python's Unicode tables have a lower case that only Shoal knows.
        name = "".join(letter for letter in text(chance) if unicodedata.category(letter) != "Cn")
        if name:
            named.setdefault(MARKS.sub("\ufffd", name).lower(), name)
    return {name: [instance(chance, name) for _ in range(chance.randrange(4))] for name in named.values()}


class World:
    """A directory with the program, the server and the proxies' files."""

    def __init__(self, shoal: str, directory: Path) -> None:
        """Starts the server."""
        self.shoal, self.directory, self.table = shoal, directory, Table()
        self.socket = directory / "agent.sock"
        server = Server(str(self.socket), Handler)
        server.table = self.table
        threading.Thread(target=server.serve_forever, daemon=True).start()
        (directory / "targets.json.j2").write_text(JSON_TEMPLATE)

    def render(self, template: Path, rows: dict[str, list[dict[str, Any]]]) -> str:
        """What comes of a template."""
        self.table.services = rows
        command = [self.shoal, "render", str(template), "-", "--once", "--socket", str(self.socket)]
        ended = subprocess.run(command, capture_output=True, check=False)
        if ended.returncode != 0:
            raise SystemExit(f"{template.name}: {ended.stderr.decode(errors='replace')}")
        return ended.stdout.decode()

    def haproxy(self, content: str) -> str:
        """What HAProxy has against a file."""
        path = self.directory / "haproxy.cfg"
        path.write_text(content, newline="")
        ended = subprocess.run(["haproxy", "-c", "-q", "-f", path], capture_output=True, check=False)
        return "" if ended.returncode == 0 else ended.stderr.decode(errors="replace")

    def nginx(self, content: str) -> str:
        """What nginx has against a file."""
        path, whole = self.directory / "upstreams.conf", self.directory / "nginx.conf"
        path.write_text(content, newline="")
        whole.write_text(f"pid {self.directory}/pid;\nerror_log stderr;\nevents {{ }}\nhttp {{ include {path}; }}\n")
        ended = subprocess.run(["nginx", "-t", "-q", "-c", whole], capture_output=True, check=False)
        return "" if ended.returncode == 0 else ended.stderr.decode(errors="replace")

    def json(self, content: str) -> str:
        """What the parser of JSON has against a file, and whether it holds what was registered."""
        try:
            read = json.loads(content)
        except ValueError as error:
            return str(error)
        ids = sorted(row["Service"]["ID"] for rows in self.table.services.values() for row in rows)
        held = sorted(target["labels"]["id"] for target in read if target)
        return "" if held == sorted(MARKS.sub("\ufffd", text) for text in ids) else "other ids than were registered"


def main() -> None:
    """Tries some batches with each example."""
    shoal = str(Path(sys.argv[1]).resolve())
    seed = int(os.environ.get("SEED", str(time.time_ns() % 2**32)))
    chance, began, count = random.Random(seed), time.monotonic(), 0
    with tempfile.TemporaryDirectory() as directory:
        world = World(shoal, Path(directory))
        examples = ROOT / "docs" / "examples"
        nginx = (examples / "nginx-upstreams.conf.j2").read_text()
        every_name = 'services()|map(attribute="name")|unique|list'
        (world.directory / "nginx-upstreams.conf.j2").write_text(nginx.replace('["web"]', every_name))
        files = [
            (examples / "haproxy.cfg.j2", world.haproxy),
            (world.directory / "nginx-upstreams.conf.j2", world.nginx),
            (world.directory / "targets.json.j2", world.json),
        ]
        for _ in range(BATCHES):
            rows = services(chance)
            count += sum(len(instances) for instances in rows.values())
            for template, refuses in files:
                problem = refuses(world.render(template, rows))
                if not problem:
                    continue
                for name, instances in rows.items():
                    content = world.render(template, {name: instances})
                    if alone := refuses(content):
                        raise SystemExit(f"SEED={seed} {template.name}: {alone}\nof {instances!r}\n{content}")
                raise SystemExit(f"SEED={seed} {template.name}, of several services together: {problem}")
    seconds = time.monotonic() - began
    print(f"proxies read the files of {count} hostile registrations in {seconds:.0f} s (SEED={seed})")


if __name__ == "__main__":
    main()
