"""Remote drains as an operator uses them, also alongside agents of the newest release."""

import json
import signal

import pytest

from system.harness import Agent, faults, poll, poll_equal, programs


def start(sandbox, name, number, program="shoal", seed=2):
    return Agent.on_loopback(sandbox, name, number, f"--join=127.0.0.{seed}").start(program)


def shoal(agent, command, status=0):
    """Both output streams of the current CLI, whatever the agent's version."""
    env = {"SHOAL_SOCKET": str(agent.socket), "SUDO_USER": "alice"}
    result = agent.machine.attempt("shoal", *command.split(), env=env)
    assert result.returncode == status, result
    return result.stdout + result.stderr


def register(agent, service="pg"):
    agent.put("/v1/agent/service/register", {"Name": service, "ID": f"{service}-a", "Port": 5432})


def returned(agent, service="pg"):
    return {entry["Node"]["Node"] for entry in agent.get(f"/v1/health/service/{service}?passing")}


def expect(agents, nodes, service="pg"):
    poll_equal(f"hosts of {service}", lambda: [returned(agent, service) for agent in agents], [nodes] * len(agents))


def drained(agent):
    return [drain["node"] for drain in agent.get("/v1/shoal/drains")]


@pytest.fixture
def pair(sandbox):
    agents = [start(sandbox, "db-1", 2), start(sandbox, "db-2", 3)]
    for agent in agents:
        register(agent)
    expect(agents, {"db-1", "db-2"})
    return agents


@pytest.mark.parametrize(
    ("flags", "doubt"),
    [
        ("--node db-9", 'no member is named "db-9"'),
        ("--node db-1 --service typo", 'no instance or service named "typo"'),
        ("--node db-1", "last usable instance of cache"),
        ("--node db-1 --service cache-a", "last usable instance of cache"),
    ],
)
def test_doubtful_drain_needs_force(pair, flags, doubt):
    target, issuer = pair
    register(target, "cache")
    expect(pair, {"db-1"}, "cache")

    refusal = shoal(issuer, f"maintenance on {flags}", status=1)
    assert doubt in refusal and "--force" in refusal
    assert not drained(issuer)

    shoal(issuer, f"maintenance on {flags} --force")
    poll("the peer has the drain", lambda: drained(target))


@pytest.mark.parametrize(("drained_as", "asked_as"), [("cache", "cache-a"), ("cache-a", "cache")])
def test_list_finds_a_drain_by_name_and_by_id(pair, drained_as, asked_as):
    target, issuer = pair
    register(target, "cache")
    expect(pair, {"db-1"}, "cache")
    shoal(issuer, f"maintenance on --node db-1 --service {drained_as} --reason lossy --force")
    poll("the peer has the drain", lambda: drained(target))

    assert "lossy" in shoal(issuer, f"maintenance --node db-1 --service {asked_as}")
    assert "lossy" in shoal(target, f"maintenance --service {asked_as} --all-instances")
    off = f"maintenance off --service {asked_as} --all-instances"
    assert "cache-a is still excluded" in shoal(target, off, status=1)


@pytest.mark.parametrize("node", ["db-1", "absent"])
def test_list_doctor_and_history_say_who_and_why(pair, node):
    reader, issuer = pair
    shoal(issuer, f"maintenance on --node {node} --reason lossy --force")
    poll_equal("drains", lambda: drained(reader), [node])

    (row,) = json.loads(reader.cli("maintenance", "--all", "--format=json"))
    assert (row["node"], row["by"], row["reason"]) == (node, "alice@db-2", "lossy")
    assert json.loads(issuer.cli("maintenance", "--format=json")) == [], "scripts would think that db-2 is drained"
    doctor = reader.machine.attempt("shoal", "doctor", "--socket", reader.socket).stdout
    assert "remote_drain" in doctor
    for text in (doctor, shoal(reader, "maintenance"), shoal(issuer, f"maintenance --node {node}")):
        assert node in text and "remote drain by alice@db-2 since" in text and "lossy" in text

    shoal(reader, f"maintenance off --node {node}")

    def events():
        entries = reader.get(f"/v1/shoal/history?node={node}")
        return [(entry["event"], entry["by"]) for entry in entries if entry["event"].startswith("remote-drain")]

    poll_equal("history", events, [("remote-drain-on", "alice@db-2"), ("remote-drain-off", "alice@db-1")])
    assert "got a remote drain, by alice@db-2: lossy" in shoal(reader, "history")


