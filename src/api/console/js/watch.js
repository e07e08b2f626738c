// Watches this node from the start of the page on, so that there is something to see when somebody
// views the cluster.

import { json, need } from "./api.js";

export const PERIOD_MS = 2000;
const ANSWER_MS_MAX = 5000;
/** Ten minutes. */
export const SAMPLES_MAX = 300;

/**
 * What happened, the newest last: `{ writes, reads, memory, disk }`, the first two for each second.
 */
export const samples = [];
const watchers = new Set();
let last = null;
let alarms = [];
let edge = null;
let isAllowed = true;

addEventListener("signin", () => (isAllowed = true));

/**
 * Asks for something that changes, if the user may see it. A node that hangs must look like one
 * that is down.
 */
export async function poll(path, permission = "status") {
  await need(permission);
  return json(path, { quiet: true, signal: AbortSignal.timeout(ANSWER_MS_MAX) });
}

/** Asks the node for its counters, again and again while the page is visible. */
export async function watchNode() {
  if (isAllowed && !document.hidden) {
    try {
      const [vars, store, raised, following] = await Promise.all([
        poll("debug/vars"),
        poll("status?key=store"),
        poll("status?key=alarms"),
        poll("status?key=edge"),
      ]);
      alarms = raised;
      edge = following?.state ? following : null;
      take(vars, store);
    } catch (error) {
      isAllowed = error.status !== 401;
      for (const act of watchers) act(null, error);
    }
  }
  // The first difference comes soon, so that nobody looks at an empty picture.
  setTimeout(watchNode, samples.length === 0 ? 500 : PERIOD_MS);
}

/**
 * Calls `act` with the store's status, or with an error, every two seconds, until it returns false.
 */
export function whenWatched(act) {
  watchers.add(act);
  if (last) act(last.store);
}

/** The part `store` of the last status. */
export const lastStatus = () => last?.store;
/** The alarms of the last status: `{ name, detail }`. */
export const lastAlarms = () => alarms;
/** The part `edge` of the last status, or `null` if the node is no edge replica. */
export const lastEdge = () => edge;

function take(vars, store) {
  const now = { at: performance.now(), writes: vars.db.executions, reads: vars.db.queries, store };
  if (last) {
    const rateOf = (counter) =>
      Math.max(0, ((now[counter] - last[counter]) * 1000) / (now.at - last.at));
    samples.push({
      writes: rateOf("writes"),
      reads: rateOf("reads"),
      memory: vars.memstats.Alloc,
      disk: store.dir_size ?? 0,
    });
    if (samples.length > SAMPLES_MAX) samples.shift();
  }
  last = now;
  for (const act of watchers) if (act(store) === false) watchers.delete(act);
}
