//! `ferrolite key`: prints a new cluster key as a key file.

use super::command::{failed, misused};
use crate::config::command_line::print;
use crate::tls::ClusterKey;

pub fn run(arguments: &[String]) -> i32 {
    if !arguments.is_empty() {
        return misused("Usage: ferrolite key > cluster.key");
    }
    match ClusterKey::generate() {
        Ok(key) => print(&format!(
            "# Key of a Ferrolite cluster. Whoever has it can join. Copy this file to every node: ferrolite serve -cluster-key FILE\n{}\n",
            key.to_line()
        )),
        Err(error) => failed(format_args!("fatal: the system has no random numbers: {error}")),
    }
}
