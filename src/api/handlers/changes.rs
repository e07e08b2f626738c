//! `GET /db/changes`: sends the changes of the database as they happen, for as long as the client
//! listens. With `q`, it sends the response to that query whenever the response changes.
//!
//! The format is that of server-sent events, which `curl` shows and browsers understand. The id of
//! an event names the position of the change in the log, which is the same on every node. A client
//! that names it later, in `since` or `Last-Event-ID`, gets exactly what follows.

use super::to_request;
use crate::engine::{Bell, Feed, FeedStep, Response, ResponseBody};
use crate::front::{Api, ApiCall};
use crate::params::Flag;
use crate::reply::{self, ApiReply};
use crate::{headers, results};
use ferrolite_base::auth::{AccessDecision, Credentials, Origin, Permission};
use ferrolite_base::command::change::Change;
use ferrolite_base::command::{Grants, Request, Right, Statement};
use ferrolite_base::sys::{held, oneshot};
use ferrolite_base::text::quote;
use ferrolite_replica::coordinator::routing::peers::NodeReport;
use ferrolite_replica::coordinator::{Consistency, ReadPurpose, RequestOptions};
use ferrolite_replica::node::history::change_list;
use ferrolite_replica::node::upgrade::LACKS_USERS;
use ferrolite_services::changes::endings::{TEXT_OFF, foreign, gone};
use ferrolite_services::changes::{Basis, Follower, Next, is_foreign, is_visible};
use ferrolite_sql::changes::{Cursor, INDEX_END};
use ferrolite_sql::json::{Values, write_change};
use raft::Index;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// A client that hears nothing for so long gets a sign of life. It also tells the client up to
/// which entry it has seen everything.
const HEARTBEAT: Duration = Duration::from_secs(15);
/// When this node cannot read its database, it tries again after this time.
const RETRY_TIME: Duration = Duration::from_millis(100);
/// Shorter pauses are left out, because the engine's clock is coarse.
const REST_MIN: Duration = Duration::from_millis(40);
/// The shortest time between two results of the same query, unless the client wants another.
const INTERVAL_DEFAULT: Duration = Duration::from_secs(1);
const INTERVAL_MIN: Duration = Duration::from_millis(50);
/// How long the search for a missing table may wait for the leader, or read changes.
const CATCH_UP_TIME_MAX: Duration = Duration::from_secs(5);

const ERROR_KEY: &[u8] = b"\"error\":";

const TEXT_REFUSED: &str = "the users of this node have changed: you are no longer authorized";
const TEXT_UNREADABLE: &str = "besides the permission changes, the user needs the permission query, \
                               or a role that may read one of the tables";
const TEXT_BEHIND: &str =
    "this node is far behind that id and cannot reach the leader: try again, or try another node";
const TEXT_COMING: &str = "the change stream is starting: try again in a moment";

pub fn handle(call: ApiCall, reply: ApiReply) {
    let last = call.request.headers.get("last-event-id");
    let since = last.or(call.params.since.as_deref());
    let cursor = match since.map(parse_cursor) {
        Some(None) => {
            let text = "since must be the id of an event, or the index of an entry";
            return reply.send(reply::text_error(400, text));
        }
        cursor => cursor.flatten(),
    };
    let Some(follower) = call.api.changes.follow(cursor) else {
        return reply.send(reply::text_error(503, "store not open"));
    };
    let mut rights = Rights::of(&call);
    if rights.check() != AccessDecision::Permitted {
        return reply.send(reply::with(
            reply::empty(401),
            headers::REASON,
            TEXT_UNREADABLE.to_owned(),
        ));
    }
    if let Some(sql) = call.params.q.clone() {
        return reply.send(stream(LiveQuery::of(call, follower, sql), rights));
    }
    // A browser sends the header when it reconnects, and has been told of a dropped table.
    let is_reconnecting = last.is_some();
    if is_reconnecting || missing_tables(&call).is_empty() {
        return follow(call, reply, follower, cursor, rights);
    }
    after_catching_up(call, reply, move |call, reply| match unknown_table(&call, cursor) {
        Some(table) => {
            reply.send(reply::text_error(400, format_args!("no such table: {}", quote(&table))))
        }
        None => follow(call, reply, follower, cursor, rights),
    });
}

