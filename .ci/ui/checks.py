"""What somebody sees who opens the dashboard: each check is a story of its own, told by its name."""

import os
import re
import sys
import time
from urllib.parse import urlencode

from agents import Cluster, free_port, poll
from browser import Browser
from honesty import Honesty
from incidents import Incidents
from on_call import OnCall
from page_checks import AGENT_GONE, CONTRAST, FOCUSED, NAMELESS, SHAPE, withholds_all_clear
from planned_work import PlannedWork
from refusals import Refusals

ROUTES = ["#/services", "#/members", "#/callers", "#/latency", "#/events", "#/metrics"]
HOSTILE = "<img src=x onerror=\"window.pwned=1;alert(1)\">'\"><script>window.pwned=2</script>"
VISIBLE_WITHIN_S = 1.0


def now_ms():
    return time.time() * 1000


class Checks:
    def __init__(self, binary, pictures):
        self.cluster = Cluster(binary)
        self.browser = Browser()
        self.pictures = pictures
        self.port = free_port()
        self.base = f"http://127.0.0.1:{self.port}"
        self.n1 = self.cluster.start("n1", http_port=self.port)
        self.n2 = self.cluster.start("n2", join=self.n1.gossip)
        self.n3 = self.cluster.start("n3", join=self.n1.gossip)
        poll("three members", lambda: len(self.n1.get("/v1/shoal/members")) == 3)
        self.n1.register("cart-0", Tags=["http"], Meta={"version": "2.9.0"})
        self.n2.register("cart-1")
        self.n2.put("/v1/agent/check/update/service:cart-1", {"Status": "critical", "Output": "connection refused"})
        poll("two instances", lambda: self.n1.get("/v1/shoal/status")["catalog"]["instances"] == 2)

    def open(self, route="", **options):
        page = self.browser.page(f"{self.base}/ui/{route}", **options)
        page.wait("document.querySelector('#link.is-live')", "the page is live")
        return page

    def goto(self, page, route):
        page.eval(f"location.hash = {route!r}")
        page.wait(f"document.querySelector('main').firstElementChild && location.hash === {route!r}", route)

    def picture(self, page, name):
        if self.pictures:
            page.screenshot(os.path.join(self.pictures, f"{name}.png"))

    def settle(self, page, origin=None, allowed=()):
        """At the end of every story: nothing was logged as an error, and nobody else was asked."""
        errors = [e for e in page.errors if not any(word in e for word in allowed)]
        assert not errors, errors
        others = [r for r in page.requests if not r.startswith((origin or self.base) + "/") and r != "about:blank"]
        assert not others, others
        assert page.requests, "the page asked for nothing"
        page.close()

    # ---- what changes is there at once

    def a_service_that_registers_is_on_the_page_within_a_second(self):
        page = self.open()
        slowest = 0.0
        for n, agent in enumerate([self.n1, self.n2, self.n3]):
            began = time.monotonic()
            agent.register(f"new-{n}")
            page.wait(f"[...document.querySelectorAll('.service-name')].some((e) => e.textContent === 'new-{n}')", "the service")
            slowest = max(slowest, time.monotonic() - began)
        assert slowest <= VISIBLE_WITHIN_S, f"{slowest:.3f} s"
        began = time.monotonic()
        self.n2.put("/v1/agent/check/update/service:new-1", {"Status": "critical", "Output": "no route to host"})
        page.wait("document.querySelector('.detail').innerText.includes('no route to host')", "why it is critical")
        took = time.monotonic() - began
        assert took <= VISIBLE_WITHIN_S, f"{took:.3f} s"
        page.wait("document.querySelector('.detail').innerText.includes(\"Service 'new-1' check, since \")", "since when")
        page.wait("document.title.includes('2 critical')", "the title tells")
        self.n3.put("/v1/agent/service/deregister/new-2")
        page.wait("![...document.querySelectorAll('.service-name')].some((e) => e.textContent === 'new-2')", "it is gone")
        self.picture(page, "services")
        self.settle(page)
        return f"registered: {slowest * 1000:.0f} ms; critical: {took * 1000:.0f} ms"

    def an_agent_that_dies_is_on_the_page_within_a_second_of_the_agent_knowing(self):
        victim = self.cluster.start("n4", join=self.n1.gossip)
        page = self.open("#/members")
        page.wait("document.querySelector('main').innerText.includes('n4')", "the member")
        page.eval("""
            window.seen = null;
            new MutationObserver(() => {
                const row = [...document.querySelectorAll('tbody tr')].find((r) => r.querySelector('th').innerText.trim() === 'n4');
                if (row && row.innerText.includes('failed') && window.seen === null) window.seen = Date.now();
            }).observe(document.querySelector('main'), { subtree: true, childList: true, characterData: true, attributes: true });
        """)
        victim.kill()
        poll("the agent knows", lambda: any(m["name"] == "n4" and m["status"] == "failed" for m in self.n1.get("/v1/shoal/members")))
        known = now_ms()
        seen, _ = page.wait("window.seen", "the page shows it", patience=3)
        took = max(0.0, seen - known)
        assert took <= VISIBLE_WITHIN_S * 1000, f"{took:.0f} ms"
        page.wait("document.querySelector('#announcer').textContent.includes('n4')", "it is announced")
        self.goto(page, "#/events")
        page.wait("document.querySelector('.events').innerText.includes('n4 was marked failed')", "the list of events tells")
        self.settle(page)
        return f"{took:.0f} ms after the agent's API said so"

    def an_agent_that_cannot_be_reached_is_said_and_found_again(self):
        port = free_port()
        lone = self.cluster.start("lone", http_port=port)
        page = self.browser.page(f"http://127.0.0.1:{port}/ui/")
        page.wait("document.querySelector('#link.is-live')", "the page is live")
        lone.kill()
        page.wait("document.querySelector('#banner').innerText.includes('cannot be reached')", "the banner", patience=5)
        page.wait(withholds_all_clear("not connected"), "no all-clear")
        self.picture(page, "unreachable")
        lone = self.cluster.start("lone", http_port=port)
        lone.register("back")
        page.wait("document.querySelector('#banner').hidden && document.querySelector('#link.is-live')", "it is found again", patience=15)
        page.wait("document.querySelector('.service-list').innerText.includes('back')", "and what it knows now")
        self.settle(page, f"http://127.0.0.1:{port}", allowed=AGENT_GONE)

    def an_agent_that_stands_still_or_hears_nobody_is_said(self):
        port = free_port()
        base = f"http://127.0.0.1:{port}"
        here = self.cluster.start("here", http_port=port)
        there = self.cluster.start("there", join=here.gossip)
        poll("two members", lambda: len(here.get("/v1/shoal/members")) == 2)
        page = self.browser.page(f"{base}/ui/")
        page.wait("document.querySelector('#link.is-live')", "the page is live")
        with here.paused():
            page.wait("document.querySelector('#banner').innerText.includes('here has not answered for')", "it stands still")
            page.wait(withholds_all_clear("does not respond"), "no all-clear")
        page.wait("document.querySelector('#banner').hidden && document.querySelector('#link.is-live')", "it goes on", patience=15)
        with there.paused():
            page.wait("document.querySelector('#banner').innerText.includes('here has received nothing from other agents')", "it hears nobody", patience=20)
            page.wait(withholds_all_clear("cut off"), "no all-clear")
            self.picture(page, "alone")
        page.wait("document.querySelector('#banner').hidden", "it hears somebody", patience=20)
        self.settle(page, base)

    def callers_are_on_a_service_page_and_on_the_map(self):
        for agent in [self.n1, self.n2]:
            agent.get("/v1/health/service/cart-0")
        page = self.open("#/services/cart-0")
        nodes = "[...document.querySelectorAll('.callers tbody th')].map((e) => e.innerText).sort().join()"
        page.wait(f"{nodes} === 'n1,n2'", "the callers")
        page.wait("document.querySelector('.caller-notes').innerText.includes('began to record')", "what they cannot tell")
        self.picture(page, "callers")
        self.goto(page, "#/callers")
        page.wait("document.querySelectorAll('.dependency-map .box.is-host').length === 2", "the hosts on the map")
        assert page.eval("[...document.querySelectorAll('.box.is-service text')].some((e) => e.textContent === 'cart-0')")
        self.picture(page, "dependencies")
        self.settle(page)

    def events_wait_while_they_are_paused(self):
        page = self.open("#/events")
        page.wait("document.querySelector('.event')", "history is there")
        page.eval("document.querySelector('.pause').click()")
        before = page.eval("document.querySelector('.events').innerText")
        self.n2.register("while-paused")
        page.wait("document.querySelector('.pause').innerText.includes('new')", "it tells that there are new ones")
        assert page.eval("document.querySelector('.events').innerText") == before, "the list stands still"
        page.eval("document.querySelector('.pause').click()")
        page.wait("document.querySelector('.events').innerText.includes('while-paused')", "it goes on")
        at = page.eval("document.querySelector('.event time').dateTime")
        assert at.endswith("Z"), at
        self.settle(page)

    def routing_and_timelines_tell_why_an_instance_is_not_used(self):
        def start(name, zone, **options):
            return self.cluster.start(name, config=self.cluster.file(f"{name}.toml", f"tag = {{ zone = '{zone}' }}\n"), **options)

        def row(name):
            return f"[...document.querySelectorAll('.detail tbody tr')].find((r) => r.innerText.startsWith('{name}'))?.innerText"

        port = free_port()
        base = f"http://127.0.0.1:{port}"
        here = start("home", "a", http_port=port)
        near, far = start("near", "a", join=here.gossip), start("far", "b", join=here.gossip)
        for agent, name in [(here, "pay-here"), (near, "pay-near"), (far, "pay-far")]:
            agent.register("pay", ID=name)
        far.register("pay", ID="pay-spare", Meta={"shoal-priority": "1"})
        page = self.browser.page(f"{base}/ui/#/services/pay", height=900)
        page.wait(f"{row('pay-spare')}.includes('no: on standby') && {row('pay-spare')}.includes('priority 1')", "the standby")
        page.wait(f"{row('pay-far')}.includes('no: in another zone') && {row('pay-far')}.includes('zone b')", "the other zone")
        page.wait(f"{row('pay-near')}.includes('yes')", "the near one")
        here.put("/v1/agent/service/maintenance/pay-here?enable=true&reason=new%20disks")
        timeline = "document.querySelector('.timeline').innerText"
        page.wait(f"/entered maintenance, by .*: new disks/.test({timeline})", "who did it, and why")
        here.put("/v1/agent/service/maintenance/pay-here?enable=false")
        near.put("/v1/agent/service/register", {"Name": "batch"})
        poll("batch", lambda: here.get("/v1/catalog/service/batch"))
        with near.paused():
            page.wait(f"{row('pay-near')}.includes('no: on a silent host')", "the silent host")
            page.wait(f"{timeline}.includes('near was reported silent') && {timeline}.includes('near was marked failed')", "its failure")
            self.picture(page, "timeline")
            self.goto(page, "#/services/batch")
            page.wait(f"/warning[^]*yes, as a last resort/.test({row('batch')})", "a last resort has a warning")
            self.goto(page, "#/members/near")
            page.wait(f"{timeline}.includes('near was marked failed') && !{timeline}.includes('new disks')", "the node's timeline")
            self.picture(page, "timeline-node")
            self.goto(page, "#/events")
            page.wait("document.querySelector('.events').innerText.includes('near was reported silent')", "the event")
            assert "tags" not in page.eval("document.querySelector('.events').innerText")
        self.settle(page, base)
        for agent in (here, near, far):
            agent.kill()

    def nothing_is_claimed_while_it_loads(self):
        page = self.browser.page("about:blank")
        page.call("Fetch.enable", patterns=[{"urlPattern": "*/v1/*"}])
        page.go(f"{self.base}/ui/")
        page.wait("document.querySelector('main').innerText.includes('Loading')", "the page")
        for route in [*ROUTES, "#/links", "#/services/cart/n1/cart", "#/members/n2"]:
            self.goto(page, route)
            page.eval("new Promise((done) => requestAnimationFrame(() => requestAnimationFrame(done)))")
            text = page.eval("document.body.innerText")
            assert not re.search(r"\b(0|[Nn]o|[Nn]othing|none|All instances)\b", text), f"{route}: {text}"
        page.close()

    # ---- who may see it

    def a_token_is_asked_for_and_sent_and_nowhere_else(self):
        token = "correct-horse-battery"
        port = free_port()
        file = self.cluster.file("token", token + "\n")
        config = self.cluster.file("guarded.toml", f'http_token_file = "{file}"\n')
        guarded = self.cluster.start("guarded", http_port=port, config=config)
        guarded.register("secret")
        page = self.browser.page(f"http://127.0.0.1:{port}/")
        page.wait("document.querySelector('#token-form:not([hidden])') && document.activeElement.id === 'token'", "the form")
        assert "secret" not in page.eval("document.body.innerText")
        page.type("wrong-horse-battery")
        page.key("Enter")
        page.wait("document.querySelector('#token-error').textContent.includes('does not accept')", "it was wrong")
        self.picture(page, "token")
        page.type(token)
        page.key("Enter")
        page.wait("document.querySelector('.service-list')?.innerText.includes('secret')", "the service")
        assert page.eval("sessionStorage.getItem('shoal-token')") == token
        assert page.eval("JSON.stringify(localStorage)") == "{}"
        assert not any(token in url for url in page.requests), "a token stands in no address"
        page.call("Page.reload")
        page.wait("document.querySelector('.service-list')?.innerText.includes('secret')", "it is kept in the tab")
        page.eval("document.querySelector('#forget').click()")
        page.wait("document.querySelector('#token-form:not([hidden])')", "it was forgotten")
        self.settle(page, f"http://127.0.0.1:{port}", allowed=("403",))

    def who_may_not_read_is_told_why(self):
        port = free_port()
        config = self.cluster.file("closed.toml", "[access]\nread = [\"root\"]\n")
        self.cluster.start("closed", http_port=port, config=config)
        page = self.browser.page(f"http://127.0.0.1:{port}/ui/")
        page.wait("document.querySelector('#banner').innerText.includes('access.read allows root')", "the rule is named")
        assert page.eval("document.querySelector('#token-form').hidden"), "a token would not help"
        self.settle(page, f"http://127.0.0.1:{port}", allowed=("403",))

    # ---- names come from outside

    def hostile_names_are_text(self):
        check = {"CheckID": f"c {HOSTILE}"[:120], "Name": HOSTILE, "Notes": HOSTILE, "TTL": "3600s", "Status": "critical"}
        self.n2.register(HOSTILE[:100], ID=f"id {HOSTILE}"[:120], Tags=[HOSTILE, "javascript:alert(1)"], Check=check,
                         Meta={"k": HOSTILE, "script": "<script>alert(4)</script>"})
        self.n2.put("/v1/agent/check/register", {"Name": HOSTILE, "CheckID": "node-check", "Notes": HOSTILE, "TTL": "3600s", "Status": "warning"})
        self.n2.put("/v1/agent/check/update/node-check", {"Status": "critical", "Output": HOSTILE})
        page = self.open()
        page.wait(f"document.querySelector('.service-list').innerText.includes('<img src=x')", "its name is shown as it is")
        for route in [*ROUTES, "#/members/n2", "#/latency/n2", f"#/services/{HOSTILE}", "#/services/%", f"#/members/{HOSTILE}"]:
            page.eval(f"location.hash = {route!r}")
            time.sleep(0.15)
        page.eval("location.hash = '#/services'")
        page.wait("document.querySelector('.service-list a[href*=img]')", "the list")
        page.eval("document.querySelector('.service-list a[href*=img]').click()")
        page.wait("document.querySelector('.detail tbody th a')", "its instance")
        page.eval("document.querySelector('.detail tbody th a').click()")
        page.wait("document.querySelector('.card')?.innerText.includes('<script>window.pwned=2</script>')", "all of it")
        self.picture(page, "hostile")
        assert page.eval("window.pwned === undefined"), "it ran"
        assert page.eval("document.querySelectorAll('main img, main script, main b, body > script').length") == 0
        assert page.eval("[...document.querySelectorAll('a')].every((a) => a.getAttribute('href').startsWith('#'))")
        assert page.eval("document.scrollingElement.scrollWidth <= innerWidth")
        page.size(360, 740, phone=True)
        for route in ["#/services", "#/members/n2", "#/events"]:
            self.goto(page, route)
            assert page.eval("document.scrollingElement.scrollWidth <= innerWidth"), f"{route} is wider than a phone"
        self.settle(page)
        self.n2.put("/v1/agent/check/deregister/node-check")

    # ---- who reads it, and with what

    def the_keyboard_reaches_everything(self):
        page = self.open()
        page.wait("document.querySelector('.service')", "services")
        page.key("Tab")
        assert page.eval("document.activeElement.id") == "skip", page.eval("document.activeElement.outerHTML.slice(0, 200)")
        reached = []
        for _ in range(40):
            found = page.eval(FOCUSED)
            assert found["ring"], f"the focus cannot be seen on {found}"
            reached.append(found["what"])
            page.key("Tab")
        for want in ["skip", "theme", "tab-services", "tab-metrics", "service-search", "service-filter", "a.service"]:
            assert any(want in what for what in reached), f"{want} is not reached: {reached}"
        page.eval("document.querySelector('#tab-members').focus()")
        page.key("Enter")
        page.wait("location.hash === '#/members' && document.querySelector('#tab-members[aria-current=page]')", "the members")
        page.eval("document.querySelector('.master > .table-frame button.sort').focus()")
        page.key("Enter")
        page.wait("document.querySelector('.master > .table-frame th[aria-sort=ascending]')?.innerText.includes('Name')", "it is sorted")
        page.key(" ")
        page.wait("document.querySelector('.master > .table-frame th[aria-sort=descending]')?.innerText.includes('Name')", "the other way round")
        page.eval("document.querySelector('#skip').focus()")
        page.key("Enter")
        assert page.eval("document.activeElement.id") == "main"
        assert page.eval("location.hash") == "#/members?sort=-name", "skipping does not leave the view"
        self.settle(page)

    def a_slash_searches_and_escape_leaves(self):
        page = self.open("#/metrics")
        page.key("/")
        page.wait("document.activeElement.id === 'service-search'", "the search")
        assert page.eval("document.activeElement.value") == "", "the key is no letter of it"
        page.type("cart-0")
        page.wait("document.querySelectorAll('a.service').length === 1", "one is found")
        page.key("Escape")
        page.wait("document.querySelectorAll('a.service').length > 1 && document.activeElement.id !== 'service-search'", "all are back")
        self.goto(page, "#/members/n2")
        page.key("Escape")
        page.wait("location.hash === '#/members'", "the member is closed")
        self.settle(page)

    def a_drained_host_is_marked_and_its_services_are_not_in_trouble(self):
        self.n2.register("twice")
        self.n3.register("twice")
        self.n3.put("/v1/agent/maintenance?enable=true&reason=new%20disks")
        page = self.open("#/members")
        row = "[...document.querySelectorAll('tbody tr')].find((r) => r.querySelector('th').innerText.trim().startsWith('n3'))"
        page.wait(f"{row}?.innerText.includes('maintenance')", "the mark")
        self.picture(page, "drained")
        self.goto(page, "#/services/twice")
        page.wait("document.querySelector('.about-sum .badge.is-passing')", "it serves")
        self.n3.put("/v1/agent/maintenance?enable=false")
        self.goto(page, "#/members")
        page.wait(f"!{row}.innerText.includes('maintenance')", "the mark is gone")
        self.settle(page)

    def remote_drains_show_who_when_and_why_even_for_absent_hosts(self):
        own = self.cluster.start("db-1", http_port=free_port())
        base = f"http://127.0.0.1:{own.port}"
        page = self.browser.page(f"{base}/ui/#/members")
        drains = "document.querySelector('.drains')"
        page.wait(f"document.querySelector('#link.is-live') && {drains}.hidden", "no table without drains")

        own.put("/v1/shoal/drains/db-1?force&user=alice&reason=old+primary")
        texts = {"service": "<img src=s>", "user": "<img src=u>", "reason": HOSTILE + "x" * 150}
        own.put(f"/v1/shoal/drains/db-9?force&{urlencode(texts)}")
        page.wait(f"{drains}.innerText.includes('db-9')", "the drains")
        present, absent = page.eval(f"[...{drains}.querySelectorAll('tbody tr')].map((row) => row.innerText)")
        assert re.fullmatch(r"db-1\s+whole host\s+alice@db-1\s.*\d\d:\d\d:\d\d\s+old primary", present), present
        assert all(text in absent for text in ["not a member", *texts.values()]), absent
        for width in (390, 1280):
            page.size(width, 800)
            assert page.eval(f"document.documentElement.scrollWidth <= {width}"), width
            self.picture(page, f"remote-drains-{width}")
        for check in (NAMELESS, SHAPE, f"({CONTRAST})[0]"):
            assert not page.eval(check), page.eval(check)

        own.ask("DELETE", "/v1/shoal/drains/db-1?user=bob")
        own.ask("DELETE", f"/v1/shoal/drains/db-9?{urlencode(texts)}")
        page.wait(f"{drains}.hidden", "the table is gone")
        self.goto(page, "#/events")
        for tone, text in (("quiet", "got a remote drain, by alice@db-1: old primary"), ("good", "ended, by bob@db-1")):
            page.wait(f"[...document.querySelectorAll('.event.is-{tone}')].some((e) => e.innerText.includes({text!r}))", text)
        assert page.eval("window.pwned === undefined && !document.querySelector('main img')")
        self.picture(page, "remote-drain-events")
        self.settle(page, origin=base)
        own.kill()

    def everything_has_a_name_for_who_cannot_see_it(self):
        page = self.open()
        page.wait("document.querySelector('.service')", "services")
        for route in [*ROUTES, "#/services/cart-0", "#/members/n1"]:
            self.goto(page, route)
            time.sleep(0.3)
            nameless = page.eval(NAMELESS)
            assert not nameless, f"{route}: {nameless}"
            shape = page.eval(SHAPE)
            assert not shape, f"{route}: {shape}"
            tree = page.call("Accessibility.getFullAXTree")["nodes"]
            silent = [
                node["role"]["value"]
                for node in tree
                if not node.get("ignored")
                and node.get("role", {}).get("value") in ("button", "link", "textbox", "searchbox", "combobox", "checkbox", "img", "table", "navigation")
                and not node.get("name", {}).get("value")
            ]
            assert not silent, f"{route}: without a name: {silent}"
            roles = {node.get("role", {}).get("value") for node in tree}
            assert {"banner", "navigation", "main"} <= roles, roles
        self.settle(page)

    def it_can_be_read_in_light_and_in_dark(self):
        self.n1.register("weary", Check={"TTL": "3600s", "Status": "warning"})
        self.n1.register("drained")
        self.n1.put("/v1/agent/service/maintenance/drained?enable=true&reason=tests")
        grounds = set()
        worst = 21.0
        for dark in (False, True):
            page = self.open(dark=dark)
            page.wait("document.querySelector('.service')", "services")
            for route in [*ROUTES, "#/services/cart-1/n2/cart-1", "#/members/n2"]:
                self.goto(page, route)
                time.sleep(0.3)
                poor, least = page.eval(CONTRAST)
                assert not poor, f"{route}, {'dark' if dark else 'light'}: {poor}"
                worst = min(worst, least)
                self.picture(page, f"{'dark' if dark else 'light'}-{route[2:].replace('/', '-')}")
            before = page.eval("getComputedStyle(document.body).backgroundColor")
            grounds.add(before)
            page.eval("document.querySelector('#theme').click()")
            after = page.eval("getComputedStyle(document.body).backgroundColor")
            assert after != before, "the switch changes it"
            page.call("Page.reload")
            page.wait("document.querySelector('#link.is-live')", "the page is live")
            assert page.eval("getComputedStyle(document.body).backgroundColor") == after, "it is remembered"
            self.settle(page)
        assert len(grounds) == 2, grounds
        return f"least contrast {worst:.1f}"

    def it_fits_a_phone(self):
        page = self.open(width=360, height=740, phone=True)
        page.wait("document.querySelector('.service')", "services")
        for width in (360, 375, 768):
            page.size(width, 740, phone=True)
            for route in [*ROUTES, "#/services/cart-0", "#/services/cart-1/n2/cart-1", "#/members/n1"]:
                self.goto(page, route)
                time.sleep(0.2)
                wide = page.eval("[document.scrollingElement.scrollWidth, innerWidth]")
                assert wide[0] <= wide[1], f"{route}: {wide}"
                small = page.eval("[...document.querySelectorAll('button, select, input[type=search], #tabs a')].filter((e) => e.offsetHeight > 0 && !e.matches('.sort') && e.offsetHeight < 34).map((e) => e.outerHTML.slice(0, 80))")
                assert not small, f"{route}: too small for a finger: {small}"
                if width == 375:
                    self.picture(page, f"phone-{route[2:].replace('/', '-')}")
        self.settle(page)

    # ---- much of it

    def two_thousand_instances_stay_usable(self):
        for n in range(2000):
            self.n3.register(f"many-{n % 40}", ID=f"many-{n}", Port=1 + n, Tags=[f"shard{n % 7}"], Check={"TTL": "3600s", "Status": "passing" if n % 50 else "warning"})
        poll("all of them", lambda: self.n1.get("/v1/shoal/status")["catalog"]["instances"] >= 2000)
        page = self.open()
        page.wait("document.querySelector('.tile-instances').innerText.includes('2,0') || document.querySelector('.tile-instances').innerText.includes('1,9')", "all instances")
        for route, most in [("#/services", 6000), ("#/services/many-3", 6000), ("#/members/n3", 6000), ("#/events", 12000)]:
            self.goto(page, route)
            time.sleep(0.3)
            nodes = page.eval("document.querySelectorAll('*').length")
            assert nodes < most, f"{route}: {nodes} elements"
        self.goto(page, "#/members/n3")
        page.wait("document.querySelector('.detail .pager:not([hidden])')", "pages")
        page.eval("document.querySelector('.detail .pager button:last-of-type').click()")
        page.wait("document.querySelector('.detail .pager').innerText.includes('101 to 200')", "the second page")
        self.goto(page, "#/services")
        page.eval("document.querySelector('#service-search').focus()")
        page.type("many-1999")
        page.wait("[...document.querySelectorAll('.detail tbody tr')].filter((row) => row.offsetParent).length === 1", "one is found")
        self.picture(page, "many")
        for n in range(700):
            self.n3.put(f"/v1/agent/check/update/service:many-{n}", {"Status": "warning" if n % 2 else "critical"})
        self.goto(page, "#/events?range=live")
        page.wait("document.querySelectorAll('.event').length > 400", "events")
        assert page.eval("document.querySelectorAll('.event').length") <= 500, "the list is bounded"
        self.settle(page)

    def many_long_names_can_be_told_apart_and_reached(self):
        port = free_port()
        agent = self.cluster.start("host-with-a-long-name.eu-central-1.compute.example", http_port=port)
        names = [f"payments-settlement-reconciliation-worker-eu-central-1-v{n:04}" for n in range(199)]
        for name in [*names, "a\u202eb\u200b"]:
            agent.put("/v1/agent/service/register", {"Name": name, "Port": 80})
        cut = "[...document.querySelectorAll('.service-name, td, h2')].filter((e) => e.scrollWidth > e.clientWidth + 1).length"
        for width, dark in [(1280, False), (1280, True), (390, False), (390, True)]:
            page = self.browser.page(f"http://127.0.0.1:{port}/ui/", width=width, dark=dark)
            page.wait("document.querySelectorAll('a.service').length === 200", "all services")
            self.picture(page, f"many-{width}-{'dark' if dark else 'light'}")
            assert page.eval("document.querySelector('.service-name').textContent") == "a\\u{202e}b\\u{200b}"
            assert page.eval(cut) == 0, "names are cut"
            for key in ["/", "Tab", "Tab", "End", "ArrowUp", "Enter"]:
                page.key(key)
            page.wait(f"document.activeElement.closest('.detail h2')?.textContent === {names[-2]!r}", "the focus is at the instances")
            self.picture(page, f"chosen-{width}-{'dark' if dark else 'light'}")
            assert page.eval(cut) == 0 and page.eval("document.documentElement.scrollWidth") <= width, "it does not fit"
            if width == 1280:
                page.key("Tab", shift=True)
                assert names[-2] in page.eval("document.activeElement.href"), "Shift-Tab returns to the service"
            page.close()
        agent.kill()

    def a_linked_cluster_shows_its_own_members_and_no_figures_of_the_agent(self):
        def link(other, join):
            return self.cluster.file(f"{other}.toml", f"allow_plaintext = true\n[[link]]\ncluster = '{other}'\njoin = {join}\nexport = ['*']\n")

        port = free_port()
        first = self.cluster.start("eu1", of="eu", config=link("us", []))
        second = self.cluster.start("eu2", of="eu", join=first.gossip)
        own = self.cluster.start("us1", of="us", http_port=port, config=link("eu", [first.gossip]))
        first.register("cart-0")
        poll("the link", lambda: own.get("/v1/catalog/datacenters") == ["us", "eu"])
        page = self.browser.page(f"http://127.0.0.1:{port}/ui/")
        page.wait("document.querySelector('#link.is-live')", "the page is live")
        page.go(f"http://127.0.0.1:{port}/ui/?dc=eu")
        page.wait("document.querySelector('.tile-members dd')?.textContent === '2 alive'", "both members", patience=30)
        self.picture(page, "linked")
        assert page.eval("document.querySelector('#tab-metrics').hidden")
        page.wait("document.querySelector('.tile-unavailable dd').innerText === 'None of 1'", "the services there")
        first.kill()
        second.kill()
        page.wait("document.querySelector('.tile-unavailable').innerText.includes('the link is silent')", "no all-clear", patience=30)
        page.close()
        for agent in (first, second, own):
            agent.kill()

    def hosts_that_vanished_are_folded_after_five_minutes(self):
        port = free_port()
        own = self.cluster.start("fleet", of="fleet", http_port=port)
        spots = [self.cluster.start(f"spot{n}", of="fleet", join=own.gossip) for n in range(5)]
        for agent in [own, *spots]:
            agent.register("web", OnAgentFailure="critical")
        spots[0].register("only-there", OnAgentFailure="critical")
        poll("all instances", lambda: len(own.get("/v1/health/service/web")) == 6 and own.get("/v1/health/service/only-there"))
        for spot in spots:
            spot.kill()
        base = f"http://127.0.0.1:{port}"
        page = self.browser.page(f"{base}/ui/#/members")
        members = "document.querySelector('.tile-members dd')?.textContent"
        rows = "document.querySelectorAll('.master tbody tr').length"
        page.wait(f"{members}?.includes('5 failed') && {rows} === 6", "the failures", patience=60)
        page.wait(withholds_all_clear("cut off"), "no all-clear without most members")
        # This story cannot advance the agent's clock, so it edits the polled list as five minutes would. The stream stays silent.
        page.eval("""{
            const real = fetch;
            window.fetch = async (path, options) => {
                const response = await real(path, options);
                if (path !== '/v1/shoal/members') return response;
                return Response.json((await response.json()).map((m) => ({ ...m, gone: m.gone === false && m.status === 'failed' })));
            };
        }""")
        self.goto(page, "#/events")
        page.wait(f"{members}.includes('5 gone') && !{members}.includes('failed')", "they are folded in any view", patience=20)
        self.goto(page, "#/members")
        page.wait(f"{rows} === 1", "and in the list")
        self.picture(page, "gone")
        page.eval("{ const state = document.querySelector('#member-state'); state.value = 'gone'; state.dispatchEvent(new Event('change')); }")
        page.wait(f"{rows} === 5", "they can be listed")
        self.goto(page, "#/services/web")
        page.wait("document.querySelector('main').innerText.includes('5 on members that are gone')", "their instances are folded")
        page.wait("document.querySelector('[data-key=only-there]')?.textContent.includes('unavailable')", "those of a lost service are not")
        self.picture(page, "gone-instances")
        self.settle(page, origin=base)
        own.kill()

    def run(self):
        stories = [
            self.a_service_that_registers_is_on_the_page_within_a_second,
            self.an_agent_that_dies_is_on_the_page_within_a_second_of_the_agent_knowing,
            self.callers_are_on_a_service_page_and_on_the_map,
            self.events_wait_while_they_are_paused,
            self.routing_and_timelines_tell_why_an_instance_is_not_used,
            *Incidents(self, free_port).stories(),
            *OnCall(self.cluster, self.browser, self.pictures).stories(),
            *Honesty(self.cluster, self.browser, self.pictures).stories(),
            *PlannedWork(self.cluster, self.browser, self.pictures).stories(),
            self.nothing_is_claimed_while_it_loads,
            self.the_keyboard_reaches_everything,
            self.a_slash_searches_and_escape_leaves,
            self.a_drained_host_is_marked_and_its_services_are_not_in_trouble,
            self.remote_drains_show_who_when_and_why_even_for_absent_hosts,
            self.everything_has_a_name_for_who_cannot_see_it,
            self.it_can_be_read_in_light_and_in_dark,
            self.it_fits_a_phone,
            self.many_long_names_can_be_told_apart_and_reached,
            self.a_linked_cluster_shows_its_own_members_and_no_figures_of_the_agent,
            self.hosts_that_vanished_are_folded_after_five_minutes,
            self.a_token_is_asked_for_and_sent_and_nowhere_else,
            self.who_may_not_read_is_told_why,
            *Refusals(self, free_port).stories(),
            self.an_agent_that_cannot_be_reached_is_said_and_found_again,
            self.an_agent_that_stands_still_or_hears_nobody_is_said,
            self.hostile_names_are_text,
            self.two_thousand_instances_stay_usable,
        ]
        wanted = os.environ.get("STORIES", "")
        for story in stories:
            if wanted and not any(word in story.__name__ for word in wanted.split(",")):
                continue
            said = story()
            print(f"{story.__name__.replace('_', ' ')}{f' ({said})' if said else ''}", flush=True)

    def close(self):
        self.browser.close()
        self.cluster.close()


def main():
    pictures = sys.argv[2] if len(sys.argv) > 2 else None
    if pictures:
        os.makedirs(pictures, exist_ok=True)
    checks = Checks(sys.argv[1], pictures)
    try:
        checks.run()
    finally:
        checks.close()
    print("the dashboard works")


if __name__ == "__main__":
    main()
