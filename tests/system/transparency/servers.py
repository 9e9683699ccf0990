"""The real servers that the system tests use, and Puma. Each listens on 127.0.0.1:8080.

Container engines and Kubernetes' control plane are missing, because nobody registers them with `shoal run`.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from signal import SIGHUP, SIGQUIT, SIGTERM, SIGUSR2, Signals

from system.harness import ROOT, programs

PORT = 8080
ADDRESS = f"127.0.0.1:{PORT}"


@dataclass(frozen=True)
class Exchange:
    """A request, and a pattern for the start of a working server's response."""

    request: bytes
    response: bytes


def http(path: str = "/") -> Exchange:
    """A GET request that succeeds."""
    return Exchange(f"GET {path} HTTP/1.1\r\nHost: web\r\nConnection: close\r\n\r\n".encode(), rb"HTTP/1\.[01] 200")


# A query for the root's address, over TCP. Any response with its ID will do.
DNS = Exchange(b"\0\x11id\0\0\0\1\0\0\0\0\0\0\0\0\1\0\1", rb"..id")
# An SSLRequest.
POSTGRESQL = Exchange(b"\0\0\0\x08\x04\xd2\x16\x2f", rb"N")


@dataclass(frozen=True)
class Reload:
    """A signal, and a pattern that the server logs once more when it has reloaded."""

    signal: Signals
    logs: str
    # Whether the server sends READY=1 again.
    notifies: bool = False


@dataclass(frozen=True)
class Server:
    """`command` runs in an empty directory, after `files` are written there and the script `prepare` has run.

    `{home}` in any of the three stands for that directory.
    """

    name: str
    # Installs the server, and returns the prefix of its `bin` or `sbin`.
    install: Callable[[], Path]
    command: str
    files: Mapping[str, str] = field(default_factory=dict)
    prepare: str = ""
    # As with `User=`, this applies to `shoal run` and `prepare` too.
    user: str = "root"
    exchange: Exchange = http()
    # Whether the server sends READY=1.
    notifies: bool = False
    # A pattern that the server logs once it handles signals, if it can respond before that.
    logs: str = ""
    reload: Reload | None = None
    stop: Signals = SIGTERM
    # A pattern for notifications that differ even between two bare runs.
    varying: str | None = None


def debian(*packages: str) -> Callable[[], Path]:
    """See `programs.debian`."""

    def install() -> Path:
        programs.debian(*packages)
        return Path("/usr")

    return install


def conda(*packages: str) -> Callable[[], Path]:
    """See `programs.conda`."""
    return partial(programs.conda, *packages)


def pypi(suite: str) -> Callable[[], Path]:
    """The versions that another suite pins."""

    def install() -> Path:
        programs.debian("gcc", "/usr/bin/python3-config:python3-dev")
        return programs.venv(ROOT / "tests/system" / suite / "requirements.txt")

    return install


def as_user(user: str) -> list[str]:
    """A command prefix that changes the user and keeps the process ID."""
    return ["setpriv", f"--reuid={user}", "--regid=nogroup", "--clear-groups"]


