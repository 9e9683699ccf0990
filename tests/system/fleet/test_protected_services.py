"""Protected services as an operator meets them: the guide's commands, and wrong, missing and replaced keys."""

import json
import shutil
import signal
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from threading import Event

import pytest

from system.harness import ROOT, Agent, Page, endpoints, faults, poll, poll_equal, programs

GUIDE = Page.read("docs/operations/protected-services.md")
REGISTER = "/v1/agent/service/register"
POSTGRES = {"Name": "postgres", "Port": 5432}
GENUINE = [("10.0.0.1", 5432)]
# It runs in its own process, because gRPC's threads would outlive the sandbox.
XDS_CLIENT = """
import sys
from system.xds.definitions import KINDS, fetch
response, _ = fetch(sys.argv[1], KINDS[-1], "postgres")
print(KINDS[-1].FromString(response.resources[0].value))
"""


@pytest.fixture
def create(network):
    """Creates an agent on a host with its own /etc/shoal."""
    programs.debian("dig:bind9-dnsutils", "nft:nftables")
    network.sandbox.overlay("/etc")
    network.sandbox.tmpfs("/etc/shoal")
    network.sandbox.overlay("/var/lib")
    network.sandbox.tmpfs("/var/lib/shoal")

    def create_agent(name, number, settings=""):
        host = network.host(name, number)
        host.make_private("/etc/shoal", "/var/lib/shoal")
        agent = Agent(host, "--config-dir=/etc/shoal")
        agent.data = host.file("/var/lib/shoal")
        agent.data.chmod(0o700)
        write(agent, "site.toml", f'bind = "eth0"\nallow_plaintext = true\ndns = "127.0.0.1:8600"\n{settings}')
        return agent

    return create_agent


def file(agent, name):
    return agent.machine.file(f"/etc/shoal/{name}")


def write(agent, name, text):
    file(agent, name).touch(mode=0o600)
    file(agent, name).write_text(text)


def public_key(agent, name="db.key"):
    return file(agent, name).read_text().split()[1]


def give_key(agent):
    """Returns a rule for the new key, which is enforced by default."""
    rule = agent.cli("protect", "keygen", "/etc/shoal/db.key", "--service=postgres")
    write(agent, "service-keys.toml", 'service_key_files = ["/etc/shoal/db.key"]\n')
    return rule.replace("enforce = false\n", "")


def load(rule, *agents):
    for agent in agents:
        write(agent, "protect.toml", rule)
        agent.cli("reload")


def attempt(agent, command):
    done = agent.machine.attempt("shoal", *command.split())
    return done.returncode, done.stdout + done.stderr


def rows(agent):
    return agent.get("/v1/shoal/protect")["instances"]


def hidden(agent):
    return {(row["node"], row["id"], row["problem"]) for row in rows(agent) if row["hidden"]}


def dig(agent, name, kind="A"):
    return agent.machine.run("dig", "@127.0.0.1", "-p8600", "+short", name, kind).splitlines()


def over_srv(agent):
    records = map(str.split, dig(agent, "postgres.service.consul", "SRV"))
    return sorted((address, int(port)) for _, _, port, target in records for address in dig(agent, target))


def next_event(stream):
    return next(json.loads(line[5:]) for line in stream if line.startswith(b"data:"))


@contextmanager
def losing_no_lookup(*agents, also=()):
    """Looks up postgres continuously. Each function in `also` is a further lookup that must return `GENUINE`."""
    stop = Event()

    def repeat(lookup):
        rounds = 0
        while not stop.wait(0.002):
            for agent in agents:
                assert lookup(agent) == GENUINE, agent.name
            rounds += 1
        return rounds

    with ThreadPoolExecutor() as pool:
        lookups = (over_srv, lambda agent: agent.instances("postgres"), *also)
        loads = [pool.submit(repeat, lookup) for lookup in lookups]
        try:
            yield
        finally:
            stop.set()
        assert all(running.result() for running in loads)


@pytest.fixture
def cluster(create):
    """A provider and a caller that enforce the rule, and a host that has no rule."""
    db = create("db", 1).start()
    caller, web = (create(name, number, 'join = ["10.0.0.1"]').start() for name, number in [("caller", 2), ("web", 3)])
    load(give_key(db), db, caller)
    db.put(REGISTER, POSTGRES)
    poll_equal("instances", lambda: [agent.instances("postgres") for agent in (caller, web)], [GENUINE] * 2)
    return db, caller, web


