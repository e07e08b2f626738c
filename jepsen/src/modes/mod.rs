//! Complete runs. Each mode reads its part of the command line, starts a cluster and returns a
//! report.

pub mod failover;
pub mod health;
pub mod load;
pub mod narrow;
pub mod operate;
pub mod outage;
pub mod rebuild;
pub mod rolling;
pub mod run;
mod services;
pub mod setup;
pub mod unvalidated;
pub mod upgrade;
pub mod verify;

use crate::client::executed;
use crate::cluster::{Cluster, HEALTHY_LIMIT, poll};
use crate::http::Client;
use crate::workload::{SCHEMA, bank, lists, tickets};

/// Sends statements to a node until they are acknowledged. They may be executed twice.
pub fn execute(port: u16, statements: &[String]) -> Result<(), String> {
    let body = serde_json::json!(statements).to_string();
    let mut client = Client::new(port).with_timeout(HEALTHY_LIMIT);
    poll(HEALTHY_LIMIT, || executed(client.post("/db/execute", &body)))
        .map_err(|last| format!("statements do not get through: {last}"))
}

/// The tables of the workloads.
pub fn create_tables(cluster: &Cluster) -> Result<(), String> {
    let mut statements: Vec<String> = SCHEMA
        .iter()
        .chain([&lists::TABLE])
        .chain(tickets::TABLES.iter().map(|(_, definition)| definition))
        .map(|sql| {
            sql.replace("CREATE TABLE", "CREATE TABLE IF NOT EXISTS")
                .replace("CREATE INDEX", "CREATE INDEX IF NOT EXISTS")
        })
        .collect();
    for id in 1..=bank::ACCOUNTS {
        statements.push(format!(
            "INSERT OR IGNORE INTO bank(id, balance) VALUES({id}, {})",
            bank::START_BALANCE
        ));
    }
    let leader = cluster.leader(HEALTHY_LIMIT)?;
    // Otherwise a follower that lags could show the bank without its accounts.
    statements.insert(0, "BEGIN".to_owned());
    statements.push("COMMIT".to_owned());
    execute(cluster.members[leader].http_port, &statements)
}