PYTHON_APPLICATION = {
    "web.py": """
def application(environment, start_response):
    start_response("200 OK", [])
    return [b"ok"]

async def asgi(scope, receive, send):
    await send({"type": "http.response.start", "status": 200})
    await send({"type": "http.response.body"})
"""
}
NGINX_CONFIG = f"""
daemon off; user nobody nogroup; pid nginx.pid; error_log stderr notice; events {{}}
http {{ access_log off; server {{ listen {ADDRESS}; return 200; }} }}
"""
HAPROXY_CONFIG = f"""
global
    chroot {{home}}
    user nobody
frontend web
    mode http
    timeout client 5s
    bind {ADDRESS}
    http-request return status 200
"""
PGBOUNCER_CONFIG = f"""
[databases]
[pgbouncer]
listen_addr = 127.0.0.1
listen_port = {PORT}
unix_socket_dir =
"""
UNBOUND_CONFIG = f"""
server:
    interface: 127.0.0.1@{PORT}
    username: nobody
    chroot: ""
    directory: {{home}}
    pidfile: ""
    use-syslog: no
    local-zone: . refuse
"""
NAMED_CONFIG = f"""
options {{
    directory "{{home}}"; pid-file none; session-keyfile none; recursion no; dnssec-validation no;
    listen-on port {PORT} {{ 127.0.0.1; }}; listen-on-v6 {{ none; }};
}};
controls {{}};
"""
VAULT_CONFIG = f"""
storage "inmem" {{}}
disable_mlock = true
listener "tcp" {{
    address = "{ADDRESS}"
    tls_disable = true
}}
"""
NOMAD_CONFIG = f"""
disable_update_check = true
ports {{ http = {PORT} }}
advertise {{
    http = "127.0.0.1"
    rpc = "127.0.0.1"
    serf = "127.0.0.1"
}}
consul {{
    auto_advertise = false
    server_auto_join = false
}}
"""
POSTGRESQL_BIN = "$(echo /usr/lib/postgresql/*/bin | sed 's/.* //')"
PATRONI_CONFIG = f"""
scope: db
name: db-1
restapi: {{listen: "{ADDRESS}", connect_address: "127.0.0.2:{PORT}"}}
raft: {{data_dir: ., self_addr: "127.0.0.1:2222"}}
bootstrap: {{dcs: {{loop_wait: 1}}, initdb: [no-sync]}}
postgresql:
  listen: 127.0.0.1:5432
  connect_address: 127.0.0.2:5432
  data_dir: data
  pgpass: pgpass
  parameters: {{unix_socket_directories: ""}}
  authentication: {{superuser: {{username: postgres}}, replication: {{username: replicator}}}}
"""
MARIADB_FLAGS = "--no-defaults --datadir={home}/data --innodb-log-file-size=4M --user=nobody"
UWSGI_FLAGS = f"--http-socket {ADDRESS} --master --die-on-term --wsgi-file web.py"

PUMA = Server(
    "puma",
    # Debian's Puma notifies only if it finds this library.
    debian("puma", "ruby-sd-notify"),
    f"puma --bind tcp://{ADDRESS}",
    {"config.ru": 'run ->(_) { [200, {}, ["ok"]] }'},
    notifies=True,
    reload=Reload(SIGUSR2, "Use Ctrl-C to stop", notifies=True),
)
GUNICORN = Server(
    "gunicorn",
    debian("gunicorn"),
    f"gunicorn --bind {ADDRESS} --graceful-timeout 5 web",
    PYTHON_APPLICATION,
    notifies=True,
    reload=Reload(SIGHUP, "Booting worker"),
)
UVICORN = Server("uvicorn", debian("uvicorn"), f"uvicorn --port {PORT} --lifespan off web:asgi", PYTHON_APPLICATION)
UWSGI = Server(
    "uwsgi",
    debian("uwsgi_python3:uwsgi-plugin-python3"),
    f"uwsgi_python3 {UWSGI_FLAGS}",
    PYTHON_APPLICATION,
    notifies=True,
    reload=Reload(SIGHUP, "spawned uWSGI worker 1"),
)
NGINX = Server(
    "nginx",
    debian("nginx:nginx-light"),
    "nginx -p {home} -e stderr -c nginx.conf",
    {"nginx.conf": NGINX_CONFIG},
    reload=Reload(SIGHUP, r"worker process \d+ exited"),
    stop=SIGQUIT,
)
ETCD = Server(
    "etcd",
    debian("etcd:etcd-server"),
    f"etcd --listen-client-urls=http://{ADDRESS} --advertise-client-urls=http://{ADDRESS}",
    exchange=http("/health"),
    notifies=True,
)
PROMETHEUS = Server(
    "prometheus",
    debian("prometheus"),
    f"prometheus --config.file=config.yml --storage.tsdb.path=data --web.listen-address={ADDRESS}",
    {"config.yml": "{}"},
    exchange=http("/-/ready"),
    reload=Reload(SIGHUP, "Completed loading of configuration file"),
)
NOMAD = Server(
    "nomad",
    conda("nomad=1.3.14"),
    "nomad agent -server -bootstrap-expect=1 -bind=127.0.0.1 -data-dir={home}/data -config=nomad.hcl",
    {"nomad.hcl": NOMAD_CONFIG},
    exchange=http("/v1/status/leader"),
    logs="cluster leadership acquired",
    reload=Reload(SIGHUP, "Reloading configuration"),
)

