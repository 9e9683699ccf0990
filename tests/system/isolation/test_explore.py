"""`shoal sandbox explore`, run by an ordinary user."""

import json
import re
import shutil
from pathlib import Path

import pytest

from system.harness import ROOT, Page, programs

from .shop import SHOP

NETWORK_FAULTS = {"power-off", "hang", "partition", "cut"}
PAYMENT = "shoal run payment --port 80 -- python -S replica.py"
# Keeps one connection to one replica, like most clients of databases.
STICKY_SHOP = """
import http.client, http.server, sys, threading
timeout = float(sys.argv[1]) if sys.argv[1:] else None
connection, turn = http.client.HTTPConnection("payment.service.consul", timeout=timeout), threading.Lock()
class Shop(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        status = 502
        if turn.acquire(timeout=1):
            try:
                connection.request("GET", "/")
                connection.getresponse().read()
                status = 200
            except (OSError, http.client.HTTPException):
                connection.close()
            turn.release()
        self.send_response(status)
        self.end_headers()
http.server.ThreadingHTTPServer(("", 80), Shop).serve_forever()
"""
REPLICA = """
import http.server
class Replica(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    def do_GET(self):
        self.send_response(200)
        self.send_header("Content-Length", "0")
        self.end_headers()
    do_POST = do_GET
http.server.ThreadingHTTPServer.request_queue_size = 128
http.server.ThreadingHTTPServer(("", 80), Replica).serve_forever()
"""
# Like a server with a stale lock file, it cannot start twice.
ENTRYPOINT = f"""
mkdir $SANDBOX_DISK/lock || exit 1
{PAYMENT} & server=$!
trap 'touch trapped; kill $server; exit' TERM
./shoal-shop 1000 &
wait $!
echo $? >>statuses
"""
NGINX = """
d=$SANDBOX_DISK
cat >$d/nginx.conf <<END
daemon off; pid $d/pid; events {{}}
http {{
    access_log off; client_body_temp_path $d/t; proxy_temp_path $d/t; fastcgi_temp_path $d/t; uwsgi_temp_path $d/t;
    scgi_temp_path $d/t; include $d/up.conf; server {{ listen 80; {location} }}
}}
END
shoal render nginx-upstreams.conf.j2 $d/up.conf --once
nginx -e stderr -c $d/nginx.conf &
exec shoal render nginx-upstreams.conf.j2 $d/up.conf --exec "nginx -e stderr -c $d/nginx.conf -s reload"
"""
HAPROXY = """
d=$SANDBOX_DISK; export HTTP_PORT=80
grep -vE '^    (user|group|chroot) ' haproxy.cfg.j2 >$d/cfg.j2
shoal render $d/cfg.j2 $d/cfg --once
haproxy -W -S $d/master -f $d/cfg &
exec shoal render $d/cfg.j2 $d/cfg --exec "sh reload-haproxy $d/master"
"""


def write_file(user, front, probe="{ url = 'http://web/' }", replica=PAYMENT):
    (user.home / "replica.py").write_text(REPLICA)
    (user.home / "sticky.py").write_text(STICKY_SHOP)
    groups = f"[{{ names = ['web'], run = ['{front}'] }}, {{ names = ['a', 'b'], run = ['{replica}'] }}]"
    (user.home / "sandbox.toml").write_text(f"probe = {probe}\nhosts = {groups}\n")


def explore(user, *flags):
    return user.attempt("shoal", "sandbox", "explore", "sandbox.toml", *flags, timeout_s=600)


def verdicts(user, *flags):
    done = explore(user, "--format=json", *flags)
    assert done.returncode in (0, 1), done.stderr
    report = json.loads(done.stdout)
    print(*(f"{row['fault']}: {row['verdict']} {row['failed']}" for row in report["faults"]), sep=", ")
    assert done.returncode == (0 if all(row["accepted"] for row in report["faults"]) else 1)
    return {row["fault"].split()[0]: row["verdict"] for row in report["faults"]}


def test_client_without_a_timeout_is_down_after_a_power_cut_and_recovers_with_one(user):
    write_file(user, "python -S sticky.py")

    done = explore(user, "--only", "power-off a", "--busiest")

    assert done.returncode == 1, done.stderr
    assert re.search(r"power-off (.) +(down|stuck) .*\n(.*\n)+.*web.*: payment is on . \(\1: silent\)", done.stdout)
    assert re.search(r"shoal sandbox explore sandbox.toml --only 'power-off [ab]' --busiest\n$", done.stdout)
    assert re.search(r"^1 of 1 faults tried: power-off [ab] (down|stuck)$", done.stderr, re.MULTILINE)
    assert (user.home / "sandbox-failures/web-1.log").exists()

    write_file(user, "python -S sticky.py 0.7")
    assert verdicts(user, "--only", "power-off a", "--busiest") == {"power-off": "recovers"}


def test_probe_of_a_service_moves_away_from_the_named_host(user):
    write_file(user, "true", "'http://payment.service.consul/'")

    done = explore(user, "--only", "power-off b", "--profile=local")

    assert done.returncode == 0, done.stdout + done.stderr
    assert re.search(r"^power-off b +(survives|recovers)", done.stdout, re.MULTILINE)


