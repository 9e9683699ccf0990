"""One host of the group: its network, its agent and its server of `web`."""

from __future__ import annotations

import ctypes
import os
import signal
import socket
import subprocess
import threading
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path

from agents import PATIENCE_S, Agent, Failure, UnixConnection, poll
from hosts import CLONE_NEWNET, run

WEB_PORT = 8080
LIBC = ctypes.CDLL(None)


class Machine(Agent):
    """A host with a veth pair to the router, which is this process's network namespace.

    The order of calls is `start`, `wait_for_socket`, `serve`, `wait_until_joined`, and then `shut_down` or `vanish`.
    Times are in seconds since 1970, as in the script's log.
    """

    def __init__(self, work: Path, number: int, config: Path) -> None:
        name, subnet = f"i-{number:03}", f"10.{number // 256}.{number % 256}"
        super().__init__(work / name, name, f"{subnet}.2", ["--config", str(config)])
        self.started_at = self.joined_at = 0.0
        self.vanished_at: float | None = None
        self.is_terminated = False
        run(f"ip netns add {name}")
        run(f"ip link add to-{name} up type veth peer name eth0 netns {name}")
        run(f"ip addr add {subnet}.1/24 dev to-{name}")
        batch = f"link set lo up\nlink set eth0 up\naddr add {self.address}/24 dev eth0\n"
        batch += f"route add default via {subnet}.1\n"
        subprocess.run(["ip", "-n", name, "-batch", "-"], input=batch, text=True, check=True)

    @contextmanager
    def inside(self) -> Iterator[None]:
        """Sockets that this thread opens meanwhile belong to the host."""
        with Path("/proc/thread-self/ns/net").open() as router, Path("/run/netns", self.name).open() as own:
            if LIBC.setns(own.fileno(), CLONE_NEWNET) != 0:
                raise Failure(f"cannot enter the network namespace of {self.name}")
            try:
                yield
            finally:
                LIBC.setns(router.fileno(), CLONE_NEWNET)

    def start(self, program: Path) -> None:
        """Starts the agent. It takes its name from the hostname, so all hosts can share one configuration."""
        namespaces = ["ip", "netns", "exec", self.name, "unshare", "--uts"]
        hostname = ["sh", "-ec", 'hostname "$0"; exec "$@"', self.name]
        agent = [str(program), "agent", "--socket", str(self.socket), "--data-dir", str(self.data), *self._flags]
        self.started_at = time.time()
        with self.log.open("ab") as log:
            self._process = subprocess.Popen(
                [*namespaces, *hostname, *agent],
                env={"PATH": os.environ["PATH"]},
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
            )

    def wait_for_socket(self) -> None:
        """Waits until the socket accepts. Unlike `wait_ready` it sends no request, so a lookup can be the first."""

        def accepts() -> bool:
            if self._process is None or self._process.poll() is not None:
                raise Failure(f"the agent of {self.name} has exited\n{self.last_words()}")
            with suppress(OSError), closing(UnixConnection(self.socket, PATIENCE_S)) as connection:
                connection.connect()
                return True
            return False

        poll(f"the socket of {self.name} accepts connections", accepts)

    def serve(self) -> None:
        """Starts and registers a server that responds to each connection with the host's name."""
        with self.inside():
            self._listener = socket.create_server((self.address, WEB_PORT))
        threading.Thread(target=self._accept, daemon=True).start()
        check = {"TCP": f"{self.address}:{WEB_PORT}", "Interval": "10s", "Status": "passing"}
        self.put("/v1/agent/service/register", {"Name": "web", "Port": WEB_PORT, "Check": check})

    def _accept(self) -> None:
        with self._listener:
            while not self.is_terminated:
                with suppress(OSError), self._listener.accept()[0] as connection:
                    connection.sendall(self.name.encode())

    def wait_until_joined(self) -> None:
        """Waits until the agent knows another live member, and sets `joined_at` to when it learned of the first."""

        def learned_at() -> list[float]:
            others = (it for it in self.get("/v1/shoal/members") if it["name"] != self.name)
            return [it["since_unix_ms"] / 1000 for it in others if it["status"] == "alive"]

        poll(f"{self.name} joins", lambda: bool(learned_at()))
        self.joined_at = min(learned_at())

    def alive_members(self) -> set[str]:
        """The names of the members that the agent lists as alive."""
        return {it["name"] for it in self.get("/v1/shoal/members") if it["status"] == "alive"}

    def look_up(self) -> list[tuple[str, int]]:
        """The addresses and ports that the agent returns for `web`."""
        entries = self.get("/v1/health/service/web?passing")
        return [(it["Service"]["Address"] or it["Node"]["Address"], it["Service"]["Port"]) for it in entries]

    def shut_down(self) -> None:
        """Stops the server, sends SIGTERM to the agent, and takes the link down once the agent has exited."""
        self.is_terminated = True
        self._stop_server()
        process = self._process
        assert process is not None, "only a started host is shut down"
        self.end(signal.SIGTERM)
        if process.returncode != 0:
            raise Failure(f"the agent of {self.name} exited with status {process.returncode}\n{self.last_words()}")
        run(f"ip link set to-{self.name} down")

    def vanish(self) -> None:
        """Takes the link down first, so that the host's kernel cannot tell anyone that its ports have closed."""
        self.vanished_at = time.time()
        self.is_terminated = True
        run(f"ip link set to-{self.name} down")
        self.end(signal.SIGKILL)
        self._stop_server()

    def _stop_server(self) -> None:
        # This interrupts `accept`, unless a last connection has already made the thread close the listener.
        with suppress(OSError):
            self._listener.shutdown(socket.SHUT_RDWR)
