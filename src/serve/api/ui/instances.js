// The table of instances, and the details of one instance with all its checks.

import { isBuiltInCheck, isStartCheck, NODE_DRAIN } from "./changes.js";
import { h, icon } from "./dom.js";
import { byName, endpoint, fold, percent, plural, reason as inOneLine, since, withHostState } from "./format.js";
import { badge } from "./header.js";
import { returnedText, toneOf } from "./routing.js";
import { severity } from "./severity.js";

/** A link to another view. The name is encoded in the address. */
export function link(part, name, text = name) {
  return h("a", { href: `#/${part}/${encodeURIComponent(name)}` }, text);
}

/** An address that wraps before its port rather than inside it. */
export function address(text) {
  const [, host, port] = /^(.*?)(:\d+)?$/s.exec(text);
  return h("span", { class: "address" }, h("span", {}, host), port && h("span", { class: "port" }, port));
}

export function tags(list) {
  return list.length === 0 ? null : h("span", { class: "tags" }, list.map((tag) => h("span", { class: "tag" }, tag)));
}

export function pairs(entries) {
  const list = [...entries];
  return list.length === 0 ? null : h("span", { class: "tags" }, list.map(([key, value]) => h("span", { class: "tag" }, `${key}=${value}`)));
}

/**
 * The checks of the host of an instance, or of a node by its name. A restarted agent remembers when a host went down, but dates
 * its drain from the restart. That time would read as if the drain had followed the outage, so the drain then has none.
 */
export function nodeChecks(store, node) {
  const member = store.members.get(fold(node));
  const downSince = member && member.status !== "alive" && member.since_unix_ms > 0 ? member.since_unix_ms : Infinity;
  const checks = [...(store.nodeChecks.get(fold(node))?.values() ?? [])];
  return checks.map((check) => (check.id === NODE_DRAIN && check.since > downSince ? { ...check, since: 0 } : check));
}

/** The check to show while all pass. `shoal run` adds a heartbeat and a start check, which say less than the user's own. */
export function mainCheck(checks) {
  return checks.find(({ type }) => type !== "ttl") ?? checks.find(({ id }) => !isStartCheck(id)) ?? null;
}

/**
 * Divides the checks of an instance into its user's and those that Shoal has added. The heartbeat of `shoal run` has the default ID
 * of a check, unless the user has taken that.
 */
export function splitChecks(instance) {
  const checks = [...instance.checks.values()];
  const hasPlainHeartbeat = checks.some(({ id }) => isStartCheck(id)) && !checks.some(({ id }) => id.startsWith("_holder:"));
  const isHeartbeat = ({ id, type }) => hasPlainHeartbeat && id === `service:${instance.id}` && type === "ttl";
  const { own = [], added = [] } = Object.groupBy(checks, (check) => (isBuiltInCheck(check.id) || isHeartbeat(check) ? "added" : "own"));
  return { own, added: added.map((check) => (isHeartbeat(check) ? { ...check, name: "heartbeat of the command" } : check)) };
}

/** The agent's reason for the status of an instance, or else the output of its main check. */
function reason(store, { routing, health, checks, node }) {
  if (routing === null && health !== "passing") return { name: "", text: "…", output: "", isNotes: true };
  if (routing?.reason) {
    const failing = [...checks.values(), ...nodeChecks(store, node)].filter(({ status }) => status !== "passing" && status === health);
    const [first] = failing;
    const name = failing.length > 1 ? plural(failing.length, "check") : first && `${first.name || first.id}${first.since > 0 ? `, since at least ${since(first.since)}` : ""}`;
    return { name, text: inOneLine(routing.reason), output: routing.reason, isNotes: false };
  }
  const check = mainCheck([...checks.values()]);
  if (check === null) return { name: "", text: "no checks", output: "", isNotes: true };
  const output = check.output || check.notes;
  return { name: check.name || check.id, text: inOneLine(output), output, isNotes: !check.output };
}

