"""Records a release: a data directory with one of everything, what the agent's API said about it, and test vectors.

    PYTHONPATH=tests python3 -m system.upgrade.recording.record PROGRAM DIRECTORY

DIRECTORY gets the data directory of a killed agent, the `keys` and `definitions.toml` that it was started with, and
`answers.json`. Some registrations are in the state file, and what was added, changed and removed later is only in the
journal. `vectors.json` gets the vectors of `tests/vectors`.

DIRECTORY/outage gets a second data directory, from a cluster with a failed member and an agent that cannot save its
state. Each of its files holds something that no other file has.

DIRECTORY/rendered gets templates, their output, and the files that the renderer has saved next to the output.

DIRECTORY/protected gets a service key and its rule, and DIRECTORY/sandbox.json a session with `shoal sandbox`.
"""

from __future__ import annotations

import json
import re
import shutil
import signal
import socket
import sys
from pathlib import Path
from typing import Any

from system.harness import ROOT, Agent, Sandbox, poll

from .. import registrations
from .sandbox_session import record_session

NODE = "web-1"
FORMER_NAME = "web-0"
CLUSTER = "prod"
# A migration whose deadline has passed.
MIGRATION = 'former_cluster = "staging"\nformer_until = "2020-03-01T18:00:00Z"\n'
OUTAGE_FILES = ("members", "catalog", "reserve", "remote-drains", "losses", "listeners")
# More than a keyring remembers, so only `key-history` knows that the key in `keys` was retired.
FURTHER_REMOVALS = 13
# No test machine has a server at this port.
EXITED_PORT = 9
# Twice the time that the manual gives an agent to test how a server responds to EOF.
EOF_TEST_TIMEOUT_S = 80
ROWS_TEMPLATE = """\
{% for i in service("db") %}{{ [i.id, i.node, i.address, i.port, i.tags, i.meta, i.weight, i.health]|tojson }}
{% endfor %}{% for s in services() %}{{ s.name }} {{ s.tags|join }}
{% endfor %}{% for n in nodes() if n.name == "db-1" %}{{ n.name }} {{ n.address }}
{% endfor %}"""
PLANNED_OUTAGE = re.compile(r'^shoal_service_maintenance\{service="(.*)"\} 1$', re.MULTILINE)
TESTS = ROOT / "tests"


def main() -> None:
    """Reads the command line and records."""
    if len(sys.argv) != 3:
        sys.exit(f"usage: {sys.argv[0]} PROGRAM DIRECTORY")
    program, directory = Path(sys.argv[1]).resolve(), Path(sys.argv[2]).resolve()
    directory.mkdir(parents=True, exist_ok=True)
    with Sandbox(program) as sandbox:
        answers = record(sandbox, directory)
    with Sandbox(program) as sandbox:
        record_outage(sandbox, directory / "outage")
    with Sandbox(program) as sandbox:
        record_rendered(sandbox, directory / "rendered")
    with Sandbox(program) as sandbox:
        record_protected(sandbox, directory / "protected")
    write(directory / "sandbox.json", record_session(program))
    write(directory / "answers.json", answers)
    vectors = {file.stem: json.loads(file.read_text()) for file in sorted(TESTS.glob("vectors/*.json"))}
    write(directory / "vectors.json", vectors)


def write(file: Path, value: object) -> None:
    """Writes JSON with one value a line."""
    file.write_text(json.dumps(value, indent=1, ensure_ascii=False) + "\n")


