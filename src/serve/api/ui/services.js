// The list of services, worst first, and beside it the instances that need attention or the selected service.

import { byUrgency, causeItem, causesOf, crashList, firstItems, problemItem } from "./attention.js";
import { ServiceCallers } from "./callers.js";
import { h, icon, keyed, patch, refill, setAttribute, setText, svg } from "./dom.js";
import { byName, count, fold, hasWords, plural, searchable, searchWords, since } from "./format.js";
import { badge } from "./header.js";
import { crashedCount, serviceHealth, unhealthyServices, unregisteredCount } from "./health.js";
import { cardSignature, columns, instanceCard, tags } from "./instances.js";
import { silentProxyItem } from "./proxies.js";
import { parameter, selectFromUrl, setParameters } from "./range.js";
import { countsText, groupText, ratioText } from "./routing.js";
import { hasProblem, severity } from "./severity.js";
import { Table } from "./table.js";
import { Timeline } from "./timeline.js";

const PAGE = 200;
/** Maximum number of services, and of hosts, that are listed above the instances until the reader asks for all. */
const CAUSES_MAX = 20;
const FILTERS = [
  ["", "All"],
  ["attention", "Needs attention"],
  ["critical", "Critical"],
  ["warning", "Warning"],
  ["maintenance", "Maintenance"],
  ["passing", "Passing"],
];

/** A thin line that shows the instances without a cause, and then each group of the others. */
function shareBar(groups, all) {
  const bar = svg("svg", { class: "share", viewBox: `0 0 ${all} 4`, preserveAspectRatio: "none", "aria-hidden": "true" });
  const fine = { tone: "passing", size: groups.reduce((rest, { size }) => rest - size, all) };
  let x = 0;
  for (const { tone, size } of [fine, ...groups]) {
    bar.append(svg("rect", { class: `fill-${tone}`, x, y: 0, width: size, height: 4 }));
    x += size;
  }
  return bar;
}

export class Services {
  #store;
  #words = [];
  #filter = "";
  #search = h("input", { type: "search", id: "service-search", placeholder: "Name, tag, node", autocomplete: "off", spellcheck: "false", oninput: () => this.#onSearch() });
  #filterChoice = h("select", { id: "service-filter", onchange: () => this.#onSearch() }, FILTERS.map(([value, text]) => h("option", { value }, text)));
  #limit = PAGE;
  #chosen = null;
  #list = h("ul", { class: "service-list", onkeydown: (event) => this.#move(event) });
  /** The key of the only service at which Tab stops. The arrow keys reach the others. */
  #tabStop = null;
  #more;
  #found = h("p", { class: "found" });
  #detail = h("div", { class: "detail" });
  #heading = h("h2", { tabindex: "-1" });
  #about = h("div", { class: "about" });
  #card = h("div", {});
  #attention;
  #planned = h("div", { class: "planned" });
  #instances;
  #weightNote = h("p", { class: "found" }, "Weight is a share of the traffic only for callers that honour weights. DNS address records ignore them.");
  #callers = new ServiceCallers();
  onChoose = () => {};
  timeline = new Timeline("service");

