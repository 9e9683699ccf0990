"""Programs that needed a recipe of their own, and now only call a name: the newest nginx, and MariaDB's client."""

import http.client
import shutil
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from system.harness import poll, programs
from system.proxy.cluster import Cluster, Service, switched_network

pytestmark = pytest.mark.release

HERE = Path(__file__).parent
NGINX = """
daemon off; pid {home}/nginx.pid; user root; events {{}}
http {{
    access_log off;
    server {{ listen 127.0.0.1:80; location / {{ proxy_pass http://web.virtual.consul; }} }}
}}
"""
# It responds with its name. With the argument `stalls`, it never responds to /stall.
SERVER = """
import http.server, sys, threading
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        print(self.path, flush=True)
        if self.path == "/stall" and "stalls" in sys.argv: threading.Event().wait()
        self.send_response(200); self.send_header("Content-Length", "1"); self.end_headers()
        self.wfile.write(sys.argv[2].encode())
http.server.ThreadingHTTPServer(("", int(sys.argv[1])), Handler).serve_forever()
"""
# nginx itself gives up after 60 s.
HANGS_FROM_S = 30


def serve_names(host, *reservations):
    flags = ["--user=nobody", f"--data-dir={host.home}/names"]
    proxy = host.spawn("names", "shoal", "proxy", "--names", *flags)
    proxy.wait_until("the proxy serves names", lambda: "forwarding" in proxy.log.read_text())
    lines = [host.run("shoal", "proxy", *words.split(), "--hosts-line", *flags) for words in reservations]
    (host.home / "hosts").write_text("\n".join(["127.0.0.1 localhost", *lines, ""]))
    host.sandbox.run("mount", "--bind", host.home / "hosts", "/etc/hosts")


def test_nginx_with_one_line_leaves_no_request_on_a_dead_host(sandbox):
    prefix = programs.conda("nginx=1.31.1")
    (prefix / "var/tmp/nginx").mkdir(parents=True, exist_ok=True)
    cluster = Cluster(switched_network(sandbox))
    app, a, b = cluster.nodes
    serve_names(app.host, "web")
    (app.host.home / "nginx.conf").write_text(NGINX.format(home=app.host.home))
    nginx = app.host.spawn("nginx", prefix / "sbin/nginx", "-e", "stderr", "-c", app.host.home / "nginx.conf")
    nginx.wait_until("nginx listens", lambda: app.host.run("ss", "-Hltn", "sport = 80"))
    web = Service(cluster, "web", 8080)

    def add(node, *words):
        server = node.servers[8080] = node.host.spawn("web", sys.executable, "-c", SERVER, "8080", node.name, *words)
        server.wait_until("the server listens", lambda: node.host.run("ss", "-Hltn", "sport = 8080"))
        web.register(node)

    def get(path):
        with app.host.inside():
            connection = http.client.HTTPConnection("127.0.0.1", timeout=HANGS_FROM_S)
            connection.request("GET", path)
        response = connection.getresponse()
        return response.status, response.read()

    add(a, "stalls")
    poll("nginx reaches a", lambda: get("/") == (200, b"a"))
    with ThreadPoolExecutor(20) as pool:
        waiting = [pool.submit(get, "/stall") for _ in range(10)]
        poll("a has the requests", lambda: a.received(8080).count("/stall") == len(waiting))
        add(b)
        a.power_off()
        began = time.monotonic()
        later = [pool.submit(get, "/") for _ in range(10)]

        assert {request.result()[0] for request in waiting} <= {200, 502}
        assert [request.result() for request in later] == [(200, b"b")] * len(later)
    print(f"every request had ended {time.monotonic() - began:.1f} s after the power cut")


def test_mariadb_client_rejects_a_certificate_for_another_name(sandbox):
    programs.debian("mariadbd:mariadb-server-core", "openssl")
    client = programs.outside(HERE / "debian-13", "mariadb-client-core", "/usr/bin/mariadb")
    cluster = Cluster(switched_network(sandbox))
    app, db = cluster.app.host, cluster.a.host
    key, certificate = db.home / "key.pem", db.home / "certificate.pem"
    request = ["req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=db.example.com"]
    db.run("openssl", *request, "-keyout", key, "-out", certificate)
    (db.home / "mysql").mkdir()
    flags = ["--no-defaults", "--user=root", f"--datadir={db.home}/mysql", f"--socket={db.home}/mysql.sock"]
    flags += ["--skip-grant-tables", "--skip-name-resolve", "--skip-innodb", "--default-storage-engine=MyISAM"]
    server = db.spawn("mariadb", shutil.which("mariadbd"), *flags, f"--ssl-key={key}", f"--ssl-cert={certificate}")
    server.wait_until("MariaDB listens", lambda: db.run("ss", "-Hltn", "sport = 3306"))
    Service(cluster, "db", 3306).register(cluster.a)
    serve_names(app, "db --alias db.example.com --alias other.example.com")

    def query(name):
        return app.attempt(client, "--no-defaults", "-h", name, f"--ssl-ca={certificate}", "-Ne", "SELECT 1")

    assert query("db.example.com").stdout == "1\n"
    for name in "other.example.com", "db.virtual.consul":
        rejected = query(name)
        assert rejected.returncode == 1 and "TLS/SSL error" in rejected.stderr, rejected
