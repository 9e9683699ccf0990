"""The doctor finds what keeps calls through a running proxy from working, and stops once that is fixed."""

from pathlib import Path

import pytest

from system.harness import poll_equal, programs

from .hosts import replace_in_etc
from .on_call import MODES, findings, metrics, running_proxies, status
from .proxies import NAME_SERVER, RANGE, NamesProxy, start_proxy

DOMAIN = "virtual.consul"
FIREWALL = "table inet firewall {{ chain output {{ type filter hook output priority 0; ip daddr {} {}; }}; }}"


@pytest.fixture(autouse=True)
def resolver(sandbox):
    """The host's resolver asks the proxy."""
    programs.debian("nft:nftables")
    files = {"resolv.conf": f"nameserver {NAME_SERVER}\n", "nsswitch.conf": "hosts: files dns\n", "hosts": ""}
    replace_in_etc(sandbox, files)


@pytest.fixture
def names(app):
    """A proxy that works, and that its agent has heard from."""
    app.add("web")
    proxy = NamesProxy(app).start()
    assert proxy.call("web") == "web"
    poll_equal("the proxies", lambda: running_proxies(app), ["names"])
    assert findings(app) == {}
    return proxy


def severities(node, **variables):
    return {key: finding["severity"] for key, finding in findings(node, **variables).items()}


def test_missing_resolver_is_a_warning_unless_names_are_reserved_for_etc_hosts(app, names):
    Path("/etc/resolv.conf").write_text("nameserver 127.0.0.1\n")
    assert severities(app) == {("names_not_resolved", DOMAIN): "warning"}

    Path("/etc/hosts").write_text(names.hosts_line("web"))
    poll_equal("the findings", lambda: severities(app), {("names_not_resolved", DOMAIN): "note"})


@pytest.mark.parametrize("verdict", ["reject", pytest.param("drop", marks=pytest.mark.release)])
def test_firewall_that_blocks_the_names_is_found(app, names, verdict):
    app.host.run("nft", FIREWALL.format(RANGE, verdict))
    assert severities(app) == {("names_blocked", f"{NAME_SERVER}:53"): "warning"}

    app.host.run("nft", "delete table inet firewall")
    assert findings(app) == {}


@pytest.mark.release
def test_resolved_name_is_noted_until_it_has_a_service(app, names):
    names.address_of("db")
    poll_equal("the findings", lambda: severities(app), {("names_without_service", f"db.{DOMAIN}"): "note"})

    app.add("db")
    poll_equal("the findings", lambda: severities(app), {})


def test_http_proxy_is_noted_unless_no_proxy_covers_the_names(app, names):
    http_proxy = "http://127.0.0.1:3128"
    assert severities(app, http_proxy=http_proxy) == {("names_captured", "http_proxy"): "note"}
    assert findings(app, http_proxy=http_proxy, no_proxy=f"localhost,.{DOMAIN}") == {}


@pytest.mark.release
@pytest.mark.parametrize("mode", MODES)
def test_outage_is_noted_and_its_time_is_counted(app, mode):
    app.add("web")
    web = start_proxy(mode, app, "web")
    assert web.ask() == "web"

    app.agent.put("/v1/agent/service/maintenance/web?enable=true")
    poll_equal("the findings", lambda: severities(app), {("proxy_refusing", "web"): "note"})
    assert [list(proxy["refusing"]) for proxy in status(app)["proxies"]] == [["web"]]
    seconds = 'refusing_seconds_total{service="web"}'
    poll_equal("over 5 s are counted", lambda: metrics(app, "shoal_proxy_").get(seconds, 0) > 5, True)

    app.agent.put("/v1/agent/service/maintenance/web?enable=false")
    poll_equal("the findings", lambda: severities(app), {})
