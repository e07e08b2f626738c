// Detects what a file is, and asks how to import it: as rows of a table, the dump of another
// database, a script, or a whole SQLite database.

import { need } from "./api.js";
import { engineOf, previewDump } from "./dump.js";
import { previewImport } from "./preview.js";
import { isSqlBackup, loadWhole } from "./restore.js";
import { openFile } from "./unpack.js";

const TABLE_ENDINGS = /\.(csv|tsv|json|jsonl|ndjson|xml)$/i;

/**
 * @param {File} file
 * @param {{ page: string, names: string[] }} address Where it was chosen or dropped.
 */
export async function offerImport(file, { page, names }) {
  // If it cannot be unpacked here, the node can do it, or says why not.
  const opened = await openFile(file).catch(() => null);
  // Elsewhere, a backup in SQL adds its tables to those that exist.
  if (opened && (opened.isDatabase || (page === "backups" && isSqlBackup(opened))))
    return loadWhole(opened, true);
  const mayBeDump = opened && !TABLE_ENDINGS.test(opened.name);
  const engine = mayBeDump && (await engineOf(opened.start).catch(() => null));
  if (engine) return previewDump(file, engine);
  if (opened && /\.sql$/i.test(opened.name)) return loadWhole(opened, false);
  await need("execute");
  return previewImport(file, page === "table" ? names[0] : undefined);
}
