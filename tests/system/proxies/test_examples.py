"""HAProxy and nginx accept the rendered examples for services of every size, and reach all instances."""

import socket
import threading
from http.server import BaseHTTPRequestHandler
from socketserver import ThreadingTCPServer

import pytest

from system.harness import ROOT, Agent, programs

pytestmark = [pytest.mark.clients, pytest.mark.shipped]
EXAMPLES = ROOT / "docs/examples"
INSTANCES = 300
# Rendering every size takes an unoptimised binary minutes, so the landing tier samples both sides of each power of two.
SAMPLED_SIZES = [1, 2, 3, 4, 5, 8, 9, 16, 17, 32, 33, 64, 65, 128, 129, 256, 257, INSTANCES]
PROXY_PORT, SERVER_PORT = 8080, 18080
# Long addresses, because nginx also keeps their text.
NETWORK = "fd00:1111:2222:3333"
ADDRESSES = {
    "four": [f"127.100.{100 + n // 100}.{100 + n % 100}" for n in range(INSTANCES)],
    "six": [f"{NETWORK}:4444:5555:6666:{0x1000 + n:x}" for n in range(INSTANCES)],
}


class Server(ThreadingTCPServer):
    """Stands for all instances."""

    address_family = socket.AF_INET6
    request_queue_size = 1024
    daemon_threads = True

    def handle_error(self, request: object, client_address: object) -> None:
        """HAProxy resets the connections of its checks."""


class Handler(BaseHTTPRequestHandler):
    """Answers with the address that was called. Like many services, it has nothing at `/`."""

    def do_GET(self) -> None:
        """Answers a request."""
        self.send_response_only(404 if self.path == "/" else 200)
        self.end_headers()
        self.wfile.write(self.connection.getsockname()[0].removeprefix("::ffff:").encode())


def register(agent, name, address, path):
    instance = {"Name": name, "ID": address, "Address": address, "Port": SERVER_PORT, "Meta": {"path": path}}
    agent.put("/v1/agent/service/register", instance)


def render(agent, size):
    """Renders both examples with this many instances for each IP version."""
    registered = agent.get("/v1/agent/services")
    for name, addresses in ADDRESSES.items():
        for address in addresses[:size]:
            if address not in registered:
                register(agent, name, address, f"/{name}")
        for address in registered.keys() & addresses[size:]:
            agent.put(f"/v1/agent/service/deregister/{address}")
    agent.cli("render", "--once", f"{EXAMPLES}/haproxy.cfg.j2:haproxy.cfg", "nginx.j2:nginx-upstreams.conf")


@pytest.fixture(scope="module")
def agent(module_sandbox):
    agent = Agent.on_loopback(module_sandbox, "n1", 1).start()
    nginx = (EXAMPLES / "nginx-upstreams.conf.j2").read_text()
    (module_sandbox.home / "nginx.j2").write_text(nginx.replace('["web"]', '["web", "four", "six"]'))
    register(agent, "http", "127.0.0.5", "/http")
    register(agent, "all", "127.0.0.2", "/")
    register(agent, "zone", "127.0.0.3", "/four/zone")
    register(agent, "drained", "127.0.0.4", "/drained")
    agent.put("/v1/agent/service/maintenance/127.0.0.4?enable=true")
    return agent


@pytest.fixture(scope="module")
def commands(module_sandbox):
    """The command line of each proxy."""
    programs.debian("haproxy", "nginx:nginx-light")
    work = module_sandbox.home
    kinds = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
    (work / "nginx.conf").write_text(f"""
        daemon off; user root; pid {work}/nginx.pid; events {{ }}
        http {{
            access_log off; {" ".join(f"{kind}_temp_path {work}/{kind};" for kind in kinds)}
            include {work}/nginx-upstreams.conf;
            server {{
                listen {PROXY_PORT};
                location ~ ^/(four|six) {{ proxy_pass http://$1; }}
                location / {{ return 404; }}
            }}
        }}""")
    flags = ["-e", "stderr", "-c", work / "nginx.conf"]
    return {
        "haproxy": ["haproxy", "-f", "haproxy.cfg"],
        "nginx-debian": ["nginx", *flags],
        "nginx-newest": [programs.conda("nginx=1.31.1") / "sbin/nginx", *flags],
    }


@pytest.fixture(scope="module")
def instances(module_sandbox):
    module_sandbox.ip(f"route add local {NETWORK}::/64 dev lo")
    with Server(("::", SERVER_PORT), Handler) as server:
        threading.Thread(target=server.serve_forever).start()
        yield
        server.shutdown()


@pytest.fixture
def proxy(request, module_sandbox, agent, commands, instances):
    """A client of a proxy that runs with all instances."""
    render(agent, INSTANCES)
    process = module_sandbox.spawn(request.param, *commands[request.param])
    request.addfinalizer(process.stop)
    client = module_sandbox.api(PROXY_PORT)
    process.wait_until("the proxy listens", lambda: client.responds("/"))
    return client


@pytest.mark.parametrize(
    "sizes", [SAMPLED_SIZES, pytest.param(range(1, INSTANCES + 1), marks=pytest.mark.release)], ids=["sampled", "every"]
)
def test_proxies_accept_the_files_of_a_growing_service(module_sandbox, agent, commands, sizes):
    for size in sizes:
        render(agent, size)
        for name, command in commands.items():
            check = module_sandbox.attempt(*command, "-c" if name == "haproxy" else "-t")
            assert check.returncode == 0, f"{name} with {size} instances: {check.stderr}"


@pytest.mark.parametrize("proxy", ["haproxy", "nginx-debian", "nginx-newest"], indirect=True)
def test_two_rounds_of_requests_reach_all_instances(proxy):
    for name, addresses in ADDRESSES.items():
        assert {proxy.text("GET", f"/{name}") for _ in range(2 * INSTANCES)} == set(addresses)


@pytest.mark.parametrize("proxy", ["haproxy"], indirect=True)
def test_longest_path_wins_even_if_its_service_is_drained(proxy):
    for _ in range(2):
        assert proxy.text("GET", "/other") == "127.0.0.2"
        assert proxy.text("GET", "/four/zone/1") == "127.0.0.3"
        assert proxy.request("GET", "/drained")[0] == 503
