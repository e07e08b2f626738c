// Sends a whole SQLite database, a backup in SQL, or a script to `/db/load`.

import { ApiError, call, need, resultsOf, rowsOf, split } from "./api.js";
import { dialog, failure, h, say } from "./dom.js";
import { schemaChanged, tables } from "./schema.js";
import { targetsOf } from "./statements.js";
import { showWritten } from "./upload.js";
import { bytes, name, textOf } from "./values.js";
import { confirmLoss, sayWritten } from "./warning.js";
import { write } from "./write.js";

/**
 * @typedef {{ name: string, size: number, isDatabase: boolean, start: Uint8Array,
 *   whole: () => Blob | Promise<Blob> }} Opened
 */

/** A larger script is not searched for statements that destroy data. */
const EXAMINED_BYTES_MAX = 8 << 20;
/** How a backup in SQL begins, and a dump of `sqlite3`. */
const BACKUP_START = /^PRAGMA foreign_keys=OFF;\r?\nBEGIN TRANSACTION;/;

/** Fails the load if a table has outlived the drops, because it was made after they were listed. */
const IS_EMPTY = [
  'CREATE TEMP TABLE remaining (n CONSTRAINT "a table was made meanwhile, so nothing was',
  'restored" CHECK (n = 0)); INSERT INTO temp.remaining SELECT count(*) FROM main.sqlite_schema',
  "WHERE substr(name, 1, 7) <> 'sqlite_'; DROP TABLE temp.remaining;",
].join(" ");

/** @param {Opened} file */
export const isSqlBackup = ({ start }) =>
  BACKUP_START.test(new TextDecoder("utf-8", { ignoreBOM: true }).decode(start));

async function everyTable() {
  // Others may have made tables since the list was read.
  schemaChanged();
  return (await tables())
    .filter((/** @type {{ kind: string }} */ { kind }) => kind !== "view")
    .map((/** @type {{ name: string }} */ { name }) => ({ table: name, verb: "LOAD", isEnforced: false }));
}

/**
 * What a script destroys. `null` if that is not known.
 * @param {Blob} script
 */
async function targetsOfScript(script) {
  if (script.size > EXAMINED_BYTES_MAX) return null;
  const text = await script.text();
  return /\b(drop|delete|update)\b/i.test(text) ? targetsOf(await split(text)) : [];
}

/** SQL that empties the database. A load is one transaction, so a failure takes this back too. */
async function emptying() {
  /** @type {string[][]} */
  const found = await rowsOf(`SELECT name, type FROM pragma_table_list
    WHERE schema = 'main' AND type <> 'shadow' AND name NOT LIKE 'sqlite\\_%' ESCAPE '\\'
    ORDER BY type DESC`);
  const drops = found.map(
    ([table, kind]) =>
      `DROP ${textOf(kind) === "view" ? "VIEW" : "TABLE"} IF EXISTS ${name(textOf(table))};`,
  );
  // On one line, so that an error names the right line of the file.
  const resets = "PRAGMA user_version=0; PRAGMA application_id=0;";
  return `PRAGMA foreign_keys=OFF; ${drops.join(" ")} ${IS_EMPTY} ${resets} `;
}

/** @param {Blob} body */
function load(body) {
  return write(async (key) => {
    const headers = { ...key, "Content-Type": "application/octet-stream" };
    const response = await call("db/load?raft_index", { method: "POST", body, headers }).catch(
      (error) => {
        // The refusal of a damaged file has status 500, which would leave the outcome open.
        const isRefusal = error.message.startsWith("error swapping databases");
        throw isRefusal ? new ApiError(error.message, 400) : error;
      },
    );
    return resultsOf(response);
  });
}

/**
 * @param {Opened} file
 * @param {boolean} replaces Whether it replaces everything, as a database always does.
 */
export async function loadWhole(file, replaces) {
  await need("load");
  const content = await file.whole();
  const targets = await (replaces ? everyTable() : targetsOfScript(content)).catch(() => null);
  const kind = file.isDatabase ? "a whole SQLite database" : "a backup in SQL";
  const question = replaces
    ? `${file.name} is ${kind}. It will replace everything in this ${file.isDatabase ? "one" : "database"}.`
    : `Run all statements in ${file.name}?`;
  const doubt = targets ? "" : " The rows that it deletes or changes could not be counted.";
  const yes = replaces ? "Replace everything" : "Run";
  if (!(await confirmLoss(question + doubt, yes, targets ?? []))) return;
  const state = h(
    "div",
    {},
    h("progress", { "aria-label": "Sending" }),
    h("p", {}, `Sending ${bytes(file.size)}…`),
  );
  const box = dialog("Import", () => [h("h2", {}, file.name), state], "small");
  try {
    const isEmptied = replaces && !file.isDatabase;
    const results = await load(isEmptied ? new Blob([await emptying(), content]) : content);
    box.close();
    if (replaces) say("The backup is restored.");
    else sayWritten("Done.", results);
    showWritten("#/");
  } catch (error) {
    box.close();
    const content = (/** @type {() => void} */ close) => [
      h("h2", {}, file.name),
      failure(error),
      h("div", { class: "actions" }, h("button", { onclick: close }, "Close")),
    ];
    dialog("Import", content, "small");
    showWritten();
  }
}
