"""Envoy as a proxy whose clusters get their endpoints from the agent, under the load of wrk."""

from __future__ import annotations

import json
import re
import shutil
import signal
import subprocess
import urllib.request
from pathlib import Path
from typing import Any

from agents import PATIENCE_S, Failure, poll
from services import Cluster, example, free_ports, listens

FILTERS = "type.googleapis.com/envoy.extensions.filters"
AGENT = {"envoy_grpc": {"cluster_name": "shoal"}}
HTTP2 = {
    "envoy.extensions.upstreams.http.v3.HttpProtocolOptions": {
        "@type": "type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions",
        "explicit_http_config": {"http2_protocol_options": {}},
    }
}


def address(port: int) -> dict[str, Any]:
    """A port of loopback."""
    return {"socket_address": {"address": "127.0.0.1", "port_value": port}}


def listener(port: int, routes: list[dict[str, Any]]) -> dict[str, Any]:
    """An HTTP proxy with these routes."""
    manager = {
        "@type": f"{FILTERS}.network.http_connection_manager.v3.HttpConnectionManager",
        "stat_prefix": "site",
        "route_config": {"virtual_hosts": [{"name": "site", "domains": ["*"], "routes": routes}]},
        "http_filters": [
            {
                "name": "envoy.filters.http.router",
                "typed_config": {"@type": f"{FILTERS}.http.router.v3.Router"},
            }
        ],
    }
    return {
        "address": address(port),
        "filter_chains": [
            {"filters": [{"name": "envoy.filters.network.http_connection_manager", "typed_config": manager}]}
        ],
    }


def responders(url: str) -> set[str]:
    """The names of the servers that answer a few requests, and the errors."""
    names = set()
    for _ in range(24):
        try:
            with urllib.request.urlopen(url, timeout=PATIENCE_S) as answer:
                names.add(answer.read().decode())
        except OSError as error:
            names.add(str(error))
    return names


def configuration(socket: Path, port: int, admin: int) -> dict[str, Any]:
    """`/` goes to a cluster with a stream of its own, and `/ads` to one on the aggregated, incremental stream."""
    of_its_own: dict[str, Any] = {
        "api_config_source": {"api_type": "GRPC", "transport_api_version": "V3", "grpc_services": [AGENT]}
    }
    sources: dict[str, dict[str, Any]] = {"own": of_its_own, "aggregated": {"ads": {}}}
    clusters = [
        {
            "name": name,
            "type": "EDS",
            "eds_cluster_config": {"service_name": "site", "eds_config": {"resource_api_version": "V3", **source}},
        }
        for name, source in sources.items()
    ]
    agent = {
        "name": "shoal",
        "typed_extension_protocol_options": HTTP2,
        "load_assignment": {
            "cluster_name": "shoal",
            "endpoints": [{"lb_endpoints": [{"endpoint": {"address": {"pipe": {"path": str(socket)}}}}]}],
        },
    }
    routes: list[dict[str, Any]] = [
        {"match": {"prefix": "/ads"}, "route": {"cluster": "aggregated"}},
        {"match": {"prefix": "/"}, "route": {"cluster": "own"}},
    ]
    return {
        "node": {"id": "test", "cluster": "test"},
        "admin": {"address": address(admin)},
        "dynamic_resources": {
            "ads_config": {"api_type": "DELTA_GRPC", "transport_api_version": "V3", "grpc_services": [AGENT]}
        },
        "static_resources": {"listeners": [listener(port, routes)], "clusters": [*clusters, agent]},
    }


class Load:
    """wrk, for a number of seconds."""

    def __init__(self, url: str, seconds: int) -> None:
        command = ["wrk", "-t1", "-c8", f"-d{seconds}s", url]
        self._process = subprocess.Popen(command, stdout=subprocess.PIPE, text=True)

    def result(self) -> tuple[int, int]:
        """The numbers of requests and of errors."""
        said, _ = self._process.communicate(timeout=PATIENCE_S)
        requests = re.search(r"(\d+) requests in", said)
        errors = re.findall(r"Non-2xx or 3xx responses: (\d+)|(?:connect|read|write|timeout) (\d+)", said)
        if requests is None:
            raise Failure(f"wrk said {said!r}")
        return int(requests[1]), sum(int(first or second) for first, second in errors)


