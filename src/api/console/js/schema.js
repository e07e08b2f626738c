// What the database contains: tables and views, their columns, indexes and relations. It stays
// quick with a thousand tables, because details and row counts are read only when somebody looks at
// them.

import { ApiError, query, rowsOf } from "./api.js";
import { name, quote, textOf } from "./values.js";

/** Tables with more rows are not counted for the list: a count reads the whole table. */
const COUNTED_MAX = 10000;
/** A foreign key `f` that names no columns refers to the primary key. */
const PARENT_COLUMN = `ifnull(f."to", (SELECT name FROM pragma_table_info(f."table") WHERE pk = f.seq + 1))`;

let list = null;
let all = null;
const counts = new Map();
const watchers = new Set();

/** Calls `act` now and whenever tables may have changed. */
export function watchSchema(act) {
  watchers.add(act);
}

/** To be called after a change of tables or rows. */
export function schemaChanged() {
  list = null;
  all = null;
  for (const found of counts.values()) found.isOld = true;
  for (const act of watchers) act();
}

// Another user may read other tables.
addEventListener("signin", schemaChanged);

/** Reads no row, but is refused if the user may not read the table. */
const probe = (table) => `SELECT * FROM ${name(table)} LIMIT 0`;
const isRefused = (result) => result.error?.startsWith("permission denied") ?? false;

async function readList() {
  const [listed, everything] = await query([
    `SELECT name, type, ncol, wr FROM pragma_table_list
    WHERE schema = 'main' AND type <> 'shadow' AND name NOT LIKE 'sqlite\\_%' ESCAPE '\\' ORDER BY name COLLATE NOCASE`,
    // Only a user who may read every table may read this one, and then needs no other probe.
    probe("dbstat"),
  ]);
  if (listed.error) throw new ApiError(listed.error);
  const found = (listed.values ?? []).map(([table, kind, columns, isWithoutRowid]) => ({
    name: textOf(table),
    kind: textOf(kind),
    columns: Number(columns),
    hasRowid: textOf(kind) !== "view" && isWithoutRowid === "0",
  }));
  const isRestricted = isRefused(everything);
  const hidden = new Set();
  if (isRestricted && found.length > 0) {
    const results = await query(found.map((table) => probe(table.name)));
    for (const [at, table] of found.entries())
      if (isRefused(results[at])) hidden.add(table.name.toLowerCase());
  }
  const isShown = (table) => !hidden.has(table.toLowerCase());
  return { shown: found.filter((table) => isShown(table.name)), isShown, isRestricted };
}

function listing() {
  list ??= readList();
  list.catch(() => (list = null));
  return list;
}

/**
 * The tables and views that the user may read, sorted by name: `{ name, kind, columns, hasRowid }`.
 * Kinds: table, view, virtual.
 */
export const tables = async () => (await listing()).shown;

/** Whether the user may read only the tables that a role grants. */
export const isRestricted = async () => (await listing()).isRestricted;

/** What `countRows` has found before, even if rows have changed since. */
export const lastCount = (table) => counts.get(table.name);

/**
 * The number of rows of some tables, as a map from names to `{ rows, isExact }`. Small tables are
 * counted. For large ones the range of the row numbers gives an estimate, which costs nothing.
 */
export async function countRows(wanted) {
  const missing = wanted.filter((table) => counts.get(table.name)?.isOld ?? true);
  if (missing.length > 0) {
    const results = await query(
      missing.map(
        (table) =>
          `SELECT count(*) FROM (SELECT 1 FROM ${name(table.name)} LIMIT ${COUNTED_MAX + 1})`,
      ),
      {
        parameters: { db_timeout: "2s" },
      },
    );
    const large = [];
    missing.forEach((table, at) => {
      const rows = Number(results[at].values?.[0][0] ?? NaN);
      counts.set(table.name, { rows, isExact: rows <= COUNTED_MAX });
      if (rows > COUNTED_MAX && table.hasRowid) large.push(table);
    });
    if (large.length > 0) {
      const ranges = await query(
        large.map(
          (table) =>
            `SELECT (SELECT max(rowid) FROM ${name(table.name)}) - (SELECT min(rowid) FROM ${name(table.name)}) + 1`,
        ),
      );
      large.forEach((table, at) => {
        const rows = Number(ranges[at].values?.[0][0] ?? NaN);
        if (rows > COUNTED_MAX) counts.set(table.name, { rows, isExact: false });
      });
    }
  }
  return new Map(wanted.map((table) => [table.name, counts.get(table.name)]));
}

/** Counts all rows of a table. Returns `null` if that takes longer than two seconds. */
export async function countExactly(table, where) {
  const [result] = await query([`SELECT count(*) FROM ${name(table)} ${where}`], {
    parameters: { db_timeout: "2s" },
  });
  return result.error ? null : Number(result.values[0][0]);
}

/**
 * Everything about one table: `{ name, kind, sql, hasRowid, key, columns, indexes, references,
 * referencedBy }`. `key` lists the expressions that together name one row; it is empty if rows have
 * no name.
 */
