"""Follows docs/production.md word for word, then checks the page's promises and the cloud-init example."""

from __future__ import annotations

import hashlib
import json
import re
import shlex
import subprocess
import urllib.parse
from pathlib import Path
from typing import Any

from containers import ROOT, WORKSTATION, Host, Network, run, wait_until

BLOCK = re.compile(r"^```sh([^\n]*)\n(.*?)^```\n(?:\n```text\n(.*?)^```)?", re.MULTILINE | re.DOTALL)
WORDS_MAX = 1000


def run_block(host: Host, script: str, expected: str, polls: bool) -> None:
    """Runs a block, and compares its output if the page shows any. `...` stands for any text on a line."""
    pattern = ".*".join(map(re.escape, expected.strip().split("...")))
    if polls:
        wait_until(f"{script} prints {expected}", lambda: re.fullmatch(pattern, host.run(f"set +e\n{script}true")))
        return
    printed = host.run(script)
    assert not expected or re.fullmatch(pattern, printed), f"{host.name}: {script} printed {printed}"


def follow_page(network: Network, hosts: list[Host]) -> None:
    """Runs every block where its `host=` says."""
    page = (ROOT / "docs/production.md").read_text()
    assert len(page.split()) <= WORDS_MAX, f"the page has {len(page.split())} words: expected at most {WORDS_MAX}"
    places = {"all": hosts, **{host.name: [host] for host in hosts}}
    blocks = BLOCK.findall(page)
    for options, script, expected in blocks:
        (place,) = re.findall(r"host=(\S+)", options)
        if place == "workstation":
            network.start(*shlex.split(script))
            continue
        for host in places[place]:
            run_block(host, script, expected, "until" in options.split())
    print(f"all {len(blocks)} blocks of the page work")


def http_status(url: str, *options: str) -> int:
    """The status of a request from the workstation, or 0 without a response."""
    command = ["curl", "-s", "-m", "10", "-o", "/dev/null", "-w", "%{http_code}", *options, url]
    return int(subprocess.run(command, capture_output=True).stdout)


def prometheus(path: str) -> Any:
    """Queries the API of the page's Prometheus."""
    return json.loads(run("curl", "-fsS", f"http://10.0.0.1:9090/api/v1/{path}"))["data"]


def instances(query: str) -> list[str]:
    """The addresses of the hosts in the result of a query."""
    result = prometheus("query?query=" + urllib.parse.quote(query))["result"]
    return sorted(series["metric"]["instance"].split(":")[0] for series in result)


def metrics_port_serves_no_api(host: Host) -> None:
    """Prometheus was given only this port, so try every operation of the API there."""
    paths = json.loads((ROOT / "src/api/openapi.json").read_text())["paths"]
    operations = [(method.upper(), path) for path in paths for method in paths[path]]
    operations.remove(("GET", "/metrics"))
    for method, path in operations:
        status = http_status(f"http://{host.address}:9946" + re.sub(r"\{.*?\}", "web", path), "-X", method)
        assert status in (404, 405), f"{method} {path} on the metrics port: status {status}"
    assert host.run("shoal resolve web") == "10.0.0.2:8080"
    print(f"the metrics port refuses all {len(operations)} other operations of the API")


def dashboard_token_only_reads(host: Host) -> None:
    """Uses the page's tunnel."""
    url = "http://127.0.0.1:8500"
    token = ["-H", "Authorization: Bearer " + host.run("cat /etc/shoal/dashboard.token")]
    wait_until("the tunnel reaches the dashboard", lambda: http_status(f"{url}/ui/") == 200)
    for path in ("catalog/services", "shoal/callers/graph"):
        assert http_status(f"{url}/v1/{path}", *token) == 200, path
        assert http_status(f"{url}/v1/{path}") in (401, 403), path
    for path in ("maintenance?enable=true", "service/register", "leave"):
        assert http_status(f"{url}/v1/agent/{path}", *token, "-X", "PUT", "-d", '{"Name": "db"}') == 403, path
    assert http_status(f"http://{host.address}:8500/ui/") == 0


def add_host_with_cloud_init(network: Network, key: str, package: Path) -> Host:
    """Validates the example, and lets cloud-init's stages apply it from a local seed."""
    host = Host(network, 4)
    text = (ROOT / "packaging/cloud-init.yml").read_text()
    host.write(
        "/etc/cloud/cloud.cfg.d/99-test.cfg", "datasource_list: [NoCloud]\nnetwork: {config: disabled}\nlocale: false\n"
    )
    host.write("/root/example.yml", text)
    host.run("DEBIAN_FRONTEND=noninteractive apt-get install -y cloud-init")
    host.run("python3 -c 'import jsonschema'; cloud-init schema --config-file example.yml")
    text = text.replace("GOSSIP_KEY", key).replace("PACKAGE_URL", f"http://{WORKSTATION}/{package.name}")
    text = text.replace("PACKAGE_SHA256", hashlib.sha256(package.read_bytes()).hexdigest())
    host.write("/var/lib/cloud/seed/nocloud/user-data", text)
    host.write("/var/lib/cloud/seed/nocloud/meta-data", f"instance-id: test\nlocal-hostname: {host.name}\n")
    host.run("cloud-init init --local; cloud-init init; cloud-init modules -m config; cloud-init modules -m final")
    assert host.run("getent hosts web.service.consul").startswith("10.0.0.2")
    assert key not in host.run("cat /var/log/cloud-init*.log; journalctl")
    print("cloud-init accepts the example, and its host joins")
    return host


def check(network: Network, hosts: list[Host], package: Path) -> None:
    """Runs the scenario."""
    follow_page(network, hosts)
    metrics_port_serves_no_api(hosts[1])
    dashboard_token_only_reads(hosts[0])
    rules = [rule for group in prometheus("rules")["groups"] for rule in group["rules"]]
    assert len(rules) == (ROOT / "packaging/prometheus/alerts.yml").read_text().count("- alert:")
    assert not [rule["name"] for rule in rules if rule["state"] == "firing" or rule["health"] == "err"]

    added = add_host_with_cloud_init(network, hosts[0].run("cat /etc/shoal/gossip.key"), package)
    everyone = [host.address for host in [*hosts, added]]
    wait_until("Prometheus scrapes the new host", lambda: instances("shoal_agent_info") == everyone, 120)

    added.run("ip link set host0 down")

    def is_discovered_as_failed() -> bool:
        targets = prometheus("targets")["activeTargets"]
        return any(target["discoveredLabels"]["__meta_shoal_status"] == "failed" for target in targets)

    wait_until("Prometheus keeps the failed host", is_discovered_as_failed, 120)
    wait_until("its alert is raised", lambda: instances('ALERTS{alertname="ShoalAgentDown"}') == [added.address])
    print(f"Prometheus loads {len(rules)} rules, discovers a new host, and raises an alert when that host fails")
