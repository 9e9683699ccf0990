"""What a host can register: one of everything, for data directories and rolling upgrades."""

from __future__ import annotations

from typing import Any

from system.harness import Agent, poll

# With a century between two runs a check runs once after each start, and a TTL does not expire. Nothing listens for
# these checks, so they are critical from the beginning.
NEVER = "876000h"

# Definition files, whose services and checks an agent remembers as theirs.
DEFINITIONS = f"""\
[[service]]
name = "from-a-file"
port = 6100
tags = ["file"]

[[service.checks]]
http = "http://127.0.0.1:6100/health"
interval = "{NEVER}"

[[service]]
id = "from-a-file-2"
name = "from-a-file"
port = 6101

[[check]]
id = "file-check"
name = "a check from a file"
ttl = "{NEVER}"
status = "passing"
"""

SERVICES: list[dict[str, object]] = [
    {"Name": "plain"},
    {
        "Name": "web",
        "ID": "web/1 ä",
        "Port": 65535,
        "Address": "10.0.0.5",
        "Tags": ["v2", "primary", "Ünïcode ✓", 'quote " and , comma', ""],
        "Meta": {"zone": "eu-1", "note": "línea – 日本語 🐟", "empty": ""},
        "Weights": {"Passing": 10, "Warning": 0},
        "EnableTagOverride": True,
        "TaggedAddresses": {"wan": {"Address": "198.51.100.7", "Port": 8443}, "lan_ipv6": {"Address": "2001:db8::1"}},
        "Checks": [
            {
                "CheckID": "web-ttl",
                "Name": "heartbeat",
                "TTL": NEVER,
                "Status": "critical",
                "Notes": "told by the program",
            },
            {
                "Name": "http",
                "HTTP": "https://127.0.0.1:6001/health?q=ü",
                "Method": "POST",
                "Body": '{"deep": true}',
                "Header": {"X-Probe": ["a", "b"]},
                "Interval": NEVER,
                "Timeout": "2500ms",
                "TLSServerName": "web.example",
                "TLSSkipVerify": True,
                "DisableRedirects": True,
                "Status": "critical",
                "SuccessBeforePassing": 2,
                "FailuresBeforeWarning": 3,
                "FailuresBeforeCritical": 4,
                "OutputMaxSize": 100,
                "DeregisterCriticalServiceAfter": NEVER,
            },
        ],
    },
    {"Name": "WEB", "ID": "web-2", "Address": "2001:db8::2", "Port": 80},
    {"Name": "socket", "SocketPath": "/run/socket.sock"},
    {
        "Name": "probes",
        "Checks": [
            {"Name": "tcp", "TCP": "127.0.0.1:6002", "Interval": NEVER, "Status": "critical"},
            {
                "Name": "tcp over TLS",
                "TCP": "127.0.0.1:6002",
                "TCPUseTLS": True,
                "Interval": NEVER,
                "Status": "critical",
            },
            {"Name": "udp", "UDP": "127.0.0.1:6003", "Interval": NEVER, "Status": "critical"},
            {
                "Name": "grpc",
                "GRPC": "127.0.0.1:6004/health",
                "GRPCUseTLS": True,
                "Interval": NEVER,
                "Status": "critical",
            },
            {
                "Name": "h2ping",
                "H2PING": "127.0.0.1:6005",
                "H2PingUseTLS": False,
                "Interval": NEVER,
                "Status": "critical",
            },
        ],
    },
    {"Name": "in-maintenance", "Port": 6006},
    {"Name": "removed", "Port": 6007},
    # More than fits into a datagram.
    {"Name": "large", "Port": 6008, "Meta": {f"key-{n}": f"{n:02}" * 100 for n in range(24)}},
]

