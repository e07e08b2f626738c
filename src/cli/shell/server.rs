//! Finds out what the shell talks to, and refuses to write to a Ferrolite that is too old. There, a
//! script would lose data without an error: DROP TABLE deletes child rows, and a COMMIT discards
//! temporary ones.

use super::nodes::{Call, Nodes};
use super::session::{Session, json};
use super::transaction;
use anyhow::{Result, ensure};
use ferrolite_base::command::FeatureLevel;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Server {
    Ferrolite,
    Rqlite,
}

impl Session {
    /// Call it before a write. It asks the node only until it has a good answer.
    pub fn check_server(&mut self) -> Result<Server> {
        if let Some(server) = self.server {
            return Ok(server);
        }
        let (status, level) = ask(&mut self.nodes)?;
        let (needed, release) = (FeatureLevel::SERVED_MIN, FeatureLevel::SERVED_MIN_RELEASE);
        ensure!(
            level.is_none_or(FeatureLevel::is_served) && !is_before(self.nodes.version(), release),
            "this shell writes only to Ferrolite {release} or later, at feature level {needed} or \
             higher. Upgrade the cluster, or use the shell of its own release"
        );
        let is_rqlite = status == 404 && !self.nodes.is_ferrolite();
        let server = if is_rqlite { Server::Rqlite } else { Server::Ferrolite };
        // A node that is unavailable may tell its level later.
        self.server = (status != 503).then_some(server);
        Ok(server)
    }
}

/// The HTTP status and the feature level of an empty transaction. Unlike `/status`, that is open to
/// every user who may run SQL.
fn ask(nodes: &mut Nodes) -> Result<(u16, Option<FeatureLevel>)> {
    let path = format!("{}?mode=deferred&level=none", transaction::PATH);
    let response = nodes.ask(&Call::question(path, json(&["ROLLBACK"])))?;
    let level = response.header("x-ferrolite-feature-level").and_then(|it| it.parse().ok());
    let status = response.status();
    response.text()?;
    Ok((status, level.map(FeatureLevel)))
}

/// Whether a version such as `v10.3.0+ferrolite.0.7.0` names a Ferrolite before `release`.
fn is_before(version: &str, release: &str) -> bool {
    let numbers =
        |it: &str| Vec::from_iter(it.split(['.', '-']).map_while(|n| n.parse::<u32>().ok()));
    version.split_once("+ferrolite.").is_some_and(|(_, own)| numbers(own) < numbers(release))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn releases_are_compared_by_their_numbers() {
        let is_old = |own| is_before(&format!("v10.3.0+ferrolite.{own}"), "0.8.0");
        assert_eq!(["0.1.0", "0.7.12"].map(is_old), [true; 2]);
        assert_eq!(["0.8.0", "0.9.0-rc.1", "0.10.0", "1.0.0"].map(is_old), [false; 4]);
        assert!(!is_before("v0.1.0", "0.8.0") && !is_before("unknown", "0.8.0"));
    }
}
