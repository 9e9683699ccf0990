// The data of the page: members, instances, checks, the latest events and metrics. Its size is limited. Listeners are
// notified of changes at most once per frame.

import { NODE_DRAIN, readCheck, readInstance, readMember } from "./changes.js";
import { Feed } from "./feed.js";
import { fold } from "./format.js";
import { FINE, statusOf } from "./routing.js";

/** Maximum number of readings of the counters: five minutes, with one every two seconds. */
const READINGS_MAX = 150;
/** With more instances than this, the page requests only those of one service at a time. */
export const INSTANCES_MAX = 10000;
const FRAME_MS = 80;
/** If more members than this have left, lists and counts fold them. */
const LEFT_MAX = 3;
/** The reason with which the manual drains a host that will not come back. */
const SCALE_IN = /^scale-in([ :,]|$)/;

export class Store {
  members = new Map();
  nodeChecks = new Map();
  instances = new Map();
  /** Services by folded name, each with its name and its instances by key. */
  services = new Map();
  feed = new Feed(() => this.changed("events"));
  status = null;
  /** Whether `status` is from before the connection broke, and so perhaps from an earlier run of the agent. */
  isStatusStale = false;
  /** The last time at which the tables were known to be current; `null` before the first snapshot. */
  currentAt = null;
  /** When the pending status request was sent; `null` if there is none. */
  owedSince = null;
  readings = [];
  /** `null` until they have arrived. */
  coordinates = null;
  /** Index of the newest change in the tables. */
  last = 0;
  link = { state: "connecting", error: null };
  /** Whether there are too many instances to store all of them. */
  large = false;
  /** In a large cluster: the names of all services, without their instances. */
  names = [];
  /** Whether the first snapshot has arrived. Until then the empty tables mean nothing. */
  ready = false;
  /** In a large cluster: whether the names have arrived, and the instances of the displayed service. */
  hasNames = false;
  hasChosen = false;
  /** The routing of the instances that have a cause, by key; `null` until it has arrived. */
  #causes = null;
  /** For the service on view: each returned instance's fraction of their total weight, by key. */
  shares = new Map();
  /** @type {Map<string, import("./health.js").HealthReport> | null} The services that are not healthy or have a single writer. */
  healths = null;
  /** Keys of the members that lists and counts fold: those that the agent reports as gone, and those that left. */
  gone = new Set();
  /** @type {string | null} Why the tables may be stale or incomplete, in a few words. */
  doubt = "not connected";
  /** Whether the linked cluster on view has stopped responding. */
  isLinkSilent = false;
  /** @type {import("./proxies.js").SilentProxy[]} */
  silentProxies = [];
  /** For members that have left, by key: their `generation`, and the reason of their drain as `notes`, or `null` without one. */
  #departures = new Map();
  #listeners = new Set();
  #dirty = new Set();
  #timer = null;
  #flushed = 0;

  listen(listener) {
    this.#listeners.add(listener);
  }

