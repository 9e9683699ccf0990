"""The dashboard shows the requests that an agent has refused, and adds none of its own."""

from __future__ import annotations

import http.client
import json
import os
from collections.abc import Callable
from typing import Any

from incidents import expect_text
from page_checks import CONTRAST, NAMELESS, SHAPE

MARKUP = "<img src=x onerror=window.pwned=1>"
TAB = "document.querySelector('#tab-refusals')"
TOKEN = "correct-horse-battery"
PATIENCE_S = 60
# The page polls 50 times as often, and `window.elapsed` counts the seconds that it believes have passed. Longer timers
# keep their pace, because they wait for the agent.
FAST_TIMERS = """
for (const name of ["setTimeout", "setInterval"]) {
    const original = window[name];
    window[name] = (callback, ms) => original(callback, ms <= 10000 ? ms / 50 : ms);
}
window.elapsed = 0;
setInterval(() => { window.elapsed += 1; }, 1000);
"""


def send(port: int, request: str, program: str, body: object = None) -> int:
    """Sends `METHOD PATH` as this program, and returns the status."""
    method, path = request.split()
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=PATIENCE_S)
    try:
        connection.request(method, path, json.dumps(body), {"User-Agent": program})
        return connection.getresponse().status
    finally:
        connection.close()


def let_a_minute_pass(page: Any) -> None:
    """Every timer of a page with `FAST_TIMERS` fires several times."""
    until = page.eval("window.elapsed") + 60
    page.wait(f"window.elapsed >= {until}", "a minute on the page's clock", patience=PATIENCE_S)


def refusal_count(agent: Any) -> int:
    """How many requests the agent has refused."""
    return sum(refusal["count"] for refusal in agent.get("/v1/shoal/refusals"))


class Refusals:
    """Stories that use the browser and the helpers of `Checks`, each with an agent of its own."""

    def __init__(self, checks: Any, free_port: Callable[[], int]) -> None:
        self.checks = checks
        self.free_port = free_port

    def stories(self) -> list[Callable[[], None]]:
        """All stories."""
        return [
            self.refusals_get_a_tab_and_stay_text,
            self.refusals_are_not_polled_without_the_right,
            self.refusals_stop_while_the_page_is_locked_out,
        ]

    def _start(self, name: str, settings: str = "") -> Any:
        config = self.checks.cluster.file(f"{name}.toml", settings)
        return self.checks.cluster.start(name, http_port=self.free_port(), config=config)

    def _open(self, agent: Any, route: str = "") -> Any:
        page = self.checks.browser.page("about:blank")
        page.call("Page.addScriptToEvaluateOnNewDocument", source=FAST_TIMERS)
        page.go(f"http://127.0.0.1:{agent.port}/ui/{route}")
        page.wait("window.elapsed > 0", "the page runs", patience=PATIENCE_S)
        return page

    def _finish(self, page: Any, agent: Any, allowed: tuple[str, ...] = ()) -> None:
        self.checks.settle(page, f"http://127.0.0.1:{agent.port}", allowed)
        agent.kill()

    def refusals_get_a_tab_and_stay_text(self) -> None:
        """The tab appears on the overview with the first refusal."""
        agent = self._start("refusing")
        agent.register("web")
        page = self._open(agent)
        page.wait("document.querySelector('.service')", "the overview", patience=PATIENCE_S)
        let_a_minute_pass(page)
        assert page.eval(f"{TAB}.hidden") and refusal_count(agent) == 0

        for _ in range(12):
            assert send(agent.port, "PUT /v1/session/create", "rabbitmq") == 501
        assert send(agent.port, "PUT /v1/agent/service/register", MARKUP, {"Name": MARKUP, "Port": MARKUP}) == 400
        page.wait(f"!{TAB}.hidden && {TAB}.querySelector('.trouble').innerText === '2'", "the tab", patience=PATIENCE_S)
        self.checks.picture(page, "refusals-overview")

        page.eval(f"{TAB}.click()")
        expect_text(page, "main", r"rabbitmq.*PUT /v1/session/.*501 unsupported.*not supported.*\b12\b")
        expect_text(page, "main", r"<img src=x.*PUT /v1/agent/service/register.*400 invalid")
        assert page.eval("window.pwned === undefined && !document.querySelector('main img')")
        assert not page.eval(NAMELESS) and not page.eval(SHAPE) and not page.eval(CONTRAST)[0]
        self.checks.picture(page, "refusals")
        page.size(360, 740, phone=True)
        page.wait("innerWidth === 360 && document.scrollingElement.scrollWidth <= 360", "it fits a phone")
        assert page.eval(f"{TAB}.getBoundingClientRect().right <= 360"), "the tab is visible without scrolling"
        self.checks.picture(page, "refusals-phone")
        self._finish(page, agent)

    def refusals_are_not_polled_without_the_right(self) -> None:
        """One denial also tells the page that it may not list the callers of a service."""
        agent = self._start("discreet", f"[access]\nadminister = [{os.getuid()}]\n")
        agent.register("web")
        page = self._open(agent, "#/refusals")
        expect_text(page, "main", "access.administer")
        self.checks.goto(page, "#/services/web")
        expect_text(page, ".callers", "access.administer")
        let_a_minute_pass(page)
        assert page.eval(f"{TAB}.hidden") and page.statuses[403] == 1, page.statuses
        assert refusal_count(agent) == 0
        self._finish(page, agent, allowed=("403",))

    def refusals_stop_while_the_page_is_locked_out(self) -> None:
        """Neither the form for the token nor the banner about a rule has polling behind it."""
        file = self.checks.cluster.file("locked.token", TOKEN)
        for name, settings, selector, text in [
            ("locked", f'http_token_file = "{file}"\n', "#token-form:not([hidden])", "requires a token"),
            ("unreadable", f"[access]\nread = [{os.getuid()}]\n", "#banner", "access.read.*Reload"),
        ]:
            agent = self._start(name, settings)
            page = self._open(agent, "#/links")
            expect_text(page, selector, text)
            let_a_minute_pass(page)
            before = page.statuses[403]
            let_a_minute_pass(page)
            assert page.statuses[403] == before, f"{name}: {page.requests[-10:]}"
            if name == "locked":
                page.type(TOKEN)
                page.key("Enter")
                page.wait("document.querySelector('#link.is-live')", "the page is live", patience=PATIENCE_S)
            assert refusal_count(agent) == 0
            self._finish(page, agent, allowed=("403",))
