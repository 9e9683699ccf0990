// The table of members, and the details of the selected member with its instances.

import { NODE_DRAIN } from "./changes.js";
import { h, icon, patch, setAttribute, setText } from "./dom.js";
import { RemoteDrains } from "./drains.js";
import { byName, clock, count, date, fold, hasWords, plural, searchWords, shortTime, since } from "./format.js";
import { badge } from "./header.js";
import { address, checkItem, columns, nodeChecks, pairs } from "./instances.js";
import { parameter, selectFromUrl, setParameters } from "./range.js";
import { countsText, tally } from "./routing.js";
import { hasProblem, severity } from "./severity.js";
import { Table } from "./table.js";
import { Timeline } from "./timeline.js";

const STATES = ["alive", "silent", "suspect", "restarting", "failed", "maintenance", "left", "gone"];

function rtt(member) {
  return member.rtt_ms === null || member.rtt_ms === undefined ? null : member.rtt_ms / 1000;
}

/** When this run of a node started. The generation is a time, unless the clock of the node was wrong. */
function born(generation) {
  return generation > 1e12 && generation < 1e14 ? `${date(generation)} ${clock(generation).slice(0, 8)}` : "–";
}

/** Since when a member has had its state. A drain and the power-off that follows it each have their own time. */
function stateTimes(store, member, remoteSince) {
  const isDrained = store.isDrained(member.name);
  const drainedSince = nodeChecks(store, member.name).find(({ id }) => id === NODE_DRAIN)?.since;
  return [
    isDrained && (remoteSince ? `drained remotely at ${since(remoteSince)}` : drainedSince > 0 && `drained since at least ${since(drainedSince)}`),
    member.status !== "alive" && member.since_unix_ms > 0 && `${isDrained ? "down " : ""}since at least ${since(member.since_unix_ms)}`,
  ].filter(Boolean);
}

export class Members {
  #store;
  #search = h("input", { type: "search", id: "member-search", placeholder: "Name, address, tag", autocomplete: "off", spellcheck: "false", oninput: () => this.#onSearch() });
  #state = h("select", { id: "member-state", onchange: () => this.#onSearch() }, h("option", { value: "" }, "All"), STATES.map((value) => h("option", { value }, value)));
  #chosen = null;
  #byNode = new Map();
  #table;
  #instances;
  #drains;
  #found = h("p", { class: "found" });
  #detail = h("div", { class: "detail" });
  #heading = h("h2", { tabindex: "-1" });
  #facts = h("div", {});
  #services = h("h3", {});
  timeline = new Timeline("node");

