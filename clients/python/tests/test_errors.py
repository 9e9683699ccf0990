"""What goes wrong, and what the exceptions say about it."""

from __future__ import annotations

import os
import socket
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Callable

import pytest
from conftest import RealAgent, StartAgent, until

import shoal
from shoal.address import AgentAddress


def test_missing_agent_is_explained(tmp_path: Path) -> None:
    client = shoal.Client(tmp_path / "agent.sock")
    calls: list[Callable[[str], object]] = [client.resolve, client.register, lambda name: next(client.watch(name))]
    for call in calls:
        with pytest.raises(shoal.NoAgentError, match=r"agent\.sock .* start one on this host with `shoal agent`"):
            call("web")


def test_agent_that_does_not_answer_is_a_timeout(tmp_path: Path) -> None:
    path = str(tmp_path / "s")
    with socket.socket(socket.AF_UNIX) as silent:
        silent.bind(path)
        silent.listen()
        with pytest.raises(shoal.AgentTimeoutError, match="/s does not answer: timed out"):
            shoal.Client(path, timeout=0.1).resolve("web")


@pytest.mark.parametrize(
    ("answer", "error"),
    [
        (b"", shoal.NoAgentError),
        (b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\n[", shoal.NoAgentError),
        (b"220 mail.example ESMTP\r\n", shoal.Error),
        (b"HTTP/1.1 200 OK\r\n\r\n<html>", shoal.Error),
        (b"HTTP/1.1 200 OK\r\n\r\n[{}]", shoal.Error),
        (b"HTTP/1.1 500 Oops\r\n\r\n", shoal.Error),
    ],
)
def test_answer_that_no_agent_gives(answer: bytes, error: type[Exception]) -> None:
    def serve() -> None:
        connection, _ = server.accept()
        with connection:
            connection.recv(4096)
            connection.sendall(answer)

    with socket.create_server(("127.0.0.1", 0)) as server:
        thread = threading.Thread(target=serve)
        thread.start()
        address = f"tcp://127.0.0.1:{server.getsockname()[1]}"
        with pytest.raises(shoal.Error) as raised:
            shoal.Client(address).resolve("web")
        thread.join()
    assert raised.type is error


NO_CLAIMS = "404: expected a Shoal agent of version 0.8.0 or later"


@pytest.fixture
def claim_statuses(monkeypatch: pytest.MonkeyPatch) -> Iterator[list[int]]:
    """Replace the agent by a server that takes the status of each response from this list, and then uses 200."""
    statuses: list[int] = []

    class Handler(BaseHTTPRequestHandler):
        def do_PUT(self) -> None:
            self.rfile.read(int(self.headers.get("Content-Length", 0)))
            status = statuses.pop(0) if statuses else 200
            self.send_response_only(status)
            self.end_headers()
            standing = b'{"Receipt": {"ID": "web", "Dismissed": null}, "Maintenance": null}'
            self.wfile.write(b"the agent is shutting down\n" if status == 503 else standing)

        def do_DELETE(self) -> None:
            self.do_PUT()

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        thread = threading.Thread(target=server.serve_forever)
        thread.start()
        monkeypatch.setenv("SHOAL_SOCKET", f"tcp://127.0.0.1:{server.server_port}")
        yield statuses
        server.shutdown()
        thread.join()


def test_registration_fails_if_the_server_does_not_know_claims(claim_statuses: list[int]) -> None:
    claim_statuses.append(404)
    with pytest.raises(shoal.Error, match=NO_CLAIMS) as raised:
        shoal.register("web")
    assert not isinstance(raised.value, shoal.UnknownServiceError)


def test_registration_logs_a_404_once_even_after_an_outage_and_keeps_claiming(
    claim_statuses: list[int], caplog: pytest.LogCaptureFixture
) -> None:
    claim_statuses.extend([200, 503, 404, 404])
    with shoal.register("web", ttl=1):
        until(lambda: "succeed again" in caplog.text)
    assert [NO_CLAIMS in message for message in caplog.messages] == [False, True, False]


def test_release_that_a_stopping_agent_refuses_is_repeated(
    claim_statuses: list[int], caplog: pytest.LogCaptureFixture
) -> None:
    with shoal.register("web", ttl=600):
        claim_statuses.extend([503, 503, 503, 200])
    assert (claim_statuses, [text for text in caplog.messages if "cannot deregister" in text]) == ([], [])


@pytest.mark.usefixtures("host")
@pytest.mark.parametrize(
    ("call", "message"),
    [
        (lambda: shoal.register(""), "name"),
        (lambda: shoal.register("web", port="80"), r"int\('80'\)"),  # type: ignore[arg-type]
        (lambda: shoal.register("web", port=80_000), "0 to 65535"),
        (lambda: shoal.register("web", address="a b"), "IP address or a host name"),
        (lambda: shoal.register("web", tags="v2"), r"\['v2'\]"),
        (lambda: shoal.register("web", meta={"a": object()}), "object"),  # type: ignore[dict-item]
        (lambda: shoal.register("web", weight=0), "greater than 0"),
        (lambda: shoal.register("web", ttl=0.5), "1 to 86400"),
        (lambda: shoal.register("web", checks=[{"HTPP": "http://127.0.0.1/"}]), "HTPP"),
        (lambda: shoal.register_service("web", "localhost"), "http://10.0.0.7:8080"),
        (lambda: shoal.register_service("web", "http://localhost:x"), "localhost:x"),
        (lambda: shoal.resolve(""), "at least one character"),
        (lambda: shoal.watch(""), "at least one character"),
        (lambda: shoal.Client(timeout=0), "timeout 0"),
        (lambda: shoal.Client("tcp://localhost").resolve("web"), "tcp://localhost"),
        (lambda: shoal.Client(token="a\nb").resolve("web"), "^token: expected visible ASCII characters$"),
    ],
)
def test_invalid_argument_is_named(call: Callable[[], object], message: str) -> None:
    with pytest.raises(shoal.InvalidArgumentError, match=message):
        call()
    assert shoal.instances("web") == []


@pytest.mark.usefixtures("host")
def test_unknown_service_is_told_from_one_without_healthy_instances() -> None:
    for call in (shoal.send_heartbeat, shoal.deregister_service, shoal.choose):
        with pytest.raises(shoal.UnknownServiceError, match="web"):
            call("web")
    with shoal.register("web", checks=[{"TTL": "60s"}]):
        assert shoal.resolve("web") == []
        with pytest.raises(shoal.NoHealthyInstanceError, match="shoal services web"):
            shoal.choose("web")


def test_agent_over_tcp_needs_the_token(
    start_agent: StartAgent, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    token = "0123456789abcdef"
    (tmp_path / "token").write_text(token)
    (tmp_path / "token").chmod(0o600)
    agent = start_agent("n1", "--http", "127.0.0.1:0", "--http-token-file", str(tmp_path / "token"))
    address = agent.printed("http")
    with pytest.raises(shoal.AccessDeniedError):
        shoal.Client(address).resolve("web")
    assert shoal.Client(address, token=token).resolve("web") == []
    monkeypatch.setenv("SHOAL_HTTP_TOKEN", token)
    assert shoal.Client(address.replace("http:", "tcp:")).resolve("web") == []


def test_agent_of_another_user_is_refused_unless_it_was_chosen(
    agent: RealAgent, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    directory = tmp_path / "shoal"
    directory.mkdir()
    (directory / "agent.sock").symlink_to(agent.socket)
    # This process takes itself for another user than the owner of the directory.
    if os.getuid() == 0:
        os.chown(directory, 4711, -1)
    monkeypatch.setattr(os, "geteuid", lambda: 4712)
    monkeypatch.setenv("XDG_RUNTIME_DIR", str(tmp_path))
    monkeypatch.delenv("SHOAL_SOCKET")
    with pytest.raises(shoal.AccessDeniedError, match="another user"):
        shoal.resolve("web")
    monkeypatch.setenv("SHOAL_SOCKET", str(directory / "agent.sock"))
    assert shoal.resolve("web") == []


@pytest.mark.parametrize(
    ("variables", "user", "path"),
    [
        ({"SHOAL_SOCKET": "/a.sock", "XDG_RUNTIME_DIR": "/x"}, 0, "/a.sock"),
        ({"SHOAL_SOCKET": '"/a b.sock"'}, 7, "/a b.sock"),
        ({"XDG_RUNTIME_DIR": "/x", "TMPDIR": "/t"}, 0, "/run/shoal/agent.sock"),
        ({"XDG_RUNTIME_DIR": "/x", "TMPDIR": "/t"}, 7, "/x/shoal/agent.sock"),
        ({"SHOAL_SOCKET": "", "XDG_RUNTIME_DIR": "", "TMPDIR": "/t"}, 7, "/t/shoal-7/agent.sock"),
        ({"TMPDIR": ""}, 1000, "/tmp/shoal-1000/agent.sock"),
    ],
)
def test_default_socket_is_that_of_the_agent(
    monkeypatch: pytest.MonkeyPatch, variables: dict[str, str], user: int, path: str
) -> None:
    for name in ("SHOAL_SOCKET", "XDG_RUNTIME_DIR", "TMPDIR"):
        monkeypatch.delenv(name, raising=False)
    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    monkeypatch.setattr(os, "geteuid", lambda: user)
    assert AgentAddress.find(None).text == path
