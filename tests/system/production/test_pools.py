"""Follows docs/integrations/primary.md for `shoal proxy` and PgBouncer, and looks where the rows were written.

`-s` prints the times. Each test leaves db-1 as the primary, and db-2 as its standby.
"""

import time
from contextlib import contextmanager

import pytest

from system.harness import Page

from .database import start_cluster, step
from .datacenter import poll_slowly
from .pools import CLIENTS, JAVA, NEIGHBOURS, POOLED, Pools, wait_for_writes, write_times

pytestmark = [pytest.mark.release, pytest.mark.shipped]

DEADLINE_S = 5
# This includes the time that the other agents need to mark a host as failed.
FAILURE_DEADLINE_S = 15
# How long to keep watching for stray writes after a deadline.
WATCH_S = 3
# The clients and idle sessions that hold a connection through the proxy.
OPEN_THROUGH_PROXY = {"proxy", "proxy-url", "jdbc-kept", "proxy, idle", "proxy, in a transaction"}


@pytest.fixture(scope="module")
def pools(module_sandbox, shoal):
    pools = Pools(start_cluster(module_sandbox, shoal))
    print(pools.app.output("dpkg-query -W pgbouncer libpostgresql-jdbc-java default-jdk-headless"))
    print("| event |", " | ".join(CLIENTS), "|")
    return pools


@pytest.fixture(autouse=True)
def count_failures(pools):
    before = pools.failures()
    yield
    report("failed writes", {client: count - before[client] for client, count in pools.failures().items()}, "{}")


def report(label, values, form="{:.1f} s"):
    print(f"\n| {label} |", " | ".join(form.format(values[client]) for client in CLIENTS), "|")


@contextmanager
def writes_stop(pools, cause, deadline_s=DEADLINE_S, spared=frozenset()):
    """The deadline runs from the beginning of the block. db-1 accepts writes throughout, as the neighbours show."""
    with pools.idle_sessions(NEIGHBOURS) as neighbours, pools.idle_sessions(POOLED):
        began = time.time()
        yield
        time.sleep(max(0, began + deadline_s - time.time()))
    time.sleep(WATCH_S)
    times = write_times(pools.first, began)
    report(f"{cause}: last write", {client: times.get(client, [0])[-1] for client in CLIENTS})
    assert {client for client in times if times[client][-1] >= deadline_s} == neighbours | spared
    assert write_times(pools.second, began) == {}


@contextmanager
def writes_resume(server, cause, deadline_s=DEADLINE_S):
    began = time.time()
    yield
    delays = wait_for_writes(server, began)
    report(f"{cause}: first write", delays)
    assert max(delays.values()) < deadline_s


def kill_agent(host):
    """The agent stays dead until its unit is started."""
    override = "/run/systemd/system/shoal.service.d"
    host.output(f"mkdir {override}; cat >{override}/dead.conf; systemctl daemon-reload", "[Service]\nRestart=no")
    host.output("systemctl kill --signal=KILL shoal")
    poll_slowly("the agent is dead", lambda: host.succeeds("systemctl is-failed shoal"))
    host.output(f"rm -r {override}; systemctl daemon-reload")


def rebuild(pools, host):
    step("Add or rebuild")[0].run(host)
    host.output("shoal maintenance off || true")
    poll_slowly("the standby can be read", lambda: host.address in pools.app.output("shoal resolve pg-read"))


def switch_over(pools, old, new):
    stop, promote, _ = step("Switch over")
    stop.run(old)
    with writes_resume(new, "switchover"):
        promote.run(new)
    rebuild(pools, old)


def restart_unnoticed(pools, host, units):
    failures = pools.failures()
    began = time.time()
    with pools.idle_sessions(POOLED) as sessions:
        for _ in range(3):
            host.output(f"systemctl restart {units}")
            wait_for_writes(pools.first, time.time() + WATCH_S)
    assert sessions <= write_times(pools.first, began).keys()
    assert pools.failures() == failures


def test_restart_of_the_poolers_agent_closes_no_connection(pools):
    restart_unnoticed(pools, pools.app, "shoal")


def test_restart_of_the_primarys_agent_closes_no_connection(pools):
    restart_unnoticed(pools, pools.first, "shoal")


def test_restart_of_the_renderer_closes_no_connection(pools):
    restart_unnoticed(pools, pools.app, "render-pgbouncer")


