// Shows what the node would make of a dump of PostgreSQL or MySQL, and imports it.

import { call } from "./api.js";
import { dialog, failure, h } from "./dom.js";
import { encodingQuestion } from "./encodings.js";
import { answers, messages, waiting } from "./questions.js";
import { runImport, upload } from "./upload.js";
import { rows } from "./values.js";
import { once } from "./write.js";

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
  let asking = new AbortController();
  const bar = h("progress", { "aria-label": "Read" });
  const result = h("div", { class: "decisions" });
  let shownNotes = 0;
  const begin = () => {
    box.close();
    return runImport(file, null, `${options}`, shownNotes);
  };
  const start = h("button", { class: "main", onclick: once(begin) }, "Import");
  const cancel = h("button", { onclick: () => box.close() }, "Cancel");
  const open = h("span", { class: "note", role: "status" });
  const content = [
    h("h2", {}, `Import ${file.name}`),
    h("p", {}, `This is a dump of ${engine}. Its rows go into these tables:`),
    result,
    bar,
    h("div", { class: "actions" }, start, cancel, open),
  ];
  const box = dialog("Import", () => content, "wide");
  box.addEventListener("close", () => asking.abort());

  /** @type {import("./questions.js").Choose} */
  const choose = (option, value) => {
    options.append(option, value);
    ask();
  };
  /** @type {import("./questions.js").Choose} */
  const takeBack = (option, value) => {
    options.delete(option, value);
    ask();
  };

  async function ask() {
    asking.abort();
    asking = new AbortController();
    const { signal } = asking;
    [start.disabled, bar.hidden] = [true, false];
    result.replaceChildren(...answers([...options], takeBack));
    try {
      const report = await upload(file, `dry_run&${options}`, signal, ({ done, total }) => {
        Object.assign(bar, { max: total, value: done });
      });
      const { tables = [], notes = [], cause } = report;
      const items = tables.map((table) => {
        const state = table.new ? "a new table" : "a table that exists";
        return h("li", {}, `${table.name}: ${rows(table.rows_in_file)} into ${state}`);
      });
      const encoding = await encodingQuestion(file, report, choose);
      signal.throwIfAborted();
      const said = encoding ? [encoding] : messages(report, choose);
      result.append(h("ul", {}, items), ...said);
      open.textContent = waiting(report);
      [shownNotes, start.disabled] = [notes.length, Boolean(cause)];
      start.focus();
    } catch (error) {
      if (signal.aborted) return;
      result.append(failure(error));
    }
    bar.hidden = true;
  }
  await ask();
}
