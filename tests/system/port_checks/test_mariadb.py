"""Shoal's connections must not make a real MariaDB block a host."""

import shutil

import pytest

from system.harness import Agent, Network, Page, hold, poll, poll_equal, programs

pytestmark = pytest.mark.release
# A twentieth of the default, so that a few port checks reach it.
ERRORS_MAX = 5


class Site:
    """The database at the manual's address, and two application hosts."""

    def __init__(self, sandbox):
        programs.debian("mariadbd:mariadb-server-core", "mysql:mariadb-client")
        network = Network(sandbox)
        self.db, *self.clients = self.hosts = [network.host(f"host-{n}", n) for n in (20, 21, 22)]
        # MariaDB counts errors only for addresses whose reverse lookup has an answer.
        names = sandbox.home / "hosts"
        names.write_text("127.0.0.1 localhost\n" + "".join(f"{host.address} {host.name}\n" for host in self.hosts))
        sandbox.run("mount", "--bind", names, "/etc/hosts")
        (self.db.home / "my.cnf").write_text("")
        flags = [f"--defaults-file={self.db.home}/my.cnf", f"--datadir={self.db.home}/db", "--innodb-log-file-size=4M"]
        self.db.run("mariadb-install-db", *flags, "--skip-test-db")
        flags += ["--user=root", f"--socket={self.db.home}/db.sock", f"--max-connect-errors={ERRORS_MAX}"]
        self.server = self.db.spawn("mariadb", shutil.which("mariadbd"), *flags)
        create = ["mysql", "--no-defaults", "-S", "db.sock", "-e", "CREATE USER shoal IDENTIFIED BY 'PASSWORD'"]
        self.server.wait_until("MariaDB is ready", lambda: self.db.attempt(*create).returncode == 0)

    def login_errors(self):
        """What the client prints to standard error on each application host."""
        login = ["mysql", "--no-defaults", "-h", self.db.address, "-ushoal", "-pPASSWORD", "-e", "SELECT 1"]
        return [host.attempt(*login).stderr for host in self.clients]


def recipe():
    return Page.read("docs/reference/special-services.md").section("MySQL and MariaDB")


def test_neither_tcp_checks_nor_a_long_outage_of_the_agent_block_a_host(sandbox):
    site = Site(sandbox)
    sandbox.run("shoal", "keygen", "key")
    flags = ["--key-file", str(sandbox.home / "key"), "--join", site.db.address]
    owner, *callers = (Agent(host, "--bind", host.address, *flags).start() for host in site.hosts)
    owner.cli("register", "db", "3306")
    for agent in callers:
        agent.cli(
            "register", "external", f"{site.db.address}:3306", f"--check-tcp={site.db.address}:3306", "--interval=1s"
        )
    expected = [(site.db.address, 3306)]
    poll("the instance arrives", lambda: all(agent.instances("db") == expected for agent in callers))
    assert site.login_errors() == ["", ""]

    owner.kill()
    hold("the database stays in use", lambda: callers[0].instances("db") == expected, 10 * ERRORS_MAX + 10)

    assert site.login_errors() == ["", ""]
    assert len(callers[0].instances("external")) == len(callers)


def test_check_logs_in_and_blocks_no_host(sandbox):
    site = Site(sandbox)
    host = site.clients[0]
    credentials = host.home / "mysql.cnf"
    credentials.write_text(recipe().blocks("ini")[0])
    (definition,) = recipe().blocks("toml")
    # The checks have to outnumber the errors that the server tolerates.
    definition = definition.replace('"10s"', '"1s"').replace("/etc/shoal/mysql.cnf", str(credentials))
    (host.home / "mysql.toml").write_text(definition)
    agent = Agent(host, "--config", str(host.home / "mysql.toml")).start()

    def status():
        return agent.get("/v1/agent/checks")["service:mysql"]["Status"]

    poll_equal("the check", status, "passing")
    hold("the check passes", lambda: status() == "passing", 2 * ERRORS_MAX)
    assert site.login_errors() == ["", ""]

    credentials.write_text(recipe().blocks("ini")[0].replace("PASSWORD", "wrong"))
    poll_equal("the check with a wrong password", status, "critical")
    credentials.write_text(recipe().blocks("ini")[0])
    poll_equal("the check with the right password", status, "passing")
    site.server.stop()
    poll_equal("the check without a server", status, "critical")
