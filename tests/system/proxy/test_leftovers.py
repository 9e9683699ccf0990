"""What a reset leaves behind on a host that misses it, and what the proxy's own connections cost a server."""

import os
import socket
import struct
import time
from pathlib import Path
from subprocess import PIPE, Popen

import pytest

from system.harness import hold, poll, poll_equal, programs

from .callers import Connection, hold_open, wait_for_resets
from .cluster import ARP_QUEUE_S, AS_ORDINARY_USER, ORDINARY_UID, ThreeStates, timed


def test_queued_bytes_never_arrive_and_the_servers_sessions_end_when_its_host_returns(cluster):
    a = cluster.a
    service = cluster.service("pair", a, cluster.b)
    states = ThreeStates(service.proxy(), a, service.port)

    began = time.monotonic()
    with a.cut_off():
        states.send()
        wait_for_resets(states.all, began)
        assert a.sessions(service.port) >= len(states.all)

    with timed("the sessions end after"):
        poll_equal("the server's sessions", lambda: a.sessions(service.port), 0)
    assert "in flight" not in a.received(service.port)


def test_servers_sessions_end_although_new_connections_have_taken_their_source_ports(cluster):
    app, a, b = cluster.nodes
    service = cluster.service_with_standby("db")
    proxy = service.proxy()
    # The kernel gives one port to connections with different servers. With so few ports, it must.
    app.tune("ipv4/ip_local_port_range", "40000 40099")
    old = {str(number): proxy.connect_to(a) for number in range(60)}
    old_ports = app.source_ports(a, service.port)

    began = time.monotonic()
    with a.cut_off():
        for connection in old.values():
            connection.send("in flight")
        wait_for_resets(old, began)
        new = {name: proxy.connect_to(b) for name in old}
        assert len(old_ports & app.source_ports(b, service.port)) >= 20
        assert a.sessions(service.port) >= len(old)

    poll_equal("the server's sessions", lambda: a.sessions(service.port), 0)
    assert {connection.ask() for connection in new.values()} == {"b"}


@pytest.mark.release
@pytest.mark.parametrize("ending", ["close", "reset"])
def test_request_that_its_caller_abandons_during_a_cut_is_discarded_by_the_failover(cluster, ending):
    a = cluster.a
    service = cluster.service("pair", a, cluster.b)
    states = ThreeStates(service.proxy(), a, service.port)

    began = time.monotonic()
    with a.cut_off():
        states.send()
        hold_open(states.all, 1)
        if ending == "reset":
            states.sending.abort()
        else:
            states.sending.close()
        wait_for_resets({"idle": states.idle, "waiting": states.waiting}, began)
        poll(
            "the request is discarded",
            lambda: not cluster.app.sockets_to(service.port, "state", "synchronized", "exclude", "time-wait"),
        )

    poll_equal("the server's sessions", lambda: a.sessions(service.port), 0)
    assert "in flight" not in a.received(service.port)


@pytest.mark.release
def test_queued_bytes_never_arrive_once_arp_has_given_up(cluster):
    a = cluster.a
    service = cluster.service("pair", a, cluster.b)
    states = ThreeStates(service.proxy(), a, service.port)

    began = time.monotonic()
    with a.cut_off():
        # As when the entry expires during a long cut.
        cluster.app.host.ip(f"neigh flush to {a.address}")
        states.send()
        wait_for_resets(states.all, began)
        hold("the server keeps its sessions", lambda: a.sessions(service.port) >= len(states.all), ARP_QUEUE_S)

    poll_equal("the server's sessions", lambda: a.sessions(service.port), 0)
    assert "in flight" not in a.received(service.port)


@pytest.mark.release
def test_postgres_releases_the_lock_of_a_reset_session_when_its_host_returns(sandbox, cluster):
    programs.debian("pg_ctlcluster:postgresql")
    tools = max(Path("/usr/lib/postgresql").glob("*/bin"))
    app, a, b = cluster.nodes
    # Postgres needs a name for its user.
    sandbox.overlay("/etc")
    sandbox.shell(f"echo tester:x:{ORDINARY_UID}:{ORDINARY_UID}::/run/tmp:/bin/sh >>/etc/passwd")
    service = cluster.service("db")
    for priority, node in enumerate((a, b)):
        data = node.host.home / "postgres"
        data.mkdir()
        os.chown(data, ORDINARY_UID, ORDINARY_UID)
        node.host.run(*AS_ORDINARY_USER, tools / "initdb", "--no-sync", data)
        (data / "pg_hba.conf").write_text("host all all all trust\n")
        flags = ["-D", data, "-i", "-k", "", "-p", str(service.port)]
        server = node.host.spawn("postgres", *AS_ORDINARY_USER, tools / "postgres", *flags)
        server.wait_until("Postgres is ready", lambda server=server: "ready to accept" in server.log.read_text())
        service.register(node, f"--priority={priority}")
    service.wait_for(a)
    proxy = service.proxy()

    def psql(port):
        return [tools / "psql", "-qAtX", f"host=127.0.0.1 port={port} user=tester dbname=postgres"]

    def on_a(query):
        return a.host.run(*psql(service.port), "-c", query).strip()

    def is_locked():
        return on_a("SELECT count(*) FROM pg_locks WHERE relation = 'orders'::regclass") != "0"

    on_a("CREATE TABLE orders (id int)")
    with Popen(app.host.wrap(*psql(proxy.port)), stdin=PIPE, stderr=PIPE, text=True) as session:
        print("BEGIN; LOCK orders; INSERT INTO orders VALUES (1);", file=session.stdin, flush=True)
        inserted = "SELECT count(*) FROM pg_stat_activity WHERE state = 'idle in transaction' AND query ~ '^INSERT'"
        poll_equal("open transactions", lambda: on_a(inserted), "1")

        with a.cut_off():
            with timed("COMMIT fails after"):
                _, error = session.communicate("COMMIT;\n", timeout=30)
            assert "connection to server was lost" in error
            hold("the lock outlasts the lost reset", is_locked, 10)

    with timed("the lock is released after"):
        poll("the lock is released", lambda: not is_locked())
    assert on_a("SELECT count(*) FROM orders") == "0"