  constructor(store) {
    this.#store = store;
    this.#drains = new RemoteDrains(store, () => this.#show());
    this.#table = new Table({
      caption: "Members",
      columns: this.#columns(),
      key: (member) => member.key,
      order: "status",
      rowClass: (member) => `is-${store.stateOf(member).status}${this.#isChosen(member) ? " is-chosen" : ""}`,
      empty: "No member fits.",
    });
    this.#instances = new Table({
      caption: "Instances on this node",
      columns: columns(store, { withService: true }).filter(({ id }) => id !== "node" && id !== "address"),
      key: (instance) => instance.key,
      order: "status",
      rowClass: (instance) => `is-${instance.status}`,
      sortParameter: "instance-sort",
      layout: "instance-rows",
      empty: "Nothing is registered here.",
    });
    this.#detail.append(this.#heading, this.#facts, this.#services, this.#instances.element, this.timeline.element);
    this.element = h(
      "div",
      { class: "panes panes-wide" },
      h(
        "section",
        { class: "master", "aria-label": "All members" },
        this.#drains.element,
        h(
          "div",
          { class: "tools", role: "search", "aria-label": "Members" },
          h("div", { class: "field" }, h("label", { for: "member-search" }, "Search"), this.#search),
          h("div", { class: "field" }, h("label", { for: "member-state" }, "State"), this.#state),
        ),
        this.#found,
        this.#table.element,
      ),
      h("section", { class: "detail-pane", "aria-label": "Member" }, this.#detail),
    );
  }

  #columns() {
    const own = (member) => fold(this.#store.status?.node ?? "") === member.key;
    const rank = (member) => severity(this.#store.stateOf(member).status);
    return [
      {
        id: "name",
        label: "Name",
        value: (m) => `${m.name} ${own(m)}`,
        cell: (m) => [h("a", { href: `#/members/${encodeURIComponent(m.name)}` }, m.name), own(m) && h("span", { class: "tag" }, "this agent")],
        order: (a, b) => byName(a.name, b.name),
      },
      {
        id: "status",
        label: "State",
        class: "tight",
        value: (m) => `${this.#store.stateOf(m).word} ${m.flapping} ${stateTimes(this.#store, m, this.#drains.sinceOf(m.name))}`,
        cell: (m) => [...this.#stateOf(m), m.flapping && h("span", { class: "tag", title: "The member keeps failing and recovering, so lookups prefer other instances" }, "flapping")],
        order: (a, b) => rank(b) - rank(a) || byName(a.name, b.name),
      },
      {
        id: "rtt",
        label: "Round trip",
        class: "number-cell",
        value: (m) => (own(m) ? "own" : shortTime(rtt(m))),
        cell: (m) => (own(m) ? "–" : shortTime(rtt(m))),
        order: (a, b) => (rtt(a) ?? Infinity) - (rtt(b) ?? Infinity) || byName(a.name, b.name),
      },
      {
        id: "on",
        label: "Instances",
        class: "tight",
        value: (m) => JSON.stringify(this.#instancesOn(m).map((instance) => hasProblem(instance) && instance.status)),
        cell: (m) => this.#load(m),
        order: (a, b) => this.#instancesOn(b).length - this.#instancesOn(a).length || byName(a.name, b.name),
      },
      { id: "address", label: "Address", class: "mono clip", value: (m) => m.address, cell: (m) => address(m.address), order: (a, b) => byName(a.address, b.address) },
      { id: "tags", label: "Tags", class: "optional", value: (m) => JSON.stringify([...m.tags]), cell: (m) => pairs(m.tags) ?? "–" },
      { id: "version", label: "Version", class: "mono optional", value: (m) => m.version, cell: (m) => m.version || "–" },
    ];
  }

  #stateOf(member) {
    const { status, word } = this.#store.stateOf(member);
    const times = stateTimes(this.#store, member, this.#drains.sinceOf(member.name));
    return [badge(status, word), ...times.map((text) => h("span", { class: "muted since" }, text))];
  }

  #instancesOn({ key }) {
    return this.#byNode.get(key) ?? [];
  }

  #load(member) {
    const instances = this.#instancesOn(member);
    if (instances.length === 0) return "–";
    const bad = instances.filter(hasProblem);
    const status = bad.some((instance) => instance.status === "critical") ? "critical" : "warning";
    return [count(instances.length), bad.length > 0 && h("span", { class: `part is-${status}` }, icon("warning"), `${count(bad.length)} with a problem`)];
  }

  #isChosen(member) {
    return this.#chosen !== null && fold(this.#chosen) === member.key;
  }

  #onSearch() {
    setParameters({ q: this.#search.value, state: this.#state.value });
    this.#table.reset();
    this.#show();
  }

  open([name], focus) {
    this.#search.value = parameter("q");
    selectFromUrl(this.#state, "state");
    this.#chosen = name ?? null;
    setAttribute(this.element, "data-open", name === undefined ? null : "");
    this.#instances.reset();
    this.timeline.open(this.#chosen);
    this.#show();
    if (focus && name !== undefined) this.#heading.focus();
  }

  close() {
    this.timeline.open(null);
    this.#drains.close();
  }

  /** The paths that return the passing checks on view. */
  outputPaths() {
    return this.#chosen === null ? [] : [`/v1/health/node/${encodeURIComponent(this.#chosen)}`];
  }

  update(topics) {
    if (topics.has("members") || topics.has("services")) this.#show();
  }

  #show() {
    const store = this.#store;
    this.#byNode = Map.groupBy(store.instances.values(), ({ node }) => fold(node));
    const words = searchWords(this.#search.value);
    const isNarrowed = words.length > 0 || this.#state.value !== "";
    const states = (member) => ["", !store.isSwitchedOff(member) && member.status, ...Object.values(store.stateOf(member)), store.gone.has(member.key) && "gone"];
    const rows = [...store.members.values()].filter((member) =>
      isNarrowed ? states(member).includes(this.#state.value) && hasWords(member.words, words) : !store.gone.has(member.key),
    );
    const all = store.members.size;
    const folded = `${plural(rows.length, "member")}, and ${count(store.gone.size)} that are gone (see State)`;
    setAttribute(this.#found, "role", isNarrowed ? "status" : null);
    setText(this.#found, !store.ready ? "" : rows.length === all ? plural(all, "member") : isNarrowed ? `${count(rows.length)} of ${plural(all, "member")}` : folded);
    this.#table.setEmpty(all === 0 && !store.ready ? "Loading …" : "No member fits.");
    this.#table.show(rows);
    this.#drains.open();
    this.#showDetail();
  }

  #showDetail() {
    const store = this.#store;
    this.#detail.hidden = this.#chosen === null;
    if (this.#chosen === null) return;
    const member = store.members.get(fold(this.#chosen));
    setText(this.#heading, member?.name ?? this.#chosen);
    const checks = nodeChecks(store, this.#chosen);
    patch(this.#facts, JSON.stringify([member ?? null, [...(member?.tags ?? [])], checks, store.drainReason(this.#chosen), store.ready, this.#drains.sinceOf(this.#chosen)]), () => {
      const back = h("a", { class: "back", href: "#/members" }, icon("back"), "Members");
      const close = h("a", { class: "close", href: "#/members", "aria-label": "Close this member" }, icon("close"));
      if (!member) return [back, h("p", { class: "empty" }, store.ready ? "There is no member with this name." : "Loading …")];
      const facts = [
        ["State", [...this.#stateOf(member), member.flapping && h("span", { class: "tag" }, "flapping: lookups prefer other instances")]],
        // The check that has this reason has left the catalog.
        ...(member.status === "left" && store.drainReason(member.name) ? [["Maintenance", store.drainReason(member.name)]] : []),
        ["Round trip", member.rtt_ms === null ? "not measured yet" : `${shortTime(rtt(member))} from here`],
        ["Address", h("span", { class: "mono" }, address(member.address))],
        ["Tags", pairs(member.tags) ?? "–"],
        ["Version", h("span", { class: "mono" }, member.version || "–")],
        ["Generation", [h("span", { class: "mono" }, String(member.generation)), h("span", { class: "muted" }, ` began ${born(member.generation)}`)]],
        ["Incarnation", h("span", { class: "mono" }, String(member.incarnation))],
        ["Id", h("span", { class: "mono" }, member.id)],
      ];
      return [
        back,
        close,
        h("dl", { class: "facts" }, facts.map(([name, value]) => h("div", {}, h("dt", {}, name), h("dd", {}, value)))),
        checks.length > 0 && h("h3", {}, "Checks of the node"),
        checks.length > 0 && h("ul", { class: "checks" }, checks.sort((a, b) => severity(b.status) - severity(a.status)).map((check) => checkItem(check, store.stateOf(member).status))),
      ];
    });
    const instances = this.#instancesOn({ key: fold(this.#chosen) });
    const counts = tally(instances);
    setText(this.#services, store.large || !store.ready ? "Instances" : counts?.all > 0 ? `Instances: ${countsText(counts)}` : plural(instances.length, "instance"));
    this.#instances.setEmpty(!store.ready ? "" : store.large ? "This cluster has too many instances to list them here." : "Nothing is registered here.");
    this.#instances.show(instances);
  }
}
