"""A name keeps its address, and no address leads to another service."""

import signal
from pathlib import Path

import pytest

from system.harness import poll, poll_equal

from .hosts import call, replace_in_etc
from .proxies import NamesProxy

AWAKE_UNUSED_MAX = 128
UNUSED_MAX = 2048


def test_name_resolves_before_its_service_exists(app, names):
    address = names.address_of("web")
    assert call(app.host, address, timeout_s=0.3) == "timeout"

    app.add("web")

    assert call(app.host, address) == "web"
    assert names.resolve("web") == address


def test_names_resolve_while_the_agent_is_down_and_known_instances_stay_in_use(app, names):
    app.add("web")
    app.add("db")
    assert names.call("web") == "web"

    app.agent.kill()
    assert names.call("web") == "web"
    addresses = {name: names.address_of(name) for name in ("web", "db")}
    names.process.stop(signal.SIGKILL)
    names.start()
    assert {name: names.resolve(name) for name in addresses} == addresses

    app.agent.start()
    for name, address in addresses.items():
        poll_equal(name, lambda address=address: call(app.host, address), name)


def test_cached_addresses_work_after_a_crash_even_if_two_names_collide(app):
    names = NamesProxy(app)
    # The table gives `db` the address that `web` would choose.
    taken = names.hosts_line("web").split()[0]
    names.table.write_text(names.table.read_text().replace("web.virtual hosts", "db.virtual dns"))
    app.add("web")
    app.add("db")
    names.start()
    addresses = {name: names.address_of(name) for name in ("web", "db")}
    assert addresses["db"] == taken != addresses["web"]

    names.process.stop(signal.SIGKILL)
    names.start()

    for name, address in addresses.items():
        assert call(app.host, address) == name
        assert names.resolve(name) == address
    assert "another address" not in names.log()


def test_every_name_in_the_table_accepts_once_the_proxy_is_ready(app):
    app.add("web")
    names = NamesProxy(app)
    names.hosts_line("web")
    header = names.table.read_text().splitlines(keepends=True)[0]
    # Many names make the start slow, and `web` is the last in their order.
    others = [f"244.1.{number // 250}.{number % 250 + 1} other-{number}.virtual dns -\n" for number in range(500)]
    names.table.write_text("".join([header, *others, "244.2.0.1 web.virtual dns web\n"]))

    names.start()

    assert call(app.host, "244.2.0.1") == "web"


def test_lost_or_damaged_table_is_reported(names):
    address = names.address_of("web")

    names.table.unlink()
    names.address_of("db")
    names.wait_for_log("was lost, and is written again from memory")
    assert f"{address} web.virtual" in names.table.read_text()

    names.process.stop(signal.SIGKILL)
    names.table.write_text(names.table.read_text().replace("db.virtual dns", "db.virtual"))
    names.start().wait_for_log(f"line 2 of {names.table} is damaged")

    names.process.stop(signal.SIGKILL)
    names.table.unlink()
    names.start().wait_for_log(f"{names.table} is lost")
    assert names.resolve("web") == address


def test_name_gets_no_address_that_cannot_be_saved(app, names):
    app.add("web")
    assert names.call("web") == "web"

    names.data.chmod(0o555)
    assert names.resolve("db") == "SERVFAIL"
    assert names.call("web") == "web"
    names.wait_for_log("cannot update")

    names.data.chmod(0o755)
    assert f"{names.address_of('db')} db.virtual" in names.table.read_text()


@pytest.mark.parametrize("is_running", [False, True], ids=["before-the-start", "while-running"])
def test_hosts_line_needs_no_name_server(sandbox, app, is_running):
    app.add("db")
    names = NamesProxy(app)
    if is_running:
        names.start()

    line = names.hosts_line("db", "--alias=db.example.test")

    if not is_running:
        names.start()
    address, *host_names = line.split()
    assert host_names == ["db.virtual.consul", "db.example.test"]
    replace_in_etc(sandbox, {"hosts": line, "nsswitch.conf": "hosts: files\n"})
    for name in host_names:
        assert app.host.shell(f"exec 3<>/dev/tcp/{name}/5432; echo hello >&3; head -1 <&3") == "db hello\n"
    assert names.resolve("db") == address


def test_start_adopts_the_names_in_etc_hosts_and_reports_wrong_lines(sandbox, app):
    app.add("db")
    replace_in_etc(sandbox, {"hosts": "244.1.2.3 db.virtual.consul\n244.1.2.3 web.virtual.consul\n"})

    names = NamesProxy(app).start()

    assert call(app.host, "244.1.2.3") == "db"
    assert names.address_of("web") != "244.1.2.3"
    names.wait_for_log("line 2 of /etc/hosts gives web.virtual.consul the address 244.1.2.3")


def test_junk_names_sleep_without_disturbing_real_ones_and_wake_again(app, names):
    app.add("web")
    old = names.entrance("web").connect()
    threads = Path(f"/proc/{names.process.pid}/task")

    addresses = [names.address_of(f"junk-{number}") for number in range(2 * AWAKE_UNUSED_MAX)]

    assert len(set(addresses)) == len(addresses)
    # Each name that is awake has a thread, and the rest of the process has a few.
    poll("the oldest names sleep", lambda: len(list(threads.iterdir())) < AWAKE_UNUSED_MAX + 32)
    assert old.ask() == names.call("web") == "web"
    for service in "db", "junk-0", "junk-1":
        app.add(service)
    assert names.call("db") == "db"
    # A caller with a cached address wakes one name, and a query wakes the other.
    assert call(app.host, addresses[0]) == "junk-0"
    assert names.resolve("junk-1") == addresses[1]
    assert call(app.host, addresses[1]) == "junk-1"


@pytest.mark.release
def test_table_that_is_full_of_junk_still_admits_a_name_with_a_service(app, names):
    addresses = [names.address_of(f"junk-{number}") for number in range(UNUSED_MAX)]

    assert names.resolve("web") == "SERVFAIL"
    names.wait_for_log("names have never had a service")
    app.add("web")
    assert names.call("web") == "web"

    names.reload()
    assert names.call("web") == "web"
    assert names.resolve("junk-0") == addresses[0]
    assert len(names.table.read_text().splitlines()) == 1 + UNUSED_MAX + 1
