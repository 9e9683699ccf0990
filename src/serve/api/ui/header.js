// The header of every view: the cluster, its state, and the most important problem.

import { cluster } from "./api.js";
import { h, icon, refill, setAttribute, setText } from "./dom.js";
import { count, duration, plural, since } from "./format.js";
import { crashedTotal, unhealthyServices } from "./health.js";
import { Summary } from "./summary.js";

/** Minimum time without a datagram from another agent after which the page warns about old data. */
const DEAF_MS = 5000;
/** The page reports an answer that takes longer than this. */
const SLOW_MS = 2500;
/** Screen readers get one announcement for all events within this time. */
const NEWS_EVERY_MS = 2000;

/** The banners that rule out an all-clear, with their reason in a few words. */
const DOUBTS = {
  slow: "the agent does not respond",
  reconnected: "reconnecting",
  deaf: "the agent is cut off",
  minority: "the agent may be cut off",
  link: "the link is silent",
  leaving: "the agent is leaving",
  name: "the agent's name is taken",
  unreached: "the catalog is incomplete",
  restored: "the agent is starting",
  behind: "the agent is starting",
};

/** A status with its symbol, and with another word if `word` is given. */
export function badge(status, word = status === "expected" ? "excluded" : status) {
  return h("span", { class: `badge is-${status}` }, icon(status), h("span", {}, word));
}

/** Counts members by status, without those that are gone or switched off for maintenance. */
export function memberCounts(store) {
  const counts = { alive: 0, suspect: 0, failed: 0, left: 0 };
  for (const member of store.members.values()) {
    if (!store.gone.has(member.key) && !store.isSwitchedOff(member)) counts[member.status] += 1;
  }
  return counts;
}

/** What the title of the tab warns about. */
export function troubleOf(store) {
  const outages = unhealthyServices(store).filter(({ status }) => status === "critical");
  const silent = store.silentProxies.filter(({ node }) => !store.isDrained(node)).length;
  const counts = [
    [memberCounts(store).failed, "failed"],
    ...[...Map.groupBy(outages, ({ words }) => words)].map(([words, services]) => [services.length, words]),
    [crashedTotal(store), "crashed"],
    [[...store.instances.values()].filter(({ status }) => status === "critical").length, "critical"],
    [silent, silent === 1 ? "silent proxy" : "silent proxies"],
  ];
  return [...(store.doubt === null ? [] : ["stale"]), ...counts.filter(([n]) => n > 0).map(([n, word]) => `${count(n)} ${word}`)];
}

export class Header {
  #store;
  #summary = new Summary(document.getElementById("summary"));
  #banner = document.getElementById("banner");
  #alarm = document.getElementById("alarm");
  #alarmed = null;
  #said = document.getElementById("announcer");
  #news = [];
  #newsTimer = null;

  constructor(store) {
    this.#store = store;
    this.#theme();
  }

