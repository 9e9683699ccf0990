"""The packaged proxies under systemd, with and without systemd-resolved: boots, upgrades, faults and removal."""

import json
import os
import shutil
from contextlib import contextmanager
from pathlib import Path

import pytest

from system.harness import hold, programs
from system.production.datacenter import Server, poll_slowly

pytestmark = [pytest.mark.release, pytest.mark.shipped]

# The last release whose proxy dies of the signal for a reload, and which has no names.
OLD_RELEASE = "29c6427"
BY_NAME, BY_PORT = "http://web.virtual.consul", "http://127.0.0.1:18080"
NAMES_UNIT, PORT_UNIT = "shoal-proxy.service", "shoal-proxy@web.service"
INSTALL = {"deb": "dpkg --install", "rpm": "rpm --upgrade --nodeps --force"}
REMOVE = {"deb": "dpkg --remove shoal", "rpm": "rpm --erase --nodeps shoal"}
NETWORK_STATE = "ip rule; ls /sys/class/net; ip -4 route show table all; find /run -name '*shoal-names*'"
WATCHDOG_S = 30

WEB = """[Service]
ExecStart=python3 -m http.server --protocol HTTP/1.1 --directory /srv 8080
StandardError=null
[Install]
WantedBy=multi-user.target
"""
APPLICATION = """[Unit]
After=nss-lookup.target
[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=getent ahostsv4 web.virtual.consul
[Install]
WantedBy=multi-user.target
"""
# Like a cloud image's, it would configure any link.
CATCH_ALL = "[Match]\nName=!lo\n[Network]\nAddress=198.51.100.1/32\n"


@pytest.fixture(scope="module")
def packages(shoal):
    """A directory with the packages `new.KIND` and `old.KIND`."""
    programs.debian("dpkg-deb:dpkg", "rpmbuild:rpm")
    directory = Path(programs.outside("mktemp", "-d"))
    binary = f"{os.uname().machine}={shoal}"
    programs.outside("env", "XZ_LEVEL=0", "packaging/build", directory, "--only", "deb,rpm", binary)
    for kind in INSTALL:
        next(directory.glob(f"*.{kind}")).rename(directory / f"new.{kind}")
    old_binary = programs.release(OLD_RELEASE)
    programs.outside("tests/system/systemd/pack-release", OLD_RELEASE, old_binary, directory, "deb,rpm")
    for kind in INSTALL:
        (directory / f"shoal-{OLD_RELEASE}.{kind}").rename(directory / f"old.{kind}")
    yield directory
    shutil.rmtree(directory)


def boot(network, packages, *, with_resolved):
    host = Server(network, "web-1", 1, Path(programs.outside("tests/system/production/image")))
    for file in [*packages.glob("*.deb"), *packages.glob("*.rpm"), Path(__file__).with_name("steady_caller.py")]:
        shutil.copy(file, host.root / "root")
    resolv_conf = host.root / "etc/resolv.conf"
    resolv_conf.unlink(missing_ok=True)
    if with_resolved:
        resolv_conf.symlink_to("../run/systemd/resolve/stub-resolv.conf")
    else:
        network.sandbox.run("systemctl", f"--root={host.root}", "mask", "systemd-resolved")
        resolv_conf.write_text("nameserver 244.0.0.2\n")
    host.write("/etc/systemd/system/web.service", WEB)
    host.write("/etc/systemd/system/application.service", APPLICATION)
    host.write("/etc/systemd/network/99-all.network", CATCH_ALL)
    host.write("/etc/default/shoal-proxy-web", "OPTIONS=web --listen 18080\n")
    host.boot()
    host.output("systemctl enable --now web")
    poll_slowly("the server listens", lambda: responds(host, "http://127.0.0.1:8080"))
    return host


def install_first(host, package):
    host.output(f"{INSTALL[package[-3:]]} {package}; systemctl enable --now shoal; shoal register web --port 8080")


def responds(host, url):
    return host.succeeds(f"curl --fail --max-time 8 {url}")


def show(host, unit, name):
    return host.output(f"systemctl show --value --property={name} {unit}")