  /** Records a change of these topics. Listeners are notified of all recorded changes at once. */
  changed(...topics) {
    topics.forEach((topic) => this.#dirty.add(topic));
    if (this.#timer !== null) return;
    const wait = Math.max(0, this.#flushed + FRAME_MS - performance.now());
    this.#timer = setTimeout(() => {
      const dirty = this.#dirty;
      this.#dirty = new Set();
      this.#timer = null;
      if (this.#findGone()) dirty.add("members").add("services");
      this.#listeners.forEach((listener) => listener(dirty));
      this.#flushed = performance.now();
    }, wait);
  }

  /** Returns whether the members that are gone have changed. */
  #findGone() {
    const members = [...this.members.values()];
    const left = members.filter((member) => member.status === "left" && !this.isDrained(member.name));
    const before = this.gone;
    this.gone = new Set([...members.filter(({ gone }) => gone), ...(left.length > LEFT_MAX ? left : [])].map(({ key }) => key));
    return before.size !== this.gone.size || [...before].some((key) => !this.gone.has(key));
  }

  /** Whether the node is in maintenance, or was when it left. */
  isDrained(node) {
    return this.drainReason(node) !== null;
  }

  /** The operator's reason for the maintenance of a node, which may be empty; `null` if it is not in maintenance. */
  drainReason(node) {
    const key = fold(node);
    return this.#departures.get(key)?.notes ?? this.nodeChecks.get(key)?.get(NODE_DRAIN)?.notes ?? null;
  }

  /** The members that have left, without the page knowing whether they were drained. */
  unexplainedLeaves() {
    return [...this.members.values()].filter(({ key, status, gone }) => status === "left" && !gone && !this.#departures.has(key));
  }

  /** `notes` is the reason of the drain with which a member left, or `null` if it had none. */
  takeDeparture(member, notes) {
    if (!this.#hasLeft(member.key, member.generation)) return;
    this.#departures.set(member.key, { generation: member.generation, notes: SCALE_IN.test(notes ?? "") ? null : notes });
    this.changed("members", "services");
  }

  #hasLeft(key, generation) {
    const member = this.members.get(key);
    return member?.status === "left" && member.generation === generation;
  }

  /** Whether a member has left or stopped responding while in maintenance, which is no failure. */
  isSwitchedOff({ name, status, silent }) {
    return (status !== "alive" || silent) && this.isDrained(name);
  }

  /** The state of a member as every view shows it. `status` selects the symbol and the colour. */
  stateOf(member) {
    if (this.isDrained(member.name)) {
      return { status: "maintenance", word: this.isSwitchedOff(member) ? "down in maintenance" : "in maintenance" };
    }
    if (member.restarting) return { status: member.status, word: "restarting" };
    return member.silent && member.status === "alive" ? { status: "suspect", word: "silent" } : { status: member.status, word: member.status };
  }

  /** The names of all services, including those that have lost their last instance to a crash or with a host. */
  serviceNames() {
    const registered = this.large ? this.names : [...this.services.values()].map(({ name }) => name);
    const lost = [...(this.healths?.values() ?? [])].filter(({ health, crashes }) => health === "vanished" || crashes).map(({ service }) => service);
    return [...new Map([...lost, ...registered].map((name) => [fold(name), name])).values()];
  }

  instanceCount() {
    return this.status?.catalog?.instances;
  }

  setDoubt(doubt) {
    if (doubt !== this.doubt) this.changed("services");
    this.doubt = doubt;
  }

  setLink(state, error = null) {
    if (this.link.state !== state || this.link.error !== error) {
      this.isStatusStale ||= state === "broken";
      this.link = { state, error };
      this.changed("link");
    }
  }

  /** Replaces all tables. A snapshot with `service` contains only the instances of that service. */
  takeSnapshot(snapshot) {
    if (snapshot.members) {
      this.members = new Map(snapshot.members.map(readMember).map((member) => [member.key, member]));
      this.#departures = new Map([...this.#departures].filter(([key, { generation }]) => this.#hasLeft(key, generation)));
      this.nodeChecks = new Map();
      for (const raw of snapshot.checks ?? []) this.#putNodeCheck(raw.Node, readCheck(raw));
      this.last = snapshot.index;
      this.currentAt = Date.now();
    }
    if (snapshot.instances && (snapshot.service !== undefined || !this.large)) {
      this.instances = new Map();
      this.services = new Map();
      for (const raw of snapshot.instances) this.#putInstance(readInstance(raw));
    }
    this.ready ||= Boolean(snapshot.members);
    this.hasChosen = snapshot.service === undefined ? this.hasChosen : snapshot.service !== "";
    this.changed("members", "services");
  }

  /** Applies a change from the main stream. Returns the event for it, or `null`. */
  takeChange(change) {
    this.last = change.index;
    this.currentAt = Date.now();
    const removed = change.kind === "instance-removed" && this.instances.get(`${fold(change.node)}\u0000${change.instance.service.ID}`);
    const event = this.feed.takeChange({ ...change, isDrained: this.isDrained(change.node) || removed?.health === "maintenance" });
    const ofInstance = change.instance || change.check?.service_id;
    if (!(this.large && ofInstance)) this.apply(change);
    return event;
  }

  /** Adds events from before the newest snapshot. They do not change the tables. */
  takeHistory(changes, upTo, initialContents) {
    const isDrain = ({ check }) => check?.id === NODE_DRAIN;
    // A node's oldest change of its drain also tells its state before that change.
    const drained = new Map(changes.filter(isDrain).toReversed().map(({ node, kind, previous }) => [fold(node), kind === "check-removed" || Boolean(previous)]));
    const marked = changes.map((change) => {
      if (isDrain(change)) drained.set(fold(change.node), change.kind !== "check-removed");
      const isDrained = drained.get(fold(change.node)) ?? this.isDrained(change.node);
      // A node that is still drained when it returns says so again.
      if (change.event === "member-left") drained.set(fold(change.node), false);
      return { ...change, isDrained };
    });
    this.feed.takeHistory(marked, upTo, initialContents);
    this.#markCrashes();
  }

  /** Whether the tables have all the instances that a view can ask for. */
  get hasInstances() {
    return this.ready && (!this.large || this.hasChosen);
  }

  /** `null` means that they are unknown. */
  takeCauses(rows) {
    this.#causes = rows && new Map(rows.map((row) => [`${fold(row.node)}\u0000${row.id}`, row]));
    for (const instance of this.instances.values()) Object.assign(instance, this.#verdictOn(instance));
    this.changed("services");
  }

  /** Takes the routing of all instances of one service. */
  takeShares(rows) {
    const returned = rows.filter((row) => row.returned);
    const total = returned.reduce((sum, row) => sum + row.weight, 0);
    this.shares = new Map(total === 0 ? [] : returned.map((row) => [`${fold(row.node)}\u0000${row.id}`, row.weight / total]));
    this.changed("services");
  }

  /** `null` means that the agent did not respond. */
  takeHealths(reports) {
    this.healths = reports && new Map(reports.map((report) => [fold(report.service), report]));
    this.changed("services");
    this.#markCrashes();
  }

  takeSilentProxies(proxies) {
    if (JSON.stringify(proxies) !== JSON.stringify(this.silentProxies)) this.changed("services");
    this.silentProxies = proxies;
  }

  #markCrashes() {
    this.feed.markCrashes([...(this.healths?.values() ?? [])].flatMap((report) => report.crashes ?? []));
  }

  apply(change) {
    const node = fold(change.node);
    if (change.kind === "member-changed") {
      this.#putMember(readMember(change.member));
    } else if (change.kind === "member-removed") {
      this.members.delete(node);
      this.nodeChecks.delete(node);
      this.#departures.delete(node);
    } else if (change.kind === "instance-removed") {
      this.#removeInstance(`${node}\u0000${change.instance.service.ID}`);
    } else if (change.instance) {
      this.#putInstance(readInstance(change.instance));
    } else if (change.check) {
      this.#applyCheck(node, change);
    }
    this.changed(change.kind.startsWith("member") ? "members" : "services");
  }

  #putMember(member) {
    const before = this.members.get(member.key);
    this.members.set(member.key, member);
    if (member.status !== "left") {
      this.#departures.delete(member.key);
    } else if (before && before.status !== "left") {
      this.takeDeparture(member, this.drainReason(member.name));
      // The checks leave the catalog with their node, and the stream has no changes for them.
      this.nodeChecks.delete(member.key);
    }
  }

  #applyCheck(node, change) {
    const check = readCheck(change.check);
    const place = change.check.service_id ? this.instances.get(`${node}\u0000${change.check.service_id}`)?.checks : this.nodeChecks.get(node);
    check.since = change.previous === change.check.status ? (place?.get(check.id)?.since ?? 0) : change.at_unix_ms;
    const removed = change.kind === "check-removed";
    if (!change.check.service_id) {
      if (removed) this.nodeChecks.get(node)?.delete(check.id);
      else this.#putNodeCheck(node, check);
      this.changed("members");
      return;
    }
    const instance = this.instances.get(`${node}\u0000${change.check.service_id}`);
    if (!instance) return;
    const checks = new Map(instance.checks);
    if (removed) checks.delete(check.id);
    else checks.set(check.id, check);
    this.#putInstance({ ...instance, checks, health: change.status ?? instance.health });
  }

