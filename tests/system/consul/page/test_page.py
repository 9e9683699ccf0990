"""Moves three hosts from Consul to Shoal and back with the commands of docs/consul/migrating.md.

Patroni runs `db`, Nomad runs `web`, and a definition file has `cache`. Callers on each host look them up over HTTP and
DNS. They may go without an answer for as long as the page says. After each step, every host must return exactly the
instances that run, and listen at no new address.
"""

import shlex
import sys
from pathlib import Path

import pytest

from system.harness import ROOT, programs

from .. import manual
from ..common import install_consul
from .applications import PATRONI_VENV
from .steps import Site

pytestmark = [pytest.mark.release, pytest.mark.shipped]


@pytest.fixture(autouse=True)
def packages(sandbox):
    programs.debian("pg_ctlcluster:postgresql", "/usr/bin/python3:python3")
    install_consul(sandbox)
    # Later versions of Nomad need a newer Consul.
    sandbox.use(programs.conda("nomad=1.3.14"))
    # The user postgres can execute Debian's Python, but not one in root's home.
    requirements = Path(__file__).with_name("requirements.txt")
    venv = programs.outside("env", "PATH=/usr/sbin:/usr/bin", ".ci/venv", requirements)
    # That user cannot write bytecode, so each start of Patroni and of PostgreSQL would compile the packages again.
    programs.outside(f"{venv}/bin/python", "-m", "compileall", "-q", f"{venv}/lib")
    sandbox.run("mount", "--mkdir", "--bind", venv, PATRONI_VENV)

    sandbox.overlay("/etc")
    sandbox.tmpfs("/var/lib", "/var/log")
    sandbox.run("mkdir", "-p", "/run/shoal", "/etc/shoal", "/etc/consul.d", "/var/lib/shoal")
    for user in ("shoal", "shoal-consul"):
        sandbox.shell(f"id {user} || useradd --system --user-group {user}")
    stand_in = shlex.join(["env", f"PYTHONPATH={ROOT}/tests", sys.executable, "-m", f"{__package__}.systemctl"])
    (sandbox.bin / "systemctl").write_text(f'#!/bin/sh\nexec {stand_in} "$@"\n')
    (sandbox.bin / "systemctl").chmod(0o755)


@pytest.mark.parametrize("has_http", [True, False], ids=["with_http", "https_only"])
def test_migration_and_rollback_interrupt_callers_no_longer_than_documented(network, has_http):
    site = Site(network, has_http)
    site.start_callers()

    site.migrate()
    site.go_back()
    site.gaps.stop()

    longest = site.gaps.longest
    print(
        f"longest time without an answer: {longest['lookup']:.1f} s; without a primary for callers: "
        f"{longest['primary']:.1f} s; without a leader of Patroni: {longest['leader']:.1f} s"
    )
    assert not site.gaps.empty, "\n".join(site.gaps.empty[:30])
    assert longest["lookup"] <= manual.seconds("fail for up to")
    assert max(longest["primary"], longest["leader"]) <= manual.seconds("no primary for up to")
