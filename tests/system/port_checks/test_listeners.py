"""What other hosts get for servers that have gone, reload, or cannot be reached at their address."""

import os
import signal
import socket
import sys
from pathlib import Path

import pytest

from system.harness import Agent, Network, hold, poll, poll_equal, programs

pytestmark = pytest.mark.release
PORT = 8080
UDP_SERVER = f"import socket; s = socket.socket(type=socket.SOCK_DGRAM); s.bind(('', {PORT})); s.recv(1)"


@pytest.fixture
def hosts(sandbox):
    network = Network(sandbox)
    made = [network.host(f"host-{n}", n) for n in (1, 2, 3)]
    names = sandbox.home / "hosts"
    names.write_text("".join(f"{host.address} {host.name}\n" for host in made))
    sandbox.run("mount", "--bind", names, "/etc/hosts")
    return made


@pytest.fixture
def agents(sandbox, hosts):
    sandbox.run("shoal", "keygen", "key")
    flags = ["--key-file", str(sandbox.home / "key"), "--join", hosts[0].address]
    started = [Agent(host, "--bind", host.address, *flags).start() for host in hosts]
    poll("the cluster forms", lambda: all(len(agent.members()) == len(hosts) for agent in started))
    return started


def listen(host, address="", port=PORT):
    with host.inside():
        return socket.create_server((address, port))


def test_loopback_address_is_returned_only_on_its_own_host(agents):
    owner, caller, _ = agents
    owner.cli("register", "admin", f"127.0.0.1:{PORT}")

    poll("the instance is listed", lambda: caller.get("/v1/catalog/service/admin"))

    assert owner.instances("admin") == [("127.0.0.1", PORT)]
    assert caller.instances("admin") == []
    (entry,) = caller.get("/v1/health/service/admin")
    assert [check["CheckID"] for check in entry["Checks"] if check["Status"] == "critical"] == ["_loopback"]
    assert "passing" in caller.cli("services", "admin")


def test_server_that_listens_only_on_loopback_is_critical_unless_its_port_is_forwarded(hosts, agents):
    programs.debian("nft:nftables")
    with listen(hosts[0], "127.0.0.1"), listen(hosts[1], "127.0.0.1"):
        rule = f"ip daddr {hosts[1].address} tcp dport {PORT} dnat to 127.0.0.1"
        hosts[1].run("nft", f"table ip nat {{ chain in {{ type nat hook prerouting priority -100; {rule}; }}; }}")
        hosts[1].run("sh", "-c", "echo 1 >/proc/sys/net/ipv4/conf/all/route_localnet")
        for agent in agents[:2]:
            agent.cli("register", "web", str(PORT))

        poll("both arrive", lambda: len(agents[2].get("/v1/catalog/service/web")) == 2)
        poll_equal("the lookup", lambda: agents[2].instances("web"), [(hosts[1].address, PORT)])
        hold("the forwarded port stays", lambda: agents[2].instances("web") == [(hosts[1].address, PORT)], 7)
        assert "only on 127.0.0.1" in agents[2].cli("checks", "web")


@pytest.mark.parametrize("address", ["", "127.0.0.1"], ids=["any", "loopback"])
def test_forwarded_port_stays_although_another_program_listens_there_for_a_moment(hosts, agents, address):
    programs.debian("nft:nftables")
    rule = f"tcp dport {PORT} redirect to :{PORT + 1}"
    hosts[0].run("nft", f"table ip nat {{ chain in {{ type nat hook prerouting priority -100; {rule}; }}; }}")
    with listen(hosts[0], port=PORT + 1):
        agents[0].cli("register", "web", str(PORT), f"--check-tcp=127.0.0.1:{PORT + 1}")
        expected = [(hosts[0].address, PORT)]
        poll_equal("the lookup", lambda: agents[2].instances("web"), expected)
        hold("the instance stays", lambda: agents[2].instances("web") == expected, 1)

        with listen(hosts[0], address):
            hold("the instance stays alongside the program", lambda: agents[2].instances("web") == expected, 3)

        hold("the instance stays after the program", lambda: agents[2].instances("web") == expected, 7)


def test_own_host_name_is_watched_but_another_hosts_is_not(hosts, agents):
    with listen(hosts[0]):
        for host in hosts[1::-1]:
            agents[0].cli("register", "web", f"{host.name}:{PORT}", f"--id={host.name}")
        saved = agents[0].data / "listeners"
        poll("the listener is seen", lambda: saved.exists() and b"host-1" in saved.read_bytes())

    poll_equal("the lookup", lambda: agents[0].instances("web"), [("host-2", PORT)])
    hold("the other host stays", lambda: agents[0].instances("web") == [("host-2", PORT)], 7)


@pytest.mark.parametrize("program", ["nginx", "gunicorn"])
def test_reload_withdraws_nothing_but_an_exit_does(hosts, agents, program):
    programs.debian(f"{program}:{program}")
    config = hosts[0].home / "nginx.conf"
    config.write_text(
        f"daemon off; pid {config}.pid; events {{}} http {{ access_log off; server {{ listen {PORT}; }} }}"
    )
    arguments = {
        "nginx": ["-e", "stderr", "-c", config],
        "gunicorn": [f"--bind=:{PORT}", "wsgiref.simple_server:demo_app"],
    }
    server = hosts[0].spawn(program, program, *arguments[program])
    both = [(host.address, PORT) for host in hosts[:2]]
    with listen(hosts[1]):
        for agent in agents[:2]:
            agent.cli("register", "web", str(PORT))
        poll("the listener is seen", (agents[0].data / "listeners").exists)
        poll_equal("the lookup", lambda: sorted(agents[2].instances("web")), both)

        for _ in range(5):
            os.kill(server.pid, signal.SIGHUP)
            hold("both stay", lambda: sorted(agents[2].instances("web")) == both, 1)
        server.stop()

        poll_equal("the lookup", lambda: agents[2].instances("web"), both[1:])


def test_udp_server_outlives_its_agent(hosts, agents):
    owner, caller, _ = agents
    run = ["shoal", "run", "stats", f"--port={PORT}", "--", sys.executable, "-c", UDP_SERVER]
    hosts[0].spawn("stats", *run)
    expected = [(hosts[0].address, PORT)]
    poll_equal("the lookup", lambda: caller.instances("stats"), expected)

    hold("the server is in use", lambda: caller.instances("stats") == expected, 2)
    owner.kill()

    poll("the agent has failed", lambda: caller.members("failed"))
    hold("the server stays in use", lambda: "stats" in caller.cli("resolve", "stats", "--format=json"), 12)


def test_first_process_of_a_container_reaps_orphans(hosts, agents):
    done = hosts[0].home / "done"
    script = f"for n in $(seq 20); do (true &); done; touch {done}; exec sleep 600"
    run = ["shoal", "run", "web", "--tag=a", "--", "sh", "-c", script]
    outer = hosts[0].spawn("container", "unshare", "--pid", "--fork", "--kill-child", "--mount-proc", *run)
    poll("the orphans have exited", done.exists)

    def children(pid):
        return [child for path in Path(f"/proc/{pid}/task").glob("*/children") for child in path.read_text().split()]

    def zombies():
        (first,) = children(outer.pid)
        return [child for child in children(first) if ") Z " in Path(f"/proc/{child}/stat").read_text()]

    poll_equal("the zombies", zombies, [])
