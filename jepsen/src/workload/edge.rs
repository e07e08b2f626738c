//! One reader for each edge replica. It reads the tables of the other workloads in one transaction,
//! so their checks apply to what it sees.

use super::{BankRead, ListRead, Worker};
use serde_json::{Value, json};

/// Tables from which no row is ever deleted.
pub(crate) const GROWING: [&str; 4] = ["rows", "transfers", "appends", "probe"];
const BANK: &str = "SELECT sum(balance), count(*) FROM bank";
const NEWEST_LIST: &str = "SELECT k, client, seq FROM appends \
    WHERE k = (SELECT k FROM appends ORDER BY rowid DESC LIMIT 1) ORDER BY rowid";

#[derive(Clone, Debug)]
pub(crate) struct EdgeRead {
    pub(crate) node: usize,
    /// How often the node had been wiped before the read.
    pub(crate) wipes: u32,
    /// The number of rows in each of [`GROWING`].
    pub(crate) counts: Vec<u64>,
    pub(crate) began_us: u64,
}

/// The worker with number n reads node n.
pub(crate) fn run(worker: &mut Worker) {
    let counts = GROWING.map(|table| format!("(SELECT count(*) FROM {table})")).join(", ");
    let body = json!([format!("SELECT {counts}"), BANK, NEWEST_LIST]).to_string();
    worker.repeat(|worker, _| read(worker, &body));
}

fn read(worker: &mut Worker, body: &str) {
    let node = worker.number as usize;
    let wipes = worker.session.context.wipes(node);
    let Some(answer) = worker.read("edge read", node, "/db/query?transaction", body) else {
        return;
    };
    let [counts, bank, list] = [0, 1, 2].map(|at| &answer.json["results"][at]["values"]);
    let number = |value: &Value| value.as_u64().unwrap_or(u64::MAX);
    let (began_us, ended_us, level) = (answer.began_us, answer.ended_us, "none");
    let history = &mut worker.history;

    let counts = (0..GROWING.len()).map(|at| number(&counts[0][at])).collect();
    history.edge_reads.push(EdgeRead { node, wipes, counts, began_us });
    let [total, accounts] = [0, 1].map(|at| bank[0][at].as_i64().unwrap_or(0));
    history.bank_reads.push(BankRead { node, level, total, accounts, began_us });
    if let Some(rows) = list.as_array() {
        let (key, reader) = (number(&list[0][0]), worker.number);
        let list = rows.iter().map(|row| (number(&row[1]), number(&row[2]))).collect();
        let read = ListRead { key, level, reader, node, wipes, list, began_us, ended_us };
        history.list_reads.push(read);
    }
}
