// The cluster as a picture that lives: its nodes, how they reach each other, and what this node has
// done in the last minutes.

import { may, needs } from "./access.js";
import { watchActivity } from "./activity.js";
import { listAlarms } from "./alarms.js";
import { json } from "./api.js";
import { buildFacts } from "./builds.js";
import { definitions, failure, h, svg } from "./dom.js";
import { edgePicture, watchFleet } from "./edges.js";
import { bytes, count, counted, duration } from "./values.js";
import { PERIOD_MS, SAMPLES_MAX, lastEdge, lastStatus, poll, samples, whenWatched } from "./watch.js";

const MEASURES = [
  { key: "writes", label: "Writes per second", show: (value) => short(value) },
  { key: "reads", label: "Reads per second", show: (value) => short(value) },
  { key: "memory", label: "Memory", show: bytes },
  { key: "disk", label: "Disk", show: bytes },
];
const short = (value) =>
  value >= 100 ? count(Math.round(value)) : value.toFixed(value >= 10 || value === 0 ? 0 : 1);

export async function showCluster(container) {
  const alarms = h("section", { class: "alarms", role: "alert", hidden: true });
  const picture = h("div", { class: "picture" });
  const fleet = h("section", { class: "fleet", hidden: true });
  const activity = h("div");
  const title = h("header", { class: "title" }, h("h1", {}, "Cluster"));
  const running = [h("h2", { class: "over" }, "Running now"), activity];
  if (!(await may("status"))) {
    const note = h("p", { class: "note" }, `The nodes are not shown. ${needs("status")}`);
    container.replaceChildren(title, h("div", { class: "content" }, note, running));
    return () => watchActivity(activity);
  }
  const cards = MEASURES.map((measure) =>
    h("section", { class: "card" }, h("h2", {}, measure.label)),
  );
  const facts = h("dl", { class: "facts" });
  const builds = h("dl", { class: "facts builds" });
  const whole = h(
    "details",
    {},
    h("summary", {}, "Full status of this node"),
    h("pre", { tabindex: 0 }),
  );
  whole.addEventListener("toggle", async () => {
    if (!whole.open) return;
    whole.lastChild.textContent = await json("status").then(
      (status) => JSON.stringify(status, null, 2),
      (error) => error.message,
    );
  });
  container.replaceChildren(
    title,
    h(
      "div",
      { class: "content" },
      alarms,
      picture,
      fleet,
      running,
      h("h2", { class: "over" }, "This node, in the last minutes"),
      h("div", { class: "cards" }, cards),
      facts,
      builds,
      whole,
    ),
  );

  const drawMeasures = (store, error) => {
    if (!facts.isConnected) return false;
    cards.forEach((card, at) => card.replaceChildren(...measureCard(MEASURES[at], !error)));
    facts.replaceChildren(...(error ? [failure(error)] : factsOf(store)));
  };
  const drawMembers = async () => {
    const { nodes } = await poll("nodes?ver=2&nonvoters&raft_index&timeout=2s");
    const links = await poll("status?key=links");
    picture.replaceChildren(nodePicture(nodes, lastStatus()?.node_id, links));
    builds.replaceChildren(...definitions(buildFacts(await poll("status?key=upgrade"))));
  };
  const drawNodes = async () => {
    if (!picture.isConnected) return;
    try {
      const edge = await poll("status?key=edge");
      if (edge?.state) picture.replaceChildren(...edgePicture(edge));
      else await drawMembers();
    } catch (error) {
      picture.replaceChildren(failure(error));
      if (error.status === 401) return;
    }
    setTimeout(drawNodes, PERIOD_MS);
  };
  return () => {
    listAlarms(alarms);
    drawNodes();
    watchFleet(fleet);
    watchActivity(activity);
    whenWatched(drawMeasures);
  };
}

/** The leader on top, and every other node under it with the link between them. */
function nodePicture(nodes, own, links) {
  const leader = nodes.find((node) => node.leader && node.reachable);
  const others = nodes.filter((node) => node !== leader);
  const working = nodes.filter((node) => node.voter && node.reachable).length;
  const voters = nodes.filter((node) => node.voter).length;
  const spare = working - Math.floor(voters / 2) - 1;
  const summary = !leader
    ? nodes.some((node) => node.leader)
      ? "The leader does not answer."
      : "There is no leader, so nothing can be written."
    : spare < 0
      ? "Too few nodes answer for a quorum."
      : spare > 0
        ? `The cluster has a quorum: ${spare === 1 ? "one node" : `${spare} nodes`} may fail.`
        : voters === 1
          ? "A single node. With three, one may fail."
          : "It works, but no further node may fail.";
  // A node knows only its own links: the leader all of them, a follower the one to the leader.
  const figuresOf = (node) =>
    leader?.id === own ? links[node.id] : node.id === own ? links[leader?.id] : undefined;
  // Only a leader knows where the log ends.
  const lagOf = (node) => (leader ? Math.max(0, leader.raft_index - node.raft_index) : NaN);
  return h(
    "div",
    {},
    h(
      "p",
      {
        class: `summary ${!leader || spare < 0 ? "bad" : spare > 0 || voters === 1 ? "good" : "worse"}`,
        role: "status",
      },
      summary,
    ),
    h(
      "div",
      { class: "nodes" },
      leader ? nodeCard(leader, own, 0) : null,
      others.length > 0
        ? h(
            "div",
            { class: "followers" },
            others.map((node) =>
              h(
                "div",
                { class: "follower" },
                link(node, Boolean(leader), figuresOf(node)),
                nodeCard(node, own, lagOf(node), figuresOf(node)),
              ),
            ),
          )
        : null,
    ),
  );
}

