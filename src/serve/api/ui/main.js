// The entry point: requests data, follows the stream of changes, and shows the view that the address names.

import { Access } from "./access.js";
import { cluster, forgetDenials, getIndexed, getJson, Refused } from "./api.js";
import { InitialContents } from "./changes.js";
import { loadDepartures } from "./departures.js";
import { Dependencies } from "./dependencies.js";
import { setAttribute } from "./dom.js";
import { Events } from "./events.js";
import { Metrics } from "./metrics.js";
import { Header } from "./header.js";
import { handleKeysAndLinks } from "./input.js";
import { isLinkSilent, Links, offerClusters } from "./links.js";
import { NetworkMap } from "./latency.js";
import { Members } from "./members.js";
import { Refusals } from "./refusals.js";
import { Services } from "./services.js";
import { INSTANCES_MAX, Store } from "./store.js";
import { Stream } from "./stream.js";

const STATUS_EVERY_MS = 2000;
const PATIENCE_MS = 5000;
/** Interval for round-trip times, coordinates, outputs of checks, proxies and refusals. They are not part of the stream of changes. */
const PLACES_EVERY_MS = 10000;
/**
 * Time after which a hidden tab closes its connection. Browsers allow six connections to an agent for all tabs
 * together.
 */
const REST_AFTER_MS = 60000;
const HISTORY = 300;
const RETRY_MS = 2000;
/** If the stream is behind the agent's status for longer than this, it is broken and is opened again. */
const BEHIND_MAX_MS = 4000;
/** Minimum time between two requests for the routing while changes continue. */
const ROUTING_EVERY_MS = 250;
/** Bookmarks may have these names of views. */
const VIEW_ALIASES = new Map([["map", "latency"], ["figures", "metrics"]]);

const store = new Store();
const header = new Header(store);
const views = {
  services: new Services(store),
  members: new Members(store),
  callers: new Dependencies(store),
  latency: new NetworkMap(store),
  links: new Links(),
  events: new Events(store),
  metrics: new Metrics(store),
  refusals: new Refusals(),
};
const access = new Access(() => {
  forgetDenials();
  start();
});
const main = document.getElementById("main");

let stream = null;
let focused = null;
let shown = null;
let running = 0;
let snapshotCount = 0;
let naming = null;
let departures = null;
/** The generation of an agent that is too old to know proxies. */
let withoutProxies = null;
let hiddenSince = null;
let behindSince = null;
/** `idle`, `asking`, or `again` if something has changed since the pending request for the routing was sent. */
let routing = "idle";

// ---- navigation

