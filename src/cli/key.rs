//! `ferrolite key`: prints a new cluster key as a key file.

use crate::config::command_line::{FAILED, MISUSED, print};
use crate::telemetry::logging::complain;
use crate::tls::ClusterKey;

pub fn run(arguments: &[String]) -> i32 {
    if !arguments.is_empty() {
        complain("Usage: ferrolite key > cluster.key");
        return MISUSED;
    }
    match ClusterKey::generate() {
        Ok(key) => print(&format!(
            "# Key of a Ferrolite cluster. Whoever has it can join. Copy this file to every node: ferrolite serve -cluster-key FILE\n{}\n",
            key.to_line()
        )),
        Err(error) => {
            complain(format_args!("fatal: the system has no random numbers: {error}"));
            FAILED
        }
    }
}