/** Whether callers on the agent's host get an instance. */
function routingOf({ routing }) {
  if (routing === null) return h("span", { class: "muted" }, "…");
  return h("span", { class: routing.label ? `routing is-${toneOf(routing)}` : "routing", title: routing.why }, returnedText(routing));
}

/** The instance's share of the total weight that lookups return; empty if they exclude it. */
function shareOf(store, instance) {
  const share = store.shares.get(instance.key);
  return share !== undefined && instance.routing?.returned ? percent(share) : "";
}

function placeOf({ zone, priority }) {
  return [zone && `zone ${zone}`, priority > 0 && `priority ${priority}`].filter(Boolean).join(", ");
}

/** The columns of instances. `withService` adds the service, for tables with several services. */
export function columns(store, { withService }) {
  const service = {
    id: "service",
    label: "Service",
    value: (i) => i.service,
    cell: (i) => link("services", i.service),
    order: (a, b) => byName(a.service, b.service) || byName(a.id, b.id),
  };
  const id = {
    id: "id",
    label: "Instance",
    class: "mono",
    value: (i) => `${i.id} ${placeOf(i)}`,
    cell: (i) => [
      h("a", { href: `#/services/${encodeURIComponent(i.service)}/${encodeURIComponent(i.node)}/${encodeURIComponent(i.id)}` }, i.id),
      placeOf(i) && h("span", { class: "place" }, placeOf(i)),
    ],
    order: (a, b) => byName(a.id, b.id),
  };
  const status = {
    id: "status",
    label: "Status",
    class: "tight",
    value: (i) => i.status,
    cell: (i) => badge(i.status),
    order: (a, b) => severity(b.status) - severity(a.status) || byName(a.service, b.service) || byName(a.id, b.id),
  };
  const share = {
    id: "share",
    label: "Weight",
    class: "number-cell",
    value: (i) => shareOf(store, i),
    cell: (i) => shareOf(store, i),
    order: (a, b) => (store.shares.get(b.key) ?? -1) - (store.shares.get(a.key) ?? -1) || byName(a.id, b.id),
  };
  return [
    id,
    ...(withService ? [service] : []),
    status,
    {
      id: "returned",
      label: "Returned",
      class: "tight",
      value: (i) => JSON.stringify(i.routing),
      cell: (i) => routingOf(i),
      order: (a, b) => Number(b.routing?.returned ?? 0) - Number(a.routing?.returned ?? 0) || byName(a.id, b.id),
    },
    ...(withService ? [] : [share]),
    {
      id: "node",
      label: "Node",
      class: "clip",
      value: (i) => i.node,
      cell: (i) => link("members", i.node),
      order: (a, b) => byName(a.node, b.node) || byName(a.id, b.id),
    },
    {
      id: "address",
      label: "Address",
      class: "mono clip",
      value: (i) => `${endpoint(i.address, i.port)} ${i.socket}`,
      cell: (i) => address(i.socket || endpoint(i.address, i.port)),
    },
    ...(withService ? [] : [{ id: "tags", label: "Tags", value: (i) => i.tags.join("\n"), cell: (i) => tags(i.tags) }]),
    {
      id: "why",
      label: "Check",
      class: "wide",
      value: (i) => JSON.stringify(reason(store, i)),
      cell: (i) => {
        const { name, text, output, isNotes } = reason(store, i);
        return h("span", { class: "why", title: withHostState(output) || null }, name && h("span", { class: "why-name" }, name), text && h("span", { class: isNotes ? "why-text is-notes" : "why-text" }, text));
      },
    },
  ];
}