function parts() {
  const path = location.hash.replace(/^#\/?/, "").split("?")[0];
  const read = (part) => {
    try {
      return decodeURIComponent(part);
    } catch {
      return part;
    }
  };
  const [first, ...rest] = path.split("/").map(read);
  const view = VIEW_ALIASES.get(first) ?? first;
  return Object.hasOwn(views, view) ? [view, rest.filter((part) => part !== "")] : ["services", []];
}

/** On narrow screens a view shows one item at a time, so the focus moves to the chosen item. */
const narrow = matchMedia("(max-width: 900px)");

function route(byReader) {
  const [name, rest] = parts();
  const hadFocus = document.activeElement !== document.body;
  const focus = byReader && (shown !== name || narrow.matches || rest.length > 1);
  if (shown !== name) {
    views[shown]?.close?.();
    main.replaceChildren(views[name].element);
    shown = name;
    scrollTo(0, 0);
  }
  for (const tab of document.querySelectorAll("#tabs a")) {
    setAttribute(tab, "aria-current", tab.id === `tab-${name}` ? "page" : null);
  }
  views[name].open(rest, focus);
  // The focused element may have been removed with the closed view.
  if (byReader && hadFocus && document.activeElement === document.body) main.focus({ preventScroll: true });
  if (name === "latency" || name === "members") refreshPlaces();
  if ((name === "services" || name === "members") && rest.length > 0) refreshOutputs();
}

addEventListener("hashchange", () => route(true));
handleKeysAndLinks(main, () => access.isOpen, () => route(false));
store.listen((topics) => {
  header.update(topics);
  views[shown]?.update(topics);
});

// ---- stream of changes

/** Shows the error in the header. If the agent requires a token, opens the form for it. */
function failed(error) {
  if (error instanceof Refused && error.wantsToken) {
    stop();
    access.open();
  } else {
    // The form would hide the banner.
    access.close();
  }
  store.setLink(error instanceof Refused ? "refused" : "broken", error);
}

async function start() {
  stop();
  const run = running;
  store.setLink("connecting");
  try {
    const status = await getJson("/v1/shoal/status");
    if (run !== running) return;
    access.close();
    store.takeStatus(status);
    await offerClusters();
    store.isLinkSilent = await isLinkSilent();
    if (run !== running) return;
    follow(cluster() === null && (status.catalog?.instances ?? 0) > INSTANCES_MAX);
  } catch (error) {
    if (run !== running) return;
    failed(error);
    if (access.isOpen) return;
    setTimeout(() => run === running && start(), RETRY_MS);
    return;
  }
  pollStatus(run);
  refreshProxies();
  views.refusals.refresh();
  if (needsMembers()) refreshPlaces();
}

function stop() {
  running += 1;
  store.owedSince = null;
  stream?.stop();
  stream = null;
  focused?.stop();
  focused = null;
  naming?.abort();
  departures?.abort();
}

function follow(large) {
  store.large = large;
  stream?.stop();
  stream = new Stream(large ? "/v1/shoal/watch?snapshot=members" : "/v1/shoal/watch", take, (state, error) => {
    if (state === "live") store.setLink("live");
    else if (error instanceof Refused) failed(error);
    else store.setLink("broken", error);
  });
  if (large) {
    followNames(running);
    choose(parts()[0] === "services" ? (parts()[1][0] ?? null) : null);
  }
}

function take(type, data) {
  if (type === "snapshot") {
    store.takeSnapshot(data);
    takeHistory(data.index);
    departures?.abort();
    departures = new AbortController();
    // A member whose drain is unknown is shown as left, which is true too.
    loadDepartures(store, departures.signal).catch(() => {});
  } else if (type === "change") {
    const event = store.takeChange(data);
    if (event) header.announce(event);
    if (!store.large && store.instances.size > INSTANCES_MAX * 1.2) follow(true);
  }
  views[shown]?.timeline?.notice(type === "change" ? data : null);
  refreshRouting();
}

/**
 * Requests the health of services, the causes of instances, and the weights of the service on view. Any change can affect them.
 */
async function refreshRouting() {
  const isIdle = routing === "idle";
  routing = "again";
  if (!isIdle) return;
  while (routing === "again") {
    routing = "asking";
    const service = parts()[0] === "services" ? parts()[1][0] : undefined;
    try {
      store.takeHealths(await getJson("/v1/shoal/services?exceptions"));
      if (!store.large) store.takeCauses(await getJson("/v1/shoal/routing?causes"));
      else if (service !== undefined) store.takeCauses(await getJson(`/v1/shoal/routing?causes&service=${encodeURIComponent(service)}`));
      if (service !== undefined) store.takeShares(await getJson(`/v1/shoal/routing?service=${encodeURIComponent(service)}`));
    } catch {
      // While the banner dates the whole page, the known outages stay. Otherwise they would pass for current ones.
      if (store.link.state === "live" && store.doubt === null) {
        store.takeShares([]);
        store.takeCauses(null);
        store.takeHealths(null);
      }
    }
    await new Promise((resolve) => setTimeout(resolve, ROUTING_EVERY_MS));
  }
  routing = "idle";
}

/** Requests the changes before a snapshot, until that succeeds or a newer snapshot arrives. */
async function takeHistory(upTo) {
  snapshotCount += 1;
  const [run, snapshot] = [running, snapshotCount];
  const isCurrent = () => run === running && snapshot === snapshotCount;
  store.feed.awaitHistory();
  while (isCurrent()) {
    try {
      // The polled status may still be from before a restart of the agent.
      const [{ changes }, status] = await Promise.all([getJson(`/v1/shoal/changes?limit=${HISTORY}`), getJson("/v1/shoal/status")]);
      if (!isCurrent()) return;
      store.feed.noteRun(status, Math.min(upTo, changes[0]?.index ?? upTo));
      store.takeHistory(changes, upTo, new InitialContents(cluster() === null ? status : null));
      return;
    } catch {
      await new Promise((resolve) => setTimeout(resolve, RETRY_MS));
    }
  }
}

/** In a large cluster: follows the names of services. */
async function followNames(run) {
  naming?.abort();
  naming = new AbortController();
  const { signal } = naming;
  let index = 0;
  while (run === running && !signal.aborted) {
    try {
      const answer = await getIndexed(`/v1/catalog/services?wait=55s&index=${index}`, { patience: 70000, signal });
      store.names = Object.keys(answer.body);
      store.hasNames = true;
      index = answer.index;
      store.changed("services");
    } catch {
      index = 0;
    }
    await new Promise((resolve) => setTimeout(resolve, 1000));
  }
}

/** In a large cluster: follows the instances of the displayed service. */
function choose(service) {
  focused?.stop();
  focused = null;
  store.takeSnapshot({ service: "", instances: [] });
  store.takeCauses(null);
  if (service === null) return;
  refreshRouting();
  focused = new Stream(
    `/v1/shoal/watch?service=${encodeURIComponent(service)}`,
    (type, data) => (type === "snapshot" ? store.takeSnapshot(data) : store.apply(data)),
    () => {},
  );
}
views.services.onChoose = (service) => {
  store.takeShares([]);
  if (store.large) choose(service);
  else if (store.ready && service !== null) refreshRouting();
};

// ---- polling

async function pollStatus(run) {
  while (run === running) {
    await new Promise((resolve) => setTimeout(resolve, STATUS_EVERY_MS));
    if (run !== running) return;
    if (document.hidden) continue;
    store.owedSince = performance.now();
    try {
      const status = await getJson("/v1/shoal/status", { patience: PATIENCE_MS });
      // A restarted agent may have other access rules.
      if (status.generation !== store.status.generation) forgetDenials();
      store.takeStatus(status);
      store.isLinkSilent = await isLinkSilent();
      if (run !== running) return;
      catchUp();
    } catch (error) {
      if (run !== running) return;
      failed(error);
    }
    store.owedSince = null;
  }
}

/** Compares the stream with the number of the newest change in the agent's status. Reopens a stream that stays behind. */
function catchUp() {
  const { state } = store.link;
  if (state === "broken" || state === "refused") stream?.retry();
  // The number of a linked cluster's newest change is not in the status.
  const behind = cluster() === null && (store.status.view?.change ?? 0) > store.last && state === "live" && store.ready;
  behindSince = behind ? (behindSince ?? performance.now()) : null;
  if (behind && performance.now() - behindSince > BEHIND_MAX_MS) {
    behindSince = null;
    stream?.retry();
  }
}

/** A failed member can become gone without a change. Of a linked cluster the agent knows all hosts only while somebody asks. */
function needsMembers() {
  return shown === "latency" || shown === "members" || cluster() !== null || store.status?.members?.failed > 0;
}

async function refreshPlaces() {
  if (store.link.state === "refused" || access.isOpen) return;
  try {
    if (shown === "latency") store.takeCoordinates(await getJson("/v1/coordinate/nodes"));
    store.takeMembers(await getJson("/v1/shoal/members"));
  } catch {
    // The next attempt follows soon, and the header already reports an unreachable agent.
  }
}

/** The agent knows only the proxies of its own cluster. */
async function refreshProxies() {
  const { generation } = store.status;
  if (cluster() !== null || withoutProxies === generation) return;
  try {
    store.takeSilentProxies((await getJson("/v1/shoal/proxies")).silent ?? []);
  } catch (error) {
    // After any other error the next attempt follows soon, and the header already reports an unreachable agent.
    if (!(error instanceof Refused) || error.status !== 404) return;
    withoutProxies = generation;
    store.takeSilentProxies([]);
  }
}

/** Requests the current outputs of all failing checks, and of the passing ones on view. */
async function refreshOutputs() {
  if (store.link.state !== "live" || !store.ready) return;
  try {
    const paths = ["/v1/health/state/critical", "/v1/health/state/warning", ...views[shown].outputPaths()];
    for (const path of paths) store.takeOutputs(await getJson(path));
  } catch {
    // The next attempt follows soon, and the header already reports an unreachable agent.
  }
}

setInterval(() => {
  if (document.hidden) return;
  if (needsMembers()) refreshPlaces();
  if (shown === "services" || shown === "members") refreshOutputs();
  if (store.link.state !== "live") return;
  // Time alone can change the health of a service.
  refreshRouting();
  refreshProxies();
  views.refusals.refresh();
  // The next attempt follows soon, and the header already reports an unreachable agent.
  offerClusters().catch(() => {});
}, PLACES_EVERY_MS);

setInterval(() => {
  if (!document.hidden) {
    header.tick();
  } else if (hiddenSince !== null && stream !== null && performance.now() - hiddenSince > REST_AFTER_MS) {
    stop();
    store.setLink("idle");
  }
}, 1000);

document.addEventListener("visibilitychange", () => {
  hiddenSince = document.hidden ? performance.now() : null;
  if (!document.hidden && store.link.state === "idle") start();
});

route(false);
start();
