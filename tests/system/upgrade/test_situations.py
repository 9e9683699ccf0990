"""Situations in which a release did worse than the one before it, and that the seeded sequences do not reach."""

import json
import os
import re
import signal
import socket

import pytest

from system.harness import Agent, ClosingServer, faults, hold, poll, poll_equal, programs

pytestmark = pytest.mark.release

REMEDY = "shoal join --stop-waiting"
NODE_PROGRAM = """
await fetch("data:,"); // Loads the bundled undici, so that no package is needed.
const Agent = globalThis[Symbol.for("undici.globalDispatcher.2")].constructor;
const dispatcher = new Agent({ connect: { socketPath: process.env.SHOAL_SOCKET } });
const body = '{"Name": "web"}';
const put = await fetch("http://shoal/v1/agent/service/register", { dispatcher, method: "PUT", body });
const get = (host) => fetch(`http://${host}/v1/health/service/web`, { dispatcher }).then(({ status }) => status);
console.log(put.status, await get("shoal"), await get("localhost"), await get("any.example"));
process.exit(0);
"""
REBOUND_PAGE = """<body><script>
const request = new XMLHttpRequest();
request.open("PUT", "/v1/agent/service/register", false);
request.send('{"Name": "web"}');
document.write("status " + request.status);
for (const headers of [{}, { "Accept-Language": "", "Sec-Fetch-Mode": "cors" }]) {
  request.open("GET", "/v1/catalog/nodes", false);
  for (const [name, value] of Object.entries(headers)) request.setRequestHeader(name, value);
  request.send();
  document.write(" " + request.status);
}
</script>"""
TUNNEL = """
user root; daemon off; pid nginx.pid; events {{}}
http {{ access_log off; server {{
    listen 127.0.0.1:8500;
    location / {{ root .; }}
    location /v1/ {{ proxy_pass http://unix:{socket}; proxy_set_header Host $http_host; }}
}} }}
"""


def configured(sandbox, number, settings=""):
    """The agent nNUMBER, which is not started yet."""
    file = sandbox.home / f"n{number}.toml"
    file.write_text(settings)
    return Agent.on_loopback(sandbox, f"n{number}", number, "--config", str(file))


def cluster(sandbox, *settings):
    """One running agent for each of the settings."""
    agents = [configured(sandbox, n, f'join = ["127.0.0.1"]\n{text}').start() for n, text in enumerate(settings, 1)]
    poll("the cluster forms", lambda: all(len(agent.members()) == len(agents) for agent in agents))
    return agents


def template(sandbox, *names):
    """The settings of a template that lists the ports of these services."""
    loops = (f'{{% for i in service("{name}") %}}{{{{ i.port }}}} {{% endfor %}}' for name in names)
    (sandbox.home / "in").write_text("".join(loops))
    return f'[[template]]\ntemplate = "{sandbox.home}/in"\nout = "{sandbox.home}/out"\n'


def rendered(sandbox):
    """The ports in the output of `template`."""
    out = sandbox.home / "out"
    return [int(port) for port in out.read_text().split()] if out.exists() else None


def register(agent, name, port, **fields):
    """Registers an instance without checks."""
    agent.put("/v1/agent/service/register", {"Name": name, "Port": port, **fields})


def health(agent, name):
    """The health of a service, or `None` if it is unknown."""
    return {report["service"]: report["health"] for report in agent.get("/v1/shoal/services")}.get(name)


def problems(agent, *flags):
    """The remedies of the doctor's problems with services, requests and the catalog. Load causes other findings."""
    report = agent.machine.attempt("shoal", "doctor", "--format=json", "--socket", agent.socket, *flags)
    return {
        finding["name"]: finding["do"]
        for finding in json.loads(report.stdout)["findings"]
        if finding["severity"] != "note" and re.match("service|requests|catalog|template", finding["name"])
    }


def is_template_failing(agent):
    """The condition of `ShoalTemplateFailing`."""
    return "\nshoal_templates_failing 1" in agent.text("GET", "/metrics")


