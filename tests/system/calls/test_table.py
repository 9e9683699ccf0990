"""Every common library of every client, against every kind of failure.

A caller is run with the name of a library. Each line of its input is a service, followed by `idempotent` or nothing. It
makes one `call` with a timeout of 1 s, and prints `ok` or the error. Each service has a primary that fails and a
standby that works, so the first try is certain to meet the failure.
"""

import shutil
import ssl
import subprocess
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

import pytest

from system.harness import ROOT, Agent, programs

from .frames import APPLICATION_ERRORS, STREAM_FAILURES
from .servers import RESPONSES, SILENT_HOST, UNSENT, CountingServer

pytestmark = pytest.mark.release

HERE = Path(__file__).parent
NODE_PACKAGES = [
    *("@grpc/grpc-js@1.14.7", "axios@1.23.0", "got@16.4.0", "node-fetch@3.3.2", "undici@8.14.1"),
    *("mariadb@3.5.6", "mongodb@8.0.0", "pg@8.23.1", "postgres@4.4.0"),
]
BROKEN = ["closes", "resets", "exits"]
FAILURES = {
    "http": [*UNSENT, *(kind for kind in RESPONSES if not kind.startswith("shuts"))],
    "http2": [*UNSENT, *BROKEN, "hangs", *STREAM_FAILURES],
    "grpc": [*UNSENT, *BROKEN, "hangs", *STREAM_FAILURES, "returns UNAVAILABLE", *APPLICATION_ERRORS],
    "tcp": [*UNSENT, *BROKEN, "hangs"],
    "redis": [*UNSENT, *BROKEN, "hangs"],
    "postgres": [*UNSENT, *BROKEN, "shuts Postgres down"],
    "mysql": [*UNSENT, *BROKEN, "shuts MySQL down"],
    "mongodb": [*UNSENT, *BROKEN],
}
REFUSALS = ("refuses", "refuses by name")
GO_GRPC = """package main

import (
	"context"
	"fmt"

	"github.com/golang/protobuf/ptypes/empty"
	"google.golang.org/grpc"
)

func init() {
	charge = func(ctx context.Context, address string) error {
		connection, err := grpc.Dial(address, grpc.WithInsecure())
		if err != nil {
			return err
		}
		defer connection.Close()
		if err := connection.Invoke(ctx, "/Payment/Charge", new(empty.Empty), new(empty.Empty)); err != nil {
			return fmt.Errorf("cannot charge: %w", err)
		}
		return nil
	}
}
"""
GO_MYSQL = 'package main\n\nimport _ "github.com/go-sql-driver/mysql"\n'


@dataclass(frozen=True)
class Library:
    client: str
    name: str
    protocol: str = "http"
    # The failures after which its error proves that nothing was sent.
    proves: tuple[str, ...] = tuple(UNSENT)
    # Whether the library repeats a request by itself, on the same instance.
    repeats: bool = False
    # Whether `call` knows its errors, and so retries an idempotent request.
    is_known: bool = True
    # Failures that `call` cannot handle, because this way to use the library goes against the manual.
    exempt: tuple[str, ...] = ()


LIBRARIES = [
    *(Library("python", name) for name in ("http.client", "urllib", "urllib3", "requests", "httpx", "httpx-async")),
    *(Library("python", name) for name in ("httpx2", "httpx2-async", "aiohttp")),
    *(Library("python", f"{name}-http2{mode}", "http2") for name in ("httpx", "httpx2") for mode in ("", "-async")),
    *(Library("python", name, "grpc", proves=()) for name in ("grpc", "grpc-stream", "grpc-async", "connectrpc-grpc")),
    Library("python", "urllib3-put", repeats=True),
    Library("python", "aiohttp-put", repeats=True),
    Library("python", "socket", "tcp", proves=REFUSALS),
    Library("python", "uvloop", "tcp"),
    Library("python", "redis", "redis"),
    Library("python", "redis-retrying", "redis", repeats=True),
    Library("python", "psycopg", "postgres"),
    Library("python", "psycopg2", "postgres", proves=()),
    Library("python", "asyncpg", "postgres"),
    Library("python", "httplib2", proves=(), repeats=True, is_known=False),
    Library("python", "connectrpc", proves=()),
    *(Library("node", name, proves=REFUSALS) for name in ("fetch", "http", "undici", "node-fetch", "axios", "got")),
    Library("node", "got-put", proves=REFUSALS, repeats=True),
    *(Library("node", name, "http2", proves=REFUSALS) for name in ("fetch-http2", "http2")),
    Library("node", "@grpc/grpc-js", "grpc", proves=()),
    Library("node", "net", "tcp", proves=REFUSALS),
    Library("node", "pg", "postgres", proves=REFUSALS),
    Library("node", "postgres", "postgres", proves=REFUSALS),
    Library("node", "mariadb", "mysql", proves=REFUSALS),
    Library("node", "mongodb", "mongodb", proves=REFUSALS),
    Library("go", "http"),
    Library("go", "http-without-context", proves=(), exempt=("cuts the status line",)),
    Library("go", "http2", "http2"),
    Library("go", "grpc", "grpc", proves=()),
    # Debian 12's driver does not report the SQLSTATE of a server's error.
    Library("go", "mysql", "mysql", exempt=("shuts MySQL down",)),
    Library("go", "net", "tcp"),
    Library("go", "net-redialling", "tcp", proves=(), repeats=True),
    Library("rust", "reqwest", proves=REFUSALS),
    Library("rust", "reqwest-is_connect"),
    Library("rust", "reqwest-spawned", proves=REFUSALS, exempt=("redirects to itself and exits",)),
    Library("rust", "ureq", proves=()),
    Library("rust", "tokio", "tcp", proves=REFUSALS),
]


