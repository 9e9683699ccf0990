"""What the commands and the metrics of an agent say about proxies."""

import json
import re
from typing import Any

from system.proxy.cluster import Node

# How reports name the proxies of `start_proxy`.
LISTEN = {"--names": "names", "--listen": "127.0.0.1:9000"}
MODES = tuple(LISTEN)


def callers(node: Node, *words: str) -> Any:
    """The result of `shoal callers`."""
    return json.loads(node.agent.cli("callers", *words, "--format=json"))


def status(node: Node) -> Any:
    """The result of `shoal status`."""
    return json.loads(node.agent.cli("status", "--format=json"))


def running_proxies(node: Node) -> list[str]:
    """The host's proxies that report, sorted."""
    return sorted(proxy["listen"] for proxy in node.agent.get("/v1/shoal/proxies")["proxies"] if not proxy["silent"])


def silent_proxies(node: Node) -> set[tuple[str, str]]:
    """The node and the address of each proxy that `shoal status` reports as dead or hung."""
    return {(proxy["node"], proxy["listen"]) for proxy in status(node)["silent_proxies"]}


def findings(node: Node, *flags: str, http_proxy: str = "", no_proxy: str = "") -> dict[tuple[str, str], Any]:
    """The doctor's findings about proxies and names, by name and subject."""
    unset = dict.fromkeys(["https_proxy", "HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY"], "")
    env = unset | {"http_proxy": http_proxy, "no_proxy": no_proxy}
    done = node.host.attempt("shoal", "doctor", "--format=json", *flags, env=env)
    found = json.loads(done.stdout)["findings"]
    assert done.returncode == int(any(finding["severity"] != "note" for finding in found)), done.stderr
    return {(each["name"], each["about"]): each for each in found if each["name"].startswith(("proxy_", "names_"))}


def metrics(node: Node, prefix: str) -> dict[str, float]:
    """The samples whose names have this prefix, without it. Those that are 0 are omitted."""
    samples = re.findall(rf"^{prefix}(\S+) (\S+)$", node.agent.text("GET", "/metrics"), re.MULTILINE)
    return {name: float(value) for name, value in samples if float(value)}
