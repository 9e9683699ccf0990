"""One host whose Consul has ACLs: which token goes where, lists that a token cannot see, and abandoned copies."""

from __future__ import annotations

import time

from agents import Failure, poll
from hosts import PATIENCE_S, Host

MASTER, OWN = "consul-master-token", "token-of-the-shoal-agent"
COPIES = ((8520, "consul:web", OWN), (8500, "shoal:cart", MASTER))


def check_tokens_and_expiry(host: Host, waits_for_removal: bool) -> None:
    """Raises `Failure` if a rule of docs/consul-forwarding.md or docs/reference/consul-sync.md does not hold."""
    for name, token in (("own", OWN), ("master", MASTER), ("copier", MASTER)):
        (host.home / name).touch(0o600)
        (host.home / name).write_text(token + "\n")
    acl = {"enabled": True, "default_policy": "deny", "tokens": {"master": MASTER, "agent": MASTER}}
    host.consul_settings = {"server": True, "bootstrap": True, "primary_datacenter": "dc1", "acl": acl}
    host.shoal_settings = (
        f'consul = "127.0.0.1:8500"\nconsul_token_file = "{host.home}/master"\nhttp_token_file = "{host.home}/own"\n'
    )
    host.environment["CONSUL_HTTP_TOKEN_FILE"] = f"{host.home}/copier"
    host.start("consul")
    host.start("shoal")
    poll("ACLs work", lambda: host.request(8520, "GET", "/v1/acl/tokens", token=OWN)[0] == 200, PATIENCE_S)

    def token_with(name: str, rules: str) -> str:
        host.ask(8520, "PUT", "/v1/acl/policy", {"Name": name, "Rules": rules}, OWN)
        return str(host.ask(8520, "PUT", "/v1/acl/token", {"Policies": [{"Name": name}]}, OWN)["SecretID"])

    def use(token: str) -> None:
        (host.home / "next").write_text(token)
        (host.home / "next").replace(host.home / "copier")

    def health() -> list[int]:
        return [host.request(port, "GET", f"/v1/agent/health/service/id/{id_}", token=t)[0] for port, id_, t in COPIES]

    reads = 'agent "alone" { policy = "read" } node "alone" { policy = "read" }'
    blind, enough = token_with("blind", reads), token_with("enough", reads + ' service_prefix "" { policy = "write" }')
    if host.request(8520, "PUT", f"/v1/kv/a?token={blind}", 1, OWN)[0] != 403:
        raise Failure("the caller's own token did not reach Consul")
    use(enough)
    host.ask(8500, "PUT", "/v1/agent/service/register", {"Name": "web", "Port": 80}, MASTER)
    host.ask(8520, "PUT", "/v1/agent/service/register", {"Name": "cart", "Port": 81}, OWN)
    host.start("copier")
    poll("both are copied", lambda: health() == [200, 200], PATIENCE_S)
    poll("both are logged", lambda: host.log("copier").count("registered") == 2, PATIENCE_S)

    host.kill("copier")
    use(blind)
    host.start("copier")
    poll("the hidden instance is reported", lambda: "cannot read web at consul" in host.log("copier"), PATIENCE_S)
    if "deregistered" in host.log("copier"):
        raise Failure("an empty list removed a copy")
    use(enough)
    poll("both are renewed", lambda: host.log("copier").count("registered") == 4, PATIENCE_S)

    if "may not read the node" in host.log("copier"):
        raise Failure("a token that may read the node was reported")
    use(token_with("nodeless", 'agent "alone" { policy = "read" } service_prefix "" { policy = "write" }'))
    poll("a hidden node is reported", lambda: "may not read the node alone" in host.log("copier"), PATIENCE_S)
    poll("both are renewed again", lambda: host.log("copier").count("registered") == 6, PATIENCE_S)

    host.kill("copier")
    killed = time.monotonic()
    for status, what, earliest in [(503, "critical", 55), (404, "removed", 650)][: 1 + waits_for_removal]:
        before = health()
        while (now := health()) != [status, status]:
            if not earliest < time.monotonic() - killed < earliest + 120 and now != before:
                raise Failure(f"copies are {now} after {time.monotonic() - killed:.0f} s")
            if time.monotonic() - killed > earliest + 120:
                raise Failure(f"copies are not {what}: {now}")
            time.sleep(0.5)
        print(f"abandoned copies are {what} after {time.monotonic() - killed:.0f} s")
