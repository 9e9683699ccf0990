"""Measures how long the start of a container takes to reach the last of many agents.

A start begins with the time that Docker gives its event, and ends when the event stream of the last agent has the
instance. One thread reads all streams, and notes the time before it looks at the data.

For comparison, each start is followed by a registration at the agent itself. The difference is the share of Docker and
`shoal containers`. As root, for 50 agents and 100 starts:

    PYTHONPATH=tests python3 -m system.containers.latency target/release/shoal 50 100
"""

from __future__ import annotations

import argparse
import json
import os
import selectors
import socket
import statistics
import time
from collections.abc import Callable
from pathlib import Path

from system.harness import PATIENCE_S, Sandbox, UnixConnection

from .cluster import Cluster
from .engines import DOCKER_SOCKET, Docker

NAME = "web"
# Docker and the agents come to rest before the next change.
REST_S = 1.0


class Streams:
    """Streams of lines. The first one is Docker's, the others are those of the agents."""

    def __init__(self, cluster: Cluster) -> None:
        self._selector = selectors.DefaultSelector()
        self._rests: list[bytes] = []
        self._open(DOCKER_SOCKET, "/events")
        for agent in cluster.agents:
            self._open(agent.socket, "/v1/shoal/watch?service=web")

    def _open(self, path: Path, request: str) -> None:
        stream = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        stream.connect(str(path))
        # HTTP/1.0 has no chunks, so the answer consists of lines.
        stream.sendall(f"GET {request} HTTP/1.0\r\nHost: localhost\r\n\r\n".encode())
        self._selector.register(stream, selectors.EVENT_READ, len(self._rests))
        self._rests.append(b"")

    def wait(self, is_wanted: Callable[[bytes], bool], count: int) -> dict[int, tuple[int, bytes]]:
        """Returns the first wanted line of `count` streams, by stream, and when it arrived, in nanoseconds."""
        found: dict[int, tuple[int, bytes]] = {}
        deadline = time.monotonic() + PATIENCE_S
        while len(found) < count:
            ready = self._selector.select(1)
            assert time.monotonic() < deadline, f"{count - len(found)} of {count} streams do not show the change"
            for key, _ in ready:
                data = os.read(key.fd, 1 << 16)
                now = time.time_ns()
                assert data, f"the stream {key.data} has ended"
                *lines, self._rests[key.data] = (self._rests[key.data] + data).split(b"\n")
                for line in filter(is_wanted, lines):
                    found.setdefault(key.data, (now, line))
        return found


def change(kind: str, instance: str, action: str = "") -> Callable[[bytes], bool]:
    """Returns whether a line is this change of an instance, or this event of Docker."""
    words = f'"instance-{kind}"'.encode(), f'"ID":"{instance}"'.encode()
    event = f'"Action":"{action}"'.encode()
    return lambda line: event in line or all(word in line for word in words)


def post(action: str) -> UnixConnection:
    """Asks Docker to change the container. The answer comes after the event."""
    connection = UnixConnection(DOCKER_SOCKET, PATIENCE_S)
    connection.request("POST", f"/containers/{NAME}/{action}")
    return connection


def measure(docker: Docker, cluster: Cluster, starts: int) -> str:
    """Starts a container again and again."""
    docker.serve(NAME, "--publish", "80")
    streams = Streams(cluster)
    first, count = cluster.agents[0], len(cluster.agents)
    steps: dict[str, list[float]] = {}

    def note(step: str, began: int, at: int) -> None:
        steps.setdefault(step, []).append((at - began) / 1e6)

    for _ in range(starts):
        time.sleep(REST_S)
        end = post("kill")
        streams.wait(change("removed", f"{NAME}:80", "die"), 1 + count)
        end.close()
        time.sleep(REST_S)
        start = post("start")
        found = streams.wait(change("added", f"{NAME}:80", "start"), 1 + count)
        start.close()
        event, line = found.pop(0)
        began = json.loads(line)["timeNano"]
        note("start: its event arrives", began, event)
        note("start: the own agent has it", began, found[1][0])
        note("start: the last agent has it", began, max(at for at, _ in found.values()))

        time.sleep(REST_S)
        began = time.time_ns()
        first.put("/v1/agent/service/register", {"Name": "web", "ID": "by-hand"})
        found = streams.wait(change("added", "by-hand", "none"), count)
        note("registration: the own agent has it", began, found[1][0])
        note("registration: the last agent has it", began, max(at for at, _ in found.values()))
        first.put("/v1/agent/service/deregister/by-hand")
        streams.wait(change("removed", "by-hand", "none"), count)

    docker("rm", "--force", NAME)
    load = " ".join(f"{load:.1f}" for load in os.getloadavg())
    rows = [f"{starts} starts, {count} agents, {os.cpu_count()} processors, load {load}"]
    rows.append(f"{'ms':<36} median    p99    min    max")
    for step, times in steps.items():
        p99 = statistics.quantiles(times, n=100, method="inclusive")[-1]
        rows.append(f"{step:<36} {statistics.median(times):6.1f} {p99:6.1f} {min(times):6.1f} {max(times):6.1f}")
    return "\n".join(rows)


def main() -> None:
    """Prints the measurements."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("shoal", type=Path)
    parser.add_argument("agents", type=int)
    parser.add_argument("starts", type=int)
    options = parser.parse_args()
    with Sandbox(options.shoal) as sandbox:
        docker = Docker(sandbox)
        cluster = Cluster(sandbox, options.agents)
        cluster.start_registrar()
        print(measure(docker, cluster, options.starts))


if __name__ == "__main__":
    main()