  /** Takes the current outputs of checks. The stream contains those from the last change of a status. */
  takeOutputs(list) {
    let isNew = false;
    for (const raw of list) {
      const node = fold(raw.Node);
      const checks = raw.ServiceID ? this.instances.get(`${node}\u0000${raw.ServiceID}`)?.checks : this.nodeChecks.get(node);
      const known = checks?.get(raw.CheckID);
      if (known?.status === raw.Status && known.output !== raw.Output) {
        checks.set(raw.CheckID, { ...known, output: raw.Output });
        isNew = true;
      }
    }
    if (isNew) this.changed("services", "members");
  }

  #putNodeCheck(node, check) {
    const key = fold(node);
    if (!this.nodeChecks.has(key)) this.nodeChecks.set(key, new Map());
    this.nodeChecks.get(key).set(check.id, check);
  }

  /** The `routing` of an instance, which is `null` while the stream is ahead of the causes, and the `status` to show. */
  #verdictOn({ key, health }) {
    const routing = this.#causes && (this.#causes.get(key) ?? (health === "passing" ? FINE : null));
    return { routing, status: routing ? statusOf(routing) : health };
  }

  #putInstance(reported) {
    const instance = { ...reported, ...this.#verdictOn(reported) };
    const before = this.instances.get(instance.key);
    if (before && fold(before.service) !== fold(instance.service)) this.#removeInstance(instance.key);
    this.instances.set(instance.key, instance);
    const name = fold(instance.service);
    let service = this.services.get(name);
    if (!service) {
      service = { key: name, name: instance.service, instances: new Map() };
      this.services.set(name, service);
    }
    service.instances.set(instance.key, instance);
  }

  #removeInstance(key) {
    const instance = this.instances.get(key);
    if (!instance) return;
    this.instances.delete(key);
    const name = fold(instance.service);
    const service = this.services.get(name);
    service?.instances.delete(key);
    if (service?.instances.size === 0) this.services.delete(name);
  }

  takeStatus(status) {
    this.status = status;
    this.isStatusStale = false;
    if (this.ready && this.link.state === "live") this.currentAt = Date.now();
    const last = this.readings[this.readings.length - 1];
    // After a restart of the agent, its counters start from 0.
    if (last && last.generation !== status.generation) this.readings = [];
    this.readings.push({ at: performance.now(), age: this.viewAge(), generation: status.generation, counters: status.counters ?? {} });
    if (this.readings.length > READINGS_MAX) this.readings.shift();
    this.changed("status");
  }

  /** Seconds since the agent received a datagram from another one, as of its last response. */
  viewAge() {
    return this.status?.view?.age_s ?? null;
  }

  takeMembers(list) {
    // Take only the fields that the stream does not contain. For all others the stream is more recent.
    for (const raw of list) {
      const known = this.members.get(fold(raw.name));
      if (known && known.generation === raw.generation) {
        known.rtt_ms = raw.rtt_ms;
        known.incarnation = raw.incarnation;
        known.held = raw.held;
        known.flapping = raw.flapping;
        known.gone = raw.gone && known.status === raw.status;
      }
    }
    this.changed("members");
  }

  takeCoordinates(list) {
    this.coordinates = list;
    this.changed("coordinates");
  }

  /** The rate of a counter between two readings, per second; `null` if it is unknown. */
  rates(name) {
    const list = [];
    for (let i = 1; i < this.readings.length; i += 1) {
      const [a, b] = [this.readings[i - 1], this.readings[i]];
      const seconds = (b.at - a.at) / 1000;
      const grown = (b.counters[name] ?? 0) - (a.counters[name] ?? 0);
      list.push({ at: b.at, value: seconds > 0.01 && grown >= 0 ? grown / seconds : null });
    }
    return list;
  }
}