@pytest.mark.parametrize("cure", ["gossip", "stop-waiting"])
def test_host_that_reboots_without_gossip_keeps_its_backends_and_targets(sandbox, cure):
    settings = 'verify_max = "30s"\nmetrics = "127.0.0.1:9946"\n' + template(sandbox, "web", "db", "local")
    backend, proxy = cluster(sandbox, "", settings)
    register(backend, "web", 80)
    register(backend, "db", 5432, SingleWriter=True)
    poll_equal("the file", lambda: rendered(sandbox), [80, 5432])
    proxy.stop()
    faults.filter_input(sandbox, ["udp dport 7946 drop"])
    proxy.start()
    register(proxy, "local", 81)

    poll_equal("the file after the wait", lambda: rendered(sandbox), [80, 81], patience_s=90)
    assert sandbox.api(9946).request("GET", "/targets")[0] == 503
    assert proxy.request("GET", "/v1/catalog/services")[0] == 500
    poll("the template alert", lambda: is_template_failing(proxy))
    assert REMEDY in proxy.cli("status")
    assert REMEDY in problems(proxy, "--local")["template_failing"]
    once = sandbox.attempt("shoal", "render", "--once", "--socket", proxy.socket, "in", "out")
    assert (once.returncode, rendered(sandbox)) == (1, [80, 81])

    if cure == "gossip":
        faults.filter_input(sandbox, [])
    else:
        proxy.cli("join", "--stop-waiting")
    expected = [80, 5432, 81] if cure == "gossip" else [81]
    poll_equal("the file after the cure", lambda: rendered(sandbox), expected, patience_s=90)
    poll("the end of the alert", lambda: not is_template_failing(proxy))


def test_writer_needs_only_the_hosts_of_its_service_after_a_joint_restart(sandbox):
    patience = 'restart_grace = "5m"\n'
    agents = cluster(sandbox, patience + template(sandbox, "db"), patience, patience, patience)
    proxy, primary, replica, _ = agents
    sandbox.cleanup.enter_context(socket.create_server((primary.address, 5432)))
    register(primary, "db", 5432, SingleWriter=True)
    register(replica, "db", 5433, SingleWriter=True, Check={"TTL": "1h"})
    poll_equal("the instances", lambda: len(proxy.get("/v1/health/service/db")), 2)
    poll_equal("the file", lambda: rendered(sandbox), [5432])
    for agent in agents:
        agent.stop(signal.SIGUSR2)

    primary.start()
    proxy.start()
    poll_equal("the file without the replica's table", lambda: rendered(sandbox), [])
    assert REMEDY in proxy.cli("status")
    replica.start()
    poll_equal("the file", lambda: rendered(sandbox), [5432])
    poll("the end of the alert", lambda: not is_template_failing(proxy))
    assert proxy.instances("db") == [(primary.address, 5432)]
    assert proxy.get("/v1/shoal/status")["catalog_state"] == "restored"


def test_upgrade_keeps_the_instances_of_a_link_that_is_down(sandbox):
    sandbox.run("shoal", "keygen", "link.key")
    link = f'[[link]]\nkey_file = "{sandbox.home}/link.key"\nexport = ["web"]\n'
    configured(sandbox, 1).start()
    join = 'join = ["127.0.0.1"]\n'
    gateway = configured(sandbox, 2, f'{join}{link}cluster = "eu"\njoin = ["127.0.0.3"]').start()
    remote = configured(sandbox, 3, f'cluster = "eu"\n{link}cluster = "shoal"\njoin = ["127.0.0.2"]').start()
    register(remote, "web", 80)
    proxy = configured(sandbox, 4, join + template(sandbox, "web@eu")).start(programs.release("newest"))
    poll_equal("the file", lambda: rendered(sandbox), [80])
    proxy.stop(signal.SIGUSR2)
    gateway.stop()
    # Files that version 0.3.0 rendered have nothing saved next to them.
    for file in sandbox.home.glob(".out.*"):
        file.unlink()

    proxy.start()
    poll("the first rendering", lambda: is_template_failing(proxy))
    assert rendered(sandbox) == [80]
    register(remote, "web", 81)
    gateway.start()
    poll_equal("the file", lambda: rendered(sandbox), [81])


def test_only_a_crash_under_heartbeat_leaves_a_vanished_service(sandbox):
    host, observer = cluster(sandbox, "", "")
    old = configured(sandbox, 3, 'join = ["127.0.0.1"]').start(programs.release("newest"))
    for ending, expected in [("kill -KILL $$", "vanished"), ("exit 0", None), ("exit 3", "vanished"), (None, None)]:
        script = f"trap 'exit 1' TERM; until rm end 2>/dev/null; do sleep 0.05; done; {ending or ':'}"
        holder = sandbox.spawn("job", "shoal", "heartbeat", "job", "--", "sh", "-c", script)
        poll("the service runs", lambda: all(health(agent, "job") == "healthy" for agent in (host, observer, old)))
        if ending:
            (sandbox.home / "end").touch()
            holder.wait()
        else:
            holder.stop()
        assert health(host, "job") == expected, ending
        poll_equal(f"the health after {ending}", lambda: health(observer, "job"), expected)
        poll_equal("the health on the release's agent", lambda: health(old, "job"), expected)


