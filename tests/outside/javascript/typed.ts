// It is only compiled.
import { createClient } from "@libsql/client";
import { failover, isOutcomeUnknown, OutcomeUnknownError, transact } from "ferrolite";

const db = createClient({ url: "https://db1:4001", fetch: failover(["https://db1:4001"], { timeout: 5000, tls: { ca: "" } }) });

export const count: Promise<number> = transact(async () => (await db.execute("SELECT 1")).rows.length);
export const isUnknown = (error: unknown): boolean => isOutcomeUnknown(error) || error instanceof OutcomeUnknownError;
// @ts-expect-error: the result keeps its type.
export const text: Promise<string> = transact(() => 1);
