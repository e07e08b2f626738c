// Imports a file that somebody drops on the page: rows into a table, the dump of another database,
// a script, or a whole SQLite database.

import { currentAddress } from "./address.js";
import { need } from "./api.js";
import { h, say } from "./dom.js";
import { engineOf, previewDump } from "./dump.js";
import { previewImport } from "./preview.js";
import { isSqlBackup, loadWhole } from "./restore.js";
import { openFile } from "./unpack.js";

const TABLE_ENDINGS = /\.(csv|tsv|json|jsonl|ndjson|xml)$/i;

/** Lets people drop files anywhere on the page. */
export function prepareImport() {
  const hint = h("div", { class: "drop", hidden: true }, h("p", {}, "Drop the file to import it"));
  document.body.append(hint);
  const isFile = (event) => [...event.dataTransfer.types].includes("Files");
  addEventListener("dragover", (event) => {
    if (!isFile(event)) return;
    event.preventDefault();
    hint.hidden = false;
  });
  addEventListener("dragleave", (event) => event.relatedTarget === null && (hint.hidden = true));
  addEventListener("drop", (event) => {
    if (!isFile(event)) return;
    event.preventDefault();
    hint.hidden = true;
    const { files } = event.dataTransfer;
    if (files.length > 1)
      say(`The import takes one file at a time, and these are ${files.length}.`);
    else importFile(files[0]);
  });
}

/** A button that opens the browser's list of files. */
export function importButton(text, attributes = {}) {
  const input = h("input", {
    type: "file",
    hidden: true,
    accept: ".csv,.tsv,.txt,.json,.jsonl,.ndjson,.xlsx,.gz,.zip,.db,.sqlite,.sqlite3,.sql,.dump",
    onchange: () => {
      if (input.files[0]) importFile(input.files[0]);
      input.value = "";
    },
  });
  return h("span", {}, h("button", { ...attributes, onclick: () => input.click() }, text), input);
}

/** Detects what a file is, and asks how to import it. */
async function importFile(file) {
  const { page, names } = currentAddress();
  try {
    // If it cannot be unpacked here, the node can do it, or says why not.
    const opened = await openFile(file).catch(() => null);
    // Elsewhere, a backup in SQL adds its tables to those that exist.
    if (opened && (opened.isDatabase || (page === "backups" && isSqlBackup(opened))))
      return await loadWhole(opened, true);
    const mayBeDump = opened && !TABLE_ENDINGS.test(opened.name);
    const engine = mayBeDump && (await engineOf(opened.start).catch(() => null));
    if (engine) return await previewDump(file, engine);
    if (opened && /\.sql$/i.test(opened.name)) return await loadWhole(opened, false);
    await need("execute");
    await previewImport(file, page === "table" ? names[0] : undefined);
  } catch (error) {
    say(error.message, 15);
  }
}