def test_node_may_use_any_hostname_without_a_dot_on_the_socket(sandbox):
    """With a dot, its request has no header that a rebound page could not send."""
    cluster(sandbox, "")
    assert sandbox.run("node", "--input-type=module", stdin=NODE_PROGRAM).split() == ["200", "200", "200", "403"]


@pytest.mark.parametrize(("hostname", "status"), [("localhost", 200), ("rebound.test", 403)])
def test_browser_needs_a_permitted_hostname_on_the_socket(sandbox, hostname, status):
    programs.debian("chromium", "nginx:nginx-light")
    (agent,) = cluster(sandbox, "")
    (sandbox.home / "index.html").write_text(REBOUND_PAGE)
    (sandbox.home / "nginx.conf").write_text(TUNNEL.format(socket=agent.socket))
    tunnel = sandbox.spawn("tunnel", "nginx", "-p", sandbox.home, "-c", "nginx.conf", "-e", "stderr")
    tunnel.wait_until("the tunnel listens", sandbox.api(8500).responds)
    flags = ["--headless", "--disable-gpu", "--disable-background-networking", "--user-data-dir=profile"]
    flags += ["--host-resolver-rules=MAP rebound.test 127.0.0.1"] + ["--no-sandbox"] * (os.geteuid() == 0)
    page = sandbox.run("chromium", *flags, "--dump-dom", f"http://{hostname}:8500/")
    assert f"status {status} {status} {status}" in page


def test_lowest_priority_is_healthy_and_a_primary_that_left_counts_after_a_restart(sandbox):
    observer, primary, standby = cluster(sandbox, "", "", "")
    for agent, priority in [(primary, 10), (standby, 20), (observer, 30)]:
        register(agent, "db", 5432, Priority=priority)
    poll_equal("the instances", lambda: len(observer.get("/v1/health/service/db")), 3)
    assert problems(observer) == {}

    primary.stop()
    poll("the loss is saved", (observer.data / "losses").exists)
    observer.kill()
    observer.start()
    poll_equal("the instances", lambda: len(observer.get("/v1/health/service/db")), 2)
    assert list(problems(observer)) == ["service_on_standby"]
    assert problems(observer, "--local") == {}

    primary.start()
    register(primary, "db", 5432, Priority=10)
    poll_equal("the health", lambda: health(observer, "db"), "healthy")
    primary.put("/v1/agent/service/deregister/db")
    hold("the service is healthy", lambda: health(observer, "db") == "healthy", 2)


def test_doctor_passes_after_an_absent_key_and_a_corrected_registration(sandbox):
    (agent,) = cluster(sandbox, "")
    assert agent.request("GET", "/v1/kv/optional")[0] == 404
    assert agent.request("PUT", "/v1/agent/service/register", {"Name": "web", "Port": -1})[0] == 400
    assert list(problems(agent)) == ["requests_refused"]
    register(agent, "web", 80)
    assert problems(agent) == {}


@pytest.mark.parametrize("name", ["my  app;touch ran", "-it's $(touch ran)"])
def test_suggested_command_shows_the_service_and_runs_nothing_else(sandbox, name):
    (agent,) = cluster(sandbox, "")
    register(agent, name, 4711, Check={"TTL": "1h"})
    command = re.search("`(shoal services .*)`", sandbox.attempt("shoal", "doctor").stdout)[1]
    assert ":4711" in sandbox.attempt("sh", "-c", command).stdout
    assert not (sandbox.home / "ran").exists()


def test_rollback_keeps_the_instances_of_a_crashed_agent(sandbox):
    caller, crashed = cluster(sandbox, "", "")
    sandbox.cleanup.callback(ClosingServer(crashed.address, 8080).close)
    register(crashed, "web", 8080)
    expected = [(crashed.address, 8080)]
    poll_equal("the instances", lambda: caller.instances("web"), expected)
    crashed.kill()
    poll_equal("the failed members", lambda: caller.members("failed"), {"n2"}, patience_s=60)

    caller.stop(signal.SIGUSR2)
    caller.start(programs.release("newest"))

    hold("the instance stays in use", lambda: caller.instances("web") == expected, 15)
    assert "ignoring the saved catalog" not in caller.log.read_text()