def test_tls_clients_verify_the_servers_name_through_the_proxy(pools):
    """Follows the advice in docs/names.md."""
    certificate = pools.first.output(
        """cd /etc/postgresql/15/main
        openssl req -x509 -nodes -subj /CN=db.example.com -keyout tls.key -out tls.crt
        chown postgres tls.key
        for kind in cert:crt key:key; do pg_conftool 15 main set ssl_${kind%:*}_file $PWD/tls.${kind#*:}; done
        systemctl reload postgresql@15-main
        cat tls.crt"""
    )
    pools.app.write("/root/tls.crt", certificate)
    (alias,) = Page.read("docs/names.md").section("TLS").blocks("sh")
    pools.app.output(alias.replace("proxy db ", "proxy pg "))
    psql = "psql -c '' 'dbname=app user=app password=CHANGE-ME sslmode=verify-full sslrootcert=tls.crt host={}'"
    poll_slowly("libpq connects", lambda: pools.app.succeeds(psql.format("db.example.com")))
    assert not pools.app.succeeds(psql.format("pg.virtual.consul"))

    began = time.time()
    for host in ("db.example.com", "pg.virtual.consul"):
        url = f"jdbc:postgresql://{host}/app?sslmode=verify-full&sslrootcert=/root/tls.crt"
        log = f"StandardOutput=append:/root/{host}.log"
        pools.app.output(f"systemd-run -u tls-{host} -p {log} -E 'JDBC_URL={url}' {JAVA} {host} keep")
    try:
        poll_slowly("JDBC writes", lambda: "db.example.com" in write_times(pools.first, began))
        poll_slowly("JDBC rejects the other name", lambda: pools.app.succeeds("grep 'not be verified' pg.virtual*.log"))
    finally:
        pools.app.output("systemctl stop 'tls-*'")


def test_drain_stops_writes(pools):
    with writes_stop(pools, "drain"):
        pools.first.output("shoal maintenance on")
    with writes_resume(pools.first, "drain ends"):
        pools.first.output("shoal maintenance off")


def test_conflict_stops_writes(pools):
    with writes_stop(pools, "conflict"):
        step("Switch over")[1].run(pools.second)
    with writes_resume(pools.first, "conflict is resolved"):
        step("Resolve a conflict")[0].run(pools.second)
    rebuild(pools, pools.second)


def test_dead_agent_of_the_primary_stops_all_writes_but_those_on_the_proxys_open_connections(pools):
    with writes_stop(pools, "dead agent", FAILURE_DEADLINE_S, spared=OPEN_THROUGH_PROXY):
        kill_agent(pools.first)
    with writes_resume(pools.first, "agent returns"):
        pools.first.output("systemctl start shoal")


def test_promotion_ends_the_connections_that_outlived_the_old_primarys_agent(pools):
    with pools.idle_sessions(NEIGHBOURS) as neighbours, pools.idle_sessions(POOLED):
        kill_agent(pools.first)
        poll_slowly("pg has no writer", lambda: not pools.app.succeeds("shoal resolve pg"))
        began = time.time()
        with writes_resume(pools.second, "dead agent and promotion"):
            step("Switch over")[1].run(pools.second)
        time.sleep(WATCH_S)
    old, new = write_times(pools.first, began), write_times(pools.second, began)
    report("dead agent and promotion: last write", {client: old.get(client, [0])[-1] for client in CLIENTS})
    first_on_new = min(times[0] for times in new.values())
    assert {client for client in old if old[client][-1] >= first_on_new + 1} == neighbours
    pools.first.output("systemctl stop postgresql@15-main; systemctl start shoal")
    poll_slowly("db-1 finds the writer", lambda: pools.first.succeeds("getent hosts pg.service.consul"))
    rebuild(pools, pools.first)
    switch_over(pools, pools.second, pools.first)


def test_writes_follow_a_switchover(pools):
    switch_over(pools, pools.first, pools.second)
    switch_over(pools, pools.second, pools.first)


def test_connections_to_a_vanished_primary_do_not_hang(pools):
    with writes_resume(pools.second, "power cut and promotion", FAILURE_DEADLINE_S):
        pools.first.cut_power()
        step("Switch over")[1].run(pools.second)
    pools.first.boot()
    poll_slowly("db-1 finds the writer", lambda: pools.first.succeeds("getent hosts pg.service.consul"))
    rebuild(pools, pools.first)
    switch_over(pools, pools.second, pools.first)


def test_rebooted_pooler_never_uses_the_old_primary(pools):
    pools.app.cut_power()
    pools.first.output("shoal maintenance on")
    step("Switch over")[1].run(pools.second)
    began = time.time()
    pools.app.boot()
    report("pooler has booted: first write", wait_for_writes(pools.second, time.time()))
    assert write_times(pools.first, began) == {}
    rebuild(pools, pools.first)
    switch_over(pools, pools.second, pools.first)


def test_restart_closes_no_connection_while_the_standby_is_down(pools):
    pools.second.cut_power()
    try:
        poll_slowly("db-2 has failed", lambda: pools.second.address not in pools.app.output("shoal resolve pg-read"))
        for host in (pools.app, pools.first):
            restart_unnoticed(pools, host, "shoal")
    finally:
        pools.second.boot()
        pools.second.output("systemctl start postgresql@15-main")
