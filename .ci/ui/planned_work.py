"""Planned work never looks like a failure, however the host goes down, and real trouble stays in view."""

from __future__ import annotations

import contextlib
import os
import signal
import socket
import subprocess
import sys
from collections.abc import Callable, Iterator
from typing import Any

from agents import free_port, poll
from honesty import expect_nothing_red
from incidents import expect_bar, expect_text
from on_call import MISFITS, SERVER, OnCall, element, enter, press, reload

ONLY_PROBLEMS = ["#/events?problems=1", "#/events?problems=1&range=live"]


def go(page: Any, route: str) -> None:
    """Changes the view without a reload."""
    page.eval(f"location.hash = {route!r}")


def expect_no_problem_event(page: Any) -> None:
    """Neither in the history nor in the live feed."""
    for route, source in zip(ONLY_PROBLEMS, ["", " in the live feed"], strict=True):
        go(page, route)
        expect_text(page, ".events-view .found", rf"^0 of \d+ events{source}[.,]")
        expect_nothing_red(page)


@contextlib.contextmanager
def running(agent: Any, binary: str, *arguments: str) -> Iterator[subprocess.Popen[bytes]]:
    """A command of Shoal that uses this agent."""
    environment = os.environ | {"SHOAL_SOCKET": agent.socket}
    with subprocess.Popen([binary, *arguments], env=environment, stdout=subprocess.PIPE) as process:
        try:
            yield process
        finally:
            process.kill()


