"""Three hosts upgrade from the newest release's package and roll back, while they call through `--listen` proxies.

`-s` prints the number of calls in each phase.
"""

import base64
import os
import shutil
import socket
import threading
import time
from collections import Counter
from contextlib import closing, contextmanager

import pytest

from .datacenter import RELEASE, Datacenter, poll_slowly

pytestmark = [pytest.mark.release, pytest.mark.shipped]

SETTINGS = 'bind = "host0"\njoin = ["10.0.0.1", "10.0.0.2"]\nkey_file = "/etc/shoal/gossip.key"\n'
ECHO_SERVER = """
import socketserver
class Echo(socketserver.StreamRequestHandler):
    def handle(self):
        for line in self.rfile:
            self.wfile.write(line)
socketserver.ThreadingTCPServer(("", 7000), Echo).serve_forever()
"""
SET_UP = """
chown shoal /etc/shoal/gossip.key; chmod 600 /etc/shoal/gossip.key
systemctl restart shoal
systemd-run --unit=echo shoal run echo --port 7000 -- python3 /root/echo.py
echo 'OPTIONS=echo --listen 17000' >/etc/default/shoal-proxy-echo
systemctl enable --now shoal-proxy@echo
"""
CALL_INTERVAL_S = 0.02
# The package of the release replaces the unit of a running proxy, whose watchdog allows 30 s.
LONGER_THAN_WATCHDOG_S = 35


def connect(host):
    with host.inside():
        return socket.create_connection(("127.0.0.1", 17000), timeout=5)


def echo(connection):
    connection.sendall(b"x\n")
    if connection.recv(2) != b"x\n":
        raise ConnectionError("no echo")


@contextmanager
def load(hosts, phase):
    """Each host calls over new connections, and over one that it holds. No call may fail."""
    outcomes, done = {host: Counter() for host in hosts}, threading.Event()

    def call(host, held):
        while not done.wait(CALL_INTERVAL_S):
            try:
                with closing(connect(host)) as fresh:
                    for connection in fresh, held:
                        echo(connection)
                        outcomes[host]["ok"] += 1
            except OSError as error:
                outcomes[host][f"{host.name}: {error!r}"] += 1
        held.close()

    threads = [threading.Thread(target=call, args=(host, connect(host))) for host in hosts]
    for thread in threads:
        thread.start()
    try:
        yield
    finally:
        done.set()
        for thread in threads:
            thread.join()
    total = sum(outcomes.values(), Counter())
    print(f"{phase}: {dict(total)}")
    assert list(total) == ["ok"]


def is_whole(hosts):
    return all(host.succeeds("shoal status --ready; [ $(shoal resolve echo | wc -l) = 3 ]") for host in hosts)


def roll(hosts, package):
    """The steps of docs/upgrading.md."""
    for host in hosts:
        host.output(f"rm -rf new; dpkg-deb -x {package} new; new/usr/bin/shoal config check /etc/shoal")
        host.output(f"apt-get install -y --allow-downgrades ./{package}")
        poll_slowly(f"{host.name} is ready", lambda: is_whole(hosts))
    version = hosts[0].output("shoal --version").split()[1]
    poll_slowly("all agents have it", lambda: {row["version"] for row in hosts[0].shoal("members")} == {version})


def proxies(hosts):
    return [host.output("systemctl show -P MainPID shoal-proxy@echo") for host in hosts]


def test_upgrade_and_rollback_fail_no_call(sandbox, shoal):
    datacenter = Datacenter(sandbox, shoal, with_ansible=True)
    hosts, new, old = datacenter.hosts, datacenter.package.name, f"shoal-{RELEASE}.deb"
    key = base64.b64encode(os.urandom(32)).decode()
    for host in hosts:
        shutil.copy(datacenter.package.with_name(old), host.root / "root")
        host.output(f"apt-get install -y ./{old}")
        host.write("/etc/shoal/cluster.toml", SETTINGS)
        host.write("/etc/shoal/gossip.key", f"{key}\n")
        host.write("/root/echo.py", ECHO_SERVER)
        host.output(SET_UP)
    poll_slowly("all hosts have all instances", lambda: is_whole(hosts))

    before = proxies(hosts)
    with load(hosts, "upgrade"):
        roll(hosts, new)
    assert proxies(hosts) == before

    for host in hosts:
        with load([other for other in hosts if other is not host], f"restart of the proxy on {host.name}"):
            host.output("systemctl restart 'shoal-proxy@*'")

    before = proxies(hosts)
    with load(hosts, "rollback"):
        for host in hosts:
            poll_slowly("the proxy reports", lambda host=host: host.succeeds("shoal callers echo | grep 'proxy at'"))
            host.output("shoal doctor; systemctl disable --now shoal-proxy; shoal proxy --names --remove")
        roll(hosts, old)
        time.sleep(LONGER_THAN_WATCHDOG_S)
    assert proxies(hosts) == before
    for host in hosts:
        host.output("shoal doctor; shoal history echo")
