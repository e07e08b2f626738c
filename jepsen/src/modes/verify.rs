//! The end of every run: the cluster is complete, all nodes have applied the same index, their
//! databases are read, and the histories are compared with them.

use crate::check::{self, copies, once};
use crate::client::Outcome;
use crate::cluster::{Cluster, HEALTHY_LIMIT};
use crate::report::Report;
use crate::workload::{History, bank, edge, lists, tickets};
use serde_json::Value;
use std::collections::BTreeMap;
use std::path::Path;

/// Waits until the cluster is stable and adds the results of all checks to the report.
pub fn verify(cluster: &mut Cluster, history: History, report: &mut Report) {
    let copies = match settled_copies(cluster) {
        Ok(copies) => copies,
        Err(text) => return report.fail(text),
    };
    report.verdicts.push(copies::check(&copies));
    if let Some((_, copy)) = copies.into_iter().next() {
        compare_with_history(&history, &copy, report);
        let edges = cluster.edges();
        if !edges.is_empty() {
            let finals = edge::GROWING.map(|table| copy.get(table).map_or(0, Vec::len) as u64);
            report.verdicts.push(check::edges::check(&edges, &history.edge_reads, &finals));
        }
    }
    if !report.passed() {
        write_history(&history, &cluster.plan.dir.join("history.txt"));
    }
    for (kind, tally) in history.tallies {
        for stuck in &tally.stuck {
            report.fail(format!("stuck: {stuck}"));
        }
        report.tallies.insert(kind, tally);
    }
    for death in std::mem::take(&mut cluster.deaths) {
        report.fail(death);
    }
}

fn settled_copies(cluster: &mut Cluster) -> Result<Vec<(String, copies::Copy)>, String> {
    cluster.wait_ready(HEALTHY_LIMIT)?;
    cluster.wait_in_step(HEALTHY_LIMIT)?;
    cluster.wait_edges()?;
    let members = &cluster.members;
    let running = [cluster.awake(), cluster.edges()].concat();
    running
        .into_iter()
        .map(|at| Ok((members[at].name.clone(), copies::read(members[at].http_port)?)))
        .collect()
}

/// Writes one line for each operation, for the analysis of a violation.
fn write_history(history: &History, path: &Path) {
    let mut lines: Vec<String> = Vec::new();
    lines.extend(history.rows.iter().map(|op| format!("row {op:?}")));
    lines.extend(history.transfers.iter().map(|op| format!("transfer {op:?}")));
    lines.extend(history.bank_reads.iter().map(|op| format!("{op:?}")));
    lines.extend(history.registers.iter().map(|op| format!("{op:?}")));
    lines.extend(history.appends.iter().map(|op| format!("{op:?}")));
    lines.extend(history.list_reads.iter().map(|op| format!("{op:?}")));
    lines.extend(history.own_reads.iter().map(|op| format!("{op:?}")));
    lines.extend(history.transactions.iter().enumerate().map(|(at, op)| format!("T{at} {op}")));
    lines.extend(history.tickets.iter().map(|op| format!("{op:?}")));
    lines.extend(history.edge_reads.iter().map(|op| format!("{op:?}")));
    if let Err(e) = std::fs::write(path, lines.join("\n")) {
        eprintln!("{}: {e}", path.display());
    }
}

/// Compares the histories of the clients with the final database.
pub fn compare_with_history(history: &History, copy: &copies::Copy, report: &mut Report) {
    let number = |value: &Value| value.as_i64().unwrap_or(-1);
    let table = |name: &str| copy.get(name).map_or(&[][..], Vec::as_slice);
    let found = |name: &str| {
        let mut found = once::Found::new();
        for row in table(name) {
            found
                .entry((number(&row[1]) as u64, number(&row[2]) as u64))
                .or_default()
                .push(number(&row[0]));
        }
        found
    };
    report.verdicts.push(once::check(
        "rows: acknowledged exactly once, others at most once",
        &history.rows,
        found("rows"),
    ));
    // The response to a transfer has the rowid of its first statement.
    report.verdicts.push(once::check(
        "transfers: exactly once",
        &history.transfers,
        found("transfers"),
    ));

    let lines: Vec<check::bank::Line> = table("transfers")
        .iter()
        .map(|row| (number(&row[3]) as u64, number(&row[4]) as u64, number(&row[5])))
        .collect();
    // This column is the rowid, so it occurs twice in a row.
    let balances =
        table("bank").iter().map(|row| (number(&row[0]) as u64, number(&row[2]))).collect();
    let bank = check::bank::check(
        &history.bank_reads,
        bank::ACCOUNTS,
        bank::START_BALANCE,
        &balances,
        &lines,
    );
    report.verdicts.push(bank);

    if !history.transactions.is_empty() {
        let list = |row: &Vec<Value>| {
            (number(&row[0]) as u64, lists::parse(row[2].as_str().unwrap_or("?")))
        };
        let stored = table("lists").iter().map(list).collect();
        report.verdicts.push(check::serializable::check(&history.transactions, &stored));
    }
    if !history.tickets.is_empty() {
        for (name, _) in tickets::TABLES {
            report.verdicts.push(check::ids::check(name, &history.tickets, found(name)));
        }
    }
    report.verdicts.push(check::register::check(&history.registers));
    let mut lists: BTreeMap<u64, Vec<(u64, u64)>> = BTreeMap::new();
    for row in table("appends") {
        lists
            .entry(number(&row[1]) as u64)
            .or_default()
            .push((number(&row[2]) as u64, number(&row[3]) as u64));
    }
    report.verdicts.push(check::append::check(&history.appends, &history.list_reads, &lists));
    report.verdicts.push(check::session::check(&history.own_reads));
    let acked = history.rows.iter().filter(|op| op.verdict == Outcome::Ok).count();
    report.figure("rows acknowledged", acked as u64);
}