def state(host, *units):
    """Changes with every restart."""
    return [(show(host, unit, "MainPID"), show(host, unit, "NRestarts")) for unit in units]


@contextmanager
def losing_no_call(host, *urls):
    host.output(
        "rm -f stop calling; systemd-run --unit=caller --same-dir --property=StandardOutput=truncate:/root/outcome "
        f"python3 steady_caller.py {' '.join(urls)}"
    )
    poll_slowly("the caller starts", (host.root / "root/calling").exists)
    yield
    host.output("touch stop")
    poll_slowly("the caller stops", lambda: not host.succeeds("systemctl is-active caller"))
    outcome = json.loads(host.output("cat outcome"))
    print(f"{len(outcome['failures'])} of {outcome['calls']} calls failed")
    assert outcome["failures"] == []


@contextmanager
def reloading(host, *units):
    """Expects that each unit switches to a new process, which runs the installed program."""
    before = {unit: show(host, unit, "StatusText") for unit in units}
    yield
    for unit in units:
        poll_slowly(f"{unit} reports a reload", lambda unit=unit: show(host, unit, "StatusText") != before[unit])
        status = show(host, unit, "StatusText")
        assert status.startswith("reloaded: process "), status
        assert host.output(f"readlink /proc/{status.split()[2]}/exe") == "/usr/bin/shoal"


def check_boot(host):
    """Names must resolve for the first application, although the agent is still starting."""
    slow_agent = "/etc/systemd/system/shoal.service.d/slow.conf"
    host.write(slow_agent, "[Unit]\nAfter=application.service\n")
    host.output("systemctl enable application; sync")
    address = host.output("getent ahostsv4 web.virtual.consul")
    host.cut_power()
    host.boot()
    assert show(host, "application", "ActiveState") == "active"
    assert show(host, NAMES_UNIT, "NRestarts") == "0"
    assert not host.succeeds("journalctl --boot | grep 'ordering cycle'")
    assert host.output("getent ahostsv4 web.virtual.consul") == address
    poll_slowly("calls work after the boot", lambda: responds(host, BY_NAME) and responds(host, BY_PORT))
    host.output(f"rm -r {Path(slow_agent).parent}; systemctl daemon-reload")


def check_restart_after(host, signal):
    before = state(host, NAMES_UNIT, PORT_UNIT)
    host.output(f"systemctl kill --signal={signal} {NAMES_UNIT} {PORT_UNIT}")
    for unit, (_, restarts) in zip((NAMES_UNIT, PORT_UNIT), before, strict=True):
        is_back = f"systemctl show --property=NRestarts {unit} | grep -x NRestarts={int(restarts) + 1}"
        poll_slowly(f"{unit} restarts", lambda script=f"{is_back}; systemctl is-active {unit}": host.succeeds(script))
    assert responds(host, BY_NAME) and responds(host, BY_PORT)


