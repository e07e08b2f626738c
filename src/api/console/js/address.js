// Addresses of the pages. They hold everything that a page shows, so that each can be kept and sent
// as a link.

/** The editor with a text. With `isRun`, it runs at once if it only reads. */
export function queryAddress(sql, isRun = false) {
  return `#/query?${new URLSearchParams({ sql, ...(isRun ? { run: "" } : {}) })}`;
}

/**
 * A table: `#/table/NAME/PART?...`. `part` is empty for its rows, or the name of a tab.
 * `state` has the column to sort by, whether it goes down, and `filters` as lists of column,
 * comparison and value.
 */
export function tableAddress(table, part = "", { sort, isDown, filters = [] } = {}) {
  const parameters = new URLSearchParams();
  if (sort) parameters.set("sort", sort);
  if (isDown) parameters.set("down", "");
  for (const filter of filters) parameters.append("filter", JSON.stringify(filter));
  const text = parameters.toString();
  return `#/table/${encodeURIComponent(table)}${part && `/${part}`}${text && `?${text}`}`;
}

/** `{ page, names, parameters }` of the current address. */
export function currentAddress() {
  const [path, text = ""] = location.hash.replace(/^#\/?/, "").split(/\?(.*)/s);
  const [page, ...names] = path.split("/").map(decodeURIComponent);
  return { page, names, parameters: new URLSearchParams(text) };
}
