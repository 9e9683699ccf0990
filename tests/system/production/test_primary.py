"""Follows docs/integrations/primary.md word for word with real Postgres, and counts the writes to an old primary.

`-s` prints the counts and times.
"""

import json
import shutil
import time
from dataclasses import replace
from pathlib import Path

import pytest

from system.harness import programs

from .blocks import Block, follow
from .database import GUIDE, ConsulPair, Pair, start_cluster, step
from .datacenter import poll_slowly

pytestmark = [pytest.mark.release, pytest.mark.shipped]


def health(host, service="pg"):
    return next((row["health"] for row in host.shoal("services") if row["service"] == service), None)


def report(incidents):
    print("\n| incident | stray writes, successor seen | others | two passing | writes resume after |")
    print("\n".join(incident.row() for incident in incidents))


def test_promotion_by_hand(sandbox, shoal):
    pair = Pair(start_cluster(sandbox, shoal))
    first, second, app = pair.datacenter.hosts
    assert app.succeeds("shoal doctor")

    follow(step("Switch over"), pair.places)
    pair.rebuild(first)
    poll_slowly("both servers can be read", lambda: health(app, "pg-read") == "healthy")

    second.cut_power()
    poll_slowly("there is no writer", lambda: health(app) == "unavailable")
    assert 'shoal_service_health{service="pg",health="unavailable"} 1' in app.output("curl -s 10.0.0.3:9946/metrics")
    pair.promote(first)
    second.boot()
    poll_slowly("its agent is back", lambda: second.succeeds("shoal resolve pg | grep -F 10.0.0.1"))
    assert second.output("pg_lsclusters --no-header").split()[3] == "down", "the old primary has started by itself"

    second.output("systemctl start postgresql@15-main")
    poll_slowly(
        "the conflict shows everywhere", lambda: {health(host) for host in pair.datacenter.hosts} == {"conflict"}
    )
    assert not app.succeeds("getent hosts pg.service.consul")
    assert "writer_conflict" in app.attempt("shoal", "doctor").stdout
    follow(step("Resolve a conflict"), {"wrong": [second]})
    pair.wait_for_writes(first)


def test_drained_old_primary_boots_without_disturbing_writes(sandbox, shoal):
    pair = Pair(start_cluster(sandbox, shoal))
    old, new, app = pair.datacenter.hosts
    stop, promote, resolve = step("Switch over")
    copy, end_drain, verify = step("Add or rebuild")
    # Without the page's other precaution, only the drain keeps the old primary out.
    old.output("echo auto > /etc/postgresql/15/main/start.conf")
    pair.wait_for_writes(old)

    old.cut_power()
    cut_at = time.time()
    poll_slowly("there is no writer", lambda: health(app) == "unavailable")
    follow([*step("Fail over"), promote, resolve], pair.places)
    pair.wait_for_writes(new)

    def passing_checks():
        checks = json.loads(app.output("curl -s 127.0.0.1:8500/v1/health/node/db-1"))
        return {check["CheckID"] for check in checks if check["Status"] == "passing"}

    booted_at = time.time()
    old.boot()
    poll_slowly("its client writes", lambda: sum(write["committed"] for write in pair.attempts(old, booted_at)) > 100)
    poll_slowly("it claims to be the primary", lambda: {"serfHealth", "service:pg"} <= passing_checks())
    pair.wait_for_writes(new)
    assert {health(host) for host in pair.datacenter.hosts} == {"healthy"}
    assert app.output("shoal resolve pg-read") == f"{new.address}:5432"

    follow([copy, end_drain], {"db-2": [old]})
    poll_slowly("it can be read", lambda: old.address in app.output("shoal resolve pg-read"))
    pair.wait_for_writes(new)
    writes, own_writes = pair.attempts(app, booted_at), pair.attempts(old, cut_at)
    assert [write for write in pair.attempts(app, cut_at) + own_writes if write["reached"] == old.address] == []
    assert [write for write in writes if not write["committed"]] == []
    print(f"\nsince the boot: {len(writes)} writes from app-1, and {len(own_writes)} attempts from db-1")

    stop.run(new)
    promote.run(old)
    pair.wait_for_writes(old)
    follow([copy, end_drain, verify], pair.places)
    for host in (old, app):
        assert "Traceback" not in host.output("cat /root/errors"), f"{host.name}: the client has lost attempts"


def test_no_write_reaches_an_old_primary_once_its_successor_is_seen(sandbox, shoal):
    incidents = Pair(start_cluster(sandbox, shoal)).run_incidents()
    report(incidents)
    assert {incident.name: incident.strays(saw_successor=True) for incident in incidents} == {
        incident.name: 0 for incident in incidents
    }


def test_consul_with_a_leader_only_check_returns_both_primaries(sandbox, shoal):
    incidents = ConsulPair(start_cluster(sandbox, shoal)).run_incidents()
    report(incidents)
    # This also shows that the clients notice stray writes.
    assert any(incident.strays(saw_successor=True) for incident in incidents)


def substitute_patroni_5(host):
    """Diverts the programs of Debian's package, so that the page's commands run the version from PyPI."""
    (packages,) = programs.venv(Path(__file__).with_name("patroni-5.txt")).glob("lib/*/site-packages")
    shutil.copytree(packages, host.root / "opt/patroni")
    for name, module, function in (("patroni", "__main__", "main"), ("patronictl", "ctl", "ctl")):
        launcher = (
            "#!/usr/bin/python3\nimport sys\nsys.path.insert(0, '/opt/patroni')\n"
            f"from patroni.{module} import {function}\nif __name__ == '__main__': {function}()\n"
        )
        host.output(f"dpkg-divert --no-rename /usr/bin/{name}; install /dev/stdin /usr/bin/{name}", launcher)


@pytest.mark.parametrize("major", [3, 5])
def test_promotion_by_patroni(sandbox, shoal, major):
    hosts = start_cluster(sandbox, shoal).hosts
    *servers, app = hosts
    if major == 5:
        for host in servers:
            substitute_patroni_5(host)
    *setup, switchover = Block.all_of(GUIDE.section("Promotion by Patroni"))
    follow(setup, {"all": hosts, "db": servers, "app-1": [app]})
    for host in servers:
        version = json.loads(host.output("curl -s 127.0.0.1:8008/patroni"))["patroni"]["version"]
        assert version.startswith(f"{major}.")
        assert version in host.output("patronictl -c /etc/patroni/config.yml version")

    def wait_for_writer(host):
        poll_slowly(f"{host.name} is the writer", lambda: app.succeeds(f"shoal resolve pg | grep -F {host.address}"))

    def wait_for_standby():
        poll_slowly("both servers run", lambda: health(app, "pg-read") == health(app) == "healthy")

    primary, standby = sorted(servers, key=lambda host: host.address not in app.output("shoal resolve pg"))
    poll_slowly("the standby streams", lambda: standby.succeeds("curl -f 127.0.0.1:8008/replica"))
    replace(switchover, script=switchover.script.replace("STANDBY", standby.name)).run(primary)
    wait_for_writer(standby)
    poll_slowly("the old primary streams", lambda: primary.succeeds("curl -f 127.0.0.1:8008/replica"))
    wait_for_standby()

    standby.cut_power()
    wait_for_writer(primary)
    standby.boot()
    wait_for_standby()
    assert app.output("shoal resolve pg") == f"{primary.address}:5432"
