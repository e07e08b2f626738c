// Shows what the node would make of a dump of PostgreSQL or MySQL, and imports it.

import { call } from "./api.js";
import { dialog, failure, h } from "./dom.js";
import { remarks, runImport, sentence, upload } from "./upload.js";
import { rows } from "./values.js";

/** @type {Record<string, string>} */
const ENGINES = { postgresql: "PostgreSQL", mysql: "MySQL" };

/**
 * Asks the node whose dump begins with these bytes. `undefined`: they begin none.
 * @param {Uint8Array} start
 */
export async function engineOf(start) {
  const headers = { "Content-Type": "application/octet-stream" };
  const request = { method: "POST", body: start, headers, quiet: true };
  const text = await (await call("db/import?dry_run&progress&table=-", request)).text();
  return ENGINES[JSON.parse(text.trim().split("\n").at(-1) ?? "").decisions?.format];
}

/**
 * @param {File} file
 * @param {string} engine
 */
export async function previewDump(file, engine) {
  const options = new URLSearchParams();
  const asking = new AbortController();
  const bar = h("progress", { "aria-label": "Read" });
  const result = h("div", { class: "decisions" });
  let shownNotes = 0;
  const begin = () => {
    box.close();
    runImport(file, null, `${options}`, shownNotes);
  };
  const start = h("button", { class: "main", onclick: begin }, "Import");
  const cancel = h("button", { onclick: () => box.close() }, "Cancel");
  const content = [
    h("h2", {}, `Import ${file.name}`),
    h("p", {}, `This is a dump of ${engine}. Its rows go into these tables:`),
    result,
    bar,
    h("div", { class: "actions" }, start, cancel),
  ];
  const box = dialog("Import", () => content, "wide");
  box.addEventListener("close", () => asking.abort());

  /** @param {import("./upload.js").Hint} hint */
  const offer = ({ option, value, effect }) => {
    const onclick = () => {
      options.append(option, value);
      ask();
    };
    return [" ", h("button", { onclick }, `${option}=${value}`), ` ${effect}.`];
  };

  async function ask() {
    [start.disabled, bar.hidden] = [true, false];
    result.replaceChildren();
    try {
      const report = await upload(file, `dry_run&${options}`, asking.signal, ({ done, total }) => {
        Object.assign(bar, { max: total, value: done });
      });
      const { tables = [], notes = [], questions = [], cause } = report;
      const items = tables.map((table) => {
        const state = table.new ? "a new table" : "a table that exists";
        return h("li", {}, `${table.name}: ${rows(table.rows_in_file)} into ${state}`);
      });
      const alert = { class: "failure", role: "alert" };
      if (cause) result.append(h("p", alert, sentence(cause), cause.hints.flatMap(offer)));
      for (const open of questions)
        result.append(h("p", { class: "remark" }, sentence(open), open.hints.flatMap(offer)));
      result.append(h("ul", {}, items), ...remarks(notes));
      [shownNotes, start.disabled] = [notes.length, Boolean(cause)];
      start.focus();
    } catch (error) {
      if (!asking.signal.aborted) result.append(failure(error));
    }
    bar.hidden = true;
  }
  await ask();
}