/** A check with all its details. It is not red if the status of its instance or member, `ownerStatus`, expects it to fail. */
export function checkItem(check, ownerStatus) {
  const isExpected = ["maintenance", "expected"].includes(ownerStatus) && severity(check.status) >= severity("warning");
  const isDown = isExpected && check.id === "serfHealth";
  const status = isExpected ? ownerStatus : check.status;
  const word = isExpected ? `${isDown ? "down" : "failing"} ${status === "maintenance" ? "in maintenance" : "as expected"}` : status;
  return h(
    "li",
    { class: `check is-${status}` },
    h("div", { class: "check-head" }, badge(status, word), h("strong", {}, check.name || check.id), check.since > 0 && check.status !== "passing" && h("span", { class: "muted" }, `since at least ${since(check.since)}`), check.type && check.type !== status && h("span", { class: "muted" }, check.type), h("span", { class: "mono muted" }, check.id)),
    check.notes && h("p", { class: "notes" }, check.notes),
    check.output && !isDown ? h("pre", { class: "output", tabindex: "0", "aria-label": `Output of ${check.name || check.id}` }, withHostState(check.output)) : null,
  );
}

const order = (a, b) => severity(b.status) - severity(a.status) || byName(a.id, b.id);

/** All details of an instance. */
export function instanceCard(store, instance) {
  const node = nodeChecks(store, instance.node).sort(order);
  const { own, added } = splitChecks(instance);
  const [passing, failing] = [true, false].map((passes) => added.filter(({ status }) => (status === "passing") === passes));
  const item = (check) => checkItem(check, instance.status);
  const { routing, weights } = instance;
  const container = instance.meta.get("container");
  const image = instance.meta.get("image");
  const facts = [
    ["Returned to callers here", [routingOf(instance), routing?.why && h("span", { class: "muted" }, `because ${routing.why}`)]],
    shareOf(store, instance) && ["Share by weight", [shareOf(store, instance), h("span", { class: "muted" }, "DNS address records ignore weights")]],
    ["Node", link("members", instance.node)],
    instance.zone && ["Zone", instance.zone],
    ["Priority", String(instance.priority)],
    container && image && ["Container", `${container}, image ${image}`],
    ["Address", h("span", { class: "mono" }, address(instance.socket || endpoint(instance.address, instance.port)))],
    ["Tags", tags(instance.tags) ?? "–"],
    ["Meta", pairs(instance.meta) ?? "–"],
    routing?.returned && routing.reason && ["Reason", inOneLine(routing.reason)],
    weights && ["Weights", `${weights.Passing} passing, ${weights.Warning} warning`],
  ].filter(Boolean);
  return h(
    "section",
    { class: "card", "data-key": encodeURIComponent(instance.key), "aria-labelledby": "instance-name" },
    h(
      "div",
      { class: "card-head" },
      h("h3", { id: "instance-name", class: "mono", tabindex: "-1" }, instance.id),
      badge(instance.status),
      h("a", { class: "close", href: `#/services/${encodeURIComponent(instance.service)}`, "aria-label": `Close ${instance.id}` }, icon("close")),
    ),
    h("dl", { class: "facts" }, facts.map(([name, value]) => h("div", {}, h("dt", {}, name), h("dd", {}, value)))),
    h("h4", {}, plural(own.length, "check")),
    own.length > 0 && h("ul", { class: "checks" }, own.sort(order).map(item)),
    added.length > 0 && h("h4", {}, "Added by Shoal"),
    failing.length > 0 && h("ul", { class: "checks" }, failing.sort(order).map(item)),
    passing.length > 0 && h("p", { class: "muted" }, `Passing: ${passing.map(({ name, id }) => name || id).join(", ")}.`),
    h("h4", {}, `Checks of its node ${instance.node}`),
    h("ul", { class: "checks" }, node.map(item)),
  );
}

/** A text that changes whenever the details of an instance must be drawn again. */
export function cardSignature(store, instance) {
  const node = nodeChecks(store, instance.node);
  return JSON.stringify([instance.key, instance.weights, instance.priority, instance.status, instance.address, instance.port, instance.tags, [...instance.meta], instance.zone, instance.routing, shareOf(store, instance), [...instance.checks.values()], node]);
}
