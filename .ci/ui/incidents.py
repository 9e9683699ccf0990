"""Stages incidents on real agents, and checks that the summary, the timeline, the events and the map explain them."""

from __future__ import annotations

import json
import subprocess
import sys
import time
from collections.abc import Callable
from typing import Any

from page_checks import AGENT_GONE, CONTRAST, NAMELESS, SHAPE, withholds_all_clear

# Who looks up what, among 40 services. `orders` and `payments` form a cycle.
SHOP = {
    "storefront": "catalog search cart checkout accounts recommendations",
    "mobile-api": "catalog cart checkout accounts",
    "back-office": "orders reports inventory",
    "catalog": "catalog-db images pricing reviews",
    "search": "search-index",
    "cart": "cart-cache pricing",
    "checkout": "orders payments shipping tax",
    "accounts": "auth users-db",
    "recommendations": "features search-index",
    "orders": "orders-db queue payments",
    "payments": "ledger fraud orders",
    "reports": "warehouse",
    "inventory": "stock-db queue",
    "images": "blobs",
    "pricing": "currency promotions",
    "reviews": "reviews-db",
    "shipping": "geocoder labels",
    "auth": "tokens users-db",
    "notifier": "queue mail sms",
}
INHERITED_KEYS = ["constructor", "__proto__", "toString", "hasOwnProperty"]
# The agent attributes lookups to a service if their process has registered only that service.
SERVICE_PROCESS = r"""
import socket, sys
path, registration, *names = sys.argv[1:]
requests = [("PUT /v1/agent/service/register", registration)] + [(f"GET /v1/health/service/{n}", "") for n in names]
for line, body in requests:
    with socket.socket(socket.AF_UNIX) as agent:
        agent.connect(path)
        agent.sendall(f"{line} HTTP/1.0\r\nHost: localhost\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode())
        assert agent.makefile().read().split()[1] == "200"
"""


def look_up_as(agent: Any, service: str, names: list[str]) -> None:
    """Registers a service that looks up other services."""
    registration = json.dumps({"Name": service, "Port": 80})
    subprocess.run([sys.executable, "-S", "-c", SERVICE_PROCESS, agent.socket, registration, *names], check=True)


def expect_text(page: Any, selector: str, pattern: str) -> None:
    """Waits until the text of an element matches a regular expression."""
    text = f"document.querySelector({selector!r}).innerText"
    page.wait(f"new RegExp({pattern!r}, 's').test({text})", f"{pattern} in {selector}", patience=20)


def expect_names(page: Any, selector: str, names: list[str]) -> None:
    """Waits until the elements have exactly these texts, in any order."""
    texts = f"[...document.querySelectorAll({selector!r})].map((e) => e.textContent).sort().join()"
    page.wait(f"{texts} === {','.join(sorted(names))!r}", f"{names} in {selector}")


def expect_bar(page: Any, row: int, pattern: str) -> None:
    """Waits until the kinds of the segments of a bar match. Row 0 is what callers got."""
    segments = f"[...document.querySelectorAll('.state-track')[{row}].children]"
    kinds = f"{segments}.map((e) => e.classList[1].replace('state-', '')).join(' ')"
    page.wait(f"/^{pattern}$/.test({kinds})", f"{pattern} in bar {row}", patience=20)


def click(page: Any, selector: str, drag: int = 0) -> None:
    """Presses the mouse in the middle of an element, and releases it `drag` pixels to the right."""
    element = f"document.querySelector({selector!r})"
    box = page.eval(f"{element}.scrollIntoView({{ block: 'center' }}), {element}.getBoundingClientRect().toJSON()")
    x, y = box["x"] + box["width"] / 2, box["y"] + box["height"] / 2
    for kind, offset in [("mousePressed", 0), ("mouseMoved", drag), ("mouseReleased", drag)]:
        page.call("Input.dispatchMouseEvent", type=kind, x=x + offset, y=y, button="left", clickCount=1)


