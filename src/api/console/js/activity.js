// What runs in the cluster, with a button that cancels it.

import { ApiError, call } from "./api.js";
import { confirm, failure, h, say } from "./dom.js";
import { duration } from "./values.js";
import { PERIOD_MS, poll } from "./watch.js";
import { UnknownOutcome, write } from "./write.js";

/**
 * @typedef {{ id: string, node: string, user: string, state: string, seconds: number, sql: string }} Row
 * @typedef {{ activity: Row[], missing?: { node: string, error: string }[], omitted?: number }} List
 */

const HEADINGS = ["Node", "User", "State", "Time", "SQL", "Action"];
/** @type {Record<number, string>} What the status of a refused cancellation means. */
const VERDICTS = {
  401: "It goes on",
  404: "Too late. It has ended, and may have been committed",
  409: "It goes on",
};

/**
 * Keeps `box` up to date for as long as it is on the page.
 * @param {HTMLElement} box
 */
export async function watchActivity(box) {
  if (!box.isConnected) return;
  try {
    const list = await poll("db/activity", "activity");
    const focused = box.querySelector("button:focus")?.getAttribute("data-id");
    box.replaceChildren(...activityOf(list));
    [...box.querySelectorAll("button")].find((button) => button.dataset.id === focused)?.focus();
  } catch (error) {
    if (error instanceof ApiError && error.status === 401)
      return box.replaceChildren(h("p", { class: "note" }, error.message));
    box.replaceChildren(failure(error));
  }
  setTimeout(watchActivity, PERIOD_MS, box);
}

/** @param {List} list */
function activityOf({ activity, missing = [], omitted }) {
  const notes = [
    ...(activity.length === 0 ? ["Nothing is running."] : []),
    ...(omitted ? [`${omitted} more are not listed.`] : []),
    ...missing.map(({ node, error }) => `Node ${node} is not listed: ${error}`),
  ].map((text) => h("p", { class: "note" }, text));
  if (activity.length === 0) return notes;
  const head = h(
    "tr",
    {},
    HEADINGS.map((text) => h("th", { scope: "col" }, text)),
  );
  const table = h("table", {}, h("thead", {}, head), h("tbody", {}, activity.map(rowOf)));
  return [h("div", { class: "grid" }, table), ...notes];
}

/** @param {ApiError} error */
function verdictOf(error) {
  if (error instanceof UnknownOutcome) return "The outcome is unknown: see whether it still runs.";
  return `${VERDICTS[error.status] ?? "The outcome is unknown"}: ${error.message}`;
}

/** @param {Row} row */
function rowOf({ id, node, user, state, seconds, sql }) {
  const cancel = () =>
    write(() => call(`db/activity/${id}`, { method: "DELETE" }), { hasKey: false }).then(
      () => say("It was cancelled. Only what it had committed before stays.", 15),
      (error) => say(verdictOf(error), 15),
    );
  const ask = () => confirm(`Stop this? ${sql.slice(0, 200)}`, "Stop it", cancel);
  return h(
    "tr",
    {},
    [node, user, state].map((text) => h("td", {}, text)),
    h("td", { class: "number" }, duration(seconds)),
    h("td", { title: sql }, sql),
    h("td", {}, h("button", { "data-id": id, onclick: ask }, "Stop")),
  );
}