def files(agent):
    return {path.name: path.read_text() for path in file(agent, "").iterdir()}


def enforced(agent):
    return sorted(agent.get("/v1/shoal/protect")["enforced"])


class Operator:
    """Follows the guide for one service. Runs each step twice, and checks that the second run changes no file."""

    def __init__(self, service, provider, caller):
        self.service, self.provider, self.caller = service, provider, caller
        self.hosts = (caller, provider)
        self.rule, self.key = f"protect-{service}.toml", f"protect-{service}.key"

    def run(self, step, *agents, variables=""):
        for agent in agents:
            before = self.other_files(agent)
            script = f"SERVICE={self.service} {variables}\n{step}"
            agent.machine.shell(script)
            after = files(agent)
            agent.machine.shell(script)
            assert files(agent) == after, step
            assert self.other_files(agent) == before, step

    def other_files(self, agent):
        return {name: text for name, text in files(agent).items() if f"-{self.service}." not in name}

    def wait_for_gossip(self):
        """An operator takes longer between two steps than a record takes to spread."""

        def digests():
            infos = [json.loads(agent.cli("info", "--format=json")) for agent in self.hosts]
            return {info["convergence"]["root_digest"] for info in infos}

        poll("the catalogs agree", lambda: len(digests()) == 1)

    def switch_on(self):
        generate, sign, review, enforce = GUIDE.section("Switch protection on").blocks("sh")
        self.run(generate, self.provider)
        shutil.copy(file(self.provider, self.rule), file(self.caller, self.rule))
        self.run(sign, self.provider)
        self.wait_for_gossip()
        self.run(review, *self.hosts)
        self.run(enforce, *self.hosts)

    def replace_key(self, *, go_back=False):
        generate, list_both, switch, remove_old = GUIDE.section("Replace a key").blocks("sh")

        def switch_to(key):
            self.run(switch, self.provider)
            poll("the status shows the key", lambda: key[:20] in self.caller.cli("protect", "status"))

        self.run(generate, self.provider)
        old, new = public_key(self.provider, self.key), public_key(self.provider, f"{self.key}.new")
        self.run(list_both, *self.hosts, variables=f"OLD={old} NEW={new}")
        switch_to(new)
        if go_back:
            file(self.provider, f"{self.key}.old").rename(file(self.provider, f"{self.key}.new"))
            old, new = new, old
            switch_to(new)
        self.run(remove_old, *self.hosts, variables=f"OLD={old} NEW={new}")
        assert public_key(self.provider, self.key) == new
        for agent in self.hosts:
            assert f'keys = ["{new}"]' in file(agent, self.rule).read_text()
            assert old not in str(files(agent))

    def switch_off(self):
        stop_enforcing, remove = GUIDE.section("Switch protection off").blocks("sh")
        self.run(stop_enforcing, *self.hosts)
        assert not any(self.service in enforced(agent) for agent in self.hosts)
        self.run(remove, *self.hosts)
        self.wait_for_gossip()


def test_guide_loses_no_lookup_while_the_newest_release_relays(create):
    relay = create("relay", 3).start(programs.release("newest"))
    db, caller = (create(name, number, 'join = ["10.0.0.3"]').start() for name, number in [("db", 1), ("caller", 2)])
    db.put(REGISTER, POSTGRES)
    poll_equal("instances", lambda: [agent.instances("postgres") for agent in (caller, relay)], [GENUINE] * 2)
    postgres = Operator("postgres", db, caller)

    with faults.partition([db.machine], [caller.machine]), losing_no_lookup(db, caller, relay):
        postgres.switch_on()
        assert enforced(caller) == ["postgres"]
        assert ".addr." in dig(caller, "postgres.service.consul", "SRV")[0]

        postgres.replace_key()

        postgres.switch_off()
        assert rows(db) == rows(caller) == []


@pytest.fixture
def two_services(create):
    """A host that provides postgres and redis, and a caller. Neither service is protected yet."""
    db, caller = create("db", 1).start(), create("caller", 2, 'join = ["10.0.0.1"]').start()
    db.put(REGISTER, POSTGRES)
    db.put(REGISTER, POSTGRES | {"Name": "redis"})
    poll_equal("instances", lambda: [caller.instances("postgres"), caller.instances("redis")], [GENUINE] * 2)
    return db, caller


