"""The libraries under test, and how to install their callers.

There is one caller for each language, with the arguments `WORKERS TICK_MS LIBRARY,HOST,PORT...`. For each target, it
creates one client with the library's defaults, which WORKERS workers share. A worker makes one request at a time, and
starts the next when the clock reaches a multiple of TICK_MS. The workers thus start together, so a pool never finds a
connection idle for long enough to close it.

A caller prints `@ TARGET WORKER UNIX_MS EVENT` when a request starts and when it ends. EVENT is `start`, `ok`, or
`error` followed by a message. Other lines are the library's own log.
"""

import gzip
import shutil
from dataclasses import dataclass
from pathlib import Path

from system.harness import ROOT, Sandbox, programs

HERE = Path(__file__).resolve().parent
NODE_PACKAGES = ["@grpc/grpc-js@1.14.7", "ioredis@6.2.0", "pg@8.23.1", "redis@6.4.0"]
JARS = ("HikariCP", "postgresql", "slf4j-api", "slf4j-nop")
DEBIAN_LIBRARIES = ("golang-github-go-sql-driver-mysql-dev", "libhikaricp-java", "libpostgresql-jdbc-java")
# The port of each service, which is named after its protocol.
PORTS = {"redis": 6379, "postgres": 5432, "mysql": 3306, "http": 8080, "grpc": 9090}

Command = list[str | Path]


@dataclass(frozen=True)
class Library:
    """A client library, and the service that it calls."""

    name: str
    language: str
    service: str


LIBRARIES = (
    Library("ioredis", "Node", "redis"),
    Library("node-redis", "Node", "redis"),
    Library("node-pg", "Node", "postgres"),
    Library("fetch", "Node", "http"),
    Library("grpc-js", "Node", "grpc"),
    Library("redis-py", "Python", "redis"),
    Library("SQLAlchemy", "Python", "postgres"),
    Library("requests", "Python", "http"),
    Library("database/sql", "Go", "mysql"),
    Library("HikariCP", "Java", "postgres"),
)


@dataclass(frozen=True)
class Installation:
    """The programs of a run. They are outside the sandbox, so all trials share them."""

    callers: dict[str, Command]
    node_server: Command
    haproxy: str
    postgres_bin: Path
    versions: list[str]


def install(sandbox: Sandbox, work: Path) -> Installation:
    """Installs the servers and the libraries, and builds the callers in `work`."""
    programs.debian("redis-server", "pg_ctlcluster:postgresql", "mariadbd:mariadb-server-core")
    postgres_bin = max(Path("/usr/lib/postgresql").glob("*/bin/initdb")).parent
    haproxy = programs.outside("tests/system/proxies/newest-haproxy")
    debian = Path(programs.outside(HERE / "debian-libraries"))
    python = programs.venv(HERE / "requirements.txt") / "bin/python"

    packages = ROOT / "target/tools/proxy-node-libraries"
    programs.outside("npm", "install", "--prefix", packages, "--prefer-offline", "--ignore-scripts", *NODE_PACKAGES)
    (work / "node_modules").symlink_to(packages / "node_modules")
    for file in "caller.mjs", "server.mjs", "caller.go":
        shutil.copy(HERE / file, work)

    go = programs.conda("go-nocgo=1.26.3") / "bin/go"
    # The repository's Go files may import only the standard library, because that is all that `go vet` has in CI.
    (work / "driver.go").write_text('package main\n\nimport _ "github.com/go-sql-driver/mysql"\n')
    go_settings = ["GO111MODULE=off", "CGO_ENABLED=0", f"GOPATH={debian}/usr/share/gocode"]
    programs.outside("env", *go_settings, go, "build", "-o", work / "caller", work / "caller.go", work / "driver.go")

    jdk = programs.conda("openjdk=25.0.2") / "bin"
    classpath = ":".join([str(work), *(f"{debian}/usr/share/java/{jar}.jar" for jar in JARS)])
    sandbox.run(jdk / "javac", "-cp", classpath, "-d", work, HERE / "Caller.java")

    runtimes: list[Command] = [
        ["node", "--version"],
        [python, "--version"],
        [go, "version"],
        [jdk / "java", "--version"],
        [haproxy, "-v"],
        ["redis-server", "--version"],
        [postgres_bin / "postgres", "--version"],
        ["mariadbd", "--version"],
    ]
    return Installation(
        callers={
            "Node": ["node", work / "caller.mjs"],
            "Python": [python, "-u", HERE / "caller.py"],
            "Go": [work / "caller"],
            # The optimising compiler would only compete with the agents for the CPU.
            "Java": [jdk / "java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", classpath, "Caller"],
        },
        node_server=["node", work / "server.mjs", str(PORTS["http"]), str(PORTS["grpc"])],
        haproxy=haproxy,
        postgres_bin=postgres_bin,
        versions=[
            *(sandbox.run(*command).splitlines()[0] for command in runtimes),
            *NODE_PACKAGES,
            *(HERE / "requirements.txt").read_text().split(),
            *(_debian_version(debian, package) for package in DEBIAN_LIBRARIES),
        ],
    )


def _debian_version(image: Path, package: str) -> str:
    with gzip.open(image / "usr/share/doc" / package / "changelog.Debian.gz", "rt") as changelog:
        return f"{package} {changelog.readline().split()[1]}"
