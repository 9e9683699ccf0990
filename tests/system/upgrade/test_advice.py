"""Interrupts each procedure of docs/operations/transitions.md at each step, and follows the doctor from there."""

import shutil
from functools import partial

import pytest

from system.harness import poll

from .advice import CONSULT_INTERVAL_S, Site
from .migrations import HOSTS, PLAIN, until

pytestmark = pytest.mark.release


@pytest.fixture
def site(network):
    return Site(network)


@pytest.mark.parametrize("asked", [0, HOSTS - 1], ids="on_n{}".format)
@pytest.mark.parametrize("seconds", [600, -60], ids=["open", "expired"])
@pytest.mark.parametrize("changed", [1, HOSTS - 1], ids="{}_changed".format)
@pytest.mark.parametrize("kind", ["encryption", "leak", "rename"])
def test_advice_completes_an_interrupted_migration(site, kind, changed, seconds, asked):
    """`changed` hosts have new settings with a deadline in `seconds`. The operator is on host `asked`."""
    old, new = site.new_key("old"), site.new_key("new")
    before, site.goal, former = {
        "encryption": (PLAIN, f"key_file = {new}", "former_plaintext = true"),
        "leak": (f"key_file = {old}", f"key_file = {new}", f"former_key_file = {old}"),
        "rename": (f"key_file = {old}", f'key_file = {old}\ncluster = "production"', 'former_cluster = "shoal"'),
    }[kind]
    site.start(before)
    site.former = f"{former}\n{until(seconds)}"
    site.bring_in(site.trusted[:changed], f"{site.goal}\n{site.former}")
    site.obey(site.trusted[asked])


@pytest.mark.parametrize("asked", [1, HOSTS - 1], ids="on_n{}".format)
def test_advice_names_missing_former_settings(site, asked):
    """In the middle of replacing a key, the second host gets the new key without the `former_` settings."""
    old = f"key_file = {site.new_key('old')}"
    site.start(old)
    site.goal, site.former = f"key_file = {site.new_key('new')}", f"former_{old}\n{until(600)}"
    site.bring_in(site.trusted[:2], f"{site.goal}\n{site.former}")
    site.deploy(site.trusted[1], site.goal)
    advice = "add the former_ settings of the other changed hosts on n1"
    poll(
        "the doctor names the cause",
        lambda: advice in site.run(site.trusted[asked], "doctor", "--format", "json"),
        interval_s=CONSULT_INTERVAL_S,
    )
    site.obey(site.trusted[asked])


@pytest.mark.parametrize("asked", [0, HOSTS - 1], ids="on_n{}".format)
def test_advice_brings_back_a_host_restored_with_a_leaked_key(site, asked):
    """After a leak, the last host is restored from an older backup, key file included."""
    old, new, host = f"key_file = {site.new_key('old')}", f"key_file = {site.new_key('new')}", site.trusted[-1]
    site.start(old)
    site.deploy(host, old, partial(shutil.copytree, host.data, site.home / "backup"))
    site.goal, site.former = new, f"former_{old}\n{until(-60)}"
    site.bring_in(site.trusted, f"{new}\n{site.former}")

    def put_back() -> None:
        shutil.rmtree(host.data)
        shutil.copytree(site.home / "backup", host.data)

    site.deploy(host, old, put_back)
    site.obey(site.trusted[asked])
