// What the requests of a Hrana pipeline do, as far as their SQL tells. Whatever is not known to be harmless counts as a write.

/** @typedef {"read" | "write" | "begin" | "commit" | "rollback"} Kind */
/** @typedef {{ sql?: string, sql_id?: number }} Statement */
/** @typedef {Statement & { type: string, stmt?: Statement, batch?: { steps: { stmt: Statement }[] } }} Order */
/** @typedef {{ code?: string, message: string }} Fault */
/** @typedef {{ type: string, error?: Fault, response?: { type: string, is_autocommit?: boolean, result?: any } }} Result */
/**
 * What is known about a stream. The client keeps it in place of the baton, so an abandoned stream leaves nothing behind here.
 * @typedef {object} Stream
 * @property {string | null} baton
 * @property {number} [holder] The position of the node that has last answered. Others forward to it.
 * @property {boolean} isOpen Whether a BEGIN has opened a transaction.
 * @property {number} [owner] The id of the attempt that has opened it.
 * @property {boolean} hasWritten
 * @property {boolean} mayBeBatch Whether the transaction has looked like Prisma's `$transaction([...])` so far.
 * @property {Record<number, Kind>} kinds Of the stored SQL texts.
 */

const LEADING = /^(?:[\s;]|--[^\n]*|\/\*.*?\*\/)*/s;

/** @param {string} text @returns {Kind} */
function kindOf(text) {
  const sql = text.replace(LEADING, "");
  const verb = /^\w*/.exec(sql)?.[0].toLowerCase() ?? "";
  if (verb === "begin") return "begin";
  if (verb === "commit" || verb === "end") return "commit";
  if (verb === "rollback") return /\bto\b/i.test(sql) ? "read" : "rollback";
  if (verb === "with") return /\b(insert|update|delete|into)\b/i.test(sql) ? "write" : "read";
  return ["select", "values", "explain", "savepoint", "release"].includes(verb) ? "read" : "write";
}

/** @param {Order} order */
function statementsOf(order) {
  return order.batch?.steps.map((step) => step.stmt) ?? (order.stmt ? [order.stmt] : []);
}

/**
 * @param {Stream} stream @param {Order[]} orders
 * @returns {{ after: Stream, writes: boolean, mayStore: boolean, hasParts: boolean, begin: Statement | undefined }}
 *   `begin` opens a transaction that stays open.
 */
export function foresee(stream, orders) {
  const after = { ...stream, kinds: { ...stream.kinds } };
  let [commits, writes, hasScript] = [0, false, false];
  let begin;
  for (const order of orders) {
    if (order.type === "store_sql") after.kinds[Number(order.sql_id)] = kindOf(String(order.sql));
    if (order.type === "sequence") {
      // The END of a trigger or a CASE also counts, which only makes `transact` more careful.
      if (!after.isOpen || /\b(commit|end|rollback)\b/i.test(order.sql ?? "commit")) commits++;
      after.hasWritten = writes = hasScript = true;
    }
    for (const statement of statementsOf(order)) {
      const kind = statement.sql === undefined ? (after.kinds[Number(statement.sql_id)] ?? "write") : kindOf(statement.sql);
      if (kind === "begin" && !after.isOpen) {
        [after.isOpen, after.hasWritten, begin] = [true, false, statement];
      } else if (kind === "write") {
        after.hasWritten = writes = true;
        if (!after.isOpen) commits++;
      } else if (kind === "commit" || kind === "rollback") {
        if (kind === "commit" && after.isOpen && after.hasWritten) commits++;
        [after.isOpen, begin] = [false, undefined];
      }
    }
  }
  return { after, writes, mayStore: commits > 0, hasParts: hasScript || commits > 1, begin };
}

/** Whether the orders are this one statement, and perhaps the end of the stream. @param {Kind} kind @param {Order[]} orders */
export function isLone(kind, [first, ...rest]) {
  return first?.stmt?.sql !== undefined && kindOf(first.stmt.sql) === kind && rest.every((order) => order.type === "close");
}

/** @param {Result[]} results @returns {Fault[]} */
export function faultsOf(results) {
  return results.flatMap((result) => result.error ?? result.response?.result?.step_errors ?? []).filter(Boolean);
}