@pytest.mark.parametrize("service", ["", "--service pg-a"])
def test_local_and_remote_drains_end_separately(pair, service):
    target, issuer = pair
    shoal(issuer, f"maintenance on --node db-1 {service}")
    expect(pair, {"db-2"})

    assert "shoal maintenance off --node db-1" in shoal(target, f"maintenance off {service}", 1)
    assert returned(target) == {"db-2"}

    shoal(target, f"maintenance on {service}")
    assert "on the host itself" in shoal(target, f"maintenance off --node db-1 {service}")
    assert returned(target) == {"db-2"}

    shoal(target, f"maintenance off {service}")
    expect(pair, {"db-1", "db-2"})


def test_unconfirmed_drain_fails_but_applies_and_spreads(pair):
    target, issuer = pair
    with faults.frozen(target.process):
        assert "no other member has confirmed" in shoal(issuer, "maintenance on --node db-1", status=1)
        assert drained(issuer) == ["db-1"]
    expect(pair, {"db-2"})


def test_drain_and_its_end_survive_a_crash_right_after_the_response(sandbox):
    agent = Agent.on_loopback(sandbox, "db-1", 2).start()
    register(agent)
    for method, nodes in (("PUT", set()), ("DELETE", {"db-1"})):
        agent.text(method, "/v1/shoal/drains/db-1?force")
        agent.kill()
        # A reboot discards the saved catalog, which could also have the drain.
        (agent.data / "catalog").unlink(missing_ok=True)
        assert returned(agent.start()) == nodes


def test_no_file_is_written_without_a_remote_drain(pair):
    for command in ("on", "off", "--all", "off --node db-2"):
        shoal(pair[0], f"maintenance {command}")
    for agent in pair:
        agent.stop()
        agent.start().stop()
        assert not list(agent.data.glob("remote-drains*"))


def test_drain_survives_a_rollback_and_stays_ended_after_the_next_upgrade(sandbox):
    agent = Agent.on_loopback(sandbox, "db-1", 2).start()
    register(agent)
    shoal(agent, "maintenance on --node db-1 --force")
    agent.stop()

    agent.start(programs.release("newest"))
    assert (drained(agent), returned(agent)) == (["db-1"], set())

    agent.cli("maintenance", "off", "--node", "db-1")
    agent.stop()
    assert returned(agent.start()) == {"db-1"}


def test_each_version_obeys_and_ends_the_drains_of_the_other(sandbox, pair):
    _, new = pair
    old = start(sandbox, "old", 4, programs.release("newest"))
    register(old)
    everyone = [*pair, old]
    expect(everyone, {"db-1", "db-2", "old"})

    for issuer, target in (new, old), (old, new):
        issuer.cli("maintenance", "on", "--node", target.name)
        expect(everyone, {"db-1", issuer.name})

        target.cli("maintenance", "off", "--node", target.name)
        expect(everyone, {"db-1", "db-2", "old"})


def test_release_relays_a_drain_and_keeps_it_through_its_upgrade(sandbox, pair):
    _, issuer = pair
    old = start(sandbox, "old", 4, programs.release("newest"))
    register(old, "web")
    expect(pair, {"old"}, "web")
    shoal(issuer, "maintenance on --node old --force")
    poll_equal("the release's drains", lambda: drained(old), ["old"])
    for agent in pair:
        agent.kill()

    late = start(sandbox, "late", 5, seed=4)
    poll_equal("relayed drains", lambda: drained(late), ["old"])
    assert returned(late, "web") == returned(old, "web") == set()

    late.kill()
    old.stop(signal.SIGUSR2)
    assert drained(old.start()) == ["old"]
    assert returned(old, "web") == set()