class Incidents:
    """Stories that use the browser and the helpers of `Checks`, each with agents of its own."""

    def __init__(self, checks: Any, free_port: Callable[[], int]) -> None:
        self.checks = checks
        self.free_port = free_port
        self.port = 0

    def stories(self) -> list[Callable[[], None]]:
        """All stories."""
        return [
            self.timeline_shows_what_callers_got,
            self.database_is_red_only_without_a_writer,
            self.outage_comes_first_on_a_patch_night,
            self.events_have_a_search_and_a_range,
            self.map_of_forty_services_shows_the_impact_of_a_failure,
            self.starting_agent_gives_no_all_clear,
            self.live_feed_replaces_a_history_that_is_off,
            self.inherited_keys_are_ordinary_names,
        ]

    def _start(self, name: str, **options: Any) -> Any:
        self.port = self.free_port()
        return self.checks.cluster.start(name, http_port=self.port, **options)

    def _open(self, route: str) -> Any:
        return self.checks.browser.page(f"http://127.0.0.1:{self.port}/ui/{route}", width=1440, height=900)

    def _finish(self, page: Any, *agents: Any, allowed: tuple[str, ...] = ()) -> None:
        self.checks.settle(page, f"http://127.0.0.1:{self.port}", allowed)
        for agent in agents:
            agent.kill()

    def _check_appearance(self, page: Any, name: str) -> None:
        for look, width in [("phone", 375), ("dark", 1440), ("light", 1440)]:
            page.size(width, 900)
            page.colours(look == "dark")
            page.wait(f"innerWidth === {width} && document.scrollingElement.scrollWidth <= {width}", f"{name} fits")
            problems = page.eval(CONTRAST)[0] + page.eval(NAMELESS) + page.eval(SHAPE)
            assert not problems, f"{name}, {look}: {problems}"
            self.checks.picture(page, f"{name}-{look}")

    def timeline_shows_what_callers_got(self) -> None:
        """A failing check, a drain, a changed priority and a killed agent."""
        here = self._start("db-host-1")
        there = self.checks.cluster.start("db-host-2", join=here.gossip)
        here.register("db", ID="db-a")
        there.register("db", ID="db-b", Meta={"shoal-priority": "1"})
        page = self._open("#/services/db")
        expect_bar(page, 2, "excluded")
        expect_text(page, ".tile-unavailable", "None of 1")

        here.put("/v1/agent/check/update/service:db-a", {"Status": "critical", "Output": "disk full"})
        expect_text(page, ".tile-degraded", r"db \(on a standby\)")
        there.put("/v1/agent/maintenance?enable=true&reason=kernel")
        expect_text(page, ".tile-unavailable", "db")
        expect_text(page, ".tile-members", "1 in maintenance: db-host-2")
        expect_bar(page, 0, "passing standby critical")
        there.put("/v1/agent/maintenance?enable=false")
        expect_text(page, ".tile-unavailable", "None of 1")
        here.put("/v1/agent/check/pass/service:db-a")
        expect_text(page, ".tile-degraded", "None of 1")
        here.register("db", ID="db-a", Meta={"shoal-priority": "2"})
        expect_bar(page, 1, "passing critical passing excluded")
        # Priority 1 is the lowest now, so it marks the primary.
        expect_bar(page, 2, "excluded standby maintenance standby excluded passing")

        click(page, ".segment.state-maintenance")
        expect_text(page, ".moment", "got 0 of 2 instances.*disk full.*kernel")
        page.key("ArrowRight")
        expect_text(page, ".moment", "got 1 of 2 instances.*disk full")
        page.key("End")
        expect_text(page, ".moment tbody", "db-b.*yes.*db-a.*priority 2.*standby")
        self._check_appearance(page, "states")
        page.key("Escape")
        page.wait("document.querySelector('.moment').hidden", "the moment closes")
        click(page, ".state-plot", drag=100)
        page.wait("/from=\\d+&to=\\d+/.test(location.hash)", "dragging zooms")
        click(page, ".range-custom button")

        here.kill()
        here = self.checks.cluster.start("db-host-1", http_port=self.port, join=there.gossip)
        expect_bar(page, 2, ".* unknown .*passing")
        click(page, ".segment.state-unknown")
        expect_text(page, ".moment", "what callers got is unknown")
        self._finish(page, here, there, allowed=AGENT_GONE)

    def database_is_red_only_without_a_writer(self) -> None:
        """A healthy pair, a conflict, a failed host, and a host that leaves with the last instance."""
        here = self._start("watcher")
        first, second = (self.checks.cluster.start(name, join=here.gossip) for name in ["pg-1", "pg-2"])
        for number in range(2):
            self.checks.cluster.start(f"app-{number}", join=here.gossip)
        first.register("pg", SingleWriter=True)
        second.register("pg", SingleWriter=True, Check={"TTL": "3600s", "Status": "critical"})
        page = self._open("#/services/pg")
        expect_text(page, ".about", "healthy.*the writer is pg on pg-1: 1 of 2 returned, 1 not the writer")
        expect_bar(page, 2, "(critical )?expected")
        red = "'#summary .is-critical, .service.is-critical, .badge.is-critical, .fill-critical'"
        assert not page.eval(f"document.querySelector({red}) || document.title.includes('critical')")
        self._check_appearance(page, "writer")

        second.put("/v1/agent/check/pass/service:pg")
        expect_text(page, ".tile-unavailable", r"pg \(in conflict\)")
        self.checks.goto(page, "#/services")
        expect_text(page, ".causes", "in conflict.*pg on pg-1, pg on pg-2; the last writer .* pg on pg-1")
        self._check_appearance(page, "conflict")

        first.kill()
        expect_text(page, ".tile-members", "1 failed: pg-1")
        expect_text(page, ".tile-unavailable", "None of 1")
        for route in ["#/services", "#/services/pg/pg-1/pg", "#/members/pg-1"]:
            self.checks.goto(page, route)
            expect_text(page, "main", "failed")
            assert not page.eval("/not live|not reachable|does not answer/.test(document.body.innerText)"), route

        second.register("batch")
        expect_text(page, ".tile-unavailable", "None of 2")
        second.put("/v1/agent/leave")
        expect_text(page, ".tile-unavailable", r"batch \(vanished\)")
        self.checks.goto(page, "#/services/batch")
        expect_text(page, ".about", "vanished.*pg-2 left the cluster")
        expect_bar(page, 0, "passing critical")
        self._check_appearance(page, "vanished")
        self._finish(page, *self.checks.cluster.agents[-5:])

    def outage_comes_first_on_a_patch_night(self) -> None:
        """A retired service and a drained host must not push the only real outage down."""
        here = self._start("night")
        retired, patched = (self.checks.cluster.start(name, join=here.gossip) for name in ["old-1", "wiki-1"])
        retired.register("archive")
        patched.register("docs")
        page = self._open("#/services")
        expect_text(page, ".tile-unavailable", "None of 2")

        retired.put("/v1/agent/leave")
        patched.put("/v1/agent/maintenance?enable=true&reason=kernel+patch")
        here.register("shop", Check={"TTL": "3600s", "Status": "critical"})

        expect_text(page, ".causes", "shop.*1 critical.*archive.*old-1 left")
        expect_text(page, ".planned", "wiki-1.*kernel patch.*docs.*1 in maintenance")
        self._check_appearance(page, "patch-night")
        self._finish(page, here, retired, patched)

    def events_have_a_search_and_a_range(self) -> None:
        """A search finds an event inside a folded line, and the event leads to its moment."""
        agent = self._start("searched")
        for number in range(8):
            agent.register(f"early-{number}")
        page = self._open("#/events")
        page.wait("document.querySelector('.event')", "events")
        between = int(time.time() * 1000)
        page.key("/")
        page.type("EARLY-6 instance-registered")
        expect_names(page, ".event a", ["early-6"])
        page.key("Escape")
        agent.put("/v1/agent/service/deregister/early-3")
        expect_text(page, ".tile-unavailable", "None of 7")
        self.checks.goto(page, f"#/events?from={between}&to={between + 600_000}")
        expect_names(page, ".event a", ["early-3", "early-3"])
        self._check_appearance(page, "events")
        page.eval("""{
            const until = document.querySelector('[aria-label=Until]');
            until.value = '2020-01-01 00:00';
            until.dispatchEvent(new Event('change'));
        }""")
        expect_text(page, ".range", "Expected a start before the end")
        click(page, ".event a")
        expect_text(page, ".moment", "got 0 of 0 instances")
        self._finish(page, agent)

    def map_of_forty_services_shows_the_impact_of_a_failure(self) -> None:
        """The monitor is folded, and a phone gets a list."""
        agent = self._start("mapped")
        services = sorted({*SHOP, *" ".join(SHOP.values()).split()})
        assert len(services) == 40
        for service in services:
            agent.register(service)
        for service, names in SHOP.items():
            look_up_as(agent, service, names.split())
        look_up_as(agent, "prometheus", services)
        page = self._open("#/callers")
        expect_names(page, ".box.is-passing text", services)
        fits = """[...document.querySelectorAll('.box')].map((e) => e.getBoundingClientRect()).every((box) => {
            const { left, right, top, bottom } = document.querySelector('.viewport').getBoundingClientRect();
            return box.height >= 18 && box.left >= left && box.right <= right && box.top >= top && box.bottom <= bottom;
        })"""
        page.wait(fits, "all boxes are visible and readable")
        agent.put("/v1/agent/check/fail/service:ledger")
        agent.put("/v1/agent/check/warn/service:search-index")
        expect_names(page, ".box.is-critical text", ["ledger"])
        self._check_appearance(page, "map")

        click(page, ".box.is-critical", drag=-400)
        assert page.eval(f"!{fits} && location.hash === '#/callers'"), "dragging pans, and selects nothing"
        click(page, ".fit")
        assert page.eval(fits)
        click(page, ".viewport [aria-label='Zoom in']")
        assert not page.eval(fits)
        click(page, ".fit")
        click(page, ".box.is-critical")
        dependents = ["payments", "orders", "checkout", "back-office", "storefront", "mobile-api"]
        expect_names(page, ".box.is-dependent text", dependents)
        self._check_appearance(page, "impact")
        click(page, "#dependency-broad")
        expect_names(page, ".box.is-dependent text", [*dependents, "prometheus"])
        page.size(375, 740, phone=True)
        page.wait("!document.querySelector('.dependency-map').checkVisibility()", "no map on a phone")
        expect_text(page, ".impact", r"Dependents \(7\).*payments.*storefront\s+indirect")
        self._finish(page, agent)

    def starting_agent_gives_no_all_clear(self) -> None:
        """Its own instances pass, but it has not reached its cluster."""
        seed = self.checks.cluster.start("seed")
        with seed.paused():
            agent = self._start("starting", join=seed.gossip)
            agent.register("web")
            page = self._open("")
            expect_text(page, "#banner", "has just started|has not reached")
            page.wait(withholds_all_clear("Unknown"), "no all-clear")
            self._finish(page, agent)
        seed.kill()

    def live_feed_replaces_a_history_that_is_off(self) -> None:
        """The page says why it has no timeline."""
        agent = self._start("forgetful", config=self.checks.cluster.file("forgetful.toml", "history_max_mb = 0\n"))
        agent.register("web")
        page = self._open("#/events")
        expect_text(page, ".events-view", "live feed.*web on forgetful")
        self.checks.goto(page, "#/services/web")
        expect_text(page, ".timeline", "No history")
        self._finish(page, agent, allowed=("409",))

    def inherited_keys_are_ordinary_names(self) -> None:
        """As names of nodes, services, instances, checks, tags and metadata, in every view."""
        tags = self.checks.cluster.file("keys.toml", "[tag]\n" + "".join(f"{key} = 'x'\n" for key in INHERITED_KEYS))
        here = self._start("valueOf")
        there = self.checks.cluster.start("constructor", config=tags, join=here.gossip)
        for key in INHERITED_KEYS:
            check = {"CheckID": key, "Name": key, "TTL": "3600s", "Status": "passing"}
            there.register(key, Tags=INHERITED_KEYS, Meta={name: name for name in INHERITED_KEYS}, Check=check)
        # Otherwise the caller would look up every service, and be folded as a monitor.
        for number in range(4):
            here.register(f"other-{number}")
        look_up_as(here, "__proto__", INHERITED_KEYS)
        page = self._open("#/members/constructor")
        expect_names(page, ".detail tbody th", INHERITED_KEYS)
        expect_text(page, ".detail .facts", "__proto__=x")
        for key in INHERITED_KEYS:
            self.checks.goto(page, f"#/services/{key}/constructor/{key}")
            expect_text(page, ".card", f"^{key}.*__proto__=__proto__.*constructor=constructor")
            expect_text(page, ".state-names", key)
        self.checks.goto(page, "#/callers/service/constructor")
        expect_names(page, ".box text", [key.lower() for key in INHERITED_KEYS])
        expect_names(page, ".box.is-dependent text", ["__proto__"])
        for route, text in [
            ("#/events", "__proto__"),
            ("#/map/constructor", "Latency"),
            ("#/figures", "Metrics"),
            ("#/__proto__", "hasOwnProperty"),
        ]:
            self.checks.goto(page, route)
            expect_text(page, "main", text)
        there.put("/v1/agent/check/fail/constructor")
        expect_text(page, ".tile-unavailable", "constructor")
        self._finish(page, here, there)