fn missing_tables(call: &ApiCall) -> Vec<String> {
    match call.params.tables.as_slice() {
        [] => Vec::new(),
        tables => call.api.changes.missing_tables(tables).unwrap_or_default(),
    }
}

/// Goes on when this node has what the leader has applied, such as a table that was just created.
/// Without a leader, it goes on with what it has.
fn after_catching_up(
    call: ApiCall,
    reply: ApiReply,
    next: impl FnOnce(ApiCall, ApiReply) + Send + 'static,
) {
    let coordinator = call.api.coordinator.clone();
    let timeout = call.params.leader_timeout().min(CATCH_UP_TIME_MAX);
    let go_on = move |_| reply.resume(move |reply| next(call, reply));
    coordinator.clone().leader_commit(
        timeout,
        Box::new(move |index| match index {
            Ok(index) => coordinator.wait_synced(index, timeout, Box::new(go_on)),
            Err(error) => go_on(Err(error)),
        }),
    );
}

/// A chosen table that does not exist, and that no change behind the cursor names either.
fn unknown_table(call: &ApiCall, cursor: Option<Cursor>) -> Option<String> {
    let mut missing = missing_tables(call);
    let mut follower = call.api.changes.follow(cursor)?;
    let until = Instant::now() + CATCH_UP_TIME_MAX;
    let changed = call.api.changes.changed();
    while cursor.is_some() && !missing.is_empty() {
        let (wake, woken) = oneshot::channel();
        let changes = match follower.next(Box::new(move || wake(()))) {
            Next::Nothing if follower.cursor().index >= changed => break,
            _ if Instant::now() >= until => return None,
            Next::Changes(changes) => changes,
            // The hub has yet to read the newest changes.
            Next::Nothing => {
                let _ = woken.recv_timeout(RETRY_TIME);
                continue;
            }
            // The stream itself will tell what is wrong.
            Next::Gone(_) | Next::Off | Next::NotReady => return None,
        };
        let is_named = |table: &str, change: &Change| match change {
            Change::Schema(sql) => {
                let mut words = sql.split(|c: char| !c.is_alphanumeric() && c != '_');
                words.any(|word| word.eq_ignore_ascii_case(table))
            }
            change => change.table().is_some_and(|it| it.eq_ignore_ascii_case(table)),
        };
        missing.retain(|table| !changes.iter().any(|it| is_named(table, &it.change)));
    }
    missing.into_iter().next()
}

fn follow(
    call: ApiCall,
    reply: ApiReply,
    follower: Follower,
    cursor: Option<Cursor>,
    rights: Rights,
) {
    let api = Arc::clone(&call.api);
    let timeout = call.params.leader_timeout();
    let response = match Changes::of(call, follower, cursor.is_none()) {
        Ok(feed) => stream(feed, rights),
        Err(refusal) => return reply.send(refusal),
    };
    let Some(cursor) = cursor.filter(|cursor| api.changes.ends_long_before(*cursor)) else {
        return reply.send(response);
    };
    // The id is from another cluster, or this node still waits for a snapshot. The leader can tell.
    let hub = Arc::clone(&api.changes);
    let judge = move |leader: Result<NodeReport, _>| {
        let end = leader.ok().map(|leader| leader.commit_index);
        reply.send(match end.or(hub.end_on_edge().map(|end| end.0)).unwrap_or(0) {
            0 => reply::text_error(503, TEXT_BEHIND),
            end if is_foreign(cursor, Index(end)) => reply::text_error(410, foreign(cursor, end)),
            _ => response,
        });
    };
    api.coordinator.leader_report(timeout, Box::new(judge));
}

fn stream(feed: impl Source, rights: Rights) -> Response {
    let feed = ResponseBody::Feed(Box::new(Guarded { feed, rights }));
    let response = Response { body: feed, ..reply::empty(200) };
    let response = reply::with(response, headers::CONTENT_TYPE, headers::EVENTS);
    reply::unbuffered(reply::with(response, headers::CACHE_CONTROL, "no-store"))
}

