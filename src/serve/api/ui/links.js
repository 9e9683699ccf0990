// Linked clusters: the choice of the cluster that the page shows, and the table of links.

import { cluster, getJson, urlOfCluster } from "./api.js";
import { h, refill } from "./dom.js";
import { bytes, byName, count, shortTime, since } from "./format.js";
import { badge } from "./header.js";
import { Table } from "./table.js";

const REFRESH_MS = 5000;

/** Offers the clusters that are linked with the agent's own one. Without any, nothing is shown. */
export async function offerClusters() {
  const choice = document.getElementById("cluster-choice");
  const names = await getJson("/v1/catalog/datacenters");
  const [own] = names;
  if (cluster() === own) location.replace(urlOfCluster(null));
  // An unknown cluster stays selected, because its link may be about to return.
  if (cluster() !== null && !names.includes(cluster())) names.push(cluster());
  const isLinked = names.length > 1;
  document.getElementById("tab-links").hidden = !isLinked;
  choice.hidden = !isLinked;
  // Metrics describe the agent and its own cluster.
  document.getElementById("tab-metrics").hidden = cluster() !== null;
  if (cluster() !== null && document.querySelector("#tab-metrics[aria-current]")) location.hash = "#/services";
  refill(choice, JSON.stringify(names), () => names.map((name) => h("option", { value: name }, name === own ? `${name} (own)` : name)));
  choice.value = cluster() ?? own;
  choice.onchange = () => location.assign(urlOfCluster(choice.value === own ? null : choice.value));
}

/** Whether the page shows a linked cluster that does not respond. */
export async function isLinkSilent() {
  if (cluster() === null) return false;
  const links = await getJson("/v1/shoal/links");
  return !links.some((link) => link.cluster === cluster() && link.is_heard);
}

function state(link) {
  if (link.is_heard) return badge("alive", "connected");
  if (!link.silent_since_unix_ms) return badge("suspect", "no contact yet");
  return [badge("failed", "silent"), h("span", { class: "muted since" }, ` since at least ${since(link.silent_since_unix_ms)}`)];
}

/** The links of the agent's cluster with others. */
export class Links {
  #table;
  #timer = null;

  constructor() {
    const speakers = (link) => link.speakers.map(({ node, address }) => `${node} (${address})`).join(", ");
    const traffic = ({ here }) => (here?.speaks ? `${bytes(here.bytes_sent)} out, ${bytes(here.bytes_received)} in` : "–");
    this.#table = new Table({
      caption: "Links with other clusters",
      columns: [
        { id: "cluster", label: "Cluster", value: (link) => link.cluster, cell: (link) => link.cluster, order: (a, b) => byName(a.cluster, b.cluster) },
        { id: "state", label: "State", value: (link) => `${link.is_heard} ${link.silent_since_unix_ms}`, cell: state, order: (a, b) => a.is_heard - b.is_heard },
        { id: "rtt", label: "Round trip", class: "number-cell", value: (link) => link.rtt_ms, cell: (link) => (link.rtt_ms === null ? "–" : shortTime(link.rtt_ms / 1000)), order: (a, b) => (a.rtt_ms ?? Infinity) - (b.rtt_ms ?? Infinity) },
        { id: "members", label: "Members", class: "number-cell", value: (link) => link.members, cell: (link) => count(link.members) },
        { id: "services", label: "Services", class: "number-cell", value: (link) => link.services, cell: (link) => count(link.services) },
        { id: "through", label: "Through", value: (link) => link.through.join(), cell: (link) => link.through.join(", ") || "–" },
        { id: "speakers", label: "Hosts there", class: "optional", value: speakers, cell: (link) => speakers(link) || "–" },
        { id: "traffic", label: "This host", class: "optional", value: traffic, cell: traffic },
      ],
      key: (link) => link.cluster,
      order: "cluster",
      empty: "Loading …",
    });
    this.element = h("section", { "aria-label": "Links" }, h("h2", { tabindex: "-1" }, "Links with other clusters"), this.#table.element);
  }

  open(_, focus) {
    if (focus) this.element.querySelector("h2").focus();
    const refresh = async () => {
      try {
        this.#table.show(await getJson("/v1/shoal/links"));
        this.#table.setEmpty("This cluster has no links.");
      } catch {
        // The header reports an agent that cannot be reached.
      }
    };
    refresh();
    this.#timer ??= setInterval(() => document.hidden || refresh(), REFRESH_MS);
  }

  close() {
    clearInterval(this.#timer);
    this.#timer = null;
  }

  update() {}
}