def test_failover_of_the_readme_recovers(user):
    (block,) = (block for block in Page.read("README.md").blocks("sh") if "explore" in block)
    programs.debian("curl")

    done = user.attempt("sh", "-ec", block, timeout_s=120)

    assert done.returncode == 0, done.stdout + done.stderr
    assert re.search(r"power-off [ab] +(survives|recovers)", done.stdout)


@pytest.mark.release
def test_faults_reach_the_users_own_programs_and_a_lost_replica_is_reported(user):
    (user.home / "entry.sh").write_text(ENTRYPOINT)
    (user.home / "shoal-shop").symlink_to(shutil.which("sleep"))
    write_file(user, "python -S sticky.py 0.7", replica="bash entry.sh")

    done = explore(user, "--only", "stop a", "--only", "crash a")

    assert re.search(r"the repair of stop (.) was not complete: on \1, `bash entry.sh` exited", done.stdout), done
    assert (user.home / "trapped").exists()
    assert (user.home / "statuses").read_text().split().count("137") == 1


@pytest.mark.parametrize(
    ("front", "probe", "cause"),
    [
        (
            "echo no such table; exit 3",
            "{ url = 'http://web/' }",
            "exited with status 3\n\nweb-1.log:\n  no such table",
        ),
        ("python -S replica.py", "{ url = 'http://web:81/' }", "the connection was refused"),
        ("python -S -m http.server -b 127.0.0.1 80", "'http://web/'", "must bind 0.0.0.0, not 127.0.0.1"),
        ("true", "{ url = 'http://example.com/' }", "expected one of web,a,b"),
        ("true", "{ on = 'web', run = 'echo sold out; exit 4' }", "exit status 4: sold out"),
    ],
)
def test_application_that_fails_without_a_fault_gets_status_2_and_the_cause(user, front, probe, cause):
    write_file(user, front, probe, replica="true")

    done = explore(user, "--start-timeout=2s")

    assert (done.returncode, done.stdout) == (2, "")
    assert cause in done.stderr


@pytest.mark.release
def test_only_faults_that_close_no_connection_take_the_sticky_client_down(user):
    write_file(user, "python -S sticky.py")

    found = verdicts(user)

    fatal = {fault for fault, verdict in found.items() if verdict in ("down", "stuck")}
    # On a bad link, requests queue for the only connection, and whether they time out depends on chance.
    assert fatal - {"slow", "lose"} == NETWORK_FAULTS


@pytest.mark.release
@pytest.mark.parametrize("example", ["node", "python", "nginx", "haproxy"])
def test_examples_of_the_manual_raise_no_alarm(user, example):
    shutil.copytree(ROOT / "docs/examples", user.home, dirs_exist_ok=True, copy_function=shutil.copy)
    user.home.chmod(0o755)
    (user.home / "shop.py").write_text(SHOP)
    node_page = (ROOT / "clients/node/README.md").read_text()
    (user.home / "cart.ts").write_text(re.search(r"\n(// cart.ts\n.*?)```", node_page, re.DOTALL)[1])
    (location,) = Page.read("docs/integrations/rendering.md").section("Timeouts for nginx", level=3).blocks("nginx")
    (user.home / "nginx.sh").write_text(NGINX.format(location=location))
    (user.home / "haproxy.sh").write_text(HAPROXY)
    programs.debian("nginx:nginx-light", "haproxy")
    web = PAYMENT.replace("payment", "web")
    match example:
        case "node":
            programs.node_client(user.home)
            write_file(user, f"{shutil.which('node')} cart.ts", "{ url = 'http://web:8080/' }")
        case "python":
            write_file(user, "python shop.py", "{ url = 'http://web/', method = 'POST' }")
        case _:
            write_file(user, f"sh {example}.sh", replica=web)

    assert set(verdicts(user).values()) <= {"survives", "recovers"}


@pytest.mark.release
def test_postgres_recipe_runs_with_its_own_definitions(user):
    programs.debian("pg_createcluster:postgresql")
    recipe = re.search(r"pg.toml <<'END'\n(.*?)END", (ROOT / "docs/integrations/primary.md").read_text(), re.DOTALL)[1]
    (user.home / "etc").mkdir()
    (user.home / "etc/pg.toml").write_text(recipe)
    (user.home / "etc/site.toml").write_text("bind = 'private'\njoin = ['192.0.2.1']\nkey_file = '/missing'\n")
    user.environment["PATH"] += f":{max(Path('/usr/lib/postgresql').glob('*/bin'))}"
    # Postgres needs a name for its user.
    (user.home / "passwd").write_text(f"tester:x:{user.uid}:{user.uid}::{user.home}:/bin/sh\n")
    user._sandbox.run("mount", "--bind", user.home / "passwd", "/etc/passwd")
    (file,) = Page.read("docs/reference/sandbox.md").section("A host's configuration").blocks("toml")
    (user.home / "sandbox.toml").write_text(file)

    done = explore(user, "--only", "power-off db1")

    assert done.returncode == 0, done.stdout + done.stderr
    assert "a sandbox ignores these settings: bind, join, key_file" in done.stdout
    assert "pg is on no host" in done.stdout
    assert not user._sandbox.run("find", "/dev/shm", "-user", str(user.uid))