/// Reads `INDEX-NUMBER`: behind that change, or `INDEX`: behind all changes of that entry.
fn parse_cursor(text: &str) -> Option<Cursor> {
    let (index, number) = match text.split_once('-') {
        Some((index, number)) => (index, number.parse().ok()?),
        None => (text, u32::MAX),
    };
    Some(Cursor { index: Index(index.parse().ok().filter(|index| *index < INDEX_END)?), number })
}

fn write_cursor(out: &mut Vec<u8>, cursor: Cursor) {
    let text = match cursor.number {
        u32::MAX => format!("id: {}\n", cursor.index),
        number => format!("id: {}-{number}\n", cursor.index),
    };
    out.extend_from_slice(text.as_bytes());
}

/// Tells the client why there is nothing more.
fn end(out: &mut Vec<u8>, text: &str) -> FeedStep {
    out.extend_from_slice(format!("event: end\ndata: {text}\n\n").as_bytes());
    FeedStep::End
}

/// Whether a client may follow, as long as it listens.
struct Rights {
    api: Arc<Api>,
    caller: Credentials,
    origin: Origin,
    needed: &'static [Permission],
    /// The tables that the client has chosen. Empty: all.
    tables: Vec<String>,
    /// The version of the users that permit it.
    version: Option<u64>,
    /// `None`: the client sees the changes of all tables.
    grants: Option<Arc<Grants>>,
}

impl Rights {
    fn of(call: &ApiCall) -> Rights {
        let needed: &[Permission] = match call.params.q {
            Some(_) => &[Permission::Changes, Permission::Query],
            None => &[Permission::Changes],
        };
        let api = Arc::clone(&call.api);
        let caller = call.caller.clone();
        let origin = Origin::new(call.request.peer.ip());
        let tables = call.params.tables.clone();
        Rights { api, caller, origin, needed, tables, version: None, grants: None }
    }

    /// Costs nothing until the users change.
    fn check(&mut self) -> AccessDecision {
        let access = &self.api.access;
        let version = Some(access.version());
        if self.version == version {
            return AccessDecision::Permitted;
        }
        self.grants = access.readable(&self.caller);
        let sees_something = self.grants.as_ref().is_none_or(|grants| match &self.tables[..] {
            [] => grants.allow_reads(),
            tables => tables.iter().any(|table| grants.allow(table, Right::Read)),
        });
        let verdict = match access.authorize(&self.caller, Some(self.origin), self.needed) {
            AccessDecision::Permitted if !sees_something => AccessDecision::Refused,
            verdict => verdict,
        };
        if verdict == AccessDecision::Permitted {
            self.version = version;
        }
        verdict
    }
}

/// A [`Feed`] that learns what its client may read.
trait Source: Send + 'static {
    fn next(&mut self, out: &mut Vec<u8>, bell: &Bell, grants: Option<&Grants>) -> FeedStep;
}

/// Ends when its client may no longer follow, or when a node without its cluster has nothing more.
struct Guarded<S> {
    feed: S,
    rights: Rights,
}

impl<S: Source> Feed for Guarded<S> {
    fn next(&mut self, out: &mut Vec<u8>, bell: &Bell) -> FeedStep {
        let step = match self.rights.check() {
            _ if self.rights.api.coordinator.lacks_users() => end(out, LACKS_USERS),
            AccessDecision::Permitted => self.feed.next(out, bell, self.rights.grants.as_deref()),
            AccessDecision::Refused => end(out, TEXT_REFUSED),
            AccessDecision::Later(wait) => FeedStep::Wait(wait),
        };
        let FeedStep::Wait(wait) = step else { return step };
        if !self.rights.api.coordinator.has_lost_cluster() {
            return FeedStep::Wait(wait.min(HEARTBEAT));
        }
        // Clients give up after the event `end`, but reconnect after a plain end.
        out.extend_from_slice(b": this node has lost its cluster: resume on another one\n\n");
        FeedStep::End
    }
}

/// The changes of some or all tables.
struct Changes {
    follower: Follower,
    /// Empty: all.
    tables: Vec<String>,
    values: Values,
    /// The client wants what comes from now on, and has got nothing yet.
    is_new: bool,
    /// The list of changes is about to begin.
    is_list_coming: bool,
    /// When the client has last heard something. `None`: never.
    heard: Option<Instant>,
    /// The client has got an id. With it, it can go on at another node and miss nothing.
    knows_cursor: bool,
}