def record(sandbox: Sandbox, directory: Path) -> dict[str, object]:
    """Runs two agents, one of which is recorded, and copies what it keeps."""
    keys = [sandbox.run("shoal", "keygen").strip() for _ in range(3 + FURTHER_REMOVALS)]
    key_file = directory / "keys"
    key_file.write_text(keys[0] + "\n")
    key_file.chmod(0o600)
    definitions = directory / "definitions.toml"
    definitions.write_text(registrations.DEFINITIONS)
    common = ["--cluster", CLUSTER, "--key-file", str(key_file)]
    migration = sandbox.home / "migration.toml"
    migration.write_text(MIGRATION)
    configuration = ["--enable-script-checks", "--config", str(definitions), "--config", str(migration)]
    agent = Agent.on_loopback(sandbox, FORMER_NAME, 2, *common, *configuration)
    peer = Agent.on_loopback(sandbox, "web-2", 3, *common, "--join", agent.address)
    agent.start()
    former_generation = agent.get("/v1/shoal/status")["generation"]
    agent.kill()
    agent.flags[agent.flags.index(FORMER_NAME)] = NODE
    for one in (agent, peer):
        one.start(wait=False)
    for one in (agent, peer):
        one.wait_ready()
    # Copied now, because the agent soon forgets a name that no member has.
    shutil.copy(agent.data / "former-names", directory / "former-names")
    poll("both agents are members", lambda: len(agent.get("/v1/shoal/members")) == 2)
    rotate(agent, keys)
    registrations.register(agent)
    # A new agent writes the whole state with its first change, and appends later ones to a journal.
    agent.kill()
    agent.start()
    agent.put("/v1/agent/maintenance?enable=true&reason=rack%20move")
    registrations.change(agent)
    registrations.hold(agent)
    poll("the lease is saved", (agent.data / "lease").exists)
    agent.get("/v1/health/service/web")
    poll("the caller is saved", lambda: '"web"' in (agent.data / "callers").read_text())
    callers = agent.get("/v1/shoal/callers?service=web")["callers"]
    for caller in callers:
        # The file has ages, which the test counts from its own start.
        del caller["last_unix_ms"]
    history = agent.get("/v1/shoal/history")
    # A registration is answered when everything before it is on the disk.
    agent.put("/v1/agent/service/register", {"Name": "last"})
    (member,) = (m for m in agent.get("/v1/shoal/members") if m["name"] == NODE)
    answers = {
        "node": NODE,
        "cluster": CLUSTER,
        "id": member["id"],
        "generation": member["generation"],
        "former_names": [{"name": FORMER_NAME, "generation": former_generation}],
        "address_book": [f"{peer.address}:7946"],
        "keys": {key["id"]: key["primary"] for key in agent.get("/v1/shoal/keyring")["keys"]},
        **registrations.registered(agent),
        "holders": agent.get("/v1/shoal/holders"),
        "callers": callers,
        "history": history,
    }
    poll("the history is saved", lambda: has_saved_history(agent, len(history)))
    agent.kill()
    ignored = shutil.ignore_patterns("lock", "*.new", *OUTAGE_FILES)
    shutil.copytree(agent.data, directory, ignore=ignored, dirs_exist_ok=True)
    return answers


