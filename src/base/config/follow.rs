//! The flags of an edge replica, and the one with which a cluster adopts them.

use super::flags::FLAGS;
use super::{CertificateFiles, RawFlags, certificate_files, path, unless_zero};
use raft::ClusterId;
use std::path::PathBuf;

/// Flags that begin like this ask for something that only a member does.
const OF_MEMBERS: [&str; 14] = [
    "adopt-edges",
    "auto-backup",
    "auto-restore",
    "bootstrap-expect",
    "cdc-config",
    "cluster-key",
    "disco-",
    "join",
    "node-ca-cert",
    "node-cert",
    "otlp-",
    "raft-non-voter",
    "rejoin",
    "skip-entry",
];

const OUTBOX_BYTES_MIN: u64 = 64 * 1024;

#[derive(Debug, Clone)]
pub struct Follow {
    /// URLs without a slash at the end. At least one.
    pub sources: Vec<String>,
    pub credentials: Option<PathBuf>,
    pub authorities: Option<PathBuf>,
    pub certificate: Option<CertificateFiles>,
    /// `-node-id`, if it is given.
    pub name: Option<String>,
    /// `-outbox`.
    pub outbox_bytes: Option<u64>,
    /// `-outbox-to`. Empty: the writes of the outbox go to the sources.
    pub outbox_to: Vec<String>,
}

/// `-adopt-edges`, in which the ID 0 stands for `own`. The error is a value that is no cluster ID.
pub(super) fn adopted(raw: &RawFlags) -> Result<Vec<ClusterId>, &str> {
    let mut clusters = Vec::new();
    for text in raw.list("adopt-edges").iter().map(|it| it.trim()) {
        let id = u128::from_str_radix(text, 16).ok().filter(|_| text.len() == 32);
        let id = id.or((text == "own").then_some(0));
        clusters.push(ClusterId(id.ok_or(text)?));
    }
    Ok(clusters)
}

impl Follow {
    /// `None`: the node is a member.
    pub(super) fn from_flags(raw: &RawFlags) -> Option<Follow> {
        let urls =
            |flag| raw.list(flag).iter().map(|url| url.trim().trim_end_matches('/').to_owned());
        (!raw.list("follow").is_empty()).then(|| Follow {
            sources: urls("follow").collect(),
            credentials: path(raw, "follow-credentials"),
            authorities: path(raw, "follow-ca-cert"),
            certificate: certificate_files(raw, "follow-cert", "follow-key"),
            name: Some(raw.text("node-id").to_owned()).filter(|name| !name.is_empty()),
            outbox_bytes: unless_zero(raw.uint("outbox")),
            outbox_to: urls("outbox-to").collect(),
        })
    }

    /// What is wrong with the flags.
    pub(super) fn mistake(raw: &RawFlags) -> Option<String> {
        let changed = |starts: &[&str]| {
            let mut given = FLAGS.iter().filter(|flag| raw.is_changed(flag));
            given
                .find(|flag| starts.iter().any(|start| flag.name.starts_with(start)))
                .map(|it| it.name)
        };
        if let Err(text) = adopted(raw) {
            return Some(format!(
                "-adopt-edges takes cluster IDs of 32 hexadecimal digits, as GET /edges shows them, or \"own\", not {text:?}"
            ));
        }
        let Some(follow) = Follow::from_flags(raw) else {
            return changed(&["follow-", "outbox"]).map(|flag| format!("-{flag} needs -follow"));
        };
        if let Some(flag) = changed(&OF_MEMBERS) {
            return Some(format!(
                "-{flag} is for members of a cluster, and cannot be used with -follow"
            ));
        }
        if follow.certificate.is_none() && changed(&["follow-cert", "follow-key"]).is_some() {
            return Some("-follow-cert and -follow-key need each other".to_owned());
        }
        if follow.outbox_bytes.is_some_and(|bytes| bytes < OUTBOX_BYTES_MIN) {
            return Some("-outbox takes a size of at least 64KiB, such as 256MiB".to_owned());
        }
        let sources = follow.sources.iter().map(|url| ("follow", url));
        let members = follow.outbox_to.iter().map(|url| ("outbox-to", url));
        sources.chain(members).find_map(|(flag, url)| {
            let rest = url.strip_prefix("http://").or_else(|| url.strip_prefix("https://"));
            // Clients are told the URL.
            if url.contains('@') {
                return Some(format!("-{flag} takes no user or password: use -follow-credentials"));
            }
            let is_valid =
                rest.is_some_and(|rest| !rest.is_empty() && !rest.contains(['?', '#', ' ']));
            (!is_valid).then(|| {
                format!("-{flag} takes URLs such as https://db1.example.com:4001, not {url:?}")
            })
        })
    }
}
