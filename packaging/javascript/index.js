export { isOutcomeUnknown, OutcomeUnknownError, TransactionLostError } from "./lib/errors.js";
export { failover } from "./lib/failover.js";
export { transact } from "./lib/transact.js";
