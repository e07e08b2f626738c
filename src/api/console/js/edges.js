// Edge replicas: the fleet that follows this cluster, and the state of this node if it is one.

import { ApiError } from "./api.js";
import { definitions, failure, h } from "./dom.js";
import { bytes, count, counted, secondsAgo } from "./values.js";
import { poll } from "./watch.js";

/**
 * @typedef {{ name: string, version: string, source: string, connected: boolean,
 *   lag_entries: number, last_contact_seconds: number, state?: string, cluster?: string,
 *   alarms?: { name: string, detail: string }[], followers?: Edge[],
 *   outbox?: { waiting: number, rejected: number } }} Edge
 * @typedef {{ edges: Edge[], unreachable?: string[] }} Fleet
 * @typedef {{ state: keyof typeof STATES, source: string, error: string | null,
 *   applied_index: number, source_index: number, age_seconds: number | null,
 *   received_bytes: number, snapshot: { pages: number, pages_total: number } | null }} Following
 */

/** Each request makes every member list its edge replicas. */
const FLEET_PERIOD_MS = 5000;
/** The search finds the others. */
const ROWS_MAX = 100;
const HEADINGS = ["Name", "Version", "Source", "State", "Lag", "Last contact", "Outbox", "Alarms"];
const NAME_ORDER = new Intl.Collator("en", { numeric: true });
const STATES = {
  following: ["good", "follows its source."],
  connecting: ["worse", "is not connected to its source, and keeps trying."],
  snapshot: ["worse", "is receiving a snapshot."],
  stopped: ["bad", "cannot follow its source, and keeps trying."],
};

/** @param {number} many */
const entries = (many) => counted(many, "entry", "entries");
/** @param {string} text */
const note = (text) => h("p", { class: "note" }, text);

/**
 * Keeps the list in `section` up to date for as long as it is on the page. It is hidden while
 * there are no edge replicas.
 * @param {HTMLElement} section
 */
export function watchFleet(section) {
  /** @type {Fleet} */
  let fleet = { edges: [] };
  const label = "Find an edge replica";
  const search = h("input", { type: "search", placeholder: label, "aria-label": label });
  const [summary, body, notes] = [h("p"), h("tbody"), h("div")];
  const head = h("tr");
  // Only the rows are replaced, so that the list keeps its focus and its scroll position.
  const grid = h(
    "div",
    { class: "grid", tabindex: 0, role: "region", "aria-label": "Edge replicas" },
    h("table", {}, h("thead", {}, head), body),
  );
  const title = h("h2", { class: "over" }, "Edge replicas");
  section.replaceChildren(title, summary, search, grid, notes);

  const draw = () => {
    const { unreachable = [] } = fleet;
    const edges = withFollowers(fleet.edges);
    const wanted = search.value.trim().toLowerCase();
    const found = edges.filter(({ name, version, source }) =>
      [name, version, source].some((text) => `${text}`.toLowerCase().includes(wanted)),
    );
    const omitted = found.length - ROWS_MAX;
    const away = edges.filter((edge) => !edge.connected).length;
    section.hidden = edges.length === 0;
    const troubled = edges.filter(isTroubled).length;
    summary.textContent =
      `${count(edges.length - away)} connected, ${count(away)} away.` +
      (troubled > 0 ? ` ${count(troubled)} stopped or with an alarm.` : "");
    const hasOutboxes = edges.some((edge) => edge.outbox);
    const headings = HEADINGS.filter((text) => hasOutboxes || text !== "Outbox");
    head.replaceChildren(...headings.map((text) => h("th", { scope: "col" }, text)));
    const shown = found.sort(worstFirst).slice(0, ROWS_MAX);
    body.replaceChildren(...shown.map((edge) => rowOf(edge, hasOutboxes)));
    notes.replaceChildren(
      ...[
        ...(found.length === 0 ? ["No edge replica matches."] : []),
        ...(omitted > 0 ? [`${count(omitted)} more are not listed.`] : []),
        ...unreachable.map((id) => `Node ${id} does not answer: its edge replicas are not listed.`),
      ].map(note),
    );
  };
  const ask = async () => {
    if (!section.isConnected) return;
    try {
      if (!document.hidden) fleet = await poll("edges");
      draw();
    } catch (error) {
      if (error instanceof ApiError && error.status === 401) return;
      notes.replaceChildren(failure(error));
    }
    setTimeout(ask, FLEET_PERIOD_MS);
  };
  search.addEventListener("input", draw);
  ask();
}

/**
 * With those that follow through relays.
 * @param {Edge[]} edges
 * @returns {Edge[]}
 */
function withFollowers(edges) {
  return edges.flatMap((edge) => [edge, ...withFollowers(edge.followers ?? [])]);
}

/** @param {Edge} edge */
function isTroubled({ state, alarms = [] }) {
  return state === "stopped" || alarms.length > 0;
}

/**
 * Those with an alarm come first, then those that are away, and then those that lag most.
 * @param {Edge} a
 * @param {Edge} b
 */
function worstFirst(a, b) {
  return (
    Number(isTroubled(b)) - Number(isTroubled(a)) ||
    Number(a.connected) - Number(b.connected) ||
    b.lag_entries - a.lag_entries ||
    NAME_ORDER.compare(a.name, b.name)
  );
}

/** @param {Edge} edge */
function outboxCell({ outbox }) {
  const text = outbox ? `${count(outbox.waiting)} waiting, ${count(outbox.rejected)} rejected` : "";
  return h("td", { class: outbox?.rejected ? "problem" : null }, text);
}

/**
 * @param {Edge} edge
 * @param {boolean} hasOutboxes whether the list has that column
 */
function rowOf(edge, hasOutboxes) {
  const { name, version, source, connected, lag_entries, last_contact_seconds } = edge;
  const { state = "following", alarms = [] } = edge;
  let shown = state === "following" ? "connected" : state;
  if (!connected && state !== "stopped") shown = "away";
  const details = alarms.map((alarm) => `${alarm.name}: ${alarm.detail}`).join("\n");
  return h(
    "tr",
    {},
    [name, version, source].map((text) => h("td", { title: text }, text)),
    h("td", { class: shown === "away" || shown === "stopped" ? "problem" : null }, shown),
    h("td", { class: "number" }, edge.cluster ? "other history" : entries(lag_entries)),
    h("td", {}, secondsAgo(last_contact_seconds)),
    hasOutboxes ? [outboxCell(edge)] : [],
    h("td", { class: "problem", title: details }, details),
  );
}

/**
 * What an edge replica shows in place of the members.
 * @param {Following} edge that part of its status
 */
export function edgePicture(edge) {
  const { snapshot, age_seconds: age } = edge;
  const [mood, text] = STATES[edge.state];
  const facts = [
    ["Source", edge.source],
    edge.error && ["Last error", edge.error],
    snapshot && ["Snapshot", `${count(snapshot.pages)} of ${count(snapshot.pages_total)} pages`],
    ["Last up to date", age === null ? "not known" : secondsAgo(age)],
    ["Applied index", count(edge.applied_index)],
    ["Known lag", entries(Math.max(0, edge.source_index - edge.applied_index))],
    ["Received", bytes(edge.received_bytes)],
  ];
  return [
    h("p", { class: `summary ${mood}`, role: "status" }, `This edge replica ${text}`),
    h("dl", { class: "facts" }, definitions(facts.filter(Boolean))),
  ];
}