def test_guide_can_be_repeated_and_undone_for_one_of_two_services(two_services):
    db, caller = two_services
    postgres, redis = Operator("postgres", db, caller), Operator("redis", db, caller)
    original = [files(db), files(caller)]

    with losing_no_lookup(db, caller, also=[lambda agent: agent.instances("redis")]):
        postgres.switch_on()
        for go_back in (True, False):
            redis.switch_on()
            assert enforced(db) == enforced(caller) == ["postgres", "redis"]
            redis.replace_key(go_back=go_back)
            postgres.replace_key()
            postgres.switch_on()
            redis.switch_off()
            assert enforced(db) == enforced(caller) == ["postgres"]
        postgres.switch_off()

    assert [files(db), files(caller)] == original


def test_guide_applies_alongside_shared_files_and_after_moving_out_of_them(two_services):
    db, caller = two_services
    rule = give_key(db)
    load(rule, db)
    postgres, redis = Operator("postgres", db, caller), Operator("redis", db, caller)
    postgres.wait_for_gossip()
    load(rule, caller)

    with losing_no_lookup(db, caller, also=[lambda agent: agent.instances("redis")]):
        redis.switch_on()
        assert enforced(caller) == ["postgres", "redis"]

        file(db, "db.key").rename(file(db, postgres.key))
        file(db, "service-keys.toml").unlink()
        write(db, "sign-postgres.toml", f'service_key_files = ["/etc/shoal/{postgres.key}"]\n')
        for agent in (db, caller):
            file(agent, "protect.toml").rename(file(agent, postgres.rule))
            agent.cli("reload")
        postgres.replace_key()
        postgres.switch_off()

    assert enforced(db) == enforced(caller) == ["redis"]


def test_guide_does_not_reload_a_provider_whose_rule_lacks_the_new_key(two_services):
    db, caller = two_services
    postgres = Operator("postgres", db, caller)
    postgres.switch_on()
    generate, _, switch, _ = GUIDE.section("Replace a key").blocks("sh")
    postgres.run(generate, db)

    with pytest.raises(AssertionError, match="cannot sign"):
        postgres.run(switch, db)

    assert db.instances("postgres") == caller.instances("postgres") == GENUINE


def test_unsigned_instance_is_absent_from_lookups_and_is_reported(cluster):
    db, caller, web = cluster
    with caller.open("/v1/shoal/watch?service=postgres") as stream:
        next_event(stream)

        web.put(REGISTER, POSTGRES)

        poll_equal("hidden instances", lambda: hidden(caller), {("web", "postgres", "unsigned")})
        db.put(REGISTER, POSTGRES | {"Tags": ["marker"]})
        assert "marker" in str(next_event(stream))
    assert caller.instances("postgres") == over_srv(caller) == GENUINE
    xds = caller.machine.run(sys.executable, "-c", XDS_CLIENT, caller.socket, env={"PYTHONPATH": str(ROOT / "tests")})
    assert db.address in xds and web.address not in xds
    for command in ("protect status", "services postgres", "doctor"):
        _, text = attempt(caller, command)
        assert "postgres on web" in text and "it is unsigned" in text, text
    assert attempt(caller, "protect status")[0] == 1
    assert "instance_hidden" in attempt(caller, "doctor --format=json")[1]
    assert 'shoal_hidden_instances{service="postgres",host="web",reason="unsigned"} 1' in caller.cli("metrics")

    web.stop()

    poll_equal("hidden instances", lambda: hidden(caller), set())
    assert "shoal_hidden_instances{" not in caller.cli("metrics")


def test_host_without_the_key_refuses_new_instances_and_keeps_its_earlier_ones(cluster):
    db, _, web = cluster
    web.put(REGISTER, POSTGRES | {"ID": "saved"})
    web.stop(signal.SIGUSR2)
    write(web, "postgres.toml", '[[service]]\nid = "defined"\nname = "postgres"\nport = 5433\n')
    rule = file(db, "protect.toml").read_text()
    write(web, "protect.toml", rule)

    web.start()

    status, text = attempt(web, "register postgres 5434")
    assert status != 0 and public_key(db) in text and "service_key_files" in text
    assert set(web.get("/v1/agent/services")) == {"saved", "defined"}
    assert hidden(web) == {("web", "saved", "unsigned"), ("web", "defined", "unsigned")}
    poll_equal("instances", lambda: web.instances("postgres"), GENUINE)

    load(give_key(web), web)
    poll_equal("problems", lambda: {problem for *_, problem in hidden(db)}, {"unlisted_key"})

    shutil.copy(file(db, "db.key"), file(web, "db.key"))
    load(rule, web)
    poll_equal("instances", lambda: len(db.instances("postgres")), 3)