export async function describe(table) {
  const text = quote(table);
  const results = await query([
    `SELECT type, wr FROM pragma_table_list WHERE schema = 'main' AND name = ${text}`,
    `SELECT name, type, "notnull", dflt_value, pk, hidden FROM pragma_table_xinfo(${text}) WHERE hidden <> 1`,
    `SELECT l.name, l."unique", l.origin, l.partial,
       (SELECT group_concat(ifnull(name, '(expression)'), ', ') FROM pragma_index_info(l.name)), m.sql
     FROM pragma_index_list(${text}) l LEFT JOIN sqlite_schema m ON m.name = l.name`,
    `SELECT id, ifnull((SELECT name FROM sqlite_schema WHERE type = 'table' AND name = f."table" COLLATE NOCASE), "table"),
       "from", ${PARENT_COLUMN}, on_delete FROM pragma_foreign_key_list(${text}) f ORDER BY id, seq`,
    `SELECT sql FROM sqlite_schema WHERE name = ${text} AND type IN ('table', 'view')`,
    `SELECT name, sql FROM sqlite_schema WHERE type = 'trigger' AND tbl_name = ${text}`,
    probe(table),
  ]);
  if (isRefused(results.at(-1))) throw new ApiError(results.at(-1).error);
  const { isShown } = await listing();
  const [kinds, columns, indexes, references, sql, triggers] = results.map(
    (result) => result.values ?? [],
  );
  if (kinds.length === 0) throw new Error(`There is no table ${table}.`);
  const kind = textOf(kinds[0][0]);
  const found = {
    name: table,
    kind,
    sql: textOf(sql[0]?.[0] ?? null),
    hasRowid: kind !== "view" && kinds[0][1] === "0",
    columns: columns.map(([column, type, notNull, standard, key, hidden]) => ({
      name: textOf(column),
      type: textOf(type),
      isRequired: notNull === "1",
      standard: standard === null ? null : textOf(standard),
      key: Number(key),
      isGenerated: hidden !== "0",
    })),
    indexes: indexes.map(([index, isUnique, origin, isPartial, on, definition]) => ({
      name: textOf(index),
      isUnique: isUnique === "1",
      isOwn: textOf(origin) === "c",
      isPartial: isPartial === "1",
      columns: textOf(on),
      sql: textOf(definition),
    })),
    references: references
      .map(([id, other, from, to, onDelete]) => ({
        id: Number(id),
        table: textOf(other),
        from: textOf(from),
        to: textOf(to),
        onDelete: textOf(onDelete),
      }))
      .filter((reference) => isShown(reference.table)),
    triggers: triggers.map(([trigger, definition]) => ({
      name: textOf(trigger),
      sql: textOf(definition),
    })),
  };
  return { ...found, key: keyOf(found) };
}

function keyOf({ kind, hasRowid, columns }) {
  if (kind === "view") return [];
  if (hasRowid) {
    // A column may have one of these names. Then it hides the number of the row.
    const taken = columns.map((column) => column.name.toLowerCase());
    const free = ["rowid", "_rowid_", "oid"].find((alias) => !taken.includes(alias));
    return free ? [free] : [];
  }
  return columns
    .filter((column) => column.key > 0)
    .sort((a, b) => a.key - b.key)
    .map((column) => name(column.name));
}

/**
 * All foreign keys, or those that refer to one table: `{ table, parent, from, to, onDelete,
 * onUpdate }`. `from` and `to` are lists of columns.
 */
export async function foreignKeys(parent = "") {
  const rows = await rowsOf(`SELECT l.name, f."table", f.seq, f."from",
      ${PARENT_COLUMN}, f.on_delete, f.on_update
    FROM pragma_table_list l, pragma_foreign_key_list(l.name) f WHERE l.schema = 'main' AND l.type = 'table'
    ${parent && `AND f."table" = ${quote(parent)} COLLATE NOCASE`} ORDER BY l.name, f.id, f.seq`);
  const keys = [];
  for (const [table, parent, at, from, to, onDelete, onUpdate] of rows.map((row) =>
    row.map(textOf),
  )) {
    if (at === "0") keys.push({ table, parent, from: [], to: [], onDelete, onUpdate });
    keys.at(-1).from.push(from);
    keys.at(-1).to.push(to);
  }
  return keys;
}

/** The foreign keys that refer to this table, from the tables that the user may read. */
export async function referencesTo(table) {
  const [keys, { isShown }] = await Promise.all([foreignKeys(table), listing()]);
  return keys.filter((key) => isShown(key.table));
}

/** The columns of all tables, as a map from names of tables to names of columns. For completion. */
export function allColumns() {
  all ??= Promise.all([
    rowsOf(`SELECT l.name, group_concat(hex(c.name)) FROM pragma_table_list l, pragma_table_xinfo(l.name) c
    WHERE l.schema = 'main' AND l.type <> 'shadow' GROUP BY l.name`),
    listing(),
  ]).then(
    ([rows, { isShown }]) =>
      new Map(
        rows
          .filter(([table]) => isShown(textOf(table)))
          .map(([table, columns]) => [textOf(table), textOf(columns).split(",").map(fromHex)]),
      ),
  );
  all.catch(() => (all = null));
  return all;
}

function fromHex(digits) {
  return new TextDecoder().decode(
    Uint8Array.from(digits.match(/../g) ?? [], (pair) => parseInt(pair, 16)),
  );
}
