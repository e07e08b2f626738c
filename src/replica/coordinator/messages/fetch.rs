//! The requests that travel as a fetch, whose response may have any size and take any time.

use std::time::Duration;

// The options of a backup never begin like this, so a release refuses what it does not know.
const LOG: &[u8] = b"log-segment\n";
const BACKUP_NOW: &[u8] = b"backup-now\n";
const LAST_BACKUP: &[u8] = b"backup-last\n";

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum FetchRequest<'a> {
    /// A backup for a client, with its encoded options.
    Backup(&'a [u8]),
    /// Log entries that the leader's continuous backup lacks.
    Log(&'a [u8]),
    /// An automatic backup for a client, within this time.
    BackupNow(Duration),
    /// The same for a voter that stops.
    LastBackup(Duration),
}

impl FetchRequest<'_> {
    pub fn encode(self) -> Vec<u8> {
        let millis = |time: Duration| time.as_millis().to_string();
        match self {
            FetchRequest::Backup(options) => options.to_vec(),
            FetchRequest::Log(request) => [LOG, request].concat(),
            FetchRequest::BackupNow(time) => [BACKUP_NOW, millis(time).as_bytes()].concat(),
            FetchRequest::LastBackup(time) => [LAST_BACKUP, millis(time).as_bytes()].concat(),
        }
    }

    pub fn decode(bytes: &[u8]) -> FetchRequest<'_> {
        let line_end = bytes.iter().position(|byte| *byte == b'\n').map_or(0, |at| at + 1);
        let (name, rest) = bytes.split_at(line_end);
        match (name, serde_json::from_slice(rest).map(Duration::from_millis)) {
            (LOG, _) => FetchRequest::Log(rest),
            (BACKUP_NOW, Ok(time)) => FetchRequest::BackupNow(time),
            (LAST_BACKUP, Ok(time)) => FetchRequest::LastBackup(time),
            _ => FetchRequest::Backup(bytes),
        }
    }
}
