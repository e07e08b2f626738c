// A deposit with single requests of the HTTP API, which nothing retries.
async function send(path, statement) {
  const headers = { Authorization: `Bearer ${process.env.FERROLITE_TOKEN}`, "Content-Type": "application/json" };
  const response = await fetch(process.env.FERROLITE_URL + path, { method: "POST", headers, body: JSON.stringify([statement]) });
  const text = await response.text();
  if (!response.ok || text.includes('"error"')) throw new Error(`${path}: ${response.status} ${text}`);
}

export async function deposit(id, amount) {
  await send("/db/query", ["SELECT balance FROM accounts WHERE id = ?", id]);
  await send("/db/execute", ["UPDATE accounts SET balance = balance + ? WHERE id = ?", amount, id]);
}