class MariaDb:
    """A server with the default `max_connect_errors` and name resolution."""

    def __init__(self, node, port):
        self.node = node
        self.host = node.host
        self.port = port
        (self.host.home / "my.cnf").write_text("")
        home = self.host.home
        self.flags = [f"--defaults-file={home}/my.cnf", f"--datadir={home}/db", "--innodb-log-file-size=4M"]
        self.host.run("mariadb-install-db", *self.flags, "--skip-test-db")
        self.flags += ["--user=root", f"--socket={home}/db.sock", f"--port={port}", "--max-connections=300"]
        self.start()
        self.query("CREATE USER shop")
        assert self.query("SELECT @@max_connect_errors, @@skip_name_resolve").split() == ["100", "0"]

    def start(self):
        server = self.node.servers[self.port] = self.host.spawn(
            "mariadb", "mariadbd", *self.flags, "--performance-schema"
        )
        ping = ["mysql", "--no-defaults", "-S", "db.sock", "-e", "SELECT 1"]
        server.wait_until("MariaDB is ready", lambda: self.host.attempt(*ping).returncode == 0)

    def query(self, text):
        return self.host.run("mysql", "--no-defaults", "-S", "db.sock", "-Ne", text).strip()

    def sessions(self):
        return int(self.query("SELECT count(*) FROM information_schema.processlist WHERE user = 'shop'"))

    def aborted_connects(self):
        return int(self.query("SHOW GLOBAL STATUS LIKE 'Aborted_connects'").split()[1])

    def errors_of(self, node):
        """The failed handshakes that count towards blocking this host."""
        where = f"ip = '{node.address}' AND host = '{node.name}'"
        return int(self.query(f"SELECT count_handshake_errors FROM performance_schema.host_cache WHERE {where}"))


def log_in(proxy):
    """Opens a session as `shop`, who has no password, with the HandshakeResponse41 of MySQL's protocol."""
    connection = proxy.connect()

    def receive():
        header = connection.socket.recv(4, socket.MSG_WAITALL)
        return connection.socket.recv(int.from_bytes(header[:3], "little"), socket.MSG_WAITALL)

    greeting = receive()
    assert greeting[0] == 10, greeting
    protocol_41, secure_connection, utf8 = 0x200, 0x8000, 33
    body = struct.pack("<IIB23x", protocol_41 | secure_connection, 1 << 24, utf8) + b"shop\0\0"
    connection.socket.sendall(len(body).to_bytes(3, "little") + b"\1" + body)
    response = receive()
    assert response[0] == 0, response
    return connection


@pytest.mark.release
@pytest.mark.parametrize("fault", ["cut", "reboot"])
def test_200_reset_mariadb_sessions_block_no_host(sandbox, cluster, fault):
    programs.debian("mariadbd:mariadb-server-core", "mysql:mariadb-client")
    app, a, b = cluster.nodes
    # MariaDB counts errors only for addresses whose reverse lookup has an answer.
    names = sandbox.home / "hosts"
    names.write_text("127.0.0.1 localhost\n" + "".join(f"{node.address} {node.name}\n" for node in cluster.nodes))
    sandbox.run("mount", "--bind", names, "/etc/hosts")
    service = cluster.service("db")
    primary, standby = MariaDb(a, service.port), MariaDb(b, service.port)
    # Without port checks and EOF tests, the servers count only what the proxy causes.
    flags = ["--on-agent-failure=critical"]
    service.register(a, *flags)
    service.register(b, "--priority=1", *flags)
    service.wait_for(a)
    proxy = service.proxy()
    sessions = {str(number): log_in(proxy) for number in range(200)}
    assert primary.sessions() == 200

    began = time.monotonic()
    if fault == "cut":
        a.disconnect()
        wait_for_resets(sessions, began)
        assert primary.sessions() == 200
    else:
        a.power_off()
        wait_for_resets(sessions, began)
        a.power_on()
        primary.start()
    a.reconnect()

    with timed("the sessions end after"):
        poll_equal("the primary's sessions", primary.sessions, 0)
    # The proxy repeats its clean-up for a few seconds.
    hold("no connection is aborted", lambda: primary.aborted_connects() == standby.aborted_connects() == 0, 10)
    app.host.run("mysql", "--no-defaults", "-h", a.address, f"-P{service.port}", "-ushop", "-e", "SELECT 1")
    assert primary.errors_of(app) == 0

    # The counters do notice an empty connection.
    Connection(app.host, a.address, service.port).close()
    poll_equal("the counters", lambda: (primary.aborted_connects(), primary.errors_of(app)), (1, 1))
