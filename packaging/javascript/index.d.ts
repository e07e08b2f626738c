export interface FailoverOptions {
  /** For how many milliseconds after its first failure a request is repeated. The default is 30,000. It never ends a running statement. */
  timeout?: number;
  /** Certificates and the key in PEM, as for `tls.connect`. Without `ca`, Node.js trusts its own list and `NODE_EXTRA_CA_CERTS`. */
  tls?: { ca?: string | Uint8Array; cert?: string | Uint8Array; key?: string | Uint8Array };
}

/**
 * Makes a `fetch` for `createClient` of `@libsql/client`. It sends each request to a node that works, and stores each write once.
 *
 * @param nodes The URLs of the nodes, as a list or with commas between them. The client's `url` must be one of them.
 */
export function failover(nodes: string | readonly (string | URL)[], options?: FailoverOptions): (request: Request) => Promise<Response>;

export interface TransactOptions {
  /** For a driver that cannot use `failover`. Its commits are invisible, so the function must be exactly one transaction. */
  withoutFailover?: boolean;
}

/**
 * Calls a function that runs a transaction, and calls it again after a conflict or a failover, unless it may have committed something.
 * So the function should have no effects outside the database. Inside another `transact`, only the outermost repeats.
 * What a failed call has left running can store nothing once the function is repeated. Give the client `concurrency: Infinity`, because
 * its own queue hides whose write it sends. `failover` then sends 64 requests at a time, apart from those of transactions.
 *
 * The first attempts overlap with other transactions, and the later ones take the write lock. The ids of new rows therefore have gaps,
 * and need not follow the order of commits.
 */
export function transact<T>(run: () => T | PromiseLike<T>, options?: TransactOptions): Promise<T>;

/** A write may have been applied, and the cluster did not tell in time or no longer has the result. Read the data to find out. */
export class OutcomeUnknownError extends Error {
  constructor(why: string, options?: { cause?: unknown });
  readonly code: "OUTCOME_UNKNOWN";
}

/** Nothing of the transaction is stored, because its node has failed. A conflict has the driver's own error, with the code `SQLITE_BUSY`. */
export class TransactionLostError extends Error {
  constructor(why: string);
  readonly code: "TRANSACTION_LOST";
}

/** Whether the error is an unknown outcome, even if an ORM has wrapped it or kept only its message. */
export function isOutcomeUnknown(error: unknown): boolean;
