"""The manual's procedures for drains, upgrades and gossip keys: word for word, repeated, and undone."""

import json
import re
import shlex
import signal
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from threading import Event

import pytest

from system.fleet.test_remote_drains import drained, expect, register, returned
from system.harness import ROOT, Agent, Page, poll_equal, programs

UPGRADING = Page.read("docs/upgrading.md")
KEYS = Page.read("docs/operations/keys.md")
EVERYONE = {"db-1", "db-2", "db-3"}


@pytest.fixture
def fleet(network):
    """Three hosts, each with an instance of pg."""
    flags = ["--bind=eth0", "--allow-plaintext", "--join=10.0.0.1"]
    agents = [Agent(network.host(f"db-{number}", number), *flags).start() for number in (1, 2, 3)]
    for agent in agents:
        register(agent)
    expect(agents, EVERYONE)
    return agents


@contextmanager
def never_returning(nodes, agents):
    """Looks up pg continuously, on each agent that is not restarting."""
    stop = Event()

    def watch():
        responses = 0
        while not stop.wait(0.002):
            for agent in filter(Agent.responds, agents):
                try:
                    status, text = agent.request("GET", "/v1/health/service/pg?passing")
                except OSError:
                    continue
                if status == 200:
                    assert not nodes & {entry["Node"]["Node"] for entry in json.loads(text)}, agent.name
                    responses += 1
        return responses

    with ThreadPoolExecutor() as pool:
        watching = pool.submit(watch)
        try:
            yield
        finally:
            stop.set()
        assert watching.result()


def install(agents, program):
    """Restarts the agents one at a time with another binary, and waits for each as the page says."""
    _, wait = UPGRADING.section("Rolling upgrade").blocks("sh")
    for agent in agents:
        agent.stop(signal.SIGUSR2)
        agent.start(program).machine.shell(wait)


def test_remote_drain_can_be_repeated_and_undone_for_one_of_two_hosts(fleet):
    (block,) = Page.read("docs/operations/operating.md").section("Remote drains").blocks("sh")
    drain, show, undrain = block.splitlines()
    operator = fleet[2].machine

    for _ in range(2):
        for command in (drain, drain, drain.replace("db-1", "db-2")):
            operator.shell(command)
        expect(fleet, {"db-3"})
        assert operator.shell(show).count("loses packets") == 2

        for _ in range(2):
            operator.shell(undrain)
        expect(fleet, {"db-1", "db-3"})
        operator.shell(undrain.replace("db-1", "db-2"))
        expect(fleet, EVERYONE)

    mistyped = operator.attempt("sh", "-c", drain.replace("db-1", "db1"))
    assert mistyped.returncode == 1 and not drained(fleet[2])


def test_rollback_and_upgrade_keep_hosts_drained_and_no_ended_drain_returns(fleet):
    *targets, operator = fleet
    for target in targets:
        operator.cli("maintenance", "on", "--node", target.name)
    expect(fleet, {"db-3"})

    with never_returning({"db-1", "db-2"}, fleet):
        install(fleet, programs.release("newest"))
        expect(fleet, {"db-3"})

    operator.cli("maintenance", "off", "--node", "db-1")
    expect(fleet, {"db-1", "db-3"})
    with never_returning({"db-2"}, fleet):
        install(fleet, "shoal")
    assert [drained(agent) for agent in fleet] == [["db-2"]] * 3
    assert returned(operator) == {"db-1", "db-3"}


def test_gossip_key_can_be_rotated_twice_with_an_abandoned_rotation_in_between(network):
    network.sandbox.overlay("/etc")
    network.sandbox.tmpfs("/etc/shoal")
    first, second = hosts = [network.host(f"web-{number}", number) for number in (1, 2)]
    for host in hosts:
        host.make_private("/etc/shoal")
    key_files = [host.file("/etc/shoal/gossip.key") for host in hosts]
    ssh = f'ssh() {{ shift; {shlex.join(second.wrap())} "$@"; }}'

    def run(step):
        """All steps share the variable `old`, as in an operator's shell."""
        return first.shell(f'{ssh}\nold=$(touch old; cat old)\n{{\n{step}\n}} || exit\necho "$old" > old')

    create, *commands = KEYS.section("Create a key").blocks("sh")
    run(create)
    created = key_files[0].read_text()
    run(create)
    assert [path.read_text() for path in key_files] == [created] * 2
    agents = [Agent(host, *command.split()[2:]).start() for host, command in zip(hosts, commands, strict=True)]
    poll_equal("members", agents[0].members, {"web-1", "web-2"})

    rotation = KEYS.section("Rotate the key")
    add, show, use, _, remove, save = rotation.blocks("sh")
    use_old, remove_new, delete = re.findall(r"`([^`]+)`", rotation.text.split("You can abandon")[1])

    def wait_for(*expected):
        """The rows of the list without their IDs, in any order."""

        def rows():
            return sorted(" ".join(line.split()[1:-1]) for line in run(show).splitlines()[1:])

        poll_equal("keys", rows, sorted(expected))

    used, unused = "yes 2 of 2 2 of 2", "- 2 of 2 0 of 2"
    for is_abandoned in (False, True, False):
        before = key_files[0].read_text()
        for step in (add, add, use, use):
            run(step)
            wait_for(used, unused)
        if is_abandoned:
            run(use_old)
            wait_for(used, unused)
            run(remove_new)
            run(delete)
        else:
            run(remove)
            run(save)
            with pytest.raises(AssertionError, match="No such file"):
                run(save)
        wait_for(used)
        assert key_files[0].read_text() == key_files[1].read_text()
        assert (key_files[0].read_text() == before) == is_abandoned

    agents[1].stop()
    agents[1].data = second.home / "reinstalled"
    poll_equal("members of a host that has only the key file", agents[1].start().members, {"web-1", "web-2"})


def test_no_example_forces_a_shoal_command():
    """The text may explain `--force`, but a command that readers paste must keep its safeguards."""
    pages = [ROOT / "README.md", *ROOT.glob("docs/**/*.md"), *ROOT.glob("packaging/**/*.md")]
    texts = [page.read_text() for page in pages]
    blocks = [block for text in texts if "\n```sh" in text for block in Page(text).blocks("sh")]

    assert blocks
    assert [block for block in blocks if re.search(r"\bshoal (.|\\\n)* --force\b", block)] == []
