"""What somebody on call relies on: true events, links that show the same, recovery from errors, and readable tables.

The stories drive the page through JavaScript alone, so that they run in both Chromium and Firefox.
"""

from __future__ import annotations

import contextlib
import json
import os
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from agents import free_port, poll
from incidents import expect_names, expect_text
from page_checks import AGENT_GONE

LONG_NAME = "order_confirmation_email_sender"
CONTAINER_ID = "3f4e8a1c" * 8
TRAEFIK_TAGS = [
    f"traefik.http.routers.{LONG_NAME}.rule=Host(`mail.shop.example.com`) && PathPrefix(`/confirmations`)",
    f"traefik.http.services.{LONG_NAME}.loadbalancer.server.port=8080",
]
ROW_HEIGHT_MAX = 220
# Whatever makes a table hard to read.
MISFITS = f"""(() => {{
    const visible = (selector) => [...document.querySelectorAll(selector)].filter((e) => e.checkVisibility());
    const box = (e) => e.getBoundingClientRect();
    const lines = (e) => {{
        const range = document.createRange();
        range.selectNodeContents(e);
        return new Set([...range.getClientRects()].map(({{ top }}) => top)).size;
    }};
    const overflows = (e) => e.scrollWidth > e.clientWidth + 1 || box(e).right > box(e.closest('section')).right + 1;
    return [
        ...visible('html').filter((e) => e.scrollWidth > innerWidth).map(() => 'the page is too wide'),
        ...visible('tbody tr').filter((e) => box(e).height > {ROW_HEIGHT_MAX}).map((e) => `too tall: ${{e.innerText}}`),
        ...visible('tbody tr > *').filter(overflows).map((e) => `too wide: ${{e.innerText}}`),
        ...visible('.tag').filter((e) => lines(e) > 3).map((e) => `squeezed: ${{e.innerText}}`),
        ...visible('.port').filter((e) => lines(e) > 1).map((e) => `wrapped: ${{e.innerText}}`),
    ];
}})()"""
SERVER = "import os, signal; print(os.getpid(), flush=True); signal.pause()"


def element(selector: str) -> str:
    """The JavaScript expression for an element."""
    return f"document.querySelector({json.dumps(selector)})"


def press(page: Any, selector: str) -> None:
    """Clicks an element as soon as it exists."""
    page.wait(element(selector), selector)
    page.eval(f"{element(selector)}.click()")


def enter(page: Any, selector: str, value: str) -> None:
    """Sets the value of a field as a user would."""
    page.eval(f"{element(selector)}.value = {json.dumps(value)}")
    for name in ["input", "change"]:
        page.eval(f"{element(selector)}.dispatchEvent(new Event('{name}', {{ bubbles: true }}))")


def reload(page: Any) -> None:
    """Opens the page's URL afresh, as the recipient of a link would."""
    url = page.eval("location.href")
    page.eval("sessionStorage.clear()")
    page.go("about:blank")
    page.wait("location.href === 'about:blank'", "an empty page")
    page.go(url)
    page.wait(element("#link.is-live"), "the page is live")


def expect_recovery(page: Any, selector: str, pattern: str) -> None:
    """Waits for a text, and until the panel shows no error next to it."""
    expect_text(page, selector, pattern)
    page.wait(f"!/did not answer|denied|could not be loaded/i.test({element(selector)}.innerText)", "no error")


