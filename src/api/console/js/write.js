// One action is one write. Everything that changes the database is sent from here.

import { ApiError, post, resultsOf, TooLarge } from "./api.js";

/** Long enough for an election. */
const REPEAT_FOR_MS = 15000;
const PAUSE_MS = 400;
/** The cluster knows a short-lived key for longer than this. */
const KEY_MS = 180000;
const DOUBLE_CLICK_MS = 500;

const DOUBT = /outcome unknown|leadership lost/;
/** The browser may have repeated a request by itself, so this is no refusal. */
const NOT_KEPT = /^(the request was applied|this upload has arrived) before/;
const NOT_NOW = /^(not leader|store not (open|ready)|timed out enqueuing)/;
const REFUSALS = [200, 400, 401, 403, 404, 405, 409, 413, 415, 422, 429, 503, 507];

export const UNKNOWN =
  "The outcome is unknown: it may have been committed, or may still be. Check the data before you run it again.";

/**
 * Whether the cluster could not take the write yet, so that nothing has run.
 * @param {Error & { status?: number }} error
 */
export const isEarly = (error) => error.status === 503 || NOT_NOW.test(error.message);

/** A write may or may not have been applied. */
export class UnknownOutcome extends ApiError {
  constructor() {
    super(UNKNOWN);
  }
}

export const newName = () => `console-${crypto.getRandomValues(new Uint32Array(4)).join("-")}`;

/**
 * The headers that name one write.
 * @returns {Record<string, string>}
 */
export const newKey = () => ({
  "Idempotency-Key": newName(),
  "Idempotency-Key-Lifetime": "short",
});

/** The last click or tap, and whether it has started a write. */
let click = { button: /** @type {Element | null} */ (null), text: "", at: 0, hasActed: false };

/**
 * Drops the rest of a double click that has started a write, whatever is under the pointer by then.
 * @param {MouseEvent} event
 */
function dropSecondClick(event) {
  const button = event.target instanceof Element ? event.target.closest("button") : null;
  const text = button?.textContent ?? "";
  // Not every browser counts taps.
  const isSame = button !== null && button === click.button && text === click.text;
  const isSecond = event.detail > 1 || (isSame && event.timeStamp - click.at < DOUBLE_CLICK_MS);
  if (isSecond && click.hasActed) {
    event.preventDefault();
    event.stopImmediatePropagation();
  } else if (event.type === "click") click = { button, text, at: event.timeStamp, hasActed: false };
}

for (const type of /** @type {const} */ (["mousedown", "click", "dblclick"]))
  addEventListener(type, dropSecondClick, true);
addEventListener("input", () => (click.button = null), true);

/**
 * Makes the handler of a button, a form or a key that leads to a write. It does nothing while its
 * last call still runs, or for a key that is held down.
 * @param {(...given: any[]) => unknown} act
 */
export function once(act) {
  let isBusy = false;
  return async (/** @type {any[]} */ ...given) => {
    if (given[0] instanceof Event) given[0].preventDefault();
    if (isBusy || given[0]?.repeat) return;
    [isBusy, click.hasActed] = [true, true];
    try {
      return await act(...given);
    } finally {
      isBusy = false;
    }
  };
}

/**
 * The last write, as long as it runs or its outcome is unknown.
 * @type {{ what?: string, key: Record<string, string>, began: number, answer?: Promise<any> } | null}
 */
let open = null;

/**
 * @typedef {object} Options
 * @property {string} [what] Is equal for equal writes. Who asks for one again while it runs, or
 *   after an unknown outcome, gets the answer to the first.
 * @property {Record<string, string>} [key] From `newKey`, for a caller that cancels by it. It is
 *   overwritten if an earlier write is taken up again.
 * @property {boolean} [hasKey] False for a route that takes no key. It is never sent again in doubt.
 * @property {AbortSignal} [until] Ends the repeating, but not the request that is under way.
 */

/**
 * Writes once, and repeats a request that is lost or finds no leader. Throws `UnknownOutcome` if
 * it cannot find out what happened.
 * @template T
 * @param {(headers: Record<string, string>) => Promise<T>} send Sends the request with these
 *   headers, and reads its whole answer.
 * @param {Options} options
 * @returns {Promise<T>}
 */
export async function write(send, { what, key = newKey(), hasKey = true, until } = {}) {
  click.hasActed = true;
  const earlier = what && open?.what === what ? open : null;
  const isResumed = earlier !== null && hasKey && Date.now() - earlier.began < KEY_MS;
  if (earlier?.answer || isResumed) Object.assign(key, earlier?.key);
  if (earlier?.answer) return earlier.answer;
  const began = isResumed ? earlier.began : Date.now();
  const age = () => ({ "Idempotency-Key-Age": String(Math.max(0, Date.now() - began) / 1000) });
  const attempt = () => send(hasKey ? { ...key, ...age() } : {});
  /** @type {NonNullable<typeof open>} */
  const own = { what, key, began, answer: repeat(attempt, isResumed, hasKey, until) };
  open = own;
  let isUnknown = false;
  try {
    return await own.answer;
  } catch (error) {
    isUnknown = error instanceof UnknownOutcome;
    throw error;
  } finally {
    own.answer = undefined;
    if (open === own && !isUnknown) open = null;
  }
}

/**
 * @template T
 * @param {() => Promise<T>} attempt
 * @param {boolean} isInDoubt An earlier attempt may have been applied.
 * @param {boolean} hasKey
 * @param {AbortSignal} [until]
 */
async function repeat(attempt, isInDoubt, hasKey, until) {
  let end = 0;
  for (;;) {
    try {
      return await attempt();
    } catch (caught) {
      const error = /** @type {Error & { status?: number }} */ (caught);
      if (error.name === "AbortError") throw error;
      if (error instanceof TooLarge || NOT_KEPT.test(error.message)) throw new UnknownOutcome();
      const isLost = DOUBT.test(error.message) || !REFUSALS.includes(error.status ?? 0);
      isInDoubt ||= isLost;
      end ||= Date.now() + REPEAT_FOR_MS;
      const mayRepeat = (isLost ? hasKey : isEarly(error)) && Date.now() < end;
      if (mayRepeat) await new Promise((resolve) => setTimeout(resolve, PAUSE_MS));
      // The refusal of a later attempt says nothing about the first.
      if (!mayRepeat || until?.aborted) throw isInDoubt ? new UnknownOutcome() : error;
    }
  }
}

/**
 * Sends statements that write, and returns their results as `resultsOf` does.
 * @param {"execute" | "request"} endpoint
 * @param {(string | { json: string })[]} statements
 * @param {Options & { parameters?: Record<string, string>, hasRows?: boolean }} options
 */
export function writeSql(endpoint, statements, { parameters = {}, hasRows, ...options } = {}) {
  const send = async (/** @type {Record<string, string>} */ headers) =>
    resultsOf(await post(endpoint, statements, { parameters, hasRows, headers }));
  return write(send, { what: JSON.stringify([endpoint, statements, parameters]), ...options });
}

/**
 * Writes all statements or none, and returns their results. Throws if one fails.
 * @param {string[]} statements
 * @param {"execute" | "request"} endpoint The second one also returns rows.
 */
export async function transaction(statements, endpoint = "execute") {
  const results = await writeSql(endpoint, statements, { parameters: { transaction: "" } });
  const failed = results.find((/** @type {{ error?: string }} */ result) => result.error);
  if (failed) throw new ApiError(failed.error, 200);
  return results;
}