def record_outage(sandbox: Sandbox, directory: Path) -> None:
    """Records one of four agents, after a peer has failed and its own withdrawals could not be saved in `state`."""
    common = ["--cluster", CLUSTER]
    agent = Agent.on_loopback(sandbox, NODE, 2, *common)
    peers = [Agent.on_loopback(sandbox, f"db-{n}", n + 2, *common, "--join", agent.address) for n in (1, 2, 3)]
    primary, standby, failed = peers

    def instances() -> list[Any]:
        return list(agent.get("/v1/health/service/db"))

    for one in (agent, *peers):
        one.start()
    for name in ("kept", "drained", "removed"):
        agent.put("/v1/agent/service/register", {"Name": name})
    # A socket that only listens completes handshakes, and never responds.
    sandbox.cleanup.enter_context(socket.create_server((agent.address, 9000)))
    agent.put("/v1/agent/service/register", {"Name": "silent", "Port": 9000})
    poll("the silent port is saved", (agent.data / "ignores-eof").exists, EOF_TEST_TIMEOUT_S)
    with socket.create_server((agent.address, EXITED_PORT)):
        agent.put("/v1/agent/service/register", {"Name": "exited", "Port": EXITED_PORT})
        poll("the listener is saved", lambda: b"exited" in (agent.data / "listeners").read_bytes())
    poll("the exit is noticed", lambda: not agent.instances("exited"))
    # This drain follows the outage. Only `losses` distinguishes it from a drain that caused one.
    agent.put("/v1/agent/service/register", {"Name": "broken", "Check": {"TTL": registrations.NEVER}})
    poll("the outage is saved", (agent.data / "losses").exists)
    agent.put("/v1/agent/service/maintenance/broken?enable=true&reason=repair")
    check = {"TTL": registrations.NEVER, "Status": "passing", "Notes": "replication ✓"}
    for peer in (primary, standby):
        service = {"Name": "db", "Port": 6300, "Tags": [peer.name], "Meta": {"version": "15"}, "Check": check}
        peer.put("/v1/agent/service/register", service)
    primary.put("/v1/agent/service/register", {"Name": "db", "ID": "deleted", "Port": 6301})
    poll("the instances arrive", lambda: len(instances()) == 3)
    poll("all agents are members", lambda: len(agent.get("/v1/shoal/members")) == 4)
    poll("the members are saved", (agent.data / "members").exists)
    crash_worker(sandbox, agent, primary, standby)
    passer_by = Agent.on_loopback(sandbox, "cache-1", 6, *common, "--join", agent.address)
    passer_by.start()
    passer_by.put("/v1/agent/service/register", {"Name": "cache", "Port": 6379})
    for peer, priority in [(passer_by, "10"), (standby, "20")]:
        peer.cli("register", "queue", "--port", "5672", "--priority", priority)
    poll("its instance arrives", lambda: agent.get("/v1/health/service/cache"))
    poll("both priorities arrive", lambda: len(agent.get("/v1/health/service/queue")) == 2)
    passer_by.stop(signal.SIGTERM)
    poll("its service has vanished", lambda: b"left the cluster" in (agent.data / "losses").read_bytes())
    poll("its primary is lost", lambda: b"queue" in (agent.data / "losses").read_bytes())
    for node in ("absent-1", "absent-2"):
        agent.cli("maintenance", "on", "--node", node, "--force", "--reason", "replaced ✓")
    agent.put("/v1/shoal/drains/absent-3?force&service=db&user=alice")
    agent.cli("maintenance", "off", "--node", "absent-2")
    failed.kill()
    poll("the failure is detected", lambda: agent.get("/v1/shoal/status")["members"]["failed"] == 1)
    agent.stop(signal.SIGUSR2)

    # A new run replaces the state file before it uses a journal, so this obstacle acts like a full disk.
    (agent.data / "state.new").mkdir()
    agent.start()
    poll("the agent rejoins", lambda: agent.get("/v1/shoal/status")["catalog_state"] == "complete")
    for withdrawal in ("deregister/removed", "maintenance/drained?enable=true&reason=disk%20full"):
        # The withdrawal takes effect even if the response reports the failed write.
        agent.request("PUT", f"/v1/agent/service/{withdrawal}")
    poll("the withdrawals are saved", lambda: b"disk full" in (agent.data / "reserve").read_bytes())

    # These changes are appended to the catalog file as later blocks.
    primary.put("/v1/agent/service/deregister/deleted")
    poll("the deletion arrives", lambda: len(instances()) == 2)
    standby.put("/v1/agent/check/update/service:db", {"Status": "critical", "Output": "lagging"})
    poll("the catalog is saved", lambda: b"lagging" in (agent.data / "catalog").read_bytes())
    poll("the planned outage is saved", lambda: b"drained" in (agent.data / "losses").read_bytes())
    status = agent.get("/v1/shoal/status")
    answers = {
        "node": NODE,
        "cluster": CLUSTER,
        "id": status["node_id"],
        "generation": status["generation"],
        "address_book": [f"{peer.address}:7946" for peer in peers],
        **registrations.registered(agent),
        "live_peers": [f"{peer.address}:7946" for peer in (primary, standby)],
        "instances": instances(),
        "vanished": [report for report in agent.get("/v1/shoal/services") if report["health"] == "vanished"],
        "on_standby": [report for report in agent.get("/v1/shoal/services") if report["health"] == "standby"],
        "crashed": [report for report in agent.get("/v1/shoal/services") if report.get("crashes")],
        "without_listener": ["exited"],
        "drains": agent.get("/v1/shoal/drains"),
        "planned_outages": PLANNED_OUTAGE.findall(agent.text("GET", "/metrics")),
    }
    agent.kill()
    ignored = shutil.ignore_patterns("lock", "*.new", "history", "callers")
    shutil.copytree(agent.data, directory, ignore=ignored, dirs_exist_ok=True)
    write(directory / "answers.json", answers)