SERVERS = [
    PUMA,
    replace(
        PUMA,
        name="puma-cluster",
        command=f"{PUMA.command} --workers 2",
        user="nobody",
    ),
    GUNICORN,
    replace(GUNICORN, name="gunicorn-newest", install=pypi("python_servers")),
    UVICORN,
    replace(
        UVICORN,
        name="uvicorn-newest",
        install=pypi("python_servers"),
    ),
    UWSGI,
    replace(UWSGI, name="uwsgi-newest", install=pypi("python_servers"), command=f"uwsgi {UWSGI_FLAGS}"),
    NGINX,
    replace(NGINX, name="nginx-newest", install=conda("nginx=1.31.1"), prepare="mkdir -p var/tmp/nginx"),
    Server(
        "haproxy",
        debian("haproxy"),
        "haproxy -Ws -f haproxy.cfg",
        {"haproxy.cfg": HAPROXY_CONFIG},
        notifies=True,
        reload=Reload(SIGUSR2, r"Former worker .* exited", notifies=True),
    ),
    Server(
        "envoy",
        pypi("xds"),
        "envoy --disable-hot-restart --concurrency 1 -c envoy.yaml",
        {"envoy.yaml": f"admin: {{address: {{socket_address: {{address: 127.0.0.1, port_value: {PORT}}}}}}}"},
        exchange=http("/ready"),
    ),
    Server(
        "traefik",
        conda("traefik=3.7.1"),
        f"traefik --global.checkNewVersion=false --ping --entryPoints.traefik.address={ADDRESS}",
        exchange=http("/ping"),
        notifies=True,
    ),
    Server(
        "node",
        debian("node:nodejs"),
        "node web.js",
        {"web.js": f'require("http").createServer((_, response) => response.end()).listen({PORT}, "127.0.0.1")'},
    ),
    Server("http.server", debian("/usr/bin/python3:python3"), f"python3 -m http.server --bind 127.0.0.1 {PORT}"),
    Server("busybox", debian("busybox:busybox-static"), f"busybox httpd -f -p {ADDRESS}", {"index.html": "ok"}),
    Server(
        "socat",
        debian("socat"),
        f"socat TCP-LISTEN:{PORT},bind=127.0.0.1,reuseaddr,fork PIPE",
        exchange=Exchange(b"ping", rb"ping"),
    ),
    Server(
        "redis",
        debian("redis-server"),
        f"redis-server --bind 127.0.0.1 --port {PORT} --supervised systemd",
        exchange=Exchange(b"PING\r\n", rb"\+PONG"),
        notifies=True,
    ),
    Server(
        "postgresql",
        debian("pg_ctlcluster:postgresql"),
        f"{POSTGRESQL_BIN}/postgres -D data -h 127.0.0.1 -p {PORT} -k ''",
        prepare=f"{POSTGRESQL_BIN}/initdb --no-sync data",
        user="postgres",
        exchange=POSTGRESQL,
        notifies=True,
        reload=Reload(SIGHUP, "reloading configuration files"),
    ),
    Server(
        "patroni",
        debian("patroni", "syncobj_admin:python3-pysyncobj", "pg_ctlcluster:postgresql"),
        f"env PATRONI_POSTGRESQL_BIN_DIR={POSTGRESQL_BIN} patroni patroni.yml",
        {"patroni.yml": PATRONI_CONFIG},
        user="postgres",
        exchange=http("/primary"),
        reload=Reload(SIGHUP, "No local configuration items changed"),
    ),
    Server(
        "pgbouncer",
        debian("pgbouncer"),
        "pgbouncer --user=nobody pgbouncer.ini",
        {"pgbouncer.ini": PGBOUNCER_CONFIG},
        exchange=POSTGRESQL,
        notifies=True,
        reload=Reload(SIGHUP, "re-reading config", notifies=True),
    ),
    Server(
        "mariadb",
        debian("mariadbd:mariadb-server-core", "my_print_defaults:mariadb-client-core"),
        f"mariadbd {MARIADB_FLAGS} --bind-address=127.0.0.1 --port={PORT} --socket={{home}}/db.sock",
        prepare=f"mariadb-install-db {MARIADB_FLAGS} --skip-test-db",
        exchange=Exchange(b"", rb".*MariaDB"),
        notifies=True,
        reload=Reload(SIGHUP, "Status information"),
        varying="EXTEND_TIMEOUT_USEC=|STATUS=(?!Taking|Shutdown|MariaDB)",
    ),
    Server(
        "dnsmasq",
        debian("dnsmasq:dnsmasq-base"),
        f"dnsmasq --keep-in-foreground --conf-file=/dev/null --no-resolv --pid-file --log-facility=- --port={PORT}",
        exchange=DNS,
        logs="read /etc/hosts",
        reload=Reload(SIGHUP, "read /etc/hosts"),
    ),
    Server(
        "unbound",
        debian("unbound"),
        "unbound -d -c {home}/unbound.conf",
        {"unbound.conf": UNBOUND_CONFIG},
        exchange=DNS,
        notifies=True,
        reload=Reload(SIGHUP, "start of service", notifies=True),
    ),
    Server(
        "bind",
        debian("named:bind9"),
        "named -g -n 1 -u nobody -c {home}/named.conf",
        {"named.conf": NAMED_CONFIG},
        exchange=DNS,
        notifies=True,
        reload=Reload(SIGHUP, r"(?m) running$", notifies=True),
    ),
    Server(
        "coredns",
        conda("coredns=1.8.4"),
        "coredns",
        {"Corefile": f".:{PORT} {{\n bind 127.0.0.1\n whoami\n}}"},
        exchange=DNS,
    ),
    Server(
        "sshd",
        debian("sshd:openssh-server"),
        f"/usr/sbin/sshd -D -e -f /dev/null -h {{home}}/key -o ListenAddress={ADDRESS} -o PidFile=none",
        prepare="mkdir -p /run/sshd; ssh-keygen -q -t ed25519 -N '' -f key",
        exchange=Exchange(b"", rb"SSH-2"),
        notifies=True,
        reload=Reload(SIGHUP, "Server listening", notifies=True),
    ),
    ETCD,
    replace(ETCD, name="etcd-newest", install=conda("kubernetes-server", "etcd", "kubernetes-client")),
    PROMETHEUS,
    replace(PROMETHEUS, name="prometheus-conda", install=conda("prometheus=2.34.0")),
    Server(
        "victoria-metrics",
        debian("victoria-metrics"),
        f"victoria-metrics -storageDataPath=data -httpListenAddr={ADDRESS}",
        exchange=http("/health"),
        logs="started VictoriaMetrics",
    ),
    Server(
        "vault",
        conda("vault=2.0.1"),
        "env CHECKPOINT_DISABLE=1 vault server -config=vault.hcl",
        {"vault.hcl": VAULT_CONFIG},
        exchange=http("/v1/sys/seal-status"),
        notifies=True,
        reload=Reload(SIGHUP, "Vault reload triggered", notifies=True),
    ),
    Server(
        "consul",
        conda("consul=1.7.3"),
        f"consul agent -dev -http-port={PORT} -hcl disable_update_check=true",
        exchange=http("/v1/status/leader"),
        logs="Synced node info",
        reload=Reload(SIGHUP, "Reloading configuration"),
    ),
    NOMAD,
    replace(
        NOMAD,
        name="nomad-newest",
        install=conda("nomad=1.11.3"),
        notifies=True,
        reload=Reload(SIGHUP, "Reloading configuration", notifies=True),
    ),
]