  constructor(store) {
    this.#store = store;
    this.#more = h("button", { type: "button", class: "more", onclick: () => {
      this.#limit += PAGE;
      this.#showList();
      this.#focusService(this.#list.children[this.#limit - PAGE]?.firstChild);
    } });
    const table = (withService, caption, empty) =>
      new Table({
        caption,
        columns: columns(store, { withService }),
        key: (instance) => instance.key,
        order: "status",
        layout: "instance-rows",
        rowClass: (instance) => `is-${instance.status}`,
        empty,
      });
    this.#attention = table(true, "Instances that need attention", "");
    this.#instances = table(false, "Instances", "No instance matches.");
    this.#detail.append(this.#heading, this.#about, this.#card, this.#attention.element, this.#planned, this.#instances.element, this.#weightNote, this.timeline.element, this.#callers.element);
    this.element = h(
      "div",
      { class: "panes" },
      h(
        "section",
        { class: "master", "aria-label": "All services" },
        h(
          "div",
          { class: "tools", role: "search", "aria-label": "Services" },
          h("div", { class: "field" }, h("label", { for: "service-search" }, "Search"), this.#search),
          h("div", { class: "field" }, h("label", { for: "service-filter" }, "Status"), this.#filterChoice),
        ),
        this.#found,
        this.#list,
        this.#more,
      ),
      h("section", { class: "detail-pane", "aria-label": "Instances" }, this.#detail),
    );
  }

  #move(event) {
    const links = [...this.#list.querySelectorAll("a")];
    const at = links.indexOf(event.target);
    const next = links[{ ArrowDown: at + 1, ArrowUp: at - 1, Home: 0, End: links.length - 1 }[event.key]];
    if (!next) return;
    event.preventDefault();
    this.#focusService(next);
  }

  #focusService(link) {
    link?.focus();
    this.#tabStop = link?.dataset.key;
    this.#placeTabStop();
  }

  #placeTabStop() {
    const links = [...this.#list.querySelectorAll("a")];
    const stop = links.find((link) => link.dataset.key === this.#tabStop) ?? links[0];
    for (const link of links) setAttribute(link, "tabindex", link === stop ? 0 : -1);
  }

  #readUrl() {
    if (this.#search.value !== parameter("q")) this.#search.value = parameter("q");
    selectFromUrl(this.#filterChoice, "status");
    this.#words = searchWords(this.#search.value);
    this.#filter = this.#filterChoice.value;
  }

  #isNarrowed() {
    return this.#words.length > 0 || this.#filter !== "";
  }

  #onSearch() {
    setParameters({ q: this.#search.value, status: this.#filterChoice.value });
    this.#readUrl();
    this.#limit = PAGE;
    this.#attention.reset();
    this.#instances.reset();
    this.#show();
  }

  /** `parts` contains the service, then the node and the id of the open instance. */
  open(parts, focus) {
    const [service, node, id] = parts;
    this.#readUrl();
    const before = this.#chosen?.service;
    const wasInList = this.#list.contains(document.activeElement);
    this.#chosen = service === undefined ? null : { service, node, id };
    setAttribute(this.element, "data-open", service === undefined ? null : "");
    if (before !== service) {
      if (service !== undefined) this.#tabStop = fold(service);
      this.#instances.reset();
      this.onChoose(service ?? null);
    }
    this.#callers.open(service ?? null);
    this.timeline.open(service ?? null);
    this.#show();
    const wantsAll = service === undefined && parameter("all") !== "";
    if (focus || wasInList || (wantsAll && !this.#detail.contains(document.activeElement))) (this.#card.querySelector("h3") ?? this.#heading).focus({ preventScroll: false });
  }

  close() {
    this.#callers.open(null);
    this.timeline.open(null);
  }

  /** The paths that return the passing checks on view. */
  outputPaths() {
    if (this.#chosen === null) return this.#isNarrowed() && !this.#store.large ? ["/v1/health/state/passing"] : [];
    const { service, node } = this.#chosen;
    const ofNode = node === undefined ? [] : [`/v1/health/node/${encodeURIComponent(node)}`];
    return [`/v1/health/checks/${encodeURIComponent(service)}`, ...ofNode];
  }

  update(topics) {
    if (topics.has("services") || topics.has("members")) this.#show();
  }

  #show() {
    this.#showList();
    this.#showDetail();
  }

  #fits(instance) {
    const { status } = instance;
    const filtered =
      this.#filter === "" || status === this.#filter || (this.#filter === "attention" && hasProblem(instance));
    return filtered && hasWords(instance.words, this.#words);
  }

  /** Whether a service itself matches. A crashed or vanished instance is no longer registered, so only its service can. */
  #fitsService(name, { status, report }) {
    const needsAttention = severity(status) >= 2;
    const filters = ["", status, needsAttention && "attention", report?.crashes && "critical"];
    return filters.includes(this.#filter) && hasWords(searchable(name), this.#words);
  }

  #rows() {
    const store = this.#store;
    const rows = [];
    for (const name of store.serviceNames()) {
      const health = serviceHealth(store, name);
      const instances = [...(store.services.get(fold(name))?.instances.values() ?? [])];
      // The agent reports the health of a large cluster's services only if it is bad.
      const fits = this.#fitsService(name, store.large && !health.report && this.#filter === "passing" ? { status: "passing" } : health);
      if (!fits && !instances.some((instance) => this.#fits(instance))) continue;
      rows.push({ key: fold(name), name, health });
    }
    return rows.sort((a, b) => severity(b.health.status) - severity(a.health.status) || byName(a.name, b.name));
  }

  #showList() {
    const rows = this.#rows();
    const shown = rows.slice(0, this.#limit);
    keyed(this.#list, shown, (row) => row.key, () => h("li", {}), (element, row) => this.#fillRow(element, row));
    this.#placeTabStop();
    this.#more.hidden = rows.length <= this.#limit;
    setText(this.#more, `Show more of ${count(rows.length)}`);
    const all = this.#store.serviceNames().length;
    const narrowed = this.#isNarrowed();
    // Announce the number of results only while the user searches.
    setAttribute(this.#found, "role", narrowed ? "status" : null);
    const isKnown = this.#store.large ? this.#store.hasNames : this.#store.ready;
    setText(this.#found, !isKnown ? "Loading …" : narrowed ? `${count(rows.length)} of ${plural(all, "service")}` : plural(all, "service"));
  }

  #fillRow(element, row) {
    const current = this.#chosen !== null && fold(this.#chosen.service) === row.key;
    const hadFocus = element.contains(document.activeElement);
    const { status, words, counts, report } = row.health;
    const isKnown = status !== "unknown";
    const withCrashed = (size) => [...(counts?.groups ?? []), ...(size > 0 ? [{ size, label: "crashed", tone: "critical" }] : [])];
    const groups = withCrashed(crashedCount(report));
    // A crashed instance that is still registered has its share already.
    const unregistered = unregisteredCount(this.#store, report);
    // The numbers alone would make these look healthy.
    const remark = isKnown && !["healthy", "degraded", "unavailable"].includes(words) && words;
    const why = [remark, groups.map(groupText).join(", ")].filter(Boolean).join(" · ");
    refill(element, JSON.stringify([row.name, counts, why, status, words, current]), () =>
      h(
        "a",
        {
          href: `#/services/${encodeURIComponent(row.name)}`,
          class: `service is-${status}`,
          "data-key": row.key,
          "aria-current": current ? "true" : null,
        },
        h("span", { class: "service-state" }, icon(isKnown ? status : "note"), isKnown && h("span", { class: "visually-hidden" }, `${words}: `)),
        h("span", { class: "service-name" }, row.name),
        h("span", { class: "service-sum" }, counts && ratioText(counts)),
        why !== "" && h("span", { class: "service-why" }, why),
        counts && shareBar(withCrashed(unregistered), counts.all + unregistered),
      ),
    );
    if (hadFocus) element.firstChild.focus({ preventScroll: true });
  }

  #showDetail() {
    const store = this.#store;
    const chosen = this.#chosen;
    this.#attention.element.hidden = chosen !== null || store.large;
    this.#planned.hidden = chosen !== null;
    this.#instances.element.hidden = chosen === null;
    this.#weightNote.hidden = chosen === null || new Set(store.shares.values()).size <= 1;
    if (chosen === null) {
      this.#instances.show([]);
      this.#showAttention();
      return;
    }
    this.#attention.show([]);
    const service = store.services.get(fold(chosen.service));
    const instances = [...(service?.instances.values() ?? [])];
    const present = instances.filter(({ node, routing }) => routing?.returned || !store.gone.has(fold(node)));
    // Instances on members that are gone are folded, unless there is no other or the reader searches.
    const listed = present.length === 0 || this.#words.length > 0 ? instances : present;
    const gone = instances.length - listed.length;
    const name = service?.name ?? chosen.service;
    setText(this.#heading, name);
    const labels = [...new Set(listed.flatMap((instance) => instance.tags))].sort(byName).slice(0, 24);
    const { status, words, counts, report } = serviceHealth(store, name);
    const health = status !== "unknown" && (service || report) && badge(status, words);
    refill(this.#about, JSON.stringify([name, words, report, counts, gone, labels, store.hasInstances]), () => [
      h("a", { class: "back", href: "#/services" }, icon("back"), "Services"),
      h("span", { class: "about-sum" }, health, report?.reason ?? (counts ? countsText(counts) : !service && store.hasInstances ? "The service has no instances." : "Loading …")),
      report?.since_unix_ms > 0 && h("span", { class: "muted" }, `${words} since at least ${since(report.since_unix_ms)}`),
      gone > 0 && h("span", { class: "muted" }, `${count(gone)} on members that are gone are not listed`),
      labels.length > 0 && tags(labels),
      crashList(report),
    ]);
    const open = chosen.id === undefined ? null : store.instances.get(`${fold(chosen.node)}\u0000${chosen.id}`);
    const missing = chosen.id !== undefined && !open && store.hasInstances;
    patch(this.#card, open ? cardSignature(store, open) : String(missing), () =>
      open ? instanceCard(store, open) : missing ? h("p", { class: "empty" }, `${chosen.id} on ${chosen.node} is no longer registered.`) : null,
    );
    const fitting = listed.filter((instance) => this.#fits(instance));
    this.#instances.setEmpty(instances.length > 0 ? "No registered instance matches the search and the filter." : "");
    setText(this.#instances.caption, `Instances of ${name}`);
    this.#instances.show(fitting);
  }

  #showAttention() {
    const store = this.#store;
    const narrowed = this.#isNarrowed();
    const causes = narrowed ? [] : causesOf(store);
    const problems = unhealthyServices(store).filter((health) => this.#fitsService(health.report.service, health)).sort(byUrgency);
    const proxies = store.silentProxies
      .map((proxy) => ({ ...proxy, status: store.isDrained(proxy.node) ? "maintenance" : "warning" }))
      .filter((proxy) => this.#fitsService(`${proxy.node} proxy ${proxy.listen}`, proxy));
    const limit = parameter("all") === "" ? CAUSES_MAX : Infinity;
    for (const [element, isPlanned] of [[this.#card, false], [this.#planned, true]]) {
      const [services, hosts, silent] = [problems, causes, proxies].map((all) => all.filter(({ status }) => (status === "maintenance") === isPlanned));
      // Hosts come first, because one of them can be the cause of many unhealthy services.
      const list = () => h("ul", { class: "causes" }, firstItems(hosts, limit, causeItem, "host"), firstItems(silent, limit, silentProxyItem, "proxy", "proxies"), firstItems(services, limit, problemItem, "service"));
      patch(element, JSON.stringify([services, hosts, silent, limit]), () => (services.length + hosts.length + silent.length === 0 ? null : list()));
    }
    if (store.large) {
      setText(this.#heading, "A large cluster");
      const all = count(store.instanceCount());
      refill(this.#about, `large ${all}`, () => h("p", { class: "muted" }, `There are ${all} instances, which is too many for this page. Search for a service by name and select it to see its instances.`));
      return;
    }
    let rows = [...store.instances.values()].filter((instance) => (narrowed ? this.#fits(instance) : hasProblem(instance)));
    setText(this.#heading, narrowed ? "Instances found" : "Needs attention");
    const [one, many] = narrowed ? ["matches", "match"] : ["has a problem", "have a problem"];
    const sum = `${plural(rows.length, "instance")} of ${count(store.instances.size)} ${rows.length === 1 ? one : many}.`;
    refill(this.#about, `${sum} ${store.ready}`, () => h("p", { class: "muted" }, !store.ready ? "Loading …" : rows.length === 0 ? "" : sum));
    if (causes.length > 0) {
      // Instances with no problem except that of their host are not listed again.
      const explained = new Set(causes.map(({ node }) => fold(node)));
      rows = rows.filter((instance) => !explained.has(fold(instance.node)) || [...instance.checks.values()].some(({ status }) => status !== "passing"));
    }
    this.#attention.element.hidden = rows.length === 0 && problems.length + causes.length + proxies.length > 0;
    this.#attention.setEmpty(
      !store.ready ? "" : narrowed ? "No instance matches." : store.doubt !== null ? `Unknown: ${store.doubt}.` : store.serviceNames().length === 0 ? "Nothing is registered in this cluster yet. Try: shoal register web --port 8080" : "No instance needs attention.",
    );
    setText(this.#attention.caption, narrowed ? "Instances found" : "Instances that need attention");
    this.#attention.show(rows);
  }
}
