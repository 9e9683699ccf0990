"""The configurations that test_comparison.py compares: a site with a plain list of servers, and the same with Shoal's.

Shoal's side has the shipped template, and the lines that it reads from the manual.
"""

import re
from dataclasses import dataclass
from functools import cache
from pathlib import Path

from system.harness import ROOT, Agent, Page, programs

GUIDE = Page.read("docs/integrations/rendering.md")
EXAMPLES = ROOT / "docs/examples"
DEBIAN_DEFAULTS = "defaults\n mode http\n timeout connect 5000\n timeout client 50000\n timeout server 50000\n"

HEADERS = """
    proxy_set_header Host $host;
    proxy_set_header X-Real-IP $remote_addr;
    proxy_set_header X-Forwarded-For $remote_addr;
"""
WEBSOCKETS = """
    proxy_http_version 1.1;
    proxy_set_header Upgrade $http_upgrade;
    proxy_set_header Connection $connection_upgrade;
"""
# What an nginx site has in each block before Shoal arrives.
NGINX_SITES: dict[str, dict[str, str]] = {
    "bare": {},
    "http-headers": {"http": HEADERS},
    "server-headers": {"server": HEADERS},
    "location-headers": {"http": "proxy_set_header X-Unused 1;", "location": "include /etc/nginx/proxy_params;"},
    "server-websockets": {"server": HEADERS + WEBSOCKETS},
    "location-websockets": {"server": HEADERS, "location": HEADERS + WEBSOCKETS},
}


@dataclass(frozen=True)
class Setup:
    """A template in one version of its proxy, which is `debian` or `newest`. Only nginx has several sites."""

    template: str
    version: str
    site: str = "bare"

    def __str__(self) -> str:
        return f"{self.template}-{self.version}" + (f"-{self.site}" if self.template == "nginx" else "")

    @property
    def is_old_nginx(self) -> bool:
        """Whether this is an nginx before 1.29.7, which by default speaks HTTP/1.0 and keeps no connections."""
        return (self.template, self.version) == ("nginx", "debian")

    def command(self, file: Path) -> list[str | Path]:
        """Runs the proxy in the foreground."""
        if self.template == "nginx":
            return [program("nginx", self.version), "-p", file.parent, "-e", "stderr", "-c", file]
        return [program("haproxy", self.version), "-db", "-f", file]

    def plain(self, port: int, endpoints: list[str], *, is_grpc: bool) -> str:
        """The configuration that a user writes by hand."""
        if self.template == "nginx":
            upstream = f"upstream web {{ {' '.join(f'server {endpoint};' for endpoint in endpoints)} }}"
            location = "location / { proxy_pass http://web; }"
            return nginx_configuration(port, upstream, location, NGINX_SITES[self.site], is_grpc=is_grpc)
        servers = "".join(f" server s{number} {endpoint}\n" for number, endpoint in enumerate(endpoints))
        listen = f"listen web\n bind :{port}\n mode {self._mode}\n balance roundrobin\n{servers}"
        return self._with_protocol(DEBIAN_DEFAULTS + listen, is_grpc)

    def shipped(self, port: int, agent: Agent, *, is_grpc: bool) -> str:
        """The configuration of a user who follows the manual."""
        if self.template == "nginx":
            closing = "closing = []" if is_grpc else 'closing = ["web"]'
            upstream = render(agent, "nginx-upstreams.conf.j2", "closing = []", closing)
            site = with_closing_header(NGINX_SITES[self.site])
            return nginx_configuration(port, upstream, guide_location(), site, is_grpc=is_grpc)
        if self.template == "haproxy":
            return self._with_protocol(render(agent, "haproxy.cfg.j2", '"8080"', f'"{port}"'), is_grpc)
        frontend = guide_frontend().replace(":8090", f":{port}").replace("mode http", f"mode {self._mode}")
        backends = render(agent, "haproxy-backends.cfg.j2", '"web": "http"', f'"web": "{self._mode}"')
        return self._with_protocol(DEBIAN_DEFAULTS + frontend + backends, is_grpc)

    @property
    def _mode(self) -> str:
        return "tcp" if self.template == "backends-tcp" else "http"

    def _with_protocol(self, text: str, is_grpc: bool) -> str:
        if is_grpc and self._mode == "http":
            return text.replace("defaults\n", "defaults\n default-server proto h2\n")
        return text


@cache
def program(proxy: str, version: str) -> str | Path:
    """Installs `nginx` or `haproxy`."""
    # The newest versions also use the user and the files of Debian's packages.
    programs.debian("haproxy" if proxy == "haproxy" else "nginx:nginx-light")
    if version == "debian":
        return proxy
    if proxy == "nginx":
        return programs.conda("nginx=1.31.1") / "sbin/nginx"
    return programs.outside("tests/system/proxies/newest-haproxy")


def render(agent: Agent, example: str, old: str = "", new: str = "") -> str:
    """The output of an example, after an edit that the manual describes."""
    text = (EXAMPLES / example).read_text()
    assert old in text, f"{example}: expected {old}"
    (agent.home / example).write_text(text.replace(old, new))
    return agent.cli("render", "--once", agent.home / example, "-")


def guide_frontend() -> str:
    """What the manual appends to haproxy.cfg."""
    (frontend,) = re.findall(r"<<'END'\n(.*?)END", GUIDE.section("HAProxy").blocks("sh")[0], re.DOTALL)
    return str(frontend)


def guide_location() -> str:
    """The manual's `location` block."""
    return GUIDE.section("nginx").blocks("nginx")[0]


def with_closing_header(site: dict[str, str]) -> dict[str, str]:
    """Adds the manual's header line to a site's blocks, as the table under "Connections from nginx" says."""
    line = "".join(GUIDE.section("nginx").blocks("nginx")[1:])
    if not site:
        return {"http": line}
    return {block: text if "header Connection" in text else text + line for block, text in site.items()}


def nginx_configuration(port: int, upstreams: str, location: str, site: dict[str, str], *, is_grpc: bool) -> str:
    """A whole nginx.conf. It has one worker, so that all requests share the kept connections."""
    if is_grpc:
        location = re.sub(r"proxy_(pass|connect|next)", r"grpc_\1", location).replace("http://", "grpc://")
    location = location.replace("{", "{" + site.get("location", ""), 1)
    paths = " ".join(f"{kind}_temp_path tmp;" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
    return f"""
        daemon off; user root; pid {port}.pid; events {{ }}
        http {{
            access_log off; {paths}
            map $http_upgrade $connection_upgrade {{ default upgrade; '' close; }}
            {site.get("http", "")}
            {upstreams}
            server {{ listen {port} {"http2" if is_grpc else ""}; {site.get("server", "")} {location} }}
        }}"""
