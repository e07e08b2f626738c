//! What a cluster uses besides the log during an upgrade (`--with`), and the checks that it lost
//! nothing there.

use super::execute;
use crate::check::{Verdict, copies};
use crate::cluster::{Cluster, HEALTHY_LIMIT, Plan, retry};
use crate::consumer::{Follower, Mirror, Table, Webhook, difference};
use crate::operator::{self, file_flag, run};
use crate::shim;
use serde_json::json;
use std::path::{Path, PathBuf};
use std::process::Command;

const EXTENSION: &str = include_str!("../../c/sample.c");
const CERTIFICATE: &str = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -days 2 \
    -subj /CN=nodes -addext subjectAltName=DNS:nodes -keyout nodes.key -out nodes.pem";

#[derive(Default)]
pub(super) struct Services {
    /// The flag for the extension, which a restore needs too.
    extension: Option<String>,
    webhook: Option<Webhook>,
    follower: Option<Follower>,
    /// The configuration file, and whether the backups are continuous.
    backups: Option<(PathBuf, bool)>,
}

impl Services {
    /// Makes the files for a list of names, and adds their flags to the plan. Its spare nodes
    /// become read replicas.
    pub(super) fn prepare(names: &str, plan: &mut Plan) -> Result<Services, String> {
        let mut services = Services::default();
        let Plan { dir, flags, server, spares, .. } = plan;
        std::fs::create_dir_all(&dir).map_err(|e| format!("{}: {e}", dir.display()))?;
        for name in names.split_terminator(',') {
            match name {
                "key" => {
                    let key = run(Command::new(&server).arg("key"))?;
                    flags.push(file_flag("-cluster-key", &dir.join("cluster.key"), key));
                }
                "tls" => {
                    run(Command::new("openssl").args(CERTIFICATE.split(' ')).current_dir(&dir))?;
                    for (flag, ending) in [("cert", "pem"), ("ca-cert", "pem"), ("key", "key")] {
                        flags.push(format!("-node-{flag}={}/nodes.{ending}", dir.display()));
                    }
                    flags.extend(
                        ["-node-verify-client", "-node-verify-server-name=nodes"].map(String::from),
                    );
                }
                "replica" => *spares += 1,
                "extension" => {
                    let library = shim::compile(dir, "sample", EXTENSION)
                        .ok_or("--with extension needs cc and sqlite3ext.h (libsqlite3-dev)")?;
                    services.extension = Some(format!("-extensions-path={}", library.display()));
                    flags.extend(services.extension.clone());
                }
                "cdc" => {
                    flags.push(services.webhook.insert(Webhook::start()).flag(dir));
                    flags.push("-changes-size=1GB".into());
                }
                "continuous" | "periodic" => {
                    let keys = match name {
                        "continuous" => json!({"continuous": true, "lag": "500ms"}),
                        _ => json!({"interval": "2s", "timestamp": true, "verify": true, "keep": 5,
                            "sub": {"name": "db.gz"}}),
                    };
                    let file = operator::configure_backups(dir.join("backup.json"), keys);
                    flags.push(format!("-auto-backup={}", file.display()));
                    services.backups = Some((file, name == "continuous"));
                }
                _ => {
                    return Err(format!(
                        "--with {name:?}: key, tls, replica, extension, cdc, continuous or periodic"
                    ));
                }
            }
        }
        Ok(services)
    }

    /// Call it before the first row is written.
    pub(super) fn begin(&mut self, cluster: &mut Cluster) -> Result<(), String> {
        for at in cluster.plan.nodes..cluster.members.len() {
            cluster.roles[at].is_replica = true;
            cluster.start(at, &Vec::new());
        }
        cluster.wait_ready(HEALTHY_LIMIT)?;
        let port = cluster.members[0].http_port;
        if self.extension.is_some() {
            // From here on, no node can insert a row without the extension.
            execute(port, &["CREATE INDEX IF NOT EXISTS coded ON rows(rot13(how))".into()])?;
        }
        if let Some(webhook) = &self.webhook {
            // The old release may begin to capture changes only after it is ready.
            retry(HEALTHY_LIMIT, || {
                execute(port, &["INSERT INTO rows(seq) VALUES(0)".into()])?;
                if webhook.received().mirror.table.is_empty() {
                    Err("the webhook gets nothing".to_owned())
                } else {
                    Ok(())
                }
            })?;
            execute(port, &["DELETE FROM rows".into()])?;
            let follower =
                retry(HEALTHY_LIMIT, || Follower::begin(port, &Table::new(), HEALTHY_LIMIT));
            self.follower = Some(follower.map_err(|e| format!("/db/changes: {e}"))?);
        }
        Ok(())
    }

    /// Waits until everything so far is backed up, and lets `server` restore it.
    pub(super) fn restore(
        &self,
        cluster: &Cluster,
        server: &Path,
    ) -> Result<Option<copies::Copy>, String> {
        let Some((file, continuous)) = &self.backups else { return Ok(None) };
        let (port, write) =
            (cluster.members[0].http_port, json!(["INSERT INTO probe(at) VALUES(2)"]));
        let index =
            operator::request(port, "/db/execute?raft_index", None, &write)?["raft_index"].as_u64();
        retry(HEALTHY_LIMIT, || match operator::backed_up(cluster, *continuous) {
            saved if Some(saved) >= index => Ok(()),
            saved => {
                Err(format!("the backups stay at index {saved}: {}", operator::alarms(cluster)))
            }
        })?;
        let restored = operator::rehearse(server, file, self.extension.as_slice())?;
        copies::read(restored.members[0].http_port).map(Some)
    }

    /// Call it when there are no more writes.
    pub(super) fn check(&mut self, cluster: &Cluster, server: &Path) -> Result<Verdict, String> {
        let mut verdict =
            Verdict::new("the restored backup and the consumers of changes equal the database");
        cluster.wait_in_step(HEALTHY_LIMIT)?;
        let port = cluster.members[0].http_port;
        let restored = self.restore(cluster, server)?;
        let table = operator::table(port)?;
        if let (Some(restored), Some((file, _))) = (restored, &self.backups) {
            let both =
                [("the cluster".into(), copies::read(port)?), ("the backup".into(), restored)];
            verdict =
                Verdict { property: verdict.property, notes: Vec::new(), ..copies::check(&both) };
            run(Command::new(server).arg("verify").args(&self.extension).arg(file))?;
        }
        if let (Some(webhook), Some(follower)) = (&self.webhook, &mut self.follower) {
            let compare = |who: &str, mirror: &Mirror| match mirror.table == table && !mirror.gap {
                true => Ok(()),
                false => Err(format!(
                    "{who} (told of a gap: {}): {}",
                    mirror.gap,
                    difference(&mirror.table, &table)
                )),
            };
            let results = [
                retry(HEALTHY_LIMIT, || compare("the webhook", &webhook.received().mirror)),
                follower
                    .read_until(port, HEALTHY_LIMIT, |seen| *seen == table)
                    .map_err(|e| format!("/db/changes: {e}")),
                compare("/db/changes", &follower.mirror),
            ];
            results.into_iter().filter_map(Result::err).for_each(|text| verdict.violation(text));
            verdict.checked += 2 * table.len() as u64;
        }
        Ok(verdict)
    }
}