class Envoy:
    """A running Envoy."""

    def __init__(self, work: Path, socket: Path) -> None:
        port, admin = free_ports(2)
        self.url = f"http://127.0.0.1:{port}"
        file = work / "envoy.json"
        file.write_text(json.dumps(configuration(socket, port, admin)))
        program = shutil.which("envoy") or "envoy"
        with (work / "envoy.log").open("w") as log:
            command = [program, "-c", str(file), "--concurrency", "1", "--use-dynamic-base-id"]
            self._process = subprocess.Popen(command, stdout=log, stderr=log)

    def expect(self, servers: set[str]) -> None:
        """Waits until both clusters have exactly these servers."""
        for url in (self.url + "/", self.url + "/ads"):
            poll(f"Envoy sends {url} to {sorted(servers)}", lambda url=url: responders(url) == servers)  # type: ignore[misc]

    def end(self) -> None:
        """Ends it."""
        self._process.send_signal(signal.SIGKILL)
        self._process.wait(PATIENCE_S)


def test(cluster: Cluster, work: Path) -> str:
    """Servers are added, drained and killed under load."""
    for name in ("p", "q", "r"):
        cluster.start("http", "site", name)
    envoy = Envoy(work, cluster.near.socket)
    try:
        envoy.expect({"p", "q", "r"})
        loads = [Load(envoy.url + path, 8) for path in ("/", "/ads")]
        cluster.start("http", "site", "s")
        envoy.expect({"p", "q", "r", "s"})
        cluster.drain("p")
        cluster.drain("q")
        envoy.expect({"r", "s"})
        for name in ("p", "q"):
            cluster.servers.pop(name).end()
            cluster.deregister(name)
        results = [load.result() for load in loads]
        if any(errors for _, errors in results):
            raise Failure(f"requests failed while servers were added and drained: {results}")
        cluster.servers.pop("r").end(signal.SIGKILL)
        poll("the agent knows that r is gone", lambda: cluster.usable("site") == {"s"})
        envoy.expect({"s"})
        after = Load(envoy.url, 2).result()
        if after[1]:
            raise Failure(f"requests failed after the failure of a server was known: {after}")
        cluster.drain("s")
        envoy.expect({"HTTP Error 503: Service Unavailable"})
    finally:
        envoy.end()
    number = sum(requests for requests, _ in results) + after[0]
    return f"Envoy: no error in {number} requests while servers were added, drained and, once known, killed"


def test_example(cluster: Cluster, work: Path) -> str:
    """With the example of the documentation, Envoy avoids dead servers that the agent still returns."""
    # Without checks, the agent never learns that a server has died.
    for name, priority in (("first", 0), ("second", 0), ("standby", 1)):
        cluster.start("http", "web", name, Check=None, Priority=priority)
    (port,) = free_ports(1)
    url = f"http://127.0.0.1:{port}/"
    file = work / "example.yaml"
    file.write_text(example("static_resources").replace("/run/shoal/agent.sock", str(cluster.near.socket)))
    routes = [{"match": {"prefix": "/"}, "route": {"cluster": "web"}}]
    more = json.dumps({"static_resources": {"listeners": [listener(port, routes)]}})
    command = ["envoy", "-c", str(file), "--config-yaml", more, "--log-level", "error", "--disable-hot-restart"]
    with subprocess.Popen(command) as envoy:
        try:
            poll("Envoy uses both primaries", lambda: listens(port) and responders(url) == {"first", "second"})
            for dies, remains in (("first", "second"), ("second", "standby")):
                cluster.servers.pop(dies).end(signal.SIGKILL)
                # These requests make Envoy eject the server.
                responders(url)
                if (found := responders(url)) != {remains}:
                    raise Failure(f"after {dies} died, expected only {remains} to respond: {found}")
        finally:
            envoy.kill()
    return "Envoy: the example of docs/xds.md avoids dead servers, and uses the standby only when no primary is left"
