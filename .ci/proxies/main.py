"""Runs the examples for HAProxy and nginx: `main.py PATH-OF-SHOAL NGINX...`.

`.ci/clients/proxies` runs this in namespaces of its own, with which all processes end.
"""

from __future__ import annotations

import http.client
import socket
import subprocess
import sys
import tempfile
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from socketserver import ThreadingTCPServer

from agents import PATIENCE_S, Agent, Failure, poll

INSTANCES = 300
PROXY_PORT, SERVER_PORT = 8080, 18080
# Long addresses, because nginx also keeps their text.
NETWORK = "fd00:1111:2222:3333"
ADDRESSES = {
    "four": [f"127.100.{100 + n // 100}.{100 + n % 100}" for n in range(INSTANCES)],
    "six": [f"{NETWORK}:4444:5555:6666:{0x1000 + n:x}" for n in range(INSTANCES)],
}


class Server(ThreadingTCPServer):
    """Stands for all instances."""

    address_family = socket.AF_INET6
    request_queue_size = 1024
    daemon_threads = True

    def handle_error(self, request: object, client_address: object) -> None:
        """HAProxy resets the connections of its checks."""


class Handler(BaseHTTPRequestHandler):
    """Answers with the address that was called. Like many services, it has nothing at `/`."""

    def do_GET(self) -> None:
        """Answers a request."""
        self.send_response_only(404 if self.path == "/" else 200)
        self.end_headers()
        self.wfile.write(self.connection.getsockname()[0].removeprefix("::ffff:").encode())


def run(*words: object) -> None:
    """Runs a command that must succeed."""
    ended = subprocess.run(list(map(str, words)), capture_output=True, text=True, check=False)
    if ended.returncode != 0:
        raise Failure(f"{' '.join(ended.args)}: {ended.stderr}")


def fetch(path: str) -> str:
    """The instance that the proxy chooses, or the status of its error. Empty if it does not listen."""
    connection = http.client.HTTPConnection("127.0.0.1", PROXY_PORT, timeout=PATIENCE_S)
    try:
        connection.request("GET", path)
        answer = connection.getresponse()
        return answer.read().decode() if answer.status == http.HTTPStatus.OK else str(answer.status)
    except ConnectionRefusedError:
        return ""
    finally:
        connection.close()


def expect(path: str, answers: list[str]) -> None:
    """Two rounds of requests must get exactly these answers."""
    difference = {fetch(path) for _ in range(2 * len(answers))} ^ set(answers)
    if difference:
        raise Failure(f"{path}: missing or unexpected answers: {sorted(difference)[:5]}")


@contextmanager
def running(*words: object) -> Iterator[None]:
    """Runs a proxy."""
    with subprocess.Popen(list(map(str, words)), stdout=subprocess.DEVNULL) as process:
        try:
            poll(f"{words[0]} listens", lambda: bool(fetch("/")))
            yield
        finally:
            process.terminate()


def test(work: Path, program: Path, versions_of_nginx: list[str]) -> None:
    """The proxies accept the files for each number of instances, and then reach all instances."""
    agent = Agent(work / "agent", "n1", "127.0.0.1", [])
    agent.start(program)
    agent.wait_ready()

    def register(name: str, address: str, path: str) -> None:
        instance = {"Name": name, "ID": address, "Address": address, "Port": SERVER_PORT, "Meta": {"path": path}}
        agent.put("/v1/agent/service/register", instance)

    register("all", "127.0.0.2", "/")
    register("zone", "127.0.0.3", "/four/zone")
    register("drained", "127.0.0.4", "/drained")
    agent.put("/v1/agent/service/maintenance/127.0.0.4?enable=true")
    kinds = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
    (work / "nginx.conf").write_text(f"""
        daemon off; user root; pid {work}/nginx.pid; events {{ }}
        http {{
            access_log off; {" ".join(f"{kind}_temp_path {work}/{kind};" for kind in kinds)}
            include {work}/nginx-upstreams.conf;
            server {{
                listen {PROXY_PORT};
                location ~ ^/(four|six) {{ proxy_pass http://$1; }}
                location / {{ return 404; }}
            }}
        }}""")
    files = [f"docs/examples/{name}.j2:{work}/{name}" for name in ("haproxy.cfg", "nginx-upstreams.conf")]
    haproxy = ["haproxy", "-f", f"{work}/haproxy.cfg"]
    nginxes = [[nginx, "-e", "stderr", "-c", f"{work}/nginx.conf"] for nginx in versions_of_nginx]
    for number in range(INSTANCES):
        for name, addresses in ADDRESSES.items():
            register(name, addresses[number], f"/{name}")
        run(program, "render", "--once", "--socket", agent.socket, *files)
        try:
            run(*haproxy, "-c")
            for nginx in nginxes:
                run(*nginx, "-t")
        except Failure as failure:
            raise Failure(f"with {number + 1} instances: {failure}") from None
    for proxy in [haproxy, *nginxes]:
        with running(*proxy):
            for name, addresses in ADDRESSES.items():
                expect(f"/{name}", addresses)
            if proxy is haproxy:
                expect("/other", ["127.0.0.2"])
                expect("/four/zone/1", ["127.0.0.3"])
                expect("/drained", ["503"])
    agent.end()


def main() -> None:
    """Starts the network and the server, and runs the test."""
    program, *versions_of_nginx = sys.argv[1:]
    run("ip", "link", "set", "lo", "up")
    run("ip", "route", "add", "local", f"{NETWORK}::/64", "dev", "lo")
    threading.Thread(target=Server(("::", SERVER_PORT), Handler).serve_forever, daemon=True).start()
    with tempfile.TemporaryDirectory() as work:
        try:
            test(Path(work), Path(program), versions_of_nginx)
        except Failure as failure:
            sys.exit(f"clients/proxies: {failure}")
    print(f"clients/proxies: HAProxy and nginx accept 1 to {INSTANCES} instances with IPv4 and IPv6, and reach all")


if __name__ == "__main__":
    main()
