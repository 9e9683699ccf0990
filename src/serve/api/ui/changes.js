// Converts changes from the agent to objects for the tables and to texts for the list of events.

import { endpoint, fold, plural, reason, searchable } from "./format.js";

const TONES = {
  passing: "good",
  alive: "good",
  warning: "warn",
  suspect: "warn",
  critical: "bad",
  failed: "bad",
  maintenance: "quiet",
  left: "quiet",
  healthy: "good",
  degraded: "warn",
  standby: "warn",
  last_resort: "warn",
  conflict: "bad",
  unavailable: "bad",
  vanished: "bad",
};

export function tone(status) {
  return TONES[status] ?? "quiet";
}

/** Reads a JSON object whose keys users choose. A plain object would also have inherited keys, such as `constructor`. */
export function readMap(raw) {
  return new Map(Object.entries(raw ?? {}));
}

export const NODE_DRAIN = "_node_maintenance";

/** Whether a check is the one that `shoal run` keeps critical until its command is ready. */
export function isStartCheck(id) {
  return id?.startsWith("_start:") ?? false;
}

/** What people call the checks that Shoal adds itself, by the prefix of their IDs. */
const BUILT_IN_CHECKS = new Map([
  ["_listener", "listener check"],
  ["_start", "start check"],
  ["_holder", "heartbeat check"],
]);

/** Whether Shoal adds the check with this ID itself. */
export function isBuiltInCheck(id) {
  return BUILT_IN_CHECKS.has(id.split(":")[0]);
}

/** The text of an event about the check `id`, without an internal name. */
export function withoutInternalName(text, id) {
  const name = BUILT_IN_CHECKS.get(id?.split(":")[0]);
  return name ? text.replace(`check ${id}`, name) : text;
}

/** Reads a check in Consul's format or in Shoal's own. Both report maintenance as critical. */
export function readCheck(raw) {
  return {
    id: String(raw.id ?? raw.CheckID ?? ""),
    name: (raw.id ?? raw.CheckID) === "serfHealth" ? "Membership" : String(raw.name ?? raw.Name ?? ""),
    status: (raw.type ?? raw.Type) === "maintenance" ? "maintenance" : String(raw.status ?? raw.Status ?? ""),
    output: String(raw.output ?? raw.Output ?? ""),
    notes: String(raw.notes ?? raw.Notes ?? ""),
    type: String(raw.type ?? raw.Type ?? ""),
    since: Number(raw.since_unix_ms ?? 0),
  };
}

/** Reads an instance, with the fields that the page shows and searches. */
export function readInstance(raw) {
  const service = raw.service ?? {};
  const checks = (raw.checks ?? []).map(readCheck);
  const instance = {
    key: `${fold(raw.node)}\u0000${service.ID}`,
    node: String(raw.node),
    id: String(service.ID),
    service: String(service.Service),
    address: raw.address ?? service.Address ?? "",
    port: raw.port ?? service.Port ?? 0,
    socket: service.SocketPath ?? "",
    tags: service.Tags ?? [],
    meta: readMap(service.Meta),
    weights: service.Weights ?? null,
    zone: raw.zone ?? raw.region ?? "",
    priority: raw.priority ?? 0,
    health: raw.status ?? "passing",
    checks: new Map(checks.map((check) => [check.id, check])),
  };
  const meta = [...instance.meta].map(([key, value]) => `${key}=${value}`);
  const words = [instance.service, instance.id, instance.node, endpoint(instance.address, instance.port), instance.zone];
  instance.words = searchable([...words, ...instance.tags, ...meta].join("\n"));
  return instance;
}

export function readMember(raw) {
  const tags = Object.entries(raw.tags ?? {}).map(([key, value]) => `${key}=${value}`);
  return { ...raw, tags: readMap(raw.tags), key: fold(raw.name), words: searchable([raw.name, raw.address, raw.status, ...tags].join("\n")) };
}

/** The tones of events that their status does not give. */
const EVENT_TONES = {
  "member-silent": "warn",
  "member-flapping": "warn",
  "member-restarting": "quiet",
  "member-moved": "quiet",
  "member-tags": "quiet",
  "member-version": "quiet",
  "member-ports": "quiet",
  "member-updated": "quiet",
  "instance-updated": "quiet",
  "instance-excluded": "quiet",
  "check-updated": "quiet",
  "check-removed": "quiet",
  "maintenance-on": "quiet",
  "maintenance-off": "good",
  "remote-drain-on": "quiet",
  "remote-drain-off": "good",
  "service-unavailable": "bad",
  "service-available": "good",
  gap: "warn",
};

/** The tone of an event with this name, for something that has this status afterwards. */
export function eventTone(name, status) {
  return /^service-/.test(name) && status ? tone(status) : (EVENT_TONES[name] ?? tone(status));
}

/** The events with which a drained host goes down. Every view has the same words for them. */
export const SWITCH_OFF_TEXTS = new Map([
  ["member-failed", "is down in maintenance"],
  ["member-left", "left the cluster during maintenance"],
]);

/**
 * Returns a line for the list of events, or `null` if another change already says the same. The agent names the event.
 * `isDrained` says whether the node, or a removed instance, was in maintenance at the time.
 */
