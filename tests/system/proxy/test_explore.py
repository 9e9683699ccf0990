"""`shoal sandbox explore` against real clients with their defaults, behind the proxy."""

import json
import shutil
from pathlib import Path

import pytest

from system.harness import programs
from system.isolation.users import ORDINARY_UID, User

pytestmark = pytest.mark.release

SERVE = """
require("node:http").createServer((_, response) => price().then(
  (value) => response.end(String(value)),
  (error) => response.writeHead(502).end(error.message),
)).listen(80);
"""
REDIS_SHOP = """
const Redis = require("ioredis");
const redis = new Redis(process.env.REDIS_URL);
const price = () => redis.get("price");
"""
# Without an error handler, the end of an idle connection ends the program, as docs/proxy.md says.
POSTGRES_SHOP = """
const pool = new (require("pg").Pool)({ host: "127.0.0.1", port: 15432, user: "tester", database: "postgres" });
pool.on("error", (error) => console.error(error.message));
const price = () => pool.query("SELECT 1").then((result) => result.rowCount);
"""
REDIS_FILE = """
probe = "http://web/price"

[[hosts]]
names = ["web"]
run = ["shoal proxy cache --listen 16379", "REDIS_URL=redis://127.0.0.1:16379 node shop.js"]

[[hosts]]
names = ["c1", "c2"]
run = ["shoal run cache --port 6379 -- redis-server --dir $SANDBOX_DISK --protected-mode no"]
"""
POSTGRES_FILE = """
probe = { url = "http://web/price" }
env = { PGHOST = "$SANDBOX_DISK", PGDATA = "$SANDBOX_DISK/data" }

[[hosts]]
names = ["web"]
run = ["shoal proxy db --listen 15432", "node shop.js"]

[[hosts]]
names = ["db1", "db2"]
run = ['''
  test -d $PGDATA || cp -a template $PGDATA
  rm -f $PGDATA/postmaster.pid $PGHOST/.s.PGSQL.*
  exec shoal run db --port 5432 -- postgres -k $PGHOST -h '*' -c fsync=off
''']
"""


def user_with_shop(sandbox, package, shop):
    modules = programs.npm(package)
    user = User(sandbox, ORDINARY_UID)
    sandbox.run("mount", "--mkdir", "--bind", "-o", "ro", modules, user.home / "node_modules")
    user.environment["PATH"] += f":{Path(shutil.which('node')).parent}"
    (user.home / "shop.js").write_text(shop + SERVE)
    return user


def assert_neither_down_nor_stuck(user):
    # The default of five sandboxes for each core would starve the tests that run alongside this one.
    done = user.attempt("shoal", "sandbox", "explore", "sandbox.toml", "--format=json", "--jobs=3", timeout_s=900)
    assert done.returncode in (0, 1), done.stderr
    rows = json.loads(done.stdout)["faults"]
    for row in rows:
        print("{fault}: {verdict}, {failed} of {probes} probes failed".format(**row))
    assert {"power-off", "hang", "partition", "cut"} <= {row["fault"].split()[0] for row in rows}
    assert {row["fault"]: row["verdict"] for row in rows if row["verdict"] in ("down", "stuck")} == {}


def test_redis_shop_is_never_down_or_stuck(sandbox):
    programs.debian("redis-server")
    user = user_with_shop(sandbox, "ioredis@6.2.0", REDIS_SHOP)
    (user.home / "sandbox.toml").write_text(REDIS_FILE)

    assert_neither_down_nor_stuck(user)


def test_postgres_pool_is_never_down_or_stuck(sandbox):
    programs.debian("pg_ctlcluster:postgresql")
    user = user_with_shop(sandbox, "pg@8.23.1", POSTGRES_SHOP)
    user.environment["PATH"] += f":{max(Path('/usr/lib/postgresql').glob('*/bin'))}"
    # Postgres needs a name for its user.
    sandbox.overlay("/etc")
    sandbox.shell(f"echo tester:x:{user.uid}:{user.uid}::{user.home}:/bin/sh >>/etc/passwd")
    user.run("initdb", "--no-sync", "template")
    (user.home / "template/pg_hba.conf").write_text("host all all samenet trust\n")
    (user.home / "sandbox.toml").write_text(POSTGRES_FILE)

    assert_neither_down_nor_stuck(user)