impl Changes {
    /// Polls the list once, so that a client learns with the status that it cannot follow.
    fn of(call: ApiCall, mut follower: Follower, is_new: bool) -> Result<Changes, Response> {
        let cursor = follower.cursor();
        // The leader begins the list when it has the flag and everything else runs.
        let is_list_coming = change_list::wanted(&call.api.config).is_some();
        match follower.next(Box::new(|| {})) {
            Next::Off if is_list_coming && is_new => {}
            Next::Off if is_list_coming => return Err(reply::text_error(503, TEXT_COMING)),
            Next::Gone(_) if is_new => {}
            Next::Off => return Err(reply::text_error(404, TEXT_OFF)),
            Next::Gone(after) => return Err(reply::text_error(410, gone(after))),
            Next::NotReady if held::was_refused() => {}
            Next::NotReady => return Err(reply::text_error(503, "store not open")),
            Next::Changes(_) | Next::Nothing => {}
        }
        follower.go_back_to(cursor);
        let values = match (call.params.row_ids_only, call.params.has(Flag::Exact)) {
            (true, _) => Values::None,
            (false, true) => Values::Exact,
            (false, false) => Values::Json,
        };
        let tables = call.params.tables.clone();
        let heard = None;
        let knows_cursor = false;
        Ok(Changes { follower, tables, values, is_new, is_list_coming, heard, knows_cursor })
    }

    fn wants(&self, table: Option<&str>) -> bool {
        table.is_none_or(|table| {
            self.tables.is_empty()
                || self.tables.iter().any(|wanted| wanted.eq_ignore_ascii_case(table))
        })
    }
}

impl Source for Changes {
    fn next(&mut self, out: &mut Vec<u8>, bell: &Bell, grants: Option<&Grants>) -> FeedStep {
        let now = Instant::now();
        if self.heard.is_none() {
            // The client sees at once that it is connected.
            out.extend_from_slice(b": connected\n\n");
            self.heard = Some(now);
            return FeedStep::Piece;
        }
        let bell = bell.clone();
        let next = self.follower.next(Box::new(move || bell.ring()));
        if let Some(applied) = self.follower.is_abandoned() {
            return end(out, &foreign(self.follower.cursor(), applied.0));
        }
        match next {
            Next::Changes(changes) => {
                self.is_new = false;
                for listed in &changes {
                    let is_visible = grants.is_none_or(|it| is_visible(&listed.change, it));
                    if is_visible && self.wants(listed.change.table()) {
                        write_cursor(out, listed.place);
                        out.extend_from_slice(b"data: ");
                        write_change(out, listed, self.values);
                        out.extend_from_slice(b"\n\n");
                        self.heard = Some(now);
                        self.knows_cursor = true;
                    }
                }
                match self.follower.rest_after(changes.len()) {
                    rest if rest < REST_MIN => FeedStep::Piece,
                    rest => FeedStep::Wait(rest),
                }
            }
            Next::Nothing => {
                // It gets an id now, so it must hear of any gap after that.
                self.is_new = false;
                let silent = self.heard.map_or(HEARTBEAT, |heard| now.duration_since(heard));
                if silent >= HEARTBEAT || !self.knows_cursor {
                    write_cursor(out, self.follower.cursor());
                    out.push(b'\n');
                    self.heard = Some(now);
                    self.knows_cursor = true;
                    return FeedStep::Wait(HEARTBEAT);
                }
                FeedStep::Wait(HEARTBEAT - silent)
            }
            Next::NotReady => FeedStep::Wait(RETRY_TIME),
            Next::Gone(after) if self.is_new => {
                self.follower.go_back_to(Cursor::behind(after));
                FeedStep::Piece
            }
            Next::Off if self.is_new && self.is_list_coming => FeedStep::Wait(RETRY_TIME),
            Next::Off => end(out, TEXT_OFF),
            Next::Gone(after) => end(out, &gone(after)),
        }
    }
}

/// The result of a query, whenever it changes. The query runs again only after a write to a table
/// that it reads.
struct LiveQuery {
    call: ApiCall,
    follower: Follower,
    request: Request,
    options: RequestOptions,
    interval: Duration,
    /// The tables that the last result depends on, and when they were read.
    basis: Option<Basis>,
    last_run_at: Instant,
    heard: Instant,
    /// The hash of the last result that the client got.
    hash: Option<blake3::Hash>,
}

