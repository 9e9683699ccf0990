"""Clients on app-1 that write through the recipes of docs/integrations/primary.md for `shoal proxy` and PgBouncer.

Each row records the server that wrote it, and when. All hosts share the test's clock.
"""

import json
import shutil
import subprocess
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from .blocks import install_files
from .database import GUIDE, install_postgres, step
from .datacenter import Datacenter, Server, poll_slowly

LOGIN = "host=127.0.0.1 password=CHANGE-ME"
POOLED = {
    "pgbouncer-session": f"{LOGIN} port=6432 dbname=app user=app",
    "pgbouncer-transaction": f"{LOGIN} port=6432 dbname=app user=batch",
    # Without the guide's target_session_attrs, so that only the proxy keeps this client from a wrong server.
    "proxy": "host=pg.virtual.consul password=CHANGE-ME dbname=app user=app",
}
JAVA = "java -cp /usr/share/java/postgresql.jar /root/JdbcWriter.java"
CLIENTS = {
    **{name: f"python3 /root/pooled_writer.py {name} '{target}'" for name, target in POOLED.items()},
    "proxy-url": "env PGUSER=app PGPASSWORD=CHANGE-ME python3 /root/pooled_writer.py proxy-url ${DATABASE_URL}",
    "jdbc-kept": f"{JAVA} jdbc-kept keep",
    "jdbc-fresh": f"{JAVA} jdbc-fresh reconnect",
}
# These existed before the recipes, and always lead to db-1.
NEIGHBOURS = {
    "pgbouncer-neighbour": f"{LOGIN} port=6432 dbname=other user=batch",
    "proxy-neighbour": f"{LOGIN} port=5001 dbname=app user=app",
}
EXISTING_CONFIGURATION = r"""
apt-get install -y pgbouncer python3-psycopg2 default-jdk-headless libpostgresql-jdbc-java
echo '"batch" "CHANGE-ME"' >> /etc/pgbouncer/userlist.txt
sed -i -e '/^\[databases\]/a other = host=10.0.0.1 dbname=app' \
    -e '/^\[users\]/a batch = pool_mode=transaction' /etc/pgbouncer/pgbouncer.ini
systemctl restart pgbouncer
echo 'OPTIONS=other --listen 5001' > /etc/default/shoal-proxy-other
systemctl enable --now shoal-proxy@other
"""
SCHEMA = r"""
CREATE USER app PASSWORD 'CHANGE-ME';
CREATE USER batch PASSWORD 'CHANGE-ME';
CREATE DATABASE app;
\connect app
CREATE TABLE writes (
    client text,
    server inet DEFAULT inet_server_addr(),
    at float DEFAULT extract(epoch FROM clock_timestamp())
);
GRANT ALL ON writes TO PUBLIC;
"""
CLIENT_UNIT = """[Service]
EnvironmentFile=/etc/default/app
ExecStart={command}
StandardOutput=append:/root/{name}.log
[Install]
WantedBy=multi-user.target
"""


def write_times(server: Server, since: float) -> dict[str, list[float]]:
    """For each client, the seconds from `since` to each row that this server has committed, rather than replicated."""
    query = f"""
        SELECT json_object_agg(client, times) FROM (
            SELECT client, array_agg(at - {since} ORDER BY at) AS times FROM writes
            WHERE server = '{server.address}' AND at >= {since} GROUP BY client
        ) AS clients"""
    return dict(json.loads(server.output("runuser -u postgres -- psql -At -v ON_ERROR_STOP=1 app", query) or "{}"))


def wait_for_writes(server: Server, since: float) -> dict[str, float]:
    """Waits until all `CLIENTS` write steadily to this server, and returns the seconds until the first row of each."""

    def is_steady() -> bool:
        times = write_times(server, since)
        return all(len(times.get(client, [])) >= 5 for client in CLIENTS)

    poll_slowly(f"all clients write to {server.name}", is_steady)
    times = write_times(server, since)
    return {client: times[client][0] for client in CLIENTS}


class Pools:
    """`CLIENTS` write continuously, at first to db-1."""

    def __init__(self, datacenter: Datacenter) -> None:
        self.first, self.second, self.app = datacenter.hosts
        install_postgres(datacenter)
        self.first.output("runuser -u postgres -- psql -v ON_ERROR_STOP=1", SCHEMA)
        self.first.write("/etc/shoal/other.toml", '[[service]]\nname = "other"\nport = 5432\n')
        self.first.output("shoal reload")
        self.app.output(EXISTING_CONFIGURATION)
        for block in step("PgBouncer"):
            block.run(self.app)
        install_files(GUIDE.section("Connect by name", level=3), self.app)

        for program in ("pooled_writer.py", "JdbcWriter.java"):
            shutil.copy(Path(__file__).with_name(program), self.app.root / "root")
        for name, command in CLIENTS.items():
            unit = CLIENT_UNIT.format(name=name, command=command)
            self.app.write(f"/etc/systemd/system/client-{name}.service", unit)
            self.app.output(f"systemctl enable --now client-{name}")
        units = ("--unit=render-pgbouncer", "--unit=shoal-proxy*", "--unit=pgbouncer")
        self.app.spawn("pools", "journalctl", "--follow", *units)
        wait_for_writes(self.first, time.time())

    def failures(self) -> dict[str, int]:
        """The number of failed writes of each client so far."""
        return {name: (self.app.root / f"root/{name}.log").read_text().count("WRITE FAILED") for name in CLIENTS}

    @contextmanager
    def idle_sessions(self, targets: dict[str, str]) -> Iterator[set[str]]:
        """Holds two connections to each target, one of them in a transaction. Each tries to write when the block ends.

        Yields their names. They never reconnect, so a row with such a name proves that its connection stayed open.
        """
        with ExitStack() as stack:
            sessions = {}
            for name, target in targets.items():
                for state, opening in (("idle", ""), ("in a transaction", "BEGIN;")):
                    command = self.app.wrap("psql", "-qAt", "-v", "ON_ERROR_STOP=1", target)
                    pipe = subprocess.PIPE
                    psql = subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=subprocess.STDOUT, text=True)
                    sessions[f"{name}, {state}"] = stack.enter_context(psql)
                    assert psql.stdin and psql.stdout
                    print(opening, "SELECT 'ready';", file=psql.stdin, flush=True)
                    response = psql.stdout.readline()
                    assert response == "ready\n", f"{name}: {response}"
            yield set(sessions)
            for name, psql in sessions.items():
                psql.communicate(f"INSERT INTO writes (client) VALUES ('{name}'); COMMIT;\n", timeout=30)
