// `node deposits.mjs MODULE ACCOUNT`: calls `deposit` of an example for each line of input, and prints "ok" or the error.
import { createInterface } from "node:readline";

const { deposit } = await import(`./${process.argv[2]}`);
const causes = (error) => (error ? `${error.code ?? error.name}: ${error.message} ${causes(error.cause)}` : "");

for await (const _ of createInterface({ input: process.stdin })) {
  console.log(await deposit(Number(process.argv[3]), 1).then(() => "ok", (error) => JSON.stringify(causes(error))));
}
process.exit(0);
