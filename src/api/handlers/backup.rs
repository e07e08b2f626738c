//! `GET /db/backup`: streams the database as a file or as SQL.
//!
//! Errors before the first byte are normal responses. If a backup fails later, the connection is
//! broken, so that the client reports an incomplete response. The error is also logged, because the
//! client may be a script whose output nobody reads.

use crate::engine::{Response, ResponseBody};
use crate::front::ApiCall;
use crate::params::{Flag, Params};
use crate::reply::{self, ApiReply};
use crate::{errors, headers};
use ferrolite_replica::coordinator::{BackupRequest, BackupStart, BackupStream, Error};
use ferrolite_sql::backup::{BackupOptions, Format};
use std::io::{self, Write};

pub fn handle(call: ApiCall, reply: ApiReply) {
    let Some(options) = backup_options(&call.params) else {
        return reply.send(reply::text_error(500, "invalid backup format"));
    };
    if !call.params.tables.is_empty() && !matches!(options.format, Format::Text { .. }) {
        let text = "tables needs fmt=sql: the other formats always hold the whole database";
        return reply.send(reply::text_error(400, text));
    }
    let content_type = content_type(&options.format);
    let request = BackupRequest {
        wish: options,
        no_leader: call.params.has(Flag::NoLeader),
        redirect: call.params.has(Flag::Redirect),
        timeout: call.params.leader_timeout(),
        caller: call.caller.clone(),
    };
    let coordinator = call.api.coordinator.clone();
    let done = Box::new(move |start: Result<BackupStart, _>| {
        // This runs on a worker, because making a snapshot or a vacuumed file takes some time.
        reply.send_with(move || match start.and_then(|start| start()) {
            Ok(stream) => {
                let coordinator = call.api.coordinator.clone();
                let mut response =
                    reply::with(reply::empty(200), headers::CONTENT_TYPE, content_type);
                response.body = ResponseBody::Stream(Box::new(move |out| {
                    send(stream, out)?;
                    coordinator.backup_sent();
                    Ok(())
                }));
                response
            }
            Err(error) => {
                if let Error::Request(text) = &error {
                    log::error!(target: "http", "the backup failed: {text}");
                }
                refusal(&call, &error)
            }
        });
    });
    coordinator.backup(request, done);
}

fn send(stream: BackupStream, out: &mut dyn Write) -> io::Result<()> {
    let sent = stream(out).and_then(|()| out.flush());
    if let Err(error) = &sent {
        // Send the rest of the incomplete backup too: it may be all that can be saved of the data.
        let _ = out.flush();
        match error.kind() {
            io::ErrorKind::Other => {
                log::error!(target: "http", "a backup was cut off and is incomplete: {error}")
            }
            _ => {
                log::warn!(target: "http", "a backup was cut off, because its client stopped reading: {error}")
            }
        }
    }
    sent
}

fn refusal(call: &ApiCall, error: &Error) -> Response {
    let response = errors::admin_endpoint(call, error, "");
    match response.status {
        301 => reply::with(response, headers::CONTENT_TYPE, headers::OCTET_STREAM),
        _ => response,
    }
}

fn content_type(format: &Format) -> &'static str {
    match format {
        Format::Text { .. } => headers::SQL,
        Format::Wal | Format::Delete | Format::Vacuumed => headers::OCTET_STREAM,
    }
}

/// The options of the backup. `None` if the parameters contradict each other.
fn backup_options(params: &Params) -> Option<BackupOptions> {
    let is = |name: &str| {
        params.format.as_deref().is_some_and(|format| format.eq_ignore_ascii_case(name))
    };
    let format = match params.has(Flag::Vacuum) {
        true if is("sql") || is("delete") => return None,
        true => Format::Vacuumed,
        false if is("sql") => Format::Text { tables: params.tables.clone() },
        false if is("delete") => Format::Delete,
        false => Format::Wal,
    };
    Some(BackupOptions { format, compress: params.has(Flag::Compress) })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(query: &str) -> Option<BackupOptions> {
        backup_options(&Params::parse(query).expect("a valid query"))
    }

    #[test]
    fn the_query_string_selects_format_tables_and_compression() {
        let of = |format, compress| Some(BackupOptions { format, compress });
        assert_eq!(parsed(""), of(Format::Wal, false));
        assert_eq!(parsed("fmt=binary"), of(Format::Wal, false));
        assert_eq!(parsed("fmt=DELETE&compress"), of(Format::Delete, true));
        assert_eq!(parsed("vacuum&fmt=binary"), of(Format::Vacuumed, false));
        let tables = vec!["a b".to_owned(), "c".to_owned()];
        assert_eq!(
            parsed("fmt=Sql&tables=%20a%20b,,%20,c&compress=false"),
            of(Format::Text { tables }, false)
        );
        assert_eq!(parsed("fmt=sql&tables="), of(Format::Text { tables: Vec::new() }, false));
        assert_eq!(parsed("fmt=sql&vacuum"), None);
        assert_eq!(parsed("fmt=delete&vacuum=1"), None);
        assert_eq!(parsed("fmt=delete&vacuum=0"), of(Format::Delete, false));
    }
}
