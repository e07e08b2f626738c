// Imports a file that somebody drops on the page: rows into a table, the dump of another database,
// a script, or a whole SQLite database.

import { call } from "./api.js";
import { confirm, dialog, h, say } from "./dom.js";
import { engineOf, previewDump } from "./dump.js";
import { previewImport } from "./preview.js";
import { schemaChanged } from "./schema.js";
import { openFile } from "./unpack.js";
import { bytes } from "./values.js";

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
    if (files.length > 1) say(`The import takes one file at a time, and these are ${files.length}.`);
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
    else if (opened && (opened.isDatabase || /\.sql$/i.test(opened.name))) loadWhole(opened);
    else await previewImport(file);
  } catch (error) {
    say(error.message);
  }
}

function loadWhole(file) {
  const question = file.isDatabase
    ? `${file.name} is a whole SQLite database. It will replace everything in this one.`
    : `Run all statements in ${file.name}?`;
  confirm(question, file.isDatabase ? "Replace everything" : "Run", async () => {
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
      const answer = await (
        await call("db/load", {
          method: "POST",
          body: await file.whole(),
          headers: { "Content-Type": "application/octet-stream" },
        })
      ).json();
      const error = answer.error ?? answer.results.find((result) => result.error)?.error;
      say(error ?? "Done.");
      schemaChanged();
      location.hash = "#/";
    } catch (error) {
      say(error.message);
    }
    wait.close();
  });
}