def crash_worker(sandbox: Sandbox, observer: Agent, survivor: Agent, victim: Agent) -> None:
    """Gives the service `worker` an instance on two hosts, and lets one of them fail."""
    survivor.put("/v1/agent/service/register", {"Name": "worker"})
    command = ["sh", "-c", "until [ -e crash ]; do sleep 0.05; done; exit 3"]
    sandbox.spawn("worker", "shoal", "run", "--socket", victim.socket, "worker", "--", *command)
    poll("both workers pass", lambda: len(observer.instances("worker")) == 2)
    (sandbox.home / "crash").touch()
    poll("the crash is saved", lambda: b"exited with status 3" in (observer.data / "losses").read_bytes())


def record_rendered(sandbox: Sandbox, directory: Path) -> None:
    """Records a renderer that has seen ambiguous names, and one that has seen every kind of row from another host."""
    agent = Agent.on_loopback(sandbox, NODE, 2, "--cluster", CLUSTER).start()
    for name in ("eu.db", "b.c"):
        agent.put("/v1/agent/service/register", {"Name": name, "Tags": ["a"]})
    directory.mkdir(exist_ok=True)
    loop = '{% for name in ["eu.db", "a.b.c@prod"] %}{{ service(name)|map(attribute="id")|join }};{% endfor %}\n'
    (directory / "template").write_text(loop)
    render(sandbox, directory / "template", directory / "out")

    peer = Agent.on_loopback(sandbox, "db-1", 3, "--cluster", CLUSTER, "--tag", "rack=a", "--join", agent.address)
    peer.start()
    check = {"TTL": registrations.NEVER, "Status": "warning"}
    service = {"Name": "db", "Port": 6300, "Tags": ["main"], "Meta": {"version": "15 ✓"}, "Check": check}
    peer.put("/v1/agent/service/register", service)
    poll("the instance arrives", lambda: agent.get("/v1/health/service/db"))
    (directory / "rows-template").write_text(ROWS_TEMPLATE)
    render(sandbox, directory / "rows-template", directory / "rows")


def render(sandbox: Sandbox, template: Path, out: Path) -> None:
    """Runs a renderer until it has written `out` and saved its data."""
    renderer = sandbox.spawn(f"render-{out.name}", "shoal", "render", template, out)
    saved = out.with_name(f".{out.name}.instances")
    renderer.wait_until("the file is rendered", lambda: out.exists() and saved.exists())
    renderer.stop()


def record_protected(sandbox: Sandbox, directory: Path) -> None:
    """Records a key for the service `db`, and the rule that the command prints for it."""
    directory.mkdir(exist_ok=True)
    rule = sandbox.run("shoal", "protect", "keygen", directory / "db.key", "--service", "db")
    (directory / "protect.toml").write_text(rule)


def has_saved_history(agent: Agent, events: int) -> bool:
    """Whether another agent finds so many events in a copy of the history."""
    reader = Agent(agent.machine, "--node", NODE, "--bind=127.0.0.9", name="reader")
    shutil.copytree(agent.data / "history", reader.data / "history")
    saved = reader.start().get("/v1/shoal/history")
    reader.kill()
    shutil.rmtree(reader.data)
    return bool(saved[:events] == agent.get("/v1/shoal/history")[:events])


def rotate(agent: Agent, keys: list[str]) -> None:
    """Replaces the first key by the second one, installs and removes all after the third, and accepts the third."""

    def known() -> list[dict[str, object]]:
        listed: list[dict[str, object]] = agent.get("/v1/shoal/keyring")["keys"]
        return listed

    (first,) = (str(key["id"]) for key in known())
    agent.put("/v1/shoal/keyring/install", {"Key": keys[1]})
    poll("both agents have the second key", lambda: [key["have"] for key in known()] == [2, 2])
    (second,) = (str(key["id"]) for key in known() if key["id"] != first)
    agent.put(f"/v1/shoal/keyring/use/{second}")
    poll("both agents use the second key", lambda: [key["use"] for key in known() if key["id"] == second] == [2])
    agent.put(f"/v1/shoal/keyring/remove/{first}")
    for spare in keys[3:]:
        agent.put("/v1/shoal/keyring/install", {"Key": spare})
        (installed,) = (key["id"] for key in known() if key["id"] not in (first, second))
        agent.put(f"/v1/shoal/keyring/remove/{installed}")
        poll("both agents have removed the key", lambda: len(known()) == 1)
    agent.put("/v1/shoal/keyring/install", {"Key": keys[2]})


if __name__ == "__main__":
    main()
