"""What the proxy needs to start, what it keeps afterwards, and what it leaves on the host."""

import pwd
import signal
from pathlib import Path

import pytest

from system.harness import poll_equal
from system.proxy.cluster import AS_ORDINARY_USER

from .proxies import USER, NamesProxy, start_proxy

NEEDED = ["sys_admin", "net_admin", "net_bind_service", "setuid", "setgid", "chown"]


def network_state(app):
    return app.host.shell("ip -4 rule; ip -4 route show table all; ip -brief link")


def assert_refused(app, command, message):
    done = app.host.attempt(*command)
    assert done.returncode == 1 and message in done.stderr, done.stderr
    return done.stderr


def with_capabilities(capabilities):
    return ["setpriv", "--inh-caps=-all", ",".join(["--bounding-set=-all", *(f"+{name}" for name in capabilities)])]


def test_no_thread_keeps_root_or_a_capability(app, names):
    app.add("web")
    old = names.entrance("web").connect()
    assert old.ask() == "web"
    successor = names.reload()
    assert names.call("web") == "web"
    user = pwd.getpwnam(USER)

    for pid in names.process.pid, successor:
        threads = 0
        for file in Path(f"/proc/{pid}/task").glob("*/status"):
            try:
                status = {key: values for key, *values in map(str.split, file.read_text().splitlines())}
            except (FileNotFoundError, ProcessLookupError):
                continue
            threads += 1
            assert (status["Uid:"], status["Gid:"]) == ([str(user.pw_uid)] * 4, [str(user.pw_gid)] * 4)
            assert "0" not in status["Groups:"]
            assert [int(status[f"Cap{kind}:"][0], 16) for kind in ("Inh", "Prm", "Eff", "Amb")] == [0] * 4
        assert threads > 1


def test_second_proxy_and_removal_are_refused_while_a_proxy_runs(app, names):
    app.add("web")
    before = network_state(app)

    for flags in [f"--user={USER}", f"--data-dir={app.host.home}/second"], ["--remove"]:
        assert_refused(app, ["shoal", "proxy", "--names", *flags], "another proxy serves names")

    assert network_state(app) == before
    assert names.call("web") == "web"


def test_removal_leaves_nothing_in_the_network_and_can_be_repeated(app):
    before = network_state(app)
    names = NamesProxy(app, "--from=172.17.0.0/16").start()
    assert names.process.stop(signal.SIGINT) == 0
    assert "unreachable" in network_state(app)

    for _ in range(2):
        app.host.run("shoal", "proxy", "--names", "--remove")
        poll_equal("the host's network", lambda: network_state(app), before)
        assert list(Path("/run").glob("shoal-names*")) == []


def test_range_must_not_overlap_a_route(app):
    app.add("web")
    before = network_state(app)

    assert_refused(app, NamesProxy(app, "--range=10.0.0.0/16").command, "route to 10.0.0.0/24, which overlaps")
    assert network_state(app) == before

    names = NamesProxy(app, "--range=10.77.0.0/16", name_server="10.77.0.2").start()
    assert names.resolve("web").startswith("10.77.")
    assert names.call("web") == "web"


@pytest.mark.parametrize(
    ("wrapper", "message"),
    [
        pytest.param(AS_ORDINARY_USER, "need root", id="root"),
        pytest.param(with_capabilities(set(NEEDED) - {"sys_admin"}), "CAP_SYS_ADMIN", id="sys_admin"),
        pytest.param(with_capabilities(set(NEEDED) - {"net_admin"}), "CAP_NET_ADMIN", id="net_admin"),
        pytest.param(with_capabilities(set(NEEDED) - {"net_bind_service"}), "CAP_NET_BIND_SERVICE", id="bind"),
    ],
)
def test_missing_privilege_is_named_and_listen_still_works(app, wrapper, message):
    app.add("web")
    before = network_state(app)

    assert "--listen" in assert_refused(app, [*wrapper, *NamesProxy(app).command], message)

    poll_equal("the host's network", lambda: network_state(app), before)
    assert start_proxy("--listen", app, "web").ask() == "web"


def test_six_capabilities_are_enough_but_the_proxy_never_runs_as_root(app):
    app.add("web")
    names = NamesProxy(app)
    without_setuid = with_capabilities(set(NEEDED) - {"setuid"})
    assert_refused(app, [*without_setuid, *names.command], f"cannot become the user {USER}")
    assert_refused(app, ["shoal", "proxy", "--names", "--user=root", "--data-dir=other"], "without root's privileges")

    names.command[:0] = with_capabilities(NEEDED)
    assert names.start().call("web") == "web"