function link(node, hasLeader, figures) {
  const time = figures?.round_trip_seconds;
  const isUp = node.reachable && hasLeader;
  return h(
    "div",
    { class: `link ${isUp ? "up" : "down"}` },
    svg(
      "svg",
      { width: 2, height: 40, "aria-hidden": "true" },
      svg("line", { x1: 1, x2: 1, y1: 0, y2: 40 }),
    ),
    h("small", {}, isUp && time ? duration(time) : isUp ? "" : "no link"),
  );
}

function nodeCard(node, own, lag, figures) {
  const role = !node.reachable
    ? "Not reachable"
    : node.leader
      ? "Leader"
      : node.voter
        ? "Follower"
        : "Read replica";
  const isKnown = !Number.isNaN(lag);
  const state = !node.reachable ? "down" : node.leader ? "leader" : isKnown ? "up" : "unknown";
  const behind = lag === 0 ? "up to date" : `${counted(lag, "entry", "entries")} behind`;
  return h(
    "article",
    { class: `node ${state}` },
    h("h2", {}, node.id, node.id === own ? h("small", {}, " this node") : null),
    h("p", { class: "role" }, role),
    node.reachable && !node.leader ? h("p", {}, isKnown ? behind : "lag unknown") : null,
    figures?.lag_seconds >= 1 ? h("p", {}, `lag ${duration(figures.lag_seconds)}`) : null,
    figures?.stalled ? h("p", { class: "problem" }, "does not advance") : null,
    figures
      ? h("p", { class: "note" }, `${bytes(figures.sent_bytes + figures.received_bytes)} on the link`)
      : null,
    node.error ? h("p", { class: "problem" }, node.error) : null,
    h(
      "p",
      { class: "note" },
      node.api_addr
        ? h("a", { href: `${node.api_addr}/console/` }, node.api_addr.replace(/^https?:\/\//, ""))
        : node.addr,
    ),
  );
}

function measureCard({ key, label, show }, isCurrent) {
  const values = samples.map((sample) => sample[key]);
  const now = values.at(-1);
  return [
    h("h2", {}, label),
    h("p", { class: "value" }, !isCurrent ? "unknown" : now === undefined ? "…" : show(now)),
    sparkline(values, show),
  ];
}

/** The newest value is on the right. Few values are drawn wider, so that one sees them. */
function sparkline(values, show) {
  const [width, height] = [280, 56];
  const largest = Math.max(...values, 1e-9);
  const steps = Math.max(values.length, SAMPLES_MAX / 10) - 1;
  const x = (at) => width - ((values.length - 1 - at) / steps) * width;
  const y = (value) => height - 2 - (value / largest) * (height - 6);
  const line = values.map((value, at) => `${x(at).toFixed(1)} ${y(value).toFixed(1)}`).join("L");
  return svg(
    "svg",
    {
      class: "sparkline",
      viewBox: `0 0 ${width} ${height}`,
      preserveAspectRatio: "none",
      role: "img",
      "aria-label": `at most ${show(largest)}`,
    },
    values.length > 1
      ? [
          svg("path", { class: "area", d: `M${x(0)} ${height}L${line}L${width} ${height}Z` }),
          svg("path", { class: "line", d: `M${line}` }),
        ]
      : [],
  );
}

function factsOf(store) {
  if (!store.raft && !lastEdge()) return definitions([["Store", "not open yet"]]);
  const role = lastEdge()
    ? [["Role", "Edge replica"]]
    : [
        ["Role", store.raft.state],
        ["Term", count(store.raft.term)],
        ["Log", `${counted(store.raft.last_log_index, "entry", "entries")}, ${bytes(store.raft.log_size)}`],
        ["To apply", count(store.raft.commit_index - store.raft.applied_index)],
      ];
  return definitions([
    ...role,
    ["Database", bytes(store.sqlite3?.db_size ?? 0)],
    ["SQLite", store.sqlite3?.version ?? ""],
    ["Directory", store.dir],
  ]);
}