  #theme() {
    const button = document.getElementById("theme");
    const root = document.documentElement;
    const dark = matchMedia("(prefers-color-scheme: dark)");
    const now = () => root.dataset.theme ?? (dark.matches ? "dark" : "light");
    const show = () => {
      const other = now() === "dark" ? "light" : "dark";
      setAttribute(button, "aria-label", `Use ${other} colours`);
      setAttribute(button, "title", `Use ${other} colours`);
      refill(button, other, () => icon(other));
    };
    button.addEventListener("click", () => {
      const other = now() === "dark" ? "light" : "dark";
      const isSystem = other === (dark.matches ? "dark" : "light");
      if (isSystem) delete root.dataset.theme;
      else root.dataset.theme = other;
      try {
        if (isSystem) localStorage.removeItem("shoal-theme");
        else localStorage.setItem("shoal-theme", other);
      } catch {
        // Without storage, the choice lasts until the page is reloaded.
      }
      show();
    });
    dark.addEventListener("change", show);
    show();
  }

  update(topics) {
    this.tick();
    if (["members", "services", "status", "events", "link"].some((topic) => topics.has(topic))) this.#counts();
  }

  #counts() {
    const store = this.#store;
    if (!store.ready) {
      if (this.#alarmed !== null) this.#summary.showUnknown();
      return;
    }
    this.#summary.show(store);
    this.#tabs(memberCounts(store));
    this.#title();
  }

  #tabs(members) {
    const store = this.#store;
    const troubled = unhealthyServices(store).filter(({ report }) => !report.drained).length;
    const down = members.failed + members.suspect;
    const services = store.serviceNames().length;
    if (!store.large || store.hasNames) this.#tab("services", services, troubled, plural(troubled, "service needs", "services need") + " attention");
    this.#tab("members", store.members.size - store.gone.size, down, `${down} failed or suspect`);
  }

  #tab(name, all, bad, words) {
    const place = document.querySelector(`#tab-${name} .tab-count`);
    refill(place, `${all} ${bad}`, () => [
      h("span", { class: "number" }, count(all)),
      bad > 0 && h("span", { class: "trouble" }, icon("warning"), count(bad)),
      bad > 0 && h("span", { class: "visually-hidden" }, `, ${words}`),
    ]);
  }

  #title() {
    const store = this.#store;
    const name = cluster() ?? store.status?.cluster ?? "Shoal";
    const trouble = troubleOf(store);
    const title = `${trouble.length > 0 ? `(${trouble.join(", ")}) ` : ""}${name} · Shoal`;
    if (document.title !== title) document.title = title;
  }

  /** Updates everything that changes with time alone. */
  tick() {
    const { status } = this.#store;
    if (status) {
      setText(document.getElementById("cluster"), cluster() ?? status.cluster);
      setText(document.getElementById("node"), status.node);
    }
    this.#link();
    this.#trouble();
  }

  #isAlone() {
    if (cluster() !== null || !this.#store.ready) {
      const { alive = 0, suspect = 0, failed = 0 } = this.#store.status?.members ?? {};
      return alive + suspect + failed <= 1;
    }
    const others = [...this.#store.members.values()].filter((member) => member.status !== "left" && !this.#store.isSwitchedOff(member)).length;
    return others <= 1;
  }

  #link() {
    const { state } = this.#store.link;
    const pill = document.getElementById("link");
    const words = { connecting: "Connecting", live: "Live", broken: "Not connected", idle: "Paused", refused: "Refused" };
    setAttribute(pill, "class", `pill is-${state}`);
    refill(pill, state, () => [icon(state === "live" ? "passing" : state === "broken" || state === "refused" ? "critical" : "suspect"), h("span", {}, words[state] ?? state)]);
  }

  /** Shows the most important problem that makes the rest of the page unreliable. */
  #trouble() {
    const { link, status } = this.#store;
    const age = this.#store.viewAge();
    const deaf = Math.max(DEAF_MS, 2 * (status?.effective?.deaf_after_ms ?? 0)) / 1000;
    const { owedSince, currentAt, readings } = this.#store;
    const owed = owedSince === null ? 0 : performance.now() - owedSince;
    const { alive, suspect, failed } = memberCounts(this.#store);
    // The stream tells of a member's return before the next status does, whose age is then outdated.
    const hasHeard = cluster() === null && alive > status?.members?.alive;
    let told = null;
    if (link.state === "live" && status && owed > SLOW_MS) {
      told = ["bad", "slow", `${status.node} has not answered for ${duration(owed / 1000)}.`];
    } else if (link.state === "broken") {
      const why = link.error?.status ? `The agent rejected the request: ${link.error.message}` : "The agent cannot be reached.";
      told = ["bad", "broken", `${why} This page ${currentAt === null ? "" : `shows the state of ${since(currentAt)} and `}tries again.`];
    } else if (link.state === "refused" && link.error?.wantsToken) {
      told = ["bad", "token", "This agent requires a token."];
    } else if (link.state === "refused") {
      told = ["bad", "refused", `The agent rejected the request: ${link.error?.message ?? "no reason given"}${link.error?.status === 403 ? ". Reload the page to try again." : ""}`];
    } else if (link.state === "live" && this.#store.isStatusStale) {
      told = ["warn", "reconnected", "Reconnected. Waiting for the status of the agent."];
    } else if (link.state === "live" && status && !this.#isAlone() && !hasHeard && age !== null && age > deaf) {
      // An agent that was frozen reports the same silence once, before it has read its socket.
      const advice = readings.at(-2)?.age > deaf ? " Check the network of this host." : "";
      told = ["warn", "deaf", `${status.node} has received nothing from other agents for ${duration(age)}, so this page may be out of date.${advice}`];
    } else if (status?.leaving) {
      told = ["warn", "leaving", `${status.node} is leaving the cluster.`];
    } else if (status?.name_held_by) {
      told = ["bad", "name", `Another live node, at ${status.name_held_by}, has the name ${status.node}. Other hosts do not see the services of this one.`];
    } else if (status?.catalog_state === "unreached") {
      told = ["bad", "unreached", `${status.node} has not reached its cluster, or still waits for members. This page is incomplete, and lookups of other services fail. Run shoal doctor on this host.`];
    } else if (status?.catalog_state === "restored") {
      told = ["warn", "restored", `${status.node} has restarted and answers from its saved catalog, so this page may be out of date. Run shoal doctor on this host.`];
    } else if (status?.catching_up === true) {
      told = ["warn", "behind", `${status.node} has just started. Its table is not complete yet.`];
    } else if (cluster() !== null && this.#store.isLinkSilent) {
      told = ["warn", "link", `The link to ${cluster()} is silent, so this page shows the last known state.`];
    } else if (cluster() === null && status && failed > 0 && failed + suspect >= alive) {
      told = ["warn", "minority", `${status.node} has lost contact with ${count(failed + suspect)} of ${count(alive + suspect + failed)} members. Either they are down or the network is partitioned: compare with the dashboard of an unreachable member.`];
    } else if (status?.encryption?.advice) {
      told = ["warn", "keys", status.encryption.advice];
    }
    this.#store.setDoubt(link.state === "live" ? (DOUBTS[told?.[1]] ?? null) : "not connected");
    this.#banner.hidden = told === null;
    document.body.classList.toggle("is-stale", told !== null && link.state === "broken");
    if (told === null) {
      this.#banner.filledWith = undefined;
      setText(this.#alarm, "");
      this.#alarmed = null;
      return;
    }
    // The text contains a running time. Screen readers should announce it only once.
    const [, kind, text] = told;
    if (this.#alarmed !== kind) setText(this.#alarm, text);
    this.#alarmed = kind;
    setAttribute(this.#banner, "class", `banner is-${told[0]}`);
    refill(this.#banner, text, () => [icon(told[0] === "bad" ? "critical" : "warning"), h("span", {}, text)]);
  }

  /** Announces important events to screen readers. Events that occur together are announced together. */
  announce(event) {
    const matters = event.tone === "bad" || (event.kind === "member" && (event.tone !== "quiet" || event.name === "member-left"));
    if (!matters) return;
    this.#news.push(`${event.subject} ${event.text}`);
    if (this.#newsTimer !== null) return;
    this.#newsTimer = setTimeout(() => {
      const news = this.#news;
      this.#news = [];
      this.#newsTimer = null;
      const more = news.length > 3 ? `, and ${news.length - 3} more changes` : "";
      setText(this.#said, news.slice(0, 3).join(". ") + more);
    }, NEWS_EVERY_MS);
  }
}