def test_bad_rule_or_key_file_names_its_line_and_keeps_the_old_rules(cluster):
    db, _, web = cluster
    web.put(REGISTER, POSTGRES)
    poll("the instance is hidden", lambda: hidden(db))
    before = db.get("/v1/shoal/protect")

    for name, right, wrong, line in [
        ("protect.toml", "postgres", "post.gres", 2),
        ("protect.toml", "ed25519:", "ed25519:0", 3),
        ("db.key", "ed25519-private:", "", 2),
    ]:
        good = file(db, name).read_text()
        write(db, name, good.replace(right, wrong))

        status, text = attempt(db, "reload")

        assert status != 0 and (f"{name}:{line}" in text or f"{name}: line {line}" in text), text
        assert db.get("/v1/shoal/protect") == before and db.instances("postgres") == GENUINE
        write(db, name, good)


def test_wrong_key_is_predicted_and_then_named_by_failing_commands(cluster):
    db, _, _ = cluster
    file(db, "db.key").write_text(f"ed25519-private:{'A' * 43}=\n")

    assert "cannot sign" in db.get("/v1/shoal/doctor?restart-only")["restart"]["failure"]
    assert "cannot sign" in attempt(db, "reload")[1]
    for command in ("resolve postgres", "wait postgres --timeout=1s"):
        status, text = attempt(db, command)
        assert status == 1 and "is hidden" in text, text


def test_linked_instances_need_trust_links(create):
    link = 'cluster = "{}"\n[[link]]\ncluster = "{}"\njoin = ["10.0.0.{}"]\nexport = ["postgres"]\n'
    db = create("db", 1, link.format("eu", "us", 2)).start()
    caller = create("caller", 2, link.format("us", "eu", 1)).start()
    rule = give_key(db)
    load(rule, db)
    db.put(REGISTER, POSTGRES)
    lookup = "/v1/health/service/postgres?dc=eu"
    poll("the link is up", lambda: caller.find(lookup))

    for setting, expected, expected_status in [
        ("enforce = false", GENUINE, 1),
        ("", [], 1),
        ("trust_links = true", GENUINE, 0),
        ("trust_links = false", [], 0),
    ]:
        load(rule + setting, caller)

        assert endpoints(caller.get(lookup)) == expected, setting
        assert dig(caller, "postgres.service.eu.consul") == [address for address, _ in expected], setting
        status, text = attempt(caller, "protect status")
        assert status == expected_status and "in cluster eu" in text and "trust_links" in text, setting


def test_remote_caller_needs_a_named_token_and_cannot_add_a_check_that_posts(create, network):
    settings = """
        http = "10.0.0.1:8500"
        http_allow_remote = true
        http_trusted_networks = ["10.0.0.2/32"]
        http_token_file = "/etc/shoal/fleet.token"
        tokens = { deployer = "/etc/shoal/deployer.token" }
        access = { register = { "*" = ["*", "token:deployer"] } }
    """
    db, remote = create("db", 1, settings), network.host("remote", 2)
    callers = {"trusted": remote.api(8500, db.address)}
    for name in ("fleet", "deployer"):
        write(db, f"{name}.token", name * 8)
        callers[name] = remote.api(8500, db.address, headers={"X-Consul-Token": name * 8})
    load(give_key(db) + "enforce = false", db.start())

    for name in ("trusted", "fleet"):
        status, text = callers[name].request("PUT", REGISTER, POSTGRES)
        assert status == 403 and "[tokens]" in text, name
    callers["deployer"].put(REGISTER, POSTGRES)
    assert [row["problem"] for row in rows(db)] == [None]

    check = {"HTTP": f"http://{remote.address}/health", "Interval": "1m"}
    for name, caller in callers.items():
        caller.put(REGISTER, {"Name": "web", "Check": check})
        status, text = caller.request("PUT", REGISTER, {"Name": "web", "Check": check | {"Method": "POST"}})
        assert status == 403 and "GET or HEAD" in text, name
    db.put(REGISTER, {"Name": "web", "Check": check | {"Method": "POST"}})