CHECKS: list[dict[str, object]] = [
    {"ID": "disk", "Name": "disk", "TTL": NEVER, "Status": "passing"},
    {"ID": "expired", "Name": "nobody tells", "TTL": "1ms", "ServiceID": "plain"},
    {
        "ID": "script",
        "Name": "a program",
        "Args": ["/bin/sh", "-c", "echo ' 3 of 4 ✓'; exit 1"],
        "Interval": "1s",
        "ServiceID": "plain",
    },
    {"ID": "alias-here", "Name": "stands for web", "AliasService": "web/1 ä", "ServiceID": "plain"},
    {"ID": "alias-there", "Name": "stands for a node", "AliasNode": "elsewhere", "ServiceID": "web-2"},
]


def register(agent: Agent) -> None:
    """Registers everything with an agent that may run scripts, and waits until checks have results."""
    for service in SERVICES:
        agent.put("/v1/agent/service/register", service)
    for check in CHECKS:
        agent.put("/v1/agent/check/register", check)
    agent.put("/v1/agent/check/update/web-ttl", {"Status": "warning", "Output": "queue is 80 % full\nsecond line: ü"})
    agent.put("/v1/agent/service/maintenance/in-maintenance?enable=true&reason=a%20new%20kernel")
    agent.put("/v1/agent/service/deregister/removed")

    def has_results() -> bool:
        checks = agent.get("/v1/agent/checks")
        return bool(checks["script"]["Output"] and checks["expired"]["Output"])

    poll("checks have results", has_results)


def change(agent: Agent) -> None:
    """Adds, changes and removes some of what `register` registered."""
    http = {"HTTP": "http://127.0.0.1:6001/", "Interval": NEVER, "Status": "critical", "FailuresBeforeCritical": 2}
    agent.put("/v1/agent/service/register", {"Name": "web", "ID": "web-3", "Meta": {"zone": "eu-2"}, "Check": http})
    ports = [{"Name": "http", "Port": 8080, "Default": True}, {"Name": "grpc", "Port": 9090}]
    agent.put("/v1/agent/service/register", {"Name": "ports", "Ports": ports, "OnAgentFailure": "critical"})
    limited = {"ID": "limited", "Name": "short output", "TTL": NEVER, "OutputMaxSize": 10, "Status": "passing"}
    agent.put("/v1/agent/check/register", limited)
    agent.put("/v1/agent/check/update/limited", {"Status": "warning", "Output": "the last ten bytes stay"})
    agent.put("/v1/agent/service/register", {"Name": "WEB", "ID": "web-2", "Port": 81, "Tags": ["changed"]})
    agent.put("/v1/agent/check/update/disk", {"Status": "critical", "Output": "full"})
    agent.put("/v1/agent/service/maintenance/in-maintenance?enable=false")
    agent.put("/v1/agent/service/deregister/probes")
    agent.put("/v1/agent/check/deregister/alias-here")


def hold(agent: Agent) -> None:
    """Adds holders, with and without a definition, and a pod."""
    check = {"TTL": NEVER}
    agent.put("/v1/shoal/holders/7", {"Service": {"Name": "held", "Port": 6200, "Check": check}})
    agent.put("/v1/shoal/holders/8", {"Service": {"Name": "held", "Port": 6201, "Tags": ["new"], "Check": check}})
    agent.put("/v1/agent/service/register", {"Name": "defined", "Port": 6202, "Tags": ["definition"]})
    agent.put("/v1/shoal/holders/9", {"Service": {"Name": "defined", "Port": 6203, "Check": check}})
    agent.put("/v1/agent/service/maintenance/defined?enable=true&reason=an%20order")
    state = {"CheckID": "pod:shop/cart", "Name": "pod", "TTL": "87600h", "Status": "passing"}
    agent.put("/v1/agent/service/register", {"Name": "pod", "Meta": {"kubernetes-node": "web-1"}, "Check": state})


def registered(agent: Agent) -> dict[str, dict[str, dict[str, Any]]]:
    """What an agent says of the services and checks of its host, by id."""
    services, checks = agent.get("/v1/agent/services"), agent.get("/v1/agent/checks")
    for check in checks.values():
        # An agent words this anew from the checks that the alias stands for.
        if check["Type"] == "alias":
            del check["Output"]
    return {"services": services, "checks": checks}
