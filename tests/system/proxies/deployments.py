"""A cluster in which `web` is deployed behind the manual's proxies, for test_deployments.py and benches/deployments.py.

One host runs the proxies and the load, and two others run instances under `shoal run`. The proxies' configurations and
the renderers' commands come from docs/integrations/rendering.md and docs/consul/tools.md.
"""

import re
import shlex
import shutil
import sys
import time
from collections.abc import Sequence
from dataclasses import dataclass
from enum import Enum
from pathlib import Path

from system.harness import Agent, Host, Network, Page, Process, Sandbox, poll, programs

from .load import Endpoint, Load, post, resolve_web
from .setups import DEBIAN_DEFAULTS, EXAMPLES, GUIDE, Setup, guide_frontend, guide_location, nginx_configuration

SERVER = Path(__file__).with_name("graceful_server.py")
DNS_RECIPES = Page.read("docs/consul/tools.md").section("HAProxy and nginx over DNS")
BLUE_PORT, GREEN_PORT = 8080, 8081
# The pause after each step, in which every proxy catches up. A renderer waits for up to 2 s.
SETTLE_S = 3


class Route(Enum):
    """A way in which requests find an instance."""

    NGINX_TEMPLATE = "nginx template"
    HAPROXY_TEMPLATE = "HAProxy template"
    DNS = "DNS for each request"
    NGINX_DNS = "nginx over DNS"
    HAPROXY_DNS = "HAProxy's `server-template`"

    def locate(self) -> Endpoint:
        """The destination of a request from the proxies' host."""
        return resolve_web() if self is Route.DNS else ("127.0.0.1", PROXY_PORTS[self])


PROXY_PORTS = {Route.NGINX_TEMPLATE: 80, Route.HAPROXY_TEMPLATE: 8090, Route.HAPROXY_DNS: 8091, Route.NGINX_DNS: 8092}


@dataclass(frozen=True)
class WebInstance:
    """A server under `shoal run`."""

    host: Host
    port: int
    flags: Sequence[str]
    has_systemd: bool
    process: Process

    @staticmethod
    def start(
        host: Host, port: int = BLUE_PORT, flags: Sequence[str] = (), *, has_systemd: bool = True
    ) -> "WebInstance":
        """Returns once `shoal wait` does. `flags` are for `shoal run`."""
        server = [sys.executable, str(SERVER), str(port)]
        command = "shoal", "run", "web", "--port", str(port), *flags, "--", *server
        # This variable is all that `shoal run` sees of systemd, and it selects the longer default drain.
        supervisor = ["sh", "-c", 'SYSTEMD_EXEC_PID=$$ exec "$@"', "sh"] if has_systemd else []
        process = host.spawn(f"web-{port}", *supervisor, *command)
        host.run("shoal", "wait", "web", "--port", str(port), "--pid", str(process.pid))
        return WebInstance(host, port, flags, has_systemd, process)

    def start_again(self) -> "WebInstance":
        """Repeats the command of an instance that has stopped."""
        return WebInstance.start(self.host, self.port, self.flags, has_systemd=self.has_systemd)

    def deploy(self) -> "WebInstance":
        """A blue-green deployment: starts a successor on the other port and stops this one. Returns the successor."""
        port = GREEN_PORT if self.port == BLUE_PORT else BLUE_PORT
        successor = WebInstance.start(self.host, port, self.flags, has_systemd=self.has_systemd)
        self.process.stop()
        return successor


class DeploymentCluster:
    """The three hosts, with running agents."""

    def __init__(self, sandbox: Sandbox) -> None:
        programs.debian("haproxy", "nginx:nginx-light", "socat")
        network = Network(sandbox)
        self._front = network.host("front", 1)
        self._front.make_private("/etc/haproxy", "/etc/nginx", "/var/lib/nginx", "/var/log/nginx")
        self.web_hosts = [network.host("web-1", 2), network.host("web-2", 3)]
        flags = ["--bind=eth0", "--allow-plaintext", f"--join={self._front.address}", "--dns=127.0.0.1:8600"]
        agents = [Agent(host, *flags).start() for host in (self._front, *self.web_hosts)]
        poll("the cluster forms", lambda: all(len(agent.members()) == len(agents) for agent in agents))

    def start_routes(self, routes: Sequence[Route]) -> dict[Route, Load]:
        """Starts the proxies, waits until they reach an instance, and returns loads that have not started."""
        for route in routes:
            self._start_proxy(route)
        with self._front.inside():
            poll("every route works", lambda: not any(post(route.locate) for route in routes), interval_s=0.1)
        time.sleep(SETTLE_S)
        return {route: Load(self._front, route.locate) for route in routes}

    def _start_proxy(self, route: Route) -> None:
        """Each route has its own process, so that one route's reloads do not affect another."""
        front = self._front
        haproxy_recipe, nginx_recipe = DNS_RECIPES.blocks("text")
        match route:
            case Route.NGINX_TEMPLATE:
                front.file("/etc/nginx/conf.d").mkdir()
                shutil.copy(EXAMPLES / "nginx-upstreams.conf.j2", front.file("/etc/nginx/upstreams.conf.j2"))
                self._start_renderer("nginx", "/etc/nginx/conf.d/upstreams.conf")
                self._start_nginx(route, "nginx.conf", "include conf.d/upstreams.conf;", guide_location())
            case Route.HAPROXY_TEMPLATE:
                shutil.copy(EXAMPLES / "haproxy-backends.cfg.j2", front.file("/etc/haproxy/shoal.cfg.j2"))
                front.file("/etc/haproxy/haproxy.cfg").write_text(DEBIAN_DEFAULTS + guide_frontend())
                self._start_renderer("haproxy", "/etc/haproxy/shoal.cfg")
                files = ["-f", "/etc/haproxy/haproxy.cfg", "-f", "/etc/haproxy/shoal.cfg"]
                front.spawn("haproxy", "haproxy", "-W", "-db", "-S", "/run/haproxy-master.sock", *files)
            case Route.DNS:
                pass
            case Route.NGINX_DNS:
                (directives,) = re.findall(r"listen \d+;(.*)}", nginx_recipe, re.DOTALL)
                self._start_nginx(route, "nginx-dns.conf", "", directives)
            case Route.HAPROXY_DNS:
                file = front.home / "haproxy-dns.cfg"
                file.write_text(DEBIAN_DEFAULTS + haproxy_recipe)
                front.spawn("haproxy-dns", *Setup("haproxy", "debian").command(file))

    def _start_nginx(self, route: Route, name: str, upstreams: str, location: str) -> None:
        file = Path("/etc/nginx", name)
        text = nginx_configuration(PROXY_PORTS[route], upstreams, location, {}, is_grpc=False)
        self._front.file(str(file)).write_text(text)
        self._front.spawn(file.stem, *Setup("nginx", "debian").command(file))

    def _start_renderer(self, proxy: str, output: str) -> None:
        """Renders once, so that the proxy can start, and then runs the command of the manual's unit."""
        units = GUIDE.section("As a systemd service").blocks("ini")
        (unit,) = (text for text in units if f"render-{proxy}.service" in text)
        (command,) = re.findall(r"^ExecStart=/usr/bin/(.*)", unit.replace("\\\n", ""), re.MULTILINE)
        command = command.replace("/usr/local/sbin", str(EXAMPLES)).replace("nginx -s", "nginx -p /etc/nginx -s")
        words = shlex.split(command)
        self._front.run(*words[: words.index(output) + 1], "--once")
        self._front.spawn(f"render-{proxy}", *words)
