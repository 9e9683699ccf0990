"""The page never states what it does not know: planned work is no failure, and an observation is not the event."""

from __future__ import annotations

import re
import subprocess
import sys
import time
from collections.abc import Callable
from typing import Any

from agents import poll
from incidents import expect_bar, expect_names, expect_text
from on_call import SERVER, OnCall, element, enter, press

RED = ", ".join(
    [
        ":is(#summary, main) :is(.is-critical, .is-failed, .is-bad):not(.legend-mark)",
        "#tabs .trouble",
        ".segment.state-critical",
    ]
)
CLOCK = r"\d\d:\d\d:\d\d"


def expect_nothing_red(page: Any) -> None:
    """Nor a warning in the title or a banner."""
    red = page.eval(f"[...document.querySelectorAll({RED!r})].map((e) => e.outerHTML)")
    assert not red, red
    assert page.eval(f"!document.title.startsWith('(') && {element('#banner')}.hidden"), page.eval("document.title")


def local_time(page: Any, unix_ms: float) -> str:
    """The time of day as the page writes it."""
    return str(page.eval(f"new Date({unix_ms}).toTimeString().slice(0, 8)"))


class Honesty(OnCall):
    """More stories with agents of their own."""

    def stories(self) -> list[Callable[[], None]]:
        """All stories."""
        return [
            self.drained_hosts_are_never_red,
            self.start_of_a_command_is_not_red,
            self.times_after_a_restart_are_lower_bounds,
            self.frozen_agent_dates_the_page_by_its_last_response,
            self.vanished_service_is_in_the_title_the_filter_and_the_totals,
            self.long_timelines_stay_readable_and_keep_the_focus,
            self.every_view_gives_the_agents_counts_and_causes,
        ]

    def drained_hosts_are_never_red(self) -> None:
        """Two hosts of four are drained, one of them remotely, and then switched off."""
        here = self._start("awake")
        other, first, second = (self._start(name, join=here.gossip) for name in ["awake-2", "patch-1", "patch-2"])
        for agent in (here, other, first, second):
            agent.register("web")
        first.register("wiki")
        poll("coordinates", lambda: len(here.get("/v1/coordinate/nodes")) == 4)
        with self._open(here, "#/members/patch-1") as page:
            expect_text(page, ".detail", "Instances: 2 of 2 returned")
            first.put("/v1/agent/maintenance?enable=true&reason=kernel")
            here.put("/v1/shoal/drains/patch-2?force&reason=kernel")
            expect_text(page, ".tile-members", "2 in maintenance")
            expect_text(page, ".detail .facts", f"drained since at least {CLOCK}")
            expect_nothing_red(page)
            drained = re.findall(f"drained since at least {CLOCK}", page.eval(f"{element('.facts')}.innerText"))[0]
            remote = local_time(page, here.get("/v1/shoal/drains")[0]["since_unix_ms"])

            first.kill()
            second.kill()
            poll("both failures", lambda: here.get("/v1/shoal/status")["members"]["failed"] == 2)

            for number, (route, selector, text) in enumerate(
                [
                    ("#/members/patch-1", ".facts", f"down in maintenance.*{drained}.*down since at least"),
                    ("#/members/patch-1", ".timeline", "is down in maintenance"),
                    ("#/members", ".master", f"down in maintenance.*drained remotely at {remote}"),
                    ("#/services", ".planned", "down in maintenance.*patch-1.*down in maintenance.*patch-2"),
                    ("#/services/wiki/patch-1/wiki", ".card", "down in maintenance"),
                    ("#/services/wiki", ".timeline", "Callers got.*is down in maintenance"),
                    ("#/latency", ".map-list", "down in maintenance"),
                    ("#/events", ".events", "is down in maintenance"),
                    ("#/events?range=live", ".events", "is down in maintenance"),
                ]
            ):
                page.eval(f"location.hash = '{route}'")
                expect_text(page, selector, text)
                self._picture(page, f"switched-off-{number}")
                expect_nothing_red(page)
                assert not re.search("Unknown|partition", page.eval("document.body.innerText")), route
            repeated = [
                entry for entry in here.get("/v1/shoal/history?service=wiki") if entry["event"] == "instance-health"
            ]
            assert len(repeated) == 1, "the power-off must not date the drain"
            expect_text(page, ".tile-change", "is down in maintenance")
            page.eval("location.hash = '#/services/wiki'")
            expect_bar(page, 0, "passing maintenance")

    def start_of_a_command_is_not_red(self) -> None:
        """Nor does its start check stand in for the others afterwards."""
        agent = self._start("starter")
        command = [self.cluster.binary, "run", "--socket", agent.socket, "job", "--", sys.executable, "-c", SERVER]
        with self._open(agent, "#/events?range=live") as page:
            expect_text(page, ".events-view", "in the live feed")
            with subprocess.Popen(command, stdout=subprocess.DEVNULL) as holder:
                try:
                    for route in ["#/events?range=live", "#/events"]:
                        page.eval(f"location.hash = '{route}'")
                        expect_text(page, ".events", "has started.*job on starter registered")
                        assert page.eval(f"{element('.event.is-bad')} === null"), route
                        assert "port 0" not in page.eval("document.body.innerText")
                    page.eval("location.hash = '#/services/job'")
                    expect_text(page, ".detail td[data-column=why]", "Service 'job' check")
                finally:
                    holder.terminate()

    def times_after_a_restart_are_lower_bounds(self) -> None:
        """The page also neither keeps the agent's departure as the last change, nor blames the network."""
        here = self._start("rebooted")
        there = self._start("witness", join=here.gossip)
        there.register("db", Check={"TTL": "3600s", "Status": "critical"})
        with self._open(here, "#/services/db/witness/db") as page:
            expect_text(page, ".card", "critical")
            page.eval(f"""window.banners = [], new MutationObserver(() => banners.push({element("#banner")}.innerText))
                .observe({element("#banner")}, {{ childList: true }})""")
            here.put("/v1/agent/leave")
            here.process.wait()
            expect_text(page, "#banner", "cannot be reached")
            # A stopping agent refuses queries of its history, which Chromium logs.
            page.errors[:] = [error for error in page.errors if "status of 503" not in error]
            # To the page, the outage lasts a minute.
            page.eval("{ const now = performance.now.bind(performance); performance.now = () => now() + 60000; }")
            self._start("rebooted", http_port=here.port, join=there.gossip)

            expect_text(page, ".tile-change", "rebooted agent started")
            page.wait(f"{element('#banner')}.hidden", "the page has recovered", patience=20)
            assert not [text for text in page.eval("banners") if "received nothing" in text]
            for selector in [".about", ".card", ".detail td[data-column=why]"]:
                expect_text(page, selector, f"ince at least {CLOCK}")
            assert not re.search(f"ince {CLOCK}", page.eval("document.body.innerText"))

    def frozen_agent_dates_the_page_by_its_last_response(self) -> None:
        """The page gives up seconds later."""
        agent = self._start("frozen")
        with self._open(agent, "") as page:
            expect_text(page, ".tile-members", "1 alive")
            with agent.paused():
                frozen_ms = time.time() * 1000
                expect_text(page, "#banner", f"shows the state of {CLOCK}")
                shown = re.findall(CLOCK, page.eval(f"{element('#banner')}.innerText"))[0]
            # A response can still be on its way when the agent freezes.
            assert shown in [local_time(page, frozen_ms + second * 1000) for second in range(-4, 2)], shown

    def vanished_service_is_in_the_title_the_filter_and_the_totals(self) -> None:
        """It has no instance that could match."""
        here = self._start("remaining")
        leaver = self._start("leaver", join=here.gossip)
        here.register("web")
        leaver.register("batch")
        with self._open(here, "#/services?status=attention") as page:
            expect_text(page, ".master .found", "0 of 2 services")

            leaver.put("/v1/agent/leave")

            page.wait("document.title.includes('1 vanished')", "the title")
            expect_names(page, ".service-name", ["batch"])
            expect_text(page, ".master .found", "1 of 2 services")
            expect_text(page, "#tab-services .number", "^2$")
            expect_text(page, ".causes", "vanished.*batch")
            assert "No instance matches" not in page.eval("document.body.innerText")
            self._picture(page, "vanished-filter")

    def long_timelines_stay_readable_and_keep_the_focus(self) -> None:
        """Names differ only in their middle, and each "Show more" is pressed until it disappears."""
        agent = self._start("ip-10-120-233-147.eu-central-1.compute.internal")
        for number in range(25):
            agent.register("pay", ID=f"payments-settlement-reconciliation-{number:02}-worker-eu-central-1")
        for number in range(200):
            agent.register(f"other-{number}")
        aligned = """[...document.querySelectorAll('.state-names > div')].every((name, row) => {
            const track = document.querySelectorAll('.state-track')[row];
            const isWhole = [name, ...name.children].every((e) => e.scrollWidth <= e.clientWidth + 1);
            return isWhole && Math.abs(name.getBoundingClientRect().top - track.getBoundingClientRect().top) < 1;
        })"""
        with self._open(agent, "#/services/pay") as page:
            expect_text(page, ".state-chart .more", "Show more of 25")
            for width in (375, 1280):
                page.size(width, 800)
                page.wait(f"innerWidth === {width} && {aligned}", "whole names alongside their bars")
                page.eval(f"{element('.state-chart')}.scrollIntoView()")
                self._picture(page, f"long-timeline-{width}")

            def expect_focus_after(button: str, place: str) -> None:
                page.wait(f"{element(button)}.checkVisibility()", button)
                page.eval(f"{element(button)}.focus()")
                press(page, button)
                page.wait(f"document.activeElement.matches({place!r})", f"the focus at {place}")

            expect_focus_after(".state-chart .more", ".state-plot")
            expect_focus_after(".master .more", "li:nth-child(201) a.service")
            enter(page, ".timeline select", "custom")
            enter(page, ".timeline [aria-label=From]", "2020-01-01 7:14")
            page.wait(f"{element('.timeline [aria-label=From]')}.value === '2020-01-01 07:14:00'", "a short time")
            for number in range(200):
                agent.put(f"/v1/agent/service/deregister/other-{number}")
            page.eval("location.hash = '#/events?q=e'")
            expect_focus_after(".events-view .more", ".event:nth-child(501)")

    def every_view_gives_the_agents_counts_and_causes(self) -> None:
        """A cause that the page has never heard of is shown like the others."""
        agent = self._start("judge")
        agent.register("web", ID="web-1")
        agent.register("web", ID="web-2", Check={"TTL": "3600s", "Status": "warning"})
        agent.register("web", ID="web-3", Check={"TTL": "3600s", "Status": "critical"})
        agent.register("web", ID="web-4")
        agent.put("/v1/agent/service/maintenance/web-4?enable=true")
        counts = "2 of 4 returned (1 with a warning), 1 critical, 1 in maintenance"
        assert agent.get("/v1/shoal/services")[0]["reason"] == counts
        with self._open(agent, "#/services") as page:
            expect_text(page, "a.service", "2 of 4 returned.*1 critical, 1 in maintenance, 1 returned with a warning")
            expect_text(page, ".tile-instances", "2 of 4 returned")
            expect_text(page, ".tile-degraded", "2 of 4 returned")
            expect_names(page, ".detail .instance-rows tbody th a", ["web-2", "web-3"])
            for number, (route, selector, text) in enumerate(
                [
                    ("#/services", ".causes", counts),
                    ("#/members/judge", ".detail", counts),
                    ("#/callers/service/web", ".impact", counts),
                    ("#/services/web", ".about", counts),
                    ("#/services/web/judge/web-4", ".card", "no: in maintenance"),
                ]
            ):
                page.eval(f"location.hash = '{route}'")
                expect_text(page, selector, re.escape(text))
                self._picture(page, f"counts-{number}")

            page.eval("""{
                const real = fetch;
                const novel = { cause: 'eclipse', label: 'in an eclipse', why: 'the moon hides it', problem: true };
                window.fetch = async (path, options) => {
                    const response = await real(path, options);
                    if (!path.includes('routing?causes')) return response;
                    const rows = await response.json();
                    return Response.json(rows.map((row) => (row.id === 'web-4' ? { ...row, ...novel } : row)));
                };
            }""")
            agent.register("other")
            expect_text(page, ".card", "no: in an eclipse.*because the moon hides it")
            expect_text(page, "a.service.is-warning", "1 in an eclipse")
            expect_text(page, ".tile-instances", "1 in an eclipse")
            page.eval("location.hash = '#/services?status=attention'")
            expect_names(page, ".detail .instance-rows tbody th a", ["web-2", "web-3", "web-4"])
