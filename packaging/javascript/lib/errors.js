// The errors of this package, and how to recognise them after an ORM has wrapped them or kept only their message.
export const LOST = "the transaction is lost, and nothing of it is stored";
const CAUSES_MAX = 16;

export class OutcomeUnknownError extends Error {
  name = "OutcomeUnknownError";
  /** @readonly */
  code = "OUTCOME_UNKNOWN";

  /** @param {string} why @param {{ cause?: unknown }} [options] */
  constructor(why, options) {
    super(`OUTCOME_UNKNOWN: ${why}`, options);
  }
}

export class TransactionLostError extends Error {
  name = "TransactionLostError";
  /** @readonly */
  code = "TRANSACTION_LOST";

  /** @param {string} why */
  constructor(why) {
    super(`${LOST}: ${why}`);
  }
}

/**
 * The codes of an error and its causes, and the innermost message. Outer messages may quote the application's data.
 * @param {any} error
 */
export function describe(error) {
  const codes = [];
  let message = "";
  for (let cause = error; cause && codes.length < CAUSES_MAX; cause = cause.cause) {
    codes.push(cause.code);
    message = cause.message ?? message;
  }
  return `${codes.join(" ")} ${String(message)}`;
}

/** @param {unknown} error */
export function isOutcomeUnknown(error) {
  return describe(error).includes("OUTCOME_UNKNOWN");
}
