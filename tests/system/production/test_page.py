"""Follows docs/production.md word for word, then checks the page's promises and the cloud-init example."""

import hashlib
import json
import re
import shlex
import subprocess
import urllib.parse

import pytest

from system.harness import ROOT, Page

from .blocks import Block, follow
from .datacenter import WORKSTATION, Datacenter, poll_slowly

pytestmark = [pytest.mark.release, pytest.mark.shipped]

PAGE = Page.read("docs/production.md").text
SETUP_WORDS_MAX = 1000


@pytest.fixture(scope="module")
def datacenter(module_sandbox, shoal):
    """The hosts after every block of the page has run where its `host=` says."""
    datacenter = Datacenter(module_sandbox, shoal)
    hosts = datacenter.hosts
    places = {"all": hosts, **{host.name: [host] for host in hosts}}
    for block in Block.all_of(Page(PAGE)):
        if block.place == "workstation":
            module_sandbox.spawn("tunnel", *shlex.split(block.script))
        else:
            follow([block], places)
    return datacenter


def http_status(url, *options):
    """The status of a request from the workstation, or 0 without a response."""
    command = ["curl", "-s", "-m", "10", "-o", "/dev/null", "-w", "%{http_code}", *options, url]
    return int(subprocess.run(command, capture_output=True).stdout)


def prometheus(datacenter, path):
    """Queries the API of the page's Prometheus."""
    return datacenter.workstation.api(9090, "10.0.0.1").get(f"/api/v1/{path}")["data"]


def instances(datacenter, query):
    """The addresses of the hosts in the result of a query."""
    result = prometheus(datacenter, "query?query=" + urllib.parse.quote(query))["result"]
    return sorted(series["metric"]["instance"].split(":")[0] for series in result)


def test_setup_is_short():
    setup, _checklist = PAGE.split("\n## Before you go live\n")
    assert len(setup.split()) <= SETUP_WORDS_MAX


def test_metrics_port_refuses_every_other_operation_of_the_api(datacenter):
    host = datacenter.hosts[1]
    paths = json.loads((ROOT / "src/serve/api/openapi.json").read_text())["paths"]
    operations = [(method.upper(), path) for path in paths for method in paths[path]]
    operations.remove(("GET", "/metrics"))
    for method, path in operations:
        status = http_status(f"http://{host.address}:9946" + re.sub(r"\{.*?\}", "web", path), "-X", method)
        assert status in (404, 405), f"{method} {path} on the metrics port: status {status}"
    assert host.output("shoal resolve web") == "10.0.0.2:8080"


def test_dashboard_token_only_reads_and_only_through_the_tunnel(datacenter):
    host = datacenter.hosts[0]
    url = "http://127.0.0.1:8500"
    token = ["-H", "Authorization: Bearer " + host.output("cat /etc/shoal/dashboard.token")]
    poll_slowly("the tunnel reaches the dashboard", lambda: http_status(f"{url}/ui/") == 200)
    for path in ("catalog/services", "shoal/callers/graph"):
        assert http_status(f"{url}/v1/{path}", *token) == 200, path
        assert http_status(f"{url}/v1/{path}") in (401, 403), path
    for path in ("maintenance?enable=true", "service/register", "leave"):
        assert http_status(f"{url}/v1/agent/{path}", *token, "-X", "PUT", "-d", '{"Name": "db"}') == 403, path
    assert http_status(f"http://{host.address}:8500/ui/") == 0


def test_prometheus_loads_all_rules_and_none_fires(datacenter):
    rules = [rule for group in prometheus(datacenter, "rules")["groups"] for rule in group["rules"]]
    assert len(rules) == (ROOT / "packaging/prometheus/alerts.yml").read_text().count("- alert:")
    assert not [rule["name"] for rule in rules if rule["state"] == "firing" or rule["health"] == "err"]


@pytest.fixture(scope="module")
def key(datacenter):
    return datacenter.hosts[0].output("cat /etc/shoal/gossip.key")


@pytest.fixture(scope="module")
def added(datacenter, key):
    """A fourth host, on which cloud-init has validated the example and applied it from a local seed."""
    host = datacenter.create_host(4)
    host.boot()
    package = datacenter.package
    text = (ROOT / "packaging/cloud-init.yml").read_text()
    host.write(
        "/etc/cloud/cloud.cfg.d/99-test.cfg", "datasource_list: [NoCloud]\nnetwork: {config: disabled}\nlocale: false\n"
    )
    host.write("/root/example.yml", text)
    host.output("DEBIAN_FRONTEND=noninteractive apt-get install -y cloud-init")
    host.output("python3 -c 'import jsonschema'; cloud-init schema --config-file example.yml")
    text = text.replace("GOSSIP_KEY", key).replace("PACKAGE_URL", f"http://{WORKSTATION}/{package.name}")
    text = text.replace("PACKAGE_SHA256", hashlib.sha256(package.read_bytes()).hexdigest())
    host.write("/var/lib/cloud/seed/nocloud/user-data", text)
    host.write("/var/lib/cloud/seed/nocloud/meta-data", f"instance-id: test\nlocal-hostname: {host.name}\n")
    host.output("cloud-init init --local; cloud-init init; cloud-init modules -m config; cloud-init modules -m final")
    return host


def test_cloud_init_joins_a_host_without_logging_the_key(added, key):
    assert added.output("getent hosts web.service.consul").startswith("10.0.0.2")
    assert key not in added.output("cat /var/log/cloud-init*.log; journalctl")


def test_prometheus_discovers_a_new_host_and_alerts_when_it_fails(datacenter, added):
    everyone = [host.address for host in [*datacenter.hosts, added]]
    poll_slowly(
        "Prometheus scrapes the new host", lambda: instances(datacenter, "shoal_agent_info") == everyone, patience_s=120
    )

    added.output("ip link set host0 down")

    def is_discovered_as_failed():
        targets = prometheus(datacenter, "targets")["activeTargets"]
        return any(target["discoveredLabels"].get("__meta_shoal_status") == "failed" for target in targets)

    poll_slowly("Prometheus keeps the failed host", is_discovered_as_failed, patience_s=120)
    poll_slowly(
        "its alert is raised", lambda: instances(datacenter, 'ALERTS{alertname="ShoalAgentDown"}') == [added.address]
    )
