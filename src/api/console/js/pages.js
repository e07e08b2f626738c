// Reads the rows of a table in pages.

import { ApiError, query } from "./api.js";
import { COLUMNS_MAX } from "./grid.js";
import { stampOf, VALUE_BYTES_MAX } from "./seen.js";
import { name, sqlOf } from "./values.js";

const PAGE_ROWS = 100;

/** Whether rows are read from the largest value to the smallest. */
const isDownwards = (state, isBackwards) => Boolean(state.sort && state.isDown) !== isBackwards;

export function orderBy(about, state, isBackwards = false) {
  const columns = [...(state.sort ? [name(state.sort)] : []), ...about.key];
  const direction = isDownwards(state, isBackwards) ? " DESC" : "";
  return columns.length > 0
    ? `ORDER BY ${columns.map((column) => column + direction).join(", ")}`
    : "";
}

/**
 * Reads pages. It continues behind the key of the last row instead of counting rows, so that every
 * page of a large table comes at once. Only rows without a key, such as those of a view, are
 * counted.
 */
export function pager(about, state, where) {
  const columns = about.columns.slice(0, COLUMNS_MAX).map((column) => name(column.name));
  const short = columns.map(
    (column) =>
      `iif(octet_length(${column}) > ${VALUE_BYTES_MAX}, substr(${column}, 1, 500), ${column})`,
  );
  const sizes = columns.map((column) => `octet_length(${column})`);
  const keys = [...(state.sort ? [name(state.sort)] : []), ...about.key];
  const hasKey = about.key.length > 0;
  // A row that cannot be changed needs its stamp only to be read in full.
  const isCut = sizes.map((size) => `${size} > ${VALUE_BYTES_MAX}`).join(" OR ");
  const isStamped = hasKey || about.columns.length > COLUMNS_MAX;
  const stamp = isStamped ? stampOf(about) : `iif(${isCut}, ${stampOf(about)}, NULL)`;
  let page = null;

  async function read(isBackwards, conditions, limit, offset = 0) {
    const all = [where.replace(/^WHERE /, ""), ...conditions]
      .filter(Boolean)
      .map((condition) => `(${condition})`);
    const [from, order] = [`FROM ${name(about.name)}`, orderBy(about, state, isBackwards)];
    const chosen = `${from} ${all.length > 0 ? `WHERE ${all.join(" AND ")}` : ""} ${order}
      LIMIT ${limit}${offset > 0 ? ` OFFSET ${offset}` : ""}`;
    // The keys are chosen first, so that a sort computes no stamps of rows that it drops later.
    const byKey = `${from} WHERE (${about.key}) IN (SELECT ${about.key} ${chosen}) ${order}`;
    const [result] = await query([
      `SELECT ${[...keys, ...short, ...sizes, stamp].join(", ")} ${hasKey ? byKey : chosen}`,
    ]);
    if (result.error) throw new ApiError(result.error);
    return (result.values ?? []).map((values) => ({
      cursor: values.slice(0, keys.length).map(sqlOf),
      key: values.slice(keys.length - about.key.length, keys.length).map(sqlOf),
      values: values.slice(keys.length, keys.length + columns.length),
      sizes: values.slice(keys.length + columns.length, -1),
      stamp: values.at(-1),
    }));
  }

  /** The rows behind a cursor, in the order of the page or against it. */
  async function behind(cursor, isBackwards, limit) {
    const isDown = isDownwards(state, isBackwards);
    const compare = isDown ? "<" : ">";
    const after = `(${about.key.join(", ")}) ${compare} (${cursor.slice(keys.length - about.key.length).join(", ")})`;
    if (!state.sort) return read(isBackwards, [after], limit);
    // NULL comes before all values. It cannot be compared, so these rows are read on their own.
    const [column, value] = [keys[0], cursor[0]];
    const same = value === null ? `${column} IS NULL` : `${column} = ${value}`;
    const rows = await read(isBackwards, [same, after], limit);
    const others =
      value === null ? (isDown ? null : `${column} IS NOT NULL`) : `${column} ${compare} ${value}`;
    if (others && rows.length < limit)
      rows.push(...(await read(isBackwards, [others], limit - rows.length)));
    if (isDown && value !== null && rows.length < limit) {
      rows.push(...(await read(isBackwards, [`${column} IS NULL`], limit - rows.length)));
    }
    return rows;
  }

  /** The page behind a cursor, or the first one if it is `null`. `offset` rows are before it. */
  async function pageAfter(from, offset) {
    const rows = from
      ? await behind(from, false, PAGE_ROWS + 1)
      : await read(false, [], PAGE_ROWS + 1);
    const isLast = rows.length <= PAGE_ROWS;
    return { rows: rows.slice(0, PAGE_ROWS), from, offset, isFirst: from === null, isLast };
  }

  /** The page before a cursor, or the last one if it is `null`. It ends with row number `end`. */
  async function pageBefore(to, end) {
    const found = to ? await behind(to, true, PAGE_ROWS + 1) : await read(true, [], PAGE_ROWS + 1);
    const from = found[PAGE_ROWS]?.cursor ?? null;
    const rows = found.slice(0, PAGE_ROWS).reverse();
    const offset = from === null ? 0 : end === null ? null : end - rows.length;
    return { rows, from, offset, isFirst: from === null, isLast: to === null };
  }

  async function pageAt(offset) {
    const rows = await read(false, [], PAGE_ROWS + 1, offset);
    const isLast = rows.length <= PAGE_ROWS;
    return { rows: rows.slice(0, PAGE_ROWS), offset, isFirst: offset === 0, isLast };
  }

  return async (to, total) => {
    const { rows, from, offset } = page ?? { rows: [], from: null, offset: 0 };
    if (!hasKey) {
      const next = offset + PAGE_ROWS;
      const last =
        total === null ? next : Math.max(0, Math.ceil(total / PAGE_ROWS) - 1) * PAGE_ROWS;
      const previous = Math.max(0, offset - PAGE_ROWS);
      page = await pageAt({ first: 0, previous, again: offset, next, last }[to]);
    } else if (rows.length === 0 && to !== "last") page = await pageAfter(null, 0);
    else if (to === "next") {
      page = await pageAfter(rows.at(-1).cursor, offset === null ? null : offset + rows.length);
    } else if (to === "previous") page = await pageBefore(rows[0].cursor, offset);
    else if (to === "last") page = await pageBefore(null, total);
    else if (to === "again") page = await pageAfter(from, offset);
    else page = await pageAfter(null, 0);
    // The rows of this page have been deleted, so the nearest page takes its place.
    if (page.rows.length === 0 && !hasKey && page.offset > 0) page = await pageAt(0);
    else if (page.rows.length === 0 && !page.isFirst) page = await pageBefore(null, page.offset);
    else if (page.rows.length === 0 && !page.isLast) page = await pageAfter(null, 0);
    return page;
  };
}