impl LiveQuery {
    fn of(mut call: ApiCall, follower: Follower, sql: String) -> LiveQuery {
        let request = to_request(&mut call, vec![Statement { sql, parameters: Vec::new() }]);
        // Every node responds from its own replica.
        let purpose = ReadPurpose::default();
        let options =
            RequestOptions { level: Consistency::None, ..super::read_options(&call, purpose) };
        let interval = call.params.interval.unwrap_or(INTERVAL_DEFAULT).max(INTERVAL_MIN);
        let now = Instant::now();
        LiveQuery {
            call,
            follower,
            request,
            options,
            interval,
            basis: None,
            last_run_at: now,
            heard: now,
            hash: None,
        }
    }

    /// Runs the query on this node's replica.
    fn run_query(&self) -> Response {
        let (done, permit_rx) = oneshot::channel();
        self.call.api.coordinator.permit_read(&self.options, done);
        match permit_rx.try_recv() {
            Ok(permit) => results::read(&self.call, permit, &self.request, &self.options),
            Err(_) => reply::text_error(503, "this node cannot answer now"),
        }
    }
}

impl Source for LiveQuery {
    /// Its query is judged like any read.
    fn next(&mut self, out: &mut Vec<u8>, bell: &Bell, _: Option<&Grants>) -> FeedStep {
        let now = Instant::now();
        let hub = &self.call.api.changes;
        if let Some(basis) = self.basis.filter(|basis| !hub.is_outdated(basis)) {
            let silent = now.duration_since(self.heard);
            if silent >= HEARTBEAT {
                out.extend_from_slice(b":\n\n");
                self.heard = now;
            }
            let bell = bell.clone();
            self.follower.when_outdated(basis, Box::new(move || bell.ring()));
            return FeedStep::Wait(HEARTBEAT.saturating_sub(silent).max(RETRY_TIME));
        }
        let since = now.duration_since(self.last_run_at);
        if self.basis.is_some() && since < self.interval {
            return FeedStep::Wait(self.interval - since);
        }
        // In this order: a write in between then only costs one more result.
        let changed = hub.changed();
        let Some(basis) = hub.basis(&self.request) else { return FeedStep::Wait(RETRY_TIME) };
        let response = self.run_query();
        let ResponseBody::Bytes(body) = response.body else { return FeedStep::Wait(RETRY_TIME) };
        // The result is in memory once more as an event.
        if response.status != 200 || !held::reserve(2 * body.len()) || held::was_refused() {
            return FeedStep::Wait(RETRY_TIME);
        }
        // An error may have another reason than the content. So may a column of this name, which
        // does no harm.
        let has_failed = body.windows(ERROR_KEY.len()).any(|part| part == ERROR_KEY);
        self.basis = Some(if has_failed { basis.on_all_tables() } else { basis });
        self.last_run_at = now;
        let hash = blake3::hash(&body);
        if self.hash != Some(hash) {
            self.hash = Some(hash);
            self.heard = now;
            write_cursor(out, Cursor::behind(changed));
            // With `pretty` there are several lines.
            for line in body.split(|byte| *byte == b'\n') {
                out.extend_from_slice(b"data: ");
                out.extend_from_slice(line);
                out.push(b'\n');
            }
            out.push(b'\n');
        }
        FeedStep::Piece
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_id_of_an_event_leads_back_to_its_cursor() {
        for (text, cursor) in [
            ("12-3", Cursor { index: Index(12), number: 3 }),
            ("12", Cursor::behind(Index(12))),
            ("0", Cursor::behind(Index(0))),
        ] {
            assert_eq!(parse_cursor(text), Some(cursor));
            let mut out = Vec::new();
            write_cursor(&mut out, cursor);
            assert_eq!(String::from_utf8(out).expect("ASCII"), format!("id: {text}\n"));
        }
        for text in
            ["", "-", "1-", "-1", "x", "1-2-3", "9999999999999999999", "99999999999999999999"]
        {
            assert_eq!(parse_cursor(text), None, "{text}");
        }
    }
}
