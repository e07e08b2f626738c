// Drivers without `failover` survive a lost response as ../drivers/examples says: their transaction records a key, and they repeat it.
import { setTimeout as sleep } from "node:timers/promises";
import { transact } from "ferrolite";

const NO_ANSWER = /OUTCOME_UNKNOWN|(status|response:)[ =]50[234]|tcp connect error|ECONNRESET|EPIPE|ETIMEDOUT|WebSocketError|Hrana\(Http\(/;
const describe = (error) => (error.cause ? describe(error.cause) : `${error.name} ${error.code} ${error.message}`);

export async function keyed(transaction) {
  const key = crypto.randomUUID();
  for (let attempt = 1; ; attempt++) {
    try {
      return await transact(() => transaction(key), { withoutFailover: true });
    } catch (error) {
      if (attempt === 40 || !NO_ANSWER.test(describe(error))) throw error;
      await sleep(Math.random() * 50 * attempt);
    }
  }
}
