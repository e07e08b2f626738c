// Asks before data is destroyed, and says afterwards how to undo a write.

import { confirm, h, say } from "./dom.js";
import { CHANGED, impactOf } from "./impact.js";
import { tables } from "./schema.js";
import { rows } from "./values.js";
import { poll, whenWatched } from "./watch.js";

const EFFECTS = ["deleted", "changed", "left without a parent, which the foreign key refuses"];
let isCounting = false;

/**
 * Opens the question once its counts are complete, and resolves to the answer.
 * @param {string} question
 * @param {string} yes
 * @param {import("./impact.js").Target[]} targets
 * @param {AbortSignal} [signal]
 * @returns {Promise<boolean>}
 */
export async function confirmLoss(question, yes, targets, signal) {
  if (isCounting) return false;
  isCounting = true;
  document.body.setAttribute("aria-busy", "true");
  // A restore must also work on a database that cannot be read.
  const details = await detailsOf(targets, signal).catch((error) => [
    h("p", { class: "remark" }, `The rows could not be counted: ${error.message}`),
  ]);
  isCounting = false;
  document.body.removeAttribute("aria-busy");
  signal?.throwIfAborted();
  return new Promise((resolve) => {
    confirm(question, yes, () => resolve(true), details).addEventListener("close", () =>
      resolve(false),
    );
  });
}

/**
 * @param {import("./impact.js").Target[]} targets
 * @param {AbortSignal} [signal]
 */
async function detailsOf(targets, signal) {
  if (targets.length === 0) return [];
  const { counts, missing, triggered } = await impactOf(targets, signal);
  const readable = new Set(
    (await tables()).map((/** @type {{ name: string }} */ { name }) => name),
  );
  const lines = counts.map(({ table, rows: many, effect, verb, isExact, isCascade }) => {
    const isHidden = isCascade && Number.isNaN(many) && !readable.has(table);
    // An UPDATE that leaves a key as it is starts no action.
    const mayStay =
      isCascade && counts.some((count) => count.effect === CHANGED && !count.isCascade);
    const bound = isExact && !mayStay ? "" : "up to ";
    const amount = Number.isNaN(many) ? "an unknown number of rows" : bound + rows(many);
    const cause =
      isCascade && verb ? " by a foreign key" : verb === "DROP" ? " with the table" : "";
    const fate = verb === "LOAD" ? "replaced" : EFFECTS[effect] + cause;
    return [isHidden ? "A table that you may not read" : table, `${amount} ${fate}`];
  });
  for (const table of missing)
    lines.push([table, "not counted, because there is no such table now"]);
  for (const { table, kind = "table" } of targets)
    if (kind !== "table") lines.push([table, `the ${kind} is dropped, and no rows change`]);
  const items = lines.map(([table, text]) => h("li", {}, h("strong", {}, table), `: ${text}`));
  const note = `Triggers on ${triggered.join(", ")} may change more rows.`;
  return [
    h("ul", { class: "impact", tabindex: 0, "aria-label": "What will change" }, items),
    ...(triggered.length > 0 ? [h("p", { class: "remark" }, note)] : []),
  ];
}

/** Whether continuous backups work. It never settles for a user who may not see the status. */
async function hasBackups() {
  await new Promise((resolve) =>
    whenWatched((/** @type {unknown} */ store) => {
      if (store) resolve(store);
      return false;
    }),
  );
  const backups = await poll("status?key=continuous_backups").catch(() => null);
  return Boolean(backups?.place) && !backups.error;
}

/**
 * Names the log index of a write, and the command that undoes it once that is known to work.
 * @param {string} index
 */
export function undoHint(index) {
  const hint = h("span", {}, `Log index ${index}.`);
  const command = h("code", {}, `ferrolite undo SOURCE ${index}`);
  hasBackups().then((has) => has && hint.append(" To undo it: ", command));
  return hint;
}

/**
 * Reports a write, for long enough to copy the command.
 * @param {string} text
 * @param {{ index?: string }} results
 */
export function sayWritten(text, { index }) {
  if (index) say([`${text} `, undoHint(index)], 30);
  else say(text);
}
