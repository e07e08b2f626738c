// Deposits into one account and inserts through each ORM, until the input ends. Answers each line, and the end, with the counts and errors.
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { transact } from "ferrolite";
import { connection } from "./connection.mjs";
import { stacks } from "./stacks.mjs";

const [confirmed, errors] = [{}, []];
let isOver = false;

async function repeat(kind, call) {
  confirmed[kind] = 0;
  while (!isOver) {
    await call().then(() => confirmed[kind]++, (error) => errors.push(`${kind}: ${error.message} ${error.cause?.message ?? ""}`));
    await sleep(40);
  }
}

const workers = Object.entries(stacks).flatMap(([name, open]) => {
  const { deposit, insert } = open(connection);
  const depositing = () => repeat(`${name} deposits`, () => transact(() => deposit(0)));
  return [depositing(), depositing(), repeat(name, () => insert(name))];
});
for await (const _ of createInterface({ input: process.stdin })) console.log(JSON.stringify({ confirmed, errors }));
isOver = true;
await Promise.all(workers);
console.log(JSON.stringify({ confirmed, errors }));
