// The items of "Needs attention": hosts with a problem, services that are not healthy, and their crashes.

import { cluster } from "./api.js";
import { h } from "./dom.js";
import { byName, fold, plural, reason, since } from "./format.js";
import { badge } from "./header.js";
import { link, nodeChecks } from "./instances.js";
import { hasProblem, severity } from "./severity.js";

/** @import { Crash, HealthReport, ServiceHealth } from "./health.js" */
/** @import { Store } from "./store.js" */

/** @typedef {{ node: string, status: string, word?: string, text: string, on: number }} HostProblem `on` counts the affected instances. */
/** @typedef {ServiceHealth & { report: HealthReport }} ServiceProblem */

/** @param {string} text */
function shellWord(text) {
  return /^[\w.-]+$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`;
}

/**
 * Where and how instances of a service crashed, and when the agent noticed; `null` if none did.
 * @param {HealthReport | undefined} report
 */
export function crashList(report) {
  if (!report?.crashes?.length) return null;
  /** @param {Crash} crash */
  const item = ({ node, id, cause, since_unix_ms: at }) =>
    h("li", {}, badge("critical", "crashed"), " ", h("span", { class: "mono" }, id), " on ", link("members", node), ` ${cause}, noticed at ${since(at)}`);
  const where = cluster() === null ? "" : ` on a host of ${cluster()}`;
  const hint = h("p", { class: "muted" }, "A crash counts until the instance is replaced. To end it now, run ", h("code", {}, `shoal dismiss ${shellWord(report.service)}`), `${where}.`);
  return h("div", { class: "crashes" }, h("ul", {}, report.crashes.map(item)), hint);
}

/**
 * Hosts with a problem of their own, which affects all their instances. The worst come first.
 * @param {Store} store
 */
export function causesOf(store) {
  /** @type {HostProblem[]} */
  const causes = [];
  for (const member of store.members.values()) {
    if (store.gone.has(member.key)) continue;
    const bad = nodeChecks(store, member.name).filter(({ status }) => status !== "passing");
    const state = store.stateOf(member);
    if (state.status === "maintenance") {
      causes.push({ node: member.name, ...state, text: reason(store.drainReason(member.name)), on: 0 });
      continue;
    }
    if (member.silent && !member.restarting && member.status !== "failed" && member.status !== "left") {
      causes.push({ node: member.name, status: "suspect", word: "silent", text: "", on: 0 });
      continue;
    }
    if (bad.length === 0 || member.status === "left") continue;
    const check = bad.sort((a, b) => severity(b.status) - severity(a.status))[0];
    const text = check.id === "serfHealth" ? "" : `${check.name || check.id}${check.output || check.notes ? `: ${reason(check.output || check.notes)}` : ""}`;
    const status = check.id === "serfHealth" ? member.status : check.status;
    causes.push({ node: member.name, status, text, on: 0 });
  }
  const byNode = new Map(causes.map((cause) => [fold(cause.node), cause]));
  for (const instance of store.instances.values()) {
    const cause = byNode.get(fold(instance.node));
    if (cause && (instance.status !== "passing" || hasProblem(instance))) cause.on += 1;
  }
  return causes.sort((a, b) => severity(b.status) - severity(a.status) || byName(a.node, b.node));
}

/** @param {HostProblem} problem */
export function causeItem({ node, status, word, text, on }) {
  return h(
    "li",
    { class: `cause is-${status}` },
    h("span", { class: "cause-head" }, badge(status, word), link("members", node), text && h("span", {}, text)),
    on > 0 && h("span", { class: "muted" }, plural(on, "instance")),
  );
}

/**
 * Outages come first. A vanished service follows them, because it may merely be retired.
 * @param {ServiceProblem} a
 * @param {ServiceProblem} b
 */
export function byUrgency(a, b) {
  return severity(b.status) - severity(a.status) || Number(a.report.health === "vanished") - Number(b.report.health === "vanished");
}

/**
 * A service that is not healthy, with the agent's reason.
 * @param {ServiceProblem} problem
 */
export function problemItem({ status, words, report }) {
  return h(
    "li",
    { class: `cause is-${status}` },
    h("span", { class: "cause-head" }, badge(status, words), link("services", report.service), h("span", {}, report.reason)),
    h("span", { class: "muted" }, report.since_unix_ms > 0 && `since at least ${since(report.since_unix_ms)}`),
    crashList(report),
  );
}

/**
 * The items for the first `limit` of `all`, and a link to the rest.
 * @template Problem
 * @param {Problem[]} all
 * @param {number} limit
 * @param {(problem: Problem) => HTMLElement} draw
 * @param {string} noun
 * @param {string} nouns
 */
export function firstItems(all, limit, draw, noun, nouns = `${noun}s`) {
  const items = all.slice(0, limit).map(draw);
  if (all.length <= limit) return items;
  return [...items, h("li", { class: "causes-more" }, h("a", { href: "#/services?all=1" }, `Show ${plural(all.length - limit, `more ${noun}`, `more ${nouns}`)}`))];
}
