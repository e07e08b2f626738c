// Imports a file that somebody drops on the page: rows into a table, the dump of another database,
// a script, or a whole SQLite database.

import { call, resultsOf, split } from "./api.js";
import { dialog, h, say } from "./dom.js";
import { engineOf, previewDump } from "./dump.js";
import { previewImport } from "./preview.js";
import { schemaChanged, tables } from "./schema.js";
import { targetsOf } from "./statements.js";
import { openFile } from "./unpack.js";
import { bytes } from "./values.js";
import { confirmLoss, sayWritten } from "./warning.js";

const TABLE_ENDINGS = /\.(csv|tsv|json|jsonl|ndjson|xml)$/i;
/** A larger script is not searched for statements that destroy data. */
const EXAMINED_BYTES_MAX = 8 << 20;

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
export async function importFile(file) {
  try {
    // If it cannot be unpacked here, the node can do it, or says why not.
    const opened = await openFile(file).catch(() => null);
    const mayBeDump = opened && !opened.isDatabase && !TABLE_ENDINGS.test(opened.name);
    const engine = mayBeDump && (await engineOf(opened.start).catch(() => null));
    if (engine) await previewDump(file, engine);
    else if (opened && (opened.isDatabase || /\.sql$/i.test(opened.name))) await loadWhole(opened);
    else await previewImport(file);
  } catch (error) {
    say(error.message);
  }
}

/** What a database file replaces, or what a script destroys. `null` if that is not known. */
async function targetsOfFile(file, content) {
  if (file.isDatabase)
    return (await tables())
      .filter(({ kind }) => kind !== "view")
      .map(({ name }) => ({ table: name, verb: "LOAD", isEnforced: false }));
  if (content.size > EXAMINED_BYTES_MAX) return null;
  const text = await content.text();
  return /\b(drop|delete|update)\b/i.test(text) ? targetsOf(await split(text), false) : [];
}

async function loadWhole(file) {
  const body = await file.whole();
  const targets = await targetsOfFile(file, body).catch(() => null);
  const question = file.isDatabase
    ? `${file.name} is a whole SQLite database. It will replace everything in this one.`
    : `Run all statements in ${file.name}?`;
  const doubt = targets ? "" : " The rows that it deletes or changes could not be counted.";
  const yes = file.isDatabase ? "Replace everything" : "Run";
  if (!(await confirmLoss(question + doubt, yes, targets ?? []))) return;
  const wait = dialog(
    "Import",
    () => [
      h("h2", {}, file.name),
      h("progress", { "aria-label": "Sending" }),
      h("p", {}, `Sending ${bytes(file.size)}…`),
    ],
    "small",
  );
  try {
    const headers = { "Content-Type": "application/octet-stream" };
    const results = await resultsOf(
      await call("db/load?raft_index", { method: "POST", body, headers }),
    );
    const error = results.find((result) => result.error)?.error;
    if (error || file.isDatabase) say(error ?? "Done.");
    else sayWritten("Done.", results);
    schemaChanged();
    location.hash = "#/";
  } finally {
    wait.close();
  }
}