class OnCall:
    """Stories that each have agents of their own."""

    def __init__(self, cluster: Any, browser: Any, pictures: str | None) -> None:
        self.cluster = cluster
        self.browser = browser
        self.pictures = pictures

    def stories(self) -> list[Callable[[], None]]:
        """All stories."""
        return [
            self.restart_invents_no_events,
            self.linked_cluster_is_in_the_url_and_invents_no_events,
            self.url_holds_searches_filters_and_ranges,
            self.panels_recover_after_a_token_and_an_outage,
            self.passing_output_updates_in_place,
            self.large_outage_lists_hosts_first_and_all_services,
            self.long_names_and_tags_fit,
            self.shares_follow_the_weights_of_returned_instances,
            self.crash_stays_visible_until_it_is_dismissed,
        ]

    def _start(self, name: str, settings: str = "", **options: Any) -> Any:
        options.setdefault("http_port", free_port())
        return self.cluster.start(name, config=self.cluster.file(f"{name}.toml", settings), **options)

    @contextlib.contextmanager
    def _open(self, agent: Any, route: str) -> Iterator[Any]:
        """Afterwards, checks the page for errors, and kills its agent and all that were started later."""
        page = self.browser.page(f"http://127.0.0.1:{agent.port}/ui/{route}")
        page.wait(element("main > *"), "the page")
        yield page
        errors = [error for error in page.errors if not any(word in error for word in (*AGENT_GONE, "403"))]
        assert not errors, errors
        page.close()
        for started in self.cluster.agents[self.cluster.agents.index(agent) :]:
            started.kill()

    def _picture(self, page: Any, name: str) -> None:
        if self.pictures:
            page.screenshot(str(Path(self.pictures, f"{name}.png")))

    def restart_invents_no_events(self) -> None:
        """Neither a page that stayed open nor a new one reports the reloaded catalog."""
        here = self._start("restarted")
        there = self._start("bystander", join=here.gossip)
        here.register("old-here")
        there.register("old-there")
        lines = "[...document.querySelectorAll('.event')].map((e) => e.innerText)"
        arrivals = f"{lines}.filter((line) => /joined|registered/.test(line) && !line.includes('fresh'))"
        with self._open(here, "#/events?range=live") as page:
            expect_text(page, ".events", "old-there")
            before = page.eval(arrivals)
            here.kill()
            here = self._start("restarted", http_port=here.port, join=there.gossip)
            poll("the catalog", lambda: here.get("/v1/catalog/service/old-there"))
            here.register("fresh")
            expect_text(page, ".events", "fresh")
            assert page.eval(arrivals) == before, page.eval(lines)
            reload(page)
            expect_text(page, ".events", "fresh")
            assert not page.eval(arrivals), page.eval(lines)

    def linked_cluster_is_in_the_url_and_invents_no_events(self) -> None:
        """Its feed has what happened since the agent loaded it, at the right time."""
        link = "allow_plaintext = true\n[[link]]\ncluster = '{}'\njoin = {}\nexport = ['*']\n"
        far = self._start("paris", link.format("us", []), of="eu")
        far.register("old-cart")
        own = self._start("ohio", link.format("eu", [far.gossip]), of="us")
        poll("the link", lambda: own.get("/v1/catalog/datacenters") == ["us", "eu"])
        with self._open(own, "#/services/old-cart") as page:
            page.wait(element("#cluster-choice [value=eu]"), "the choice of clusters")
            page.eval(f"{element('#cluster-choice')}.value = 'eu'")
            page.eval(f"{element('#cluster-choice')}.dispatchEvent(new Event('change'))")
            expect_text(page, ".about", "healthy.*1 of 1 returned")
            reload(page)
            expect_text(page, ".about", "healthy.*1 of 1 returned")
            press(page, "#tab-events")
            expect_text(page, ".events-view", "0 events in the live feed")

            # Changes right after loading count as initial contents, so keep changing until one is listed.
            def is_listed() -> Any:
                far.register("probe", Tags=[os.urandom(4).hex()])
                return page.eval(f"{element('.event')} !== null")

            poll("an event", is_listed)
            assert page.eval(f"Math.abs(Date.parse({element('.event time')}.dateTime) - Date.now()) < 60000")
            assert not page.eval(f"/joined|old-cart on paris registered/.test({element('.events')}.innerText)")
        far.kill()

    def url_holds_searches_filters_and_ranges(self) -> None:
        """Links within a view keep them, and the summary's links drop them."""
        agent = self._start("n9")
        agent.register("cart", Tags=["Zürich"])
        agent.register("mail", Check={"TTL": "3600s", "Status": "critical"})
        with self._open(agent, "") as page:
            enter(page, "#service-search", "zurich n9")
            enter(page, "#service-filter", "passing")
            press(page, "a.service")
            expect_text(page, ".detail h2", "cart")
            enter(page, ".timeline select", "custom")
            enter(page, ".callers select", "7d")
            press(page, ".detail .instance-rows:not([hidden]) [data-column=node] button")
            query = page.eval("location.hash.split('?')[1]")
            press(page, ".detail tbody th a")
            page.wait(f"location.hash === '#/services/cart/n9/cart?{query}'", "the instance keeps the range")
            reload(page)
            expect_names(page, ".service-name", ["cart"])
            fields = ["#service-search", "#service-filter", ".timeline select", ".callers select"]
            values = [page.eval(f"{element(field)}.value") for field in fields]
            assert values == ["zurich n9", "passing", "custom", "7d"], values
            page.wait(element(".detail [data-column=node][aria-sort]"), "the sort order")
            press(page, ".tile-unavailable a")
            expect_names(page, ".detail .instance-rows tbody th a", ["mail"])

            press(page, "#tab-members")
            page.wait(element("#member-search"), "the members")
            enter(page, "#member-state", "failed")
            reload(page)
            expect_text(page, ".found", "0 of 1 member")

            press(page, "#tab-events")
            expect_text(page, ".events", "mail")
            press(page, ".pause")
            agent.register("mail-late", Check={"TTL": "3600s", "Status": "critical"})
            expect_text(page, ".pause", "new")
            enter(page, "#event-search", "mail")
            press(page, "#event-trouble")
            press(page, "#event-member")
            expect_text(page, ".events", "mail")
            expect_text(page, ".pause", "Continue")
            assert "mail-late" not in page.eval(f"{element('.events')}.innerText")
            reload(page)
            expect_text(page, ".events", "mail-late")
            assert page.eval(f"{element('#event-search')}.value") == "mail"
            assert page.eval(f"{element('#event-trouble')}.checked && !{element('#event-member')}.checked")

    def panels_recover_after_a_token_and_an_outage(self) -> None:
        """A token that may not read is reported at once."""
        tokens = {name: self.cluster.file(f"{name}.token", f"{name}-horse-battery") for name in ["weak", "good"]}
        settings = "[tokens]\n" + "".join(f"{name} = '{path}'\n" for name, path in tokens.items())
        settings += f"[access]\nread = [{os.getuid()}, 'token:good']\ncallers = ['token:good']\n"
        agent = self._start("guard", settings)
        agent.register("web")
        with self._open(agent, "#/services/web") as page:

            def sign_in(name: str) -> None:
                page.wait(element("#token-form:not([hidden])"), "the form")
                expect_text(page, ".callers", "denied")
                enter(page, "#token", f"{name}-horse-battery")
                press(page, "#token-form button")

            sign_in("weak")
            page.wait(f"{element('#banner')}.checkVisibility()", "the banner")
            expect_text(page, "#banner", "access.read")
            press(page, "#forget")
            sign_in("good")
            expect_recovery(page, ".callers", "1 of 1 live member answered")
            expect_recovery(page, ".timeline", "registered")

            agent.kill()
            enter(page, ".callers select", "1h")
            enter(page, ".timeline select", "6h")
            expect_text(page, ".callers", "did not answer")
            expect_text(page, ".timeline", "could not be loaded")
            self._start("guard", settings, http_port=agent.port)
            expect_recovery(page, ".callers", "1 of 1 live member answered")
            expect_recovery(page, ".timeline", "registered")

    def passing_output_updates_in_place(self) -> None:
        """The reader keeps the focus and the scroll position."""
        agent = self._start("chatty")
        agent.register("web")
        output = element(".card .output")

        def report(word: str) -> None:
            agent.put("/v1/agent/check/update/service:web", {"Status": "passing", "Output": f"{word}\n" * 60})

        report("first")
        with self._open(agent, "#/services/web/chatty/web") as page:
            expect_text(page, ".card .output", "first")
            page.eval(f"{output}.focus(), {output}.scrollTop = 100")
            report("second")
            expect_text(page, ".card .output", "second")
            assert page.eval(f"document.activeElement === {output} && Math.round({output}.scrollTop) === 100")

    def large_outage_lists_hosts_first_and_all_services(self) -> None:
        """A drained host that is switched off is no part of the outage."""
        here = self._start("lookout")
        broken, drained, *_ = (self._start(name, join=here.gossip) for name in ["broken", "drained", "up-1", "up-2"])
        for number in range(25):
            broken.register(f"lost-{number}", OnAgentFailure="critical")
        for agent in (here, broken):
            agent.register("halved", OnAgentFailure="critical")
        with self._open(here, "#/services") as page:
            expect_text(page, ".tile-instances", "27 of 27 returned")
            drained.put("/v1/agent/maintenance?enable=true&reason=new+disks")
            expect_text(page, ".tile-members", "1 in maintenance")
            broken.kill()
            drained.kill()
            expect_text(page, ".tile-members", r"1 failed: broken.*1 down in maintenance: drained \(new disks\)")
            expect_text(page, ".planned", "down in maintenance.*drained.*new disks")
            expect_text(page, ".causes", "^failed.*broken.*lost-0.*Show 6 more services")
            self._picture(page, "outage")
            press(page, ".tile-unavailable a:last-of-type")
            expect_text(page, ".causes", "lost-24.*degraded.*halved")

    def long_names_and_tags_fit(self) -> None:
        """In every table of instances, on small laptops."""
        host = "ip-10-120-233-147.eu-central-1.compute.internal"
        agent = self._start(host)
        for name, status in [(LONG_NAME, "passing"), (CONTAINER_ID, "critical")]:
            check = {"TTL": "3600s", "Status": status}
            agent.register(LONG_NAME, ID=name, Tags=TRAEFIK_TAGS, Address="10.120.233.147", Port=31844, Check=check)
        service = f"#/services/{LONG_NAME}"
        with self._open(agent, "") as page:
            for number, route in enumerate(
                ["#/services", service, f"{service}/{host}/{CONTAINER_ID}", f"#/members/{host}"]
            ):
                page.eval(f"location.hash = '{route}'")
                page.wait(
                    f"location.hash === '{route}' && {element('main')}.innerText.includes('{CONTAINER_ID}')", route
                )
                for width in (1024, 1280):
                    page.size(width, 800)
                    page.wait(f"innerWidth === {width}", "the width")
                    self._picture(page, f"long-{number}-{width}")
                    assert not page.eval(MISFITS), f"{route} at {width} px: {page.eval(MISFITS)}"

    def shares_follow_the_weights_of_returned_instances(self) -> None:
        """A standby has no share, and takes none from the others."""
        agent = self._start("weighed")
        agent.register("web", ID="a-stable", Weights={"Passing": 19, "Warning": 1})
        agent.register("web", ID="b-canary")
        agent.register("web", ID="c-spare", Meta={"shoal-priority": "1"})
        shares = "[...document.querySelectorAll('td[data-column=share]')].map((e) => e.textContent).join()"
        with self._open(agent, "#/services/web/weighed/b-canary") as page:
            page.wait(f"{shares} === '95 %,5 %,'", "the shares")
            expect_text(page, ".card", r"Share by weight\s+5 %\s+DNS address records ignore weights")
            expect_text(page, ".detail", "only for callers that honour weights")
            self._picture(page, "shares")
            agent.register("web", ID="a-stable", Weights={"Passing": 5000, "Warning": 1})
            page.wait(f"{shares} === '>99.9 %,<0.1 %,'", "a tiny share")
            agent.put("/v1/agent/check/fail/service:a-stable")
            page.wait(f"{shares} === ',100 %,'", "the only returned instance")

    def crash_stays_visible_until_it_is_dismissed(self) -> None:
        """The server of a `shoal run` is killed alongside a healthy instance."""
        agent = self._start("crashing")
        agent.register("web", ID="web-1")
        environment = {name: value for name, value in os.environ.items() if not name.startswith("SHOAL_")}
        environment["SHOAL_SOCKET"] = agent.socket
        command = [self.cluster.binary, "run", "web", "--id", "web-2", "--", sys.executable, "-c", SERVER]
        with contextlib.ExitStack() as stack:
            holder = stack.enter_context(subprocess.Popen(command, env=environment, stdout=subprocess.PIPE))
            stack.callback(holder.terminate)
            assert holder.stdout is not None
            server = int(holder.stdout.readline())
            page = stack.enter_context(self._open(agent, "#/services"))
            expect_text(page, "a.service.is-passing", "2 of 2 returned")

            os.kill(server, signal.SIGKILL)

            crash = r"web-2 on crashing was killed by signal 9, noticed at .*\d\d:\d\d:\d\d.*shoal dismiss web"
            expect_text(page, "a.service.is-warning", "1 of 1 returned.*1 crashed")
            expect_text(page, ".tile-degraded", r"web \(1 crashed\)")
            expect_text(page, ".tile-change", "web-2 crashed")
            expect_text(page, ".causes .crashes", crash)
            page.wait("document.title.includes('1 crashed')", "the title")
            for choice in ["attention", "critical", ""]:
                enter(page, "#service-filter", choice)
                expect_text(page, ".causes .crashes", crash)
            self._picture(page, "crash-overview")
            press(page, "a.service")
            expect_text(page, ".about .crashes", crash)
            self._picture(page, "crash")
            expect_text(page, ".timeline", "web-2 on crashing crashed")
            assert "deregistered" not in page.eval("document.body.innerText")

            subprocess.run([self.cluster.binary, "dismiss", "web"], env=environment, check=True, capture_output=True)
            expect_text(page, "a.service.is-passing", "1 of 1 returned$")
            assert page.eval(f"{element('.crashes')} === null")
