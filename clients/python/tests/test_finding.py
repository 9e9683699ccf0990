"""Finding the instances of a service."""

from __future__ import annotations

import socket
from collections import Counter
from contextlib import ExitStack

import pytest
from conftest import until

import shoal
from shoal.sandbox import Host, Sandbox


def test_resolve_lists_healthy_instances_and_those_with_a_warning_last(host: Host) -> None:
    warns = {"TTL": "60s", "Status": "warning"}
    is_down = {"TTL": "60s", "Status": "critical"}
    with ExitStack() as registered:
        for name, port, checks in (("a", 1, [warns]), ("b", 2, []), ("c", 3, [is_down])):
            registered.enter_context(shoal.register("web", id=name, port=port, checks=checks))
        assert [str(address) for address in shoal.resolve("web")] == [f"{host.ip}:2", f"{host.ip}:1"]
        assert {shoal.choose("web").port for _ in range(20)} == {2}
        statuses = {instance.id: instance.status for instance in shoal.instances("web")}
        assert statuses == {"a": "warning", "b": "passing", "c": "critical"}


@pytest.mark.usefixtures("host")
def test_instance_for_which_the_agent_computes_no_weight_is_listed_but_not_chosen() -> None:
    with shoal.register("web", port=1, weight=7, checks=[{"TTL": "60s"}]), shoal.follow("web") as followed:
        assert [(found.status, found.weight) for found in shoal.instances("web")] == [("critical", 7)]
        for choose in (followed.choose, lambda: shoal.choose("web")):
            with pytest.raises(shoal.NoHealthyInstanceError):
                choose()


@pytest.mark.usefixtures("host")
def test_primary_with_a_warning_keeps_its_traffic() -> None:
    warns = {"TTL": "60s", "Status": "warning"}
    with shoal.register("db", id="a", port=1, checks=[warns]), shoal.register("db", id="b", port=2, priority=1):
        assert [address.port for address in shoal.resolve("db")] == [shoal.choose("db").port] == [1]
        with shoal.follow("db") as instances:
            assert instances.choose().port == 1


def test_nearest_instance_comes_first(shoal_sandbox: Sandbox) -> None:
    here, there, _ = (host.client for host in shoal_sandbox.hosts)
    with here.register("web", port=1), there.register("web", port=2):
        until(lambda: len(here.resolve("web")) == len(there.resolve("web")) == 2)
        assert [address.port for address in here.resolve("web")] == [1, 2]
        assert [address.port for address in there.resolve("web")] == [2, 1]


@pytest.mark.usefixtures("host")
def test_choose_goes_by_weight() -> None:
    with shoal.register("web", id="a", port=1, weight=9), shoal.register("web", id="b", port=2):
        chosen = Counter(shoal.choose("web").port for _ in range(300))
    # Expected are 270 and 30. Outside of these bounds is one run in a billion.
    assert 235 < chosen[1] < 298


def test_tag_selects_instances(host: Host) -> None:
    with shoal.register("web", id="a", port=1, tags=["v1"]), shoal.register("web", id="b", port=2, tags=["v2 & ü"]):
        assert shoal.resolve("web", tag="v2 & ü") == [shoal.choose("web", tag="v2 & ü")] == [(host.ip, 2)]
        with pytest.raises(shoal.UnknownServiceError, match="'v3'"):
            shoal.choose("web", tag="v3")


@pytest.mark.usefixtures("host")
@pytest.mark.parametrize("name", ["a b", "a/b", "../..", "ü 服务 🐟", "%2F?x=1&y#z", "'; --"])
def test_names_are_text(name: str) -> None:
    with shoal.register(name, port=1, tags=[name], meta={"name": name}):
        shoal.send_heartbeat(name)
        assert next(shoal.watch(name)).instances[0].id == name
        [instance] = shoal.instances(name, tag=name)
        assert (instance.id, instance.tags, instance.meta) == (name, (name,), {"name": name})
    assert shoal.instances(name) == []


def test_address_works_with_sockets_and_urls() -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        address = shoal.Address(*server.getsockname())
        socket.create_connection(address).close()
        with socket.socket() as stream:
            stream.connect(address)  # Only a tuple will do.
    address = shoal.Address("10.0.0.7", 80)
    assert f"http://{address}/" == "http://10.0.0.7:80/"
    assert "http://%s/" % (address,) == "http://10.0.0.7:80/"  # noqa: UP031
    assert str(shoal.Address("fd00::7", 80)) == "[fd00::7]:80"
    assert str(shoal.Address("10.0.0.7", 0)) == "10.0.0.7"
