//! Edge replicas beside a cluster. They take its last spare nodes, and reach their sources through
//! the proxies.

use crate::cluster::{Cluster, HEALTHY_LIMIT, retry};
use crate::ports::free_port;

impl Cluster {
    pub(crate) fn edges(&self) -> Vec<usize> {
        (0..self.members.len()).filter(|at| self.roles[*at].follows.is_some()).collect()
    }

    /// Each follows all members, beginning with another one. The last of several follows the first.
    pub(crate) fn start_edges(&mut self, count: usize) -> Result<(), String> {
        let (first, last) = (self.members.len() - count, self.members.len() - 1);
        for at in first..=last {
            let nodes = self.plan.nodes;
            let sources = match at == last && at != first {
                true => vec![first],
                false => (0..nodes).map(|step| (at + step) % nodes).collect(),
            };
            let urls: Vec<String> = sources.into_iter().map(|to| self.proxied_url(to)).collect();
            self.roles[at].follows = Some(urls.join(","));
            self.start(at, &Vec::new());
        }
        self.wait_edges()
    }

    fn proxied_url(&self, to: usize) -> String {
        let port = free_port();
        self.network.stand_for(to, port, self.members[to].http_port);
        format!("http://127.0.0.1:{port}")
    }

    /// Waits until each edge replica has applied what any member has applied by now.
    pub(crate) fn wait_edges(&self) -> Result<(), String> {
        if self.edges().is_empty() {
            return Ok(());
        }
        let index = self.newest_applied().ok_or("no member reports its applied index")?;
        self.edges().into_iter().try_for_each(|at| {
            retry(HEALTHY_LIMIT, || match self.status(at, "edge").unwrap_or_default() {
                edge if edge["applied_index"].as_u64() >= Some(index) => Ok(()),
                edge => Err(format!(
                    "edge replica n{} is not at index {index} after {HEALTHY_LIMIT:?}: {edge}; \
                     its log ends with {:?}",
                    at + 1,
                    self.members[at].last_words()
                )),
            })
        })
    }
}