@pytest.mark.parametrize(("kind", "with_resolved"), [("deb", True), ("rpm", False)], ids=["deb-resolved", "rpm-plain"])
def test_life_of_a_host(network, packages, kind, with_resolved):
    host = boot(network, packages, with_resolved=with_resolved)
    pristine = host.output(NETWORK_STATE)
    install_first(host, f"new.{kind}")
    assert show(host, NAMES_UNIT, "UnitFileState") == "disabled" and host.output(NETWORK_STATE) == pristine
    assert host.output("stat --format=%U /var/lib/shoal-proxy") == "shoal-proxy"

    host.output("systemctl enable --now shoal-proxy; curl --fail http://web.virtual.consul")
    host.output(f"systemctl enable --now {PORT_UNIT}")
    threads = f"/proc/{show(host, NAMES_UNIT, 'MainPID')}/task/*/status"
    assert host.output(f"grep -h ^CapPrm {threads} | sort -u") == "CapPrm:\t0000000000000000"
    addresses = host.output("ip -brief address show shoal-names").split()[2:]
    assert addresses == (["240.0.0.9/32"] if with_resolved else [])
    check_boot(host)
    if with_resolved:
        host.output("systemctl restart systemd-resolved")
        assert responds(host, BY_NAME) and responds(host, "http://web.virtual.any.consul")
        assert host.output("resolvectl default-route shoal-names").endswith("no")

    before = state(host, NAMES_UNIT, PORT_UNIT)
    with losing_no_call(host, BY_NAME, BY_PORT):
        for _ in range(5):
            with reloading(host, NAMES_UNIT, PORT_UNIT):
                host.output(f"{INSTALL[kind]} new.{kind}")
    hold("the watchdog spares reloaded proxies", lambda: state(host, NAMES_UNIT, PORT_UNIT) == before, WATCHDOG_S + 5)

    check_restart_after(host, "STOP")
    assert host.succeeds(f"journalctl --unit={NAMES_UNIT} | grep 'Watchdog timeout'")
    check_restart_after(host, "KILL")

    address = host.output("getent ahostsv4 web.virtual.consul").split()[0]
    host.output(f"systemctl stop {NAMES_UNIT}")
    assert show(host, NAMES_UNIT, "Result") == "success"
    # With a default route, only the proxy's rule can make the network unreachable.
    host.output("ip route add default via 10.0.0.254")
    poll_slowly("the link goes", lambda: not host.succeeds("ip link show shoal-names"))
    assert "Network is unreachable" in host.attempt("bash", "-c", f": </dev/tcp/{address}/80").stderr
    host.output(f"ip route delete default; systemctl start {NAMES_UNIT}")
    assert responds(host, BY_NAME)

    host.output(REMOVE[kind])
    assert not host.succeeds("pgrep shoal")
    assert host.output(NETWORK_STATE) == pristine
    if kind == "deb":
        host.output("dpkg --purge shoal")
    left = host.output("find /etc/systemd /usr /var/lib -name '*shoal*' -prune -print | sort").split()
    # RPM has no purge.
    assert left == ([] if kind == "deb" else ["/var/lib/shoal", "/var/lib/shoal-proxy"])


@pytest.mark.parametrize(("kind", "with_resolved"), [("deb", False), ("rpm", True)], ids=["deb-plain", "rpm-resolved"])
def test_upgrade_spares_an_old_proxy_and_a_downgrade_removes_names(network, packages, kind, with_resolved):
    host = boot(network, packages, with_resolved=with_resolved)
    pristine = host.output(NETWORK_STATE)
    install_first(host, f"old.{kind}")
    host.output(f"systemctl enable --now {PORT_UNIT}")

    before = state(host, PORT_UNIT)
    with losing_no_call(host, BY_PORT):
        assert f"{PORT_UNIT} keeps running" in host.output(f"{INSTALL[kind]} new.{kind} 2>&1")
        assert not host.succeeds(f"systemctl reload {PORT_UNIT}")
        hold("the watchdog spares the old proxy", lambda: state(host, PORT_UNIT) == before, WATCHDOG_S + 5)

    host.output(f"systemctl restart {PORT_UNIT}; systemctl enable --now {NAMES_UNIT}")
    before = state(host, NAMES_UNIT, PORT_UNIT)
    with losing_no_call(host, BY_NAME, BY_PORT):
        # An upgrade to a program that does not run must be mistaken neither for a downgrade nor for a successor.
        host.output("mv /usr/bin/shoal /usr/bin/shoal.good; cp /bin/false /usr/bin/shoal")
        host.output(f"/usr/libexec/shoal/names retire; systemctl reload {NAMES_UNIT} {PORT_UNIT}")
        for unit in (NAMES_UNIT, PORT_UNIT):
            poll_slowly(f"{unit} gives up", lambda unit=unit: "cannot reload" in show(host, unit, "StatusText"))
        host.output("mv /usr/bin/shoal.good /usr/bin/shoal")
    assert state(host, NAMES_UNIT, PORT_UNIT) == before

    with losing_no_call(host, BY_PORT):
        assert "shoal-proxy.service stops" in host.output(f"{INSTALL[kind]} old.{kind} 2>&1")
    assert show(host, NAMES_UNIT, "MainPID") == "0"
    poll_slowly("the link goes", lambda: not host.succeeds("ip link show shoal-names"))
    assert host.output(NETWORK_STATE) == pristine
    assert host.output("find /etc/systemd /usr -name shoal-proxy.service -o -path '*/libexec/shoal'") == ""