class PlannedWork(OnCall):
    """More stories with agents of their own."""

    def stories(self) -> list[Callable[[], None]]:
        """All stories."""
        return [
            self.drained_host_that_shuts_down_and_boots_is_never_red,
            self.undrained_host_that_shuts_down_is_red,
            self.deregistered_service_is_no_problem,
            self.frozen_agent_leaves_known_outages_on_the_page,
            self.wrapped_commands_show_their_own_checks_and_all_crashes,
            self.proxies_show_their_connections_and_their_silence,
        ]

    def drained_host_that_shuts_down_and_boots_is_never_red(self) -> None:
        """Its agent gets SIGTERM, as from the packaged unit, and its server fails before and after."""
        here = self._start("onlooker")
        patched = self._start("patched", join=here.gossip)
        here.register("web")
        patched.register("web")
        patched.register("wiki")
        with self._open(here, "#/members/patched") as page:
            expect_text(page, ".detail", "Instances: 2 of 2 returned")
            patched.put("/v1/agent/maintenance?enable=true&reason=kernel")
            expect_text(page, ".tile-members", "1 in maintenance")
            patched.put("/v1/agent/check/fail/service:wiki")
            expect_text(page, ".timeline", "service:wiki is critical during maintenance")

            patched.process.send_signal(signal.SIGTERM)
            patched.process.wait()

            self._expect_switched_off(page)
            reload(page)
            self._expect_switched_off(page)
            # This range begins after the event that tells why the service is gone.
            left_ms = max(entry["at_unix_ms"] for entry in here.get("/v1/shoal/history?service=wiki"))
            go(page, f"#/services/wiki?from={left_ms + 1}&to={left_ms + 60000}")
            expect_bar(page, 0, "maintenance")

            patched = self._start("patched", join=here.gossip)
            expect_text(page, ".tile-members", "2 alive.*1 in maintenance: patched")
            patched.put("/v1/agent/check/fail/service:web")
            go(page, "#/events")
            expect_text(page, ".events", "service:web is critical during maintenance")
            expect_no_problem_event(page)
            with self._open_beside(patched) as own:
                go(own, ONLY_PROBLEMS[0])
                expect_text(own, ".events-view .found", r"^0 of \d+ events")

            for service in ["web", "wiki"]:
                patched.put(f"/v1/agent/check/pass/service:{service}")
            patched.put("/v1/agent/maintenance?enable=false")
            go(page, "#/services/wiki")
            expect_bar(page, 0, "passing (maintenance )+passing")
            expect_no_problem_event(page)

    @contextlib.contextmanager
    def _open_beside(self, agent: Any) -> Iterator[Any]:
        """A second page, which leaves its agent running."""
        with contextlib.closing(self.browser.page(f"http://127.0.0.1:{agent.port}/ui/")) as page:
            page.wait(element("#link.is-live"), "the page is live")
            yield page

    def _expect_switched_off(self, page: Any) -> None:
        expect_text(page, ".tile-members", r"1 down in maintenance: patched \(kernel\)")
        expect_text(page, ".tile-unavailable", r"wiki \(maintenance\)")
        for number, (route, selector, text) in enumerate(
            [
                ("#/members/patched", ".detail .facts", "down in maintenance.*kernel"),
                ("#/members?state=maintenance", ".master", "patched.*down in maintenance"),
                ("#/services", ".planned", "down in maintenance.*patched.*kernel.*down in maintenance.*wiki"),
                ("#/services?status=maintenance", ".service-list", "wiki"),
                ("#/events", ".events", "patched left the cluster during maintenance: kernel"),
                ("#/services/wiki", ".timeline", "Callers got"),
            ]
        ):
            go(page, route)
            expect_text(page, selector, text)
            self._picture(page, f"shut-down-{number}")
            expect_nothing_red(page)
            assert "host alive" not in page.eval("document.body.innerText"), route
        expect_bar(page, 0, "passing maintenance maintenance")
        expect_no_problem_event(page)

    def undrained_host_that_shuts_down_is_red(self) -> None:
        """Nobody has announced that its service would be gone."""
        here = self._start("surprised")
        there = self._start("unannounced", join=here.gossip)
        there.register("wiki")
        with self._open(here, "#/services/wiki") as page:
            expect_bar(page, 0, "passing")

            there.process.send_signal(signal.SIGTERM)

            expect_text(page, ".tile-members", "1 left: unannounced")
            expect_bar(page, 0, "passing critical")
            go(page, ONLY_PROBLEMS[0])
            expect_text(page, ".event.is-bad", "wiki has vanished")

    def deregistered_service_is_no_problem(self) -> None:
        """Esc then closes its page."""
        agent = self._start("retiring")
        agent.register("legacy")
        with self._open(agent, "#/services/legacy") as page:
            expect_bar(page, 0, "passing")

            agent.put("/v1/agent/service/deregister/legacy")

            expect_text(page, ".timeline .event.is-quiet", "has no instance left")
            page.key("Escape")
            page.wait("location.hash === '#/services'", "the service is closed")
            expect_no_problem_event(page)

    def frozen_agent_leaves_known_outages_on_the_page(self) -> None:
        """The banner dates them."""
        agent = self._start("stuck")
        agent.register("ledger", Check={"TTL": "3600s", "Status": "critical"})
        with self._open(agent, "#/services") as page:
            expect_text(page, ".tile-unavailable", "ledger")
            page.eval("""{
                const real = fetch;
                window.fetch = (path, options) => real(path, options).catch((error) => {
                    if (path.includes('exceptions')) setTimeout(() => { window.hasTimedOut = true; }, 500);
                    throw error;
                });
            }""")
            with agent.paused():
                # Opening a service asks for the health of all.
                press(page, "a.service")
                page.wait("window.hasTimedOut", "the request has timed out", patience=20)
                expect_text(page, "#banner", "shows the state of")
                expect_text(page, ".tile-unavailable", "ledger.*Others unknown")

    def wrapped_commands_show_their_own_checks_and_all_crashes(self) -> None:
        """One server is killed alone, and the other together with its `shoal run`."""
        agent = self._start("wrapper")
        agent.register("stock")
        run = ["run", "stock", "--ttl", "2s", "--id"]
        server = ["--", sys.executable, "-c", SERVER]
        with (
            running(agent, self.cluster.binary, *run, "alone", *server) as first,
            running(agent, self.cluster.binary, *run, "together", *server) as second,
            self._open(agent, "#/services/stock/wrapper/alone") as page,
        ):
            assert first.stdout is not None
            assert second.stdout is not None
            servers = [int(first.stdout.readline()), int(second.stdout.readline())]
            expect_text(page, "a.service", "3 of 3 returned")
            expect_text(page, ".card", "0 checks.*Added by Shoal.*Passing: start of the command, heartbeat")

            second.kill()
            for pid in servers:
                with contextlib.suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)

            go(page, "#/services")
            page.wait("document.querySelectorAll('.causes .crashes li').length === 2", "both crashes", patience=20)
            for selector in [".tile-degraded", ".tile-instances", "a.service"]:
                expect_text(page, selector, "2 crashed")

    def proxies_show_their_connections_and_their_silence(self) -> None:
        """A proxy holds one connection to an instance of two, and is then killed."""
        agent = self._start("proxied")
        port = free_port()
        with (
            socket.create_server(("127.0.0.1", 0)) as server,
            running(agent, self.cluster.binary, "proxy", "db", "--listen", f"127.0.0.1:{port}") as proxy,
            contextlib.ExitStack() as stack,
        ):
            agent.register("db", ID="db-1", Address="127.0.0.1", Port=server.getsockname()[1])
            agent.register("db", ID="db-2", Address="127.0.0.1", Port=free_port(), Check={"TTL": "3600s"})
            stack.enter_context(poll("the proxy", lambda: socket.create_connection(("127.0.0.1", port))))
            rows = "/v1/shoal/callers?service=db"
            poll("its report", lambda: any(row["open"] for row in agent.get(rows)["connections"]))
            page = stack.enter_context(self._open(agent, "#/services/db"))

            expect_text(page, ".connections", rf"db-1.*usable.*proxy at 127.0.0.1:{port}\s+1\s+1\s+0.*db-2.*critical")
            expect_text(page, ".callers tbody", f"proxy at 127.0.0.1:{port}")
            page.eval(f"{element('.connections')}.scrollIntoView()")
            self._picture(page, "connections")
            assert not page.eval(MISFITS), page.eval(MISFITS)
            go(page, "#/callers/service/db")
            expect_text(page, ".impact", r"Dependents \(1\).*proxied.*proxy")

            proxy.kill()
            poll("its silence", lambda: agent.get("/v1/shoal/proxies")["silent"], patience=40)

            go(page, "#/services")
            for choice in ["", "attention"]:
                page.wait(element("#service-filter"), "the services")
                enter(page, "#service-filter", choice)
                expect_text(page, ".causes", f"silent proxy.*proxied.*127.0.0.1:{port} has died or hangs")
            self._picture(page, "silent-proxy")
            go(page, "#/services/db")
            expect_text(page, ".connections", "silent: old numbers")
