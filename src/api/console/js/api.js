// Requests to the node that served this page. Only its public HTTP API is used.

import { isRefusal, may, needs, send } from "./access.js";
import { jsonReader } from "./json.js";

/** A longer answer would make the browser slow. */
const ANSWER_CHARS_MAX = 16 << 20;

/** The node answered with an error, or not at all. `status` is 0 if there was no answer. */
export class ApiError extends Error {
  constructor(message, status = 0) {
    super(message);
    this.status = status;
  }
}

/** The answer has arrived, but was not read to its end. */
export class TooLarge extends ApiError {}

/** Throws unless the user has the permission, so that the node is not asked in vain. */
export async function need(permission) {
  if (!(await may(permission))) throw new ApiError(needs(permission), 401);
}

/**
 * Sends a request and returns the response. Asks for a password if one is needed, unless the
 * request is `quiet`. Throws an `ApiError` if the node refuses.
 */
export async function call(path, options = {}) {
  let response;
  try {
    response = await send(path, options);
  } catch (error) {
    if (error.name === "AbortError") throw error;
    throw new ApiError("The node does not answer.");
  }
  if (isRefusal(response)) {
    const reason = response.headers.get("X-Ferrolite-Reason") || "the password was refused";
    // A role that only reads is refused in rqlite's words.
    const isWrite = /^remote (Execute|Request) not authorized/.test(reason);
    const permission = isWrite ? "execute" : /the permission ([a-z -]+)$/.exec(reason)?.[1];
    throw new ApiError(permission ? needs(permission) : `You may not do this: ${reason}.`, 401);
  }
  if (!response.ok) {
    let text = (await response.text()).trim();
    // A load that fails has its error in the results.
    if (text.startsWith('{"results":[{"error":')) text = JSON.parse(text).results[0].error;
    throw new ApiError(text || `${response.status} ${response.statusText}`, response.status);
  }
  return response;
}

export async function json(path, options) {
  return (await call(path, options)).json();
}

/** A statement is a text, or `{ json }` with its parameters. */
export function post(endpoint, statements, options) {
  const { parameters = {}, hasRows = true } = options;
  const always = { timings: "" };
  if (endpoint !== "query") always.raft_index = "";
  // Only rows need `exact`, and a node may leave the log index out of such an answer.
  if (endpoint !== "execute" && hasRows) always.exact = "";
  return call(`db/${endpoint}?${new URLSearchParams({ ...always, ...parameters })}`, {
    method: "POST",
    body: `[${statements.map((statement) => statement.json ?? JSON.stringify(statement))}]`,
    ...options,
    headers: { "Content-Type": "application/json", ...options.headers },
  });
}

/**
 * The results of statements: `{ columns, types, values, time }`, `{ rows_affected, last_insert_id }`
 * or `{ error }`. Values are SQL literals. The list has the log `index` of a write, and its `fates`.
 */
export async function resultsOf(response) {
  let text = "";
  for await (const part of partsOf(response)) {
    text += part;
    if (text.length > ANSWER_CHARS_MAX)
      throw new TooLarge("The result is too large to show: select fewer rows or columns.");
  }
  const answer = JSON.parse(text);
  if (answer.error) throw new ApiError(answer.error, response.status);
  // An index may need all 64 bits.
  const index = /"raft_index":(\d+)/.exec(text)?.[1];
  return Object.assign(answer.results, { index, fates: answer.fates });
}

/** The texts of an answer as they arrive. Who stops reading ends the query, too. */
export async function* partsOf(response) {
  const [decoder, reader] = [new TextDecoder(), response.body.getReader()];
  try {
    for (let part = await reader.read(); !part.done; part = await reader.read())
      yield decoder.decode(part.value, { stream: true });
  } finally {
    await reader.cancel();
  }
}

/** Without a leader, it reads the copy of this node, which may be old. */
async function read(statements, options = {}) {
  try {
    const response = await post("query", statements, options);
    document.documentElement.classList.remove("no-leader");
    return response;
  } catch (error) {
    if (error.status !== 503) throw error;
    const parameters = { ...options.parameters, level: "none" };
    const response = await post("query", statements, { ...options, parameters });
    document.documentElement.classList.add("no-leader");
    return response;
  }
}

/** Reads. */
export const query = async (statements, options) => resultsOf(await read(statements, options));

/**
 * Reads any number of rows, all of the same moment. Gives `{ columns, rows }` for each part that
 * arrives.
 */
export async function* stream(statement, options) {
  const mark = '"values":[';
  const reader = jsonReader("[]");
  let [start, columns] = ["", null];
  for await (let part of partsOf(await read([statement], options))) {
    if (!columns) {
      start += part;
      const end = start.indexOf(mark);
      if (end < 0) continue;
      ({ columns } = JSON.parse(`${start.slice(0, end)}"values":[]}]}`).results[0]);
      part = start.slice(end + mark.length);
    }
    yield { columns, rows: reader.push(part).map((row) => JSON.parse(row)) };
  }
  // The statement runs while its rows arrive, so an error may follow them.
  const { results, error } = JSON.parse(
    columns ? `{"results":[{"values":[${reader.rest()}` : start,
  );
  if (error || results[0].error) throw new ApiError(error ?? results[0].error);
}

/** The rows of one reading statement. Throws if it fails. */
export async function rowsOf(statement, options) {
  const [result] = await query([statement], options);
  if (result.error) throw new ApiError(result.error);
  return result.values ?? [];
}

/** Splits a text into statements. The server does it, because it knows the rules of SQLite. */
export async function split(text) {
  const { results } = await json("db/sql?split", {
    method: "POST",
    headers: { "Content-Type": "application/json" },
    body: JSON.stringify([text]),
  });
  return results.map((statement) => statement.original);
}