export function describe(change, isDrained) {
  const { event: name, check, instance, member } = change;
  const isImplied = name === "check-of-agent" || name === "instance-node-updated" || (name === "check-added" && check.status === "passing");
  // The node's own event has the time of a drain. This one repeats when the host is switched off.
  if (isImplied || (name === "instance-health" && instance.status === "maintenance")) return null;
  const said = { text: withoutInternalName(change.text, check?.id), tone: eventTone(name, (check ?? instance ?? member)?.status) };
  if (name === "instance-deregistered" && change.reason === "crashed") Object.assign(said, { text: "crashed", tone: "bad" });
  // A check's change carries the status of its instance.
  const isPlanned = isDrained || change.status === "maintenance";
  if (isPlanned && (["warn", "bad"].includes(said.tone) || name === "member-left")) {
    Object.assign(said, { text: SWITCH_OFF_TEXTS.get(name) ?? `${said.text} during maintenance`, tone: "quiet" });
  }
  const isStarting = (check ? [check] : (instance?.checks ?? [])).map(readCheck).some(({ id, status }) => isStartCheck(id) && status === "critical");
  if (isStarting && !change.previous && name !== "instance-health") said.tone = "quiet";
  const event = { index: change.index, at: change.at_unix_ms, node: change.node, name, service: null, count: 1, group: null, ...said };
  if (check) {
    const why = name === "maintenance-on" ? check.notes : change.kind === "check-removed" ? "" : check.output;
    const text = why ? `${said.text}: ${reason(why)}` : said.text;
    return { ...event, kind: "check", subject: check.service_id || change.node, service: check.service_id ? change.service : null, text };
  }
  if (!instance) return { ...event, kind: "member", subject: change.node };
  const ofInstance = { ...event, kind: "service", subject: instance.service.ID, ids: [instance.service.ID], service: instance.service.Service };
  if (name === "instance-deregistered" && change.reason === "crashed") return ofInstance;
  // When a host fails, all its instances change at the same time and with the same text.
  const text = name === "instance-registered" ? `registered, ${isStarting ? "starting" : instance.status}` : said.text;
  return { ...ofInstance, text, group: `${change.node}\u0000${text}` };
}

/** How long after a host's discovery its instances and checks still count as initial contents. */
const CATCH_UP_MS = 3000;
const ARRIVALS = ["member-joined", "member-found", "member-restarted"];

/**
 * Tells a view's initial contents from its events. A view starts empty, so its log reports everything that already existed
 * as a change at the time of loading. The log does not mark those changes, so this class infers them, and errs towards
 * omitting an event. Pass it every change, oldest first.
 */
export class InitialContents {
  #agent;
  /** The time of the oldest known change. The log may have dropped the discovery of a host, but not later than this. */
  #oldestAt = null;
  /** When the view loaded each host, by folded name; `null` for a host that really joined. */
  #loadedAt = new Map();

  /** `agent` is the status of the agent, or `null` for the view of a linked cluster. */
  constructor(agent) {
    this.#agent = agent;
  }

  includes(change) {
    const { at_unix_ms: at, event, node, member, instance, check } = change;
    this.#oldestAt ??= at;
    if (!at) return true;
    const key = fold(node);
    if (ARRIVALS.includes(event)) {
      const existed = this.#agent === null ? at - this.#oldestAt <= CATCH_UP_MS : member.generation <= this.#agent.generation;
      if (existed || event !== "member-restarted") this.#loadedAt.set(key, existed ? at : null);
      // A link carries hosts without services only on demand, so their arrival is no join.
      return existed || (this.#agent === null && event !== "member-restarted");
    }
    if (event === "member-removed") this.#loadedAt.delete(key);
    if (!instance && !check) return false;
    const loadedAt = this.#loadedAt.has(key) ? this.#loadedAt.get(key) : this.#oldestAt;
    // The agent loads its own registrations in one step.
    const isLocal = this.#agent !== null && key === fold(this.#agent.node);
    return loadedAt !== null && at - loadedAt <= (isLocal ? 0 : CATCH_UP_MS);
  }
}

/** Whether `event` is the same change as `last`, of another instance. The list shows both as one line. */
export function joins(event, last) {
  return Boolean(last) && event.group !== null && event.group === last.group && event.at - last.at < 500;
}

/** The line for `last` and an event that joins it. */
export function merge(event, last) {
  return { ...last, count: last.count + 1, index: event.index, ids: [...last.ids, ...event.ids] };
}

/** The line of a deregistration, once it is known that one of its instances crashed. */
export function withCrash(event, { id, cause }) {
  const crashed = [...(event.crashed ?? []), id];
  let text = `stopped, and ${crashed.length} of them crashed`;
  if (crashed.length === event.count) text = event.count === 1 ? `crashed: ${cause}` : "crashed";
  return { ...event, crashed, text, tone: "bad", group: null };
}

const PLURAL_VERBS = new Map([["is", "are"], ["was", "were"], ["has", "have"]]);

/** What happened, in agreement with the number of its subject. */
export function predicate({ text, count }) {
  return count > 1 ? text.replace(/^\w+/, (verb) => PLURAL_VERBS.get(verb) ?? verb) : text;
}

/** The name of what changed, or the number of instances. */
export function subject(event) {
  return event.count > 1 ? plural(event.count, "instance") : event.subject;
}