@pytest.fixture(scope="module")
def agent(module_sandbox):
    for line in "add va type veth peer name vb", "set va up arp off", "set vb up":
        module_sandbox.ip(f"link {line}")
    module_sandbox.ip(f"route add {SILENT_HOST} dev va")
    return Agent.on_loopback(module_sandbox, "n1", 1).start()


@pytest.fixture(scope="module")
def tls(module_sandbox):
    """The context of the servers that speak only HTTP/2. Their certificate is `server.crt`."""
    programs.debian("openssl")
    module_sandbox.shell(
        "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout server.key -out server.crt"
        " -subj /CN=server -addext subjectAltName=IP:127.0.0.1"
    )
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(module_sandbox.home / "server.crt", module_sandbox.home / "server.key")
    context.set_alpn_protocols(["h2"])
    return context


# Each of the next four builds a client's caller when a row first needs it, and returns its command line.
@pytest.fixture(scope="module")
def python():
    interpreter = programs.venv(HERE / "requirements.txt") / "bin/python"
    return ["env", f"PYTHONPATH={ROOT}/clients/python/src", interpreter, "-B", HERE / "caller.py"]


@pytest.fixture(scope="module")
def node(module_sandbox):
    packages, home = ROOT / "target/tools/node-callers", module_sandbox.home
    programs.outside("npm", "install", "--prefix", packages, "--prefer-offline", "--ignore-scripts", *NODE_PACKAGES)
    # Node finds the libraries in the parent directory, so the shared copy of them never contains the client.
    (home / "node_modules").symlink_to(packages / "node_modules")
    work = home / "node"
    work.mkdir()
    programs.node_client(work)
    return ["env", f"NODE_EXTRA_CA_CERTS={home}/server.crt", "node", shutil.copy(HERE / "caller.mjs", work)]


@pytest.fixture(scope="module")
def go(module_sandbox):
    programs.debian("go:golang-go", "golang-google-grpc-dev", "golang-github-go-sql-driver-mysql-dev")
    gopath = module_sandbox.home / "go"
    work = gopath / "src/example.com/cart"
    (work / "shoal").mkdir(parents=True)
    shutil.copy(ROOT / "docs/examples/shoal.go", work / "shoal")
    shutil.copy(HERE / "caller.go", work)
    (work / "grpc.go").write_text(GO_GRPC)
    (work / "mysql.go").write_text(GO_MYSQL)
    settings = {"GO111MODULE": "off", "CGO_ENABLED": "0", "GOPATH": f"{gopath}:/usr/share/gocode"}
    module_sandbox.run("go", "build", "-o", work / "cart", "example.com/cart", env=settings, timeout_s=600)
    return [work / "cart"]


@pytest.fixture(scope="module")
def rust():
    programs.outside("cargo", "build", "--locked", "--package=caller", "--examples")
    return [ROOT / "target/debug/examples/caller"]


def judge(library, failure, is_idempotent, outcome):
    """Whether the outcome is right. It is the caller's result, and the executions of the primary and the standby."""
    result, primary, standby = outcome
    if failure in APPLICATION_ERRORS:
        return result != "ok" and (primary, standby) == (1, 0)
    if failure in (*UNSENT, "refuses the stream"):
        is_retried = failure in library.proves or (is_idempotent and library.is_known)
        return primary == 0 and ((result, standby) == ("ok", 1) if is_retried else standby <= 1)
    if not is_idempotent:
        return standby == 0 and (primary >= 1 if library.repeats else primary == 1)
    # A library that does not follow a redirect returns it as a result.
    is_retried = library.is_known and not failure.startswith("redirects")
    return primary >= 1 and ((result, standby) == ("ok", 1) if is_retried else standby <= 1)


@pytest.mark.parametrize("library", LIBRARIES, ids=lambda library: f"{library.client}-{library.name}")
def test_request_runs_once_unless_it_is_idempotent(request, agent, tls, library):
    command = ["env", f"SHOAL_SOCKET={agent.socket}", *request.getfixturevalue(library.client), library.name]
    wrong = []
    with ExitStack() as cleanup:
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        caller = cleanup.enter_context(subprocess.Popen(command, text=True, bufsize=1, **pipes))
        cleanup.callback(caller.kill)
        failures = [failure for failure in FAILURES[library.protocol] if failure not in library.exempt]
        for failure, is_idempotent in ((failure, flag) for failure in failures for flag in (False, True)):
            servers = [CountingServer(library.protocol, kind, cleanup, tls) for kind in (failure, "responds")]
            name = f"s{servers[0].port}"
            for priority, server in enumerate(servers):
                instance = {"ID": f"s{server.port}", "Address": server.host, "Port": server.port, "Priority": priority}
                agent.put("/v1/agent/service/register", {"Name": name, **instance})
                cleanup.callback(agent.put, f"/v1/agent/service/deregister/s{server.port}")
            print(name + " idempotent" * is_idempotent, file=caller.stdin)
            outcome = caller.stdout.readline().strip(), *(server.executions for server in servers)
            if not judge(library, failure, is_idempotent, outcome):
                wrong.append(f"{failure}, idempotent={is_idempotent}: {outcome}")
    assert not wrong, "\n".join(wrong)
