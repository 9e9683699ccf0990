"""The recipes of docs/integrations/deploying.md for systemd and supervisord, on a host with the packaged agent."""

import re
import shutil
from abc import ABC, abstractmethod
from functools import partial
from pathlib import Path

from system.harness import ROOT, Api, Network, Page, SystemdHost, UnixConnection, poll_equal, programs

from .load import instances
from .servers import DRAIN_S, WebServer

PAGE = Page.read("docs/integrations/deploying.md").section("Run under a supervisor")
BLUE, GREEN = 8080, 8081
PACKAGED_FILES = {
    "systemd/shoal.service": "/etc/systemd/system/shoal.service",
    "systemd/shoal.sysusers": "/usr/lib/sysusers.d/shoal.conf",
    "system/shoal.toml": "/etc/shoal/shoal.toml",
}


def debian_image() -> Path:
    """The root directory of a Debian that has both supervisors and both servers."""
    return Path(programs.outside("tests/system/supervisors/image"))


class WebHost(SystemdHost):
    """A booted host with a running agent, the user `web`, and the server's files."""

    def __init__(self, network: Network, shoal: Path, server: WebServer) -> None:
        super().__init__(network, "web-1", 1, debian_image())
        self.server = server
        shutil.copy(shoal, self.root / "usr/bin/shoal")
        for source, path in PACKAGED_FILES.items():
            self.write(path, (ROOT / "packaging" / source).read_text())
        server.install(self.root)
        self.boot()
        self.shell("systemd-sysusers shoal.conf; useradd --system web; systemctl start shoal")
        self.spawn("journal", "journalctl", "--follow")
        self.agent = Api("agent", partial(UnixConnection, Path(f"/proc/{self.pid}/root/run/shoal/agent.sock")))

    def wait_for_only(self, port: int) -> None:
        """Waits until lookups return this port alone."""
        poll_equal("instances", lambda: instances(self.agent), [("127.0.0.1", port)])

    def processes(self) -> dict[int, int]:
        """The parent of each live process of the user `web`."""
        rows = map(str.split, self.run("ps", "-e", "-o", "user=,state=,pid=,ppid=").splitlines())
        return {int(pid): int(parent) for user, state, pid, parent in rows if user == "web" and state != "Z"}

    def process_roots(self) -> set[int]:
        """The processes of the user `web` whose parent belongs to another user. These include all orphans."""
        processes = self.processes()
        return {pid for pid, parent in processes.items() if parent not in processes}


class Supervisor(ABC):
    """Follows a section of the page. Call `install` first, which leaves the blue version running."""

    page: Page

    def __init__(self, host: WebHost) -> None:
        self.host = host

    @abstractmethod
    def install(self) -> None:
        """Defines both versions, starts the blue one, and waits until lookups return it."""

    @abstractmethod
    def pid(self, port: int) -> int:
        """The process that the supervisor has started."""

    @abstractmethod
    def stop(self, port: int) -> None:
        """Stops a version, and waits until it has exited."""

    @abstractmethod
    def kills(self) -> list[str]:
        """The log lines in which the supervisor reports a SIGKILL or a failure."""

    def deploy(self, old: int, new: int) -> None:
        """Runs the page's deployment commands."""
        (script,) = self.page.blocks("sh")
        self.host.shell(re.sub("808[01]", lambda port: str(old if port[0] == str(BLUE) else new), script))

    def send_usr1(self, port: int) -> None:
        """Runs the page's command for signals."""
        self.host.shell(self._inline_command("USR1").replace(str(GREEN), str(port)))

    def _inline_command(self, word: str) -> str:
        (command,) = re.findall(rf"`(\w+ctl [^`\n]*{word}[^`\n]*)`", self.page.text)
        return str(command)

    def _file(self, drain_s: int = DRAIN_S) -> tuple[str, str]:
        """The path and the text of the page's configuration file."""
        (text,) = self.page.blocks("ini")
        return text.splitlines()[0].removeprefix("# "), self.host.server.substitute(text, drain_s)


class Systemd(Supervisor):
    """The template unit `web@.service`."""

    page = PAGE.section("systemd", level=3)

    def write_unit(self, settings: str = "") -> None:
        """Installs the unit, with further settings in its section `[Service]`."""
        path, text = self._file()
        self.host.write(path, text.replace("[Service]\n", f"[Service]\n{settings}"))

    def install(self, settings: str = "") -> None:
        """See `write_unit` for `settings`."""
        self.write_unit(settings)
        self.host.shell(f"systemctl enable --now web@{BLUE}")
        self.host.wait_for_only(BLUE)

    def show(self, port: int, name: str) -> str:
        """A property of the unit."""
        return self.host.shell(f"systemctl show --property {name} --value web@{port}").strip()

    def pid(self, port: int) -> int:
        """The unit's main process."""
        return int(self.show(port, "MainPID"))

    def stop(self, port: int) -> None:
        """Stops the unit."""
        self.host.shell(f"systemctl stop web@{port}")

    def kills(self) -> list[str]:
        """systemd kills leftover processes itself, so only its journal shows that there were any."""
        journal = self.host.shell("journalctl --sync; journalctl _PID=1")
        return re.findall(r"web@.*(?:Killing process|Failed with result|remains running).*", journal)


class Supervisord(Supervisor):
    """The programs `web-8080` and `web-8081` under Debian's supervisord."""

    page = PAGE.section("supervisord", level=3)

    def install(self, drain_s: int = DRAIN_S, *, has_default_timeout: bool = False) -> None:
        """With `has_default_timeout`, the programs lack the page's `stopwaitsecs`."""
        path, blue = self._file(drain_s)
        if has_default_timeout:
            blue = re.sub(r"stopwaitsecs=.*\n", "", blue)
        poll_equal("supervisord responds", lambda: self.host.succeeds("supervisorctl pid"), True)
        self.host.shell("usermod --append --groups shoal web")
        self.host.write(path, f"{blue}\n{blue.replace(str(BLUE), str(GREEN))}autostart=false\n")
        self.host.shell(self._inline_command("update"))
        self.host.wait_for_only(BLUE)

    def pid(self, port: int) -> int:
        """The program's process."""
        return int(self.host.shell(f"supervisorctl pid web-{port}"))

    def stop(self, port: int) -> None:
        """Stops the program."""
        self.host.shell(f"supervisorctl stop web-{port}")

    def kills(self) -> list[str]:
        """`exited` means that nobody has asked the program to stop."""
        log = (self.host.root / "var/log/supervisor/supervisord.log").read_text()
        return re.findall(r"(?:killing|exited:) .*", log)
