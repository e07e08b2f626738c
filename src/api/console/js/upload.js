// Sends a file to `/db/import`, which reads it, and shows how far the node is.

import { tableAddress } from "./address.js";
import { call, partsOf } from "./api.js";
import { dialog, failure, h, say } from "./dom.js";
import { sentence } from "./questions.js";
import { schemaChanged } from "./schema.js";
import { count, name, rows } from "./values.js";
import { confirmLoss, sayWritten } from "./warning.js";
import { once, newName, transaction, UnknownOutcome, write } from "./write.js";

/**
 * @typedef {{ option: string, value: string, effect: string }} Hint
 * @typedef {{ line: number | null, text: string, hints: Hint[] }} Message
 * @typedef {{ phase: string, done: number, total: number }} Progress
 * @typedef {object} Report
 * @property {number} rows
 * @property {number} [rows_in_file]
 * @property {number} [refused]
 * @property {number} [ignored]
 * @property {boolean} [created]
 * @property {string} [state]
 * @property {Message} [cause]
 * @property {boolean} [needs_answers] Only open questions stop the import.
 * @property {Message[]} [notes]
 * @property {Message[]} [questions]
 * @property {Message[]} [refusals]
 * @property {{ name: string, type: string }[]} [columns]
 * @property {{ name: string, new: boolean, rows_in_file: number }[]} [tables]
 * @property {(string | null)[][]} [preview]
 * @property {Record<string, string>} [decisions]
 * @property {Record<string, string[]>} [choices]
 */

/**
 * @param {File} file
 * @param {string} query
 * @param {AbortSignal} signal
 * @param {(progress: Progress) => void} show
 * @returns {Promise<Report>}
 */
export async function upload(file, query, signal, show) {
  const path = `db/import?progress&name=${encodeURIComponent(file.name)}&${query}`;
  // By this name, the node knows a request that the browser has repeated by itself.
  const headers = { "Content-Type": "application/octet-stream", "X-Ferrolite-Upload": newName() };
  const response = await call(path, { method: "POST", body: file, headers, signal });
  let rest = "";
  let report = null;
  for await (const part of partsOf(response)) {
    const lines = (rest + part).split("\n");
    rest = lines.pop() ?? "";
    for (const event of lines.map((line) => JSON.parse(line))) {
      if (event.phase) show(event);
      else report = event;
    }
  }
  if (report === null) throw new Error("The response of the node is incomplete.");
  return report;
}

/**
 * Draws the list of tables and the page again.
 * @param {string} address The page that shows what was written.
 */
export function showWritten(address = location.hash) {
  schemaChanged();
  if (address === location.hash) dispatchEvent(new Event("written"));
  else location.hash = address;
}

/**
 * Imports the file. Unless every row is stored, the dialog stays and says what is.
 * @param {File} file
 * @param {string | null} table A dump has none.
 * @param {string} query
 * @param {number} shownNotes How many notes the user has seen. The dialog stays for further ones.
 */
export async function runImport(file, table, query, shownNotes = Infinity) {
  const stop = new AbortController();
  const bar = h("progress", { "aria-label": "Imported" });
  const note = h("p", { role: "status" }, "Sending…");
  const button = h("button", { onclick: () => stop.abort() }, "Stop");
  const actions = h("div", { class: "actions" }, button);
  const content = [h("h2", {}, table ? `Importing into ${table}` : `Importing ${file.name}`), bar, note, actions];
  const box = dialog("Import", () => content, "small");
  box.addEventListener("cancel", (/** @type {Event} */ event) => event.preventDefault());
  const began = performance.now();
  /** @param {...Node} result */
  const stay = (...result) => {
    box.close();
    const close = h("button", { onclick: () => end.close() }, "Close");
    const end = dialog("Import", () => [content[0], ...result, actions], "small");
    button.replaceWith(close);
    close.focus();
    return end;
  };
  let written = 0;
  /** @param {Progress} progress */
  const show = ({ phase, done, total }) => {
    Object.assign(bar, { max: total, value: done });
    written = phase === "writing" ? done : 0;
    note.textContent = phase === "writing" ? `${count(done)} of ${rows(total)}` : "Reading…";
  };
  try {
    // An import is many writes, which the node itself applies once each.
    const options = { hasKey: false, until: stop.signal };
    const report = await write(() => upload(file, query, stop.signal, show), options);
    const seconds = ((performance.now() - began) / 1000).toFixed(1);
    const success = `${rows(report.rows)} imported in ${seconds} s.`;
    const { cause, refused, ignored, refusals = [], state = "Nothing was imported" } = report;
    const unseen = (report.notes ?? []).slice(shownNotes);
    const news = unseen.map((message) => h("p", { class: "remark" }, sentence(message)));
    if (cause || refused || ignored || news.length > 0) {
      const causes = cause ? [...refusals, ...(report.questions ?? []), cause] : refusals;
      const texts = [
        cause ? `${state}.` : success,
        refused ? `${rows(refused)} refused.` : "",
        ignored ? `${rows(ignored)} went to a conflict clause or a trigger.` : "",
      ];
      const errors = causes.map((message) => failure(new Error(sentence(message))));
      const end = stay(...errors, ...news, h("p", {}, texts.join(" ")));
      if (report.created && table) actions.append(undoButton(table, () => end.close()));
    } else {
      box.close();
      say(success);
      return showWritten(table ? tableAddress(table) : "#/");
    }
  } catch (error) {
    const isStopped = stop.signal.aborted;
    if (isStopped || error instanceof UnknownOutcome) {
      const cause = isStopped ? "Stopped." : "The response of the node was lost.";
      const known = written > 0 ? ` The node had confirmed ${rows(written)}, and more may be stored.` : "";
      const text = `The outcome is unknown.${known} Look at ${table ?? "the tables"} before you import the file again.`;
      stay(failure(new Error(cause)), h("p", {}, text));
    } else stay(failure(error), h("p", {}, "Nothing was imported."));
  }
  showWritten();
}

/**
 * @param {string} table
 * @param {() => void} close
 */
function undoButton(table, close) {
  const undo = async () => {
    const targets = [{ table, verb: "DROP" }];
    if (!(await confirmLoss(`Delete ${table} and everything in it?`, "Delete", targets))) return;
    await transaction([`DROP TABLE ${name(table)}`]).then(
      (results) => sayWritten(`${table} deleted.`, results),
      (error) => say(error.message),
    );
    showWritten();
    close();
  };
  return h("button", { class: "danger end", onclick: once(undo) }, `Delete ${table} again`);
}
