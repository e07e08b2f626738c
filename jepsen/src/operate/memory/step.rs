//! The steps and their text. They are allowed in any order: `voters` holds for the whole sequence,
//! and the leader stands in for a node that the cluster lacks.

use crate::names::named;
use crate::operate;
use std::fmt;
use std::str::FromStr;

named! {
    /// A node, by its role when the step begins.
    pub(crate) enum Who {
        Leader = "leader",
        Follower = "follower",
        Replica = "replica",
        Edge = "edge",
    }
}

named! {
    pub(crate) enum Verb {
        Read = "read",
        Write = "write",
        /// A write with `RETURNING *`.
        Return = "return",
    }
}

named! {
    /// A kind of query. `shapes.rs` has the SQL.
    pub(crate) enum Shape {
        // The size is that of the request.
        Values = "values",
        Expressions = "expressions",
        Keys = "keys",
        Ids = "ids",
        Cases = "cases",
        Statements = "statements",
        Lists = "lists",
        Parameters = "parameters",
        Literal = "literal",
        Value = "value",
        Document = "document",
        Words = "words",
        // The size is that of the result.
        Rows = "rows",
        Cells = "cells",
        LargeRows = "large-rows",
        Columns = "columns",
        // The size is that of what a short statement handles.
        Json = "json",
        Concat = "concat",
        Sort = "sort",
        LargeSort = "large-sort",
        Window = "window",
        Recursion = "recursion",
        Arguments = "arguments",
        Nesting = "nesting",
        Views = "views",
        Triggers = "triggers",
        Cascade = "cascade",
        Updates = "updates",
    }
}

named! {
    pub(crate) enum Route {
        Execute = "execute",
        Queue = "queue",
        Load = "load",
        Csv = "csv",
        Json = "json",
        Outbox = "outbox",
        None = "none",
        Weak = "weak",
        Linearizable = "linearizable",
        Strong = "strong",
        Exact = "exact",
        /// `/db/sql`, which only compiles.
        Check = "check",
        Request = "request",
        StrongRequest = "strong-request",
        Transaction = "transaction",
        Pipeline = "pipeline",
        /// A transaction of Hrana, over two requests.
        Session = "session",
        Cursor = "cursor",
        Socket = "socket",
    }
}

named! {
    pub(crate) enum Format {
        File = "file",
        Sql = "sql",
        Compressed = "compressed",
        Vacuumed = "vacuumed",
    }
}

named! {
    /// What a client keeps open. `holders.rs` has the requests.
    pub(crate) enum Held {
        Transactions = "transactions",
        Writers = "writers",
        StoredSql = "stored-sql",
        Sockets = "sockets",
        Subscribers = "subscribers",
        LiveQueries = "live-queries",
        Responses = "responses",
        Cursors = "cursors",
        SocketResponses = "socket-responses",
        Uploads = "uploads",
        SocketUploads = "socket-uploads",
    }
}

/// A number of KiB.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Size(pub(super) usize);

/// The clients of a step. They all send the same, at the same time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Crowd {
    pub(super) via: Who,
    pub(super) clients: usize,
    /// They pause before they read a response.
    pub(super) is_slow: bool,
    /// They wait for the next step that sends something, and run beside it.
    pub(super) is_beside: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Work {
    pub(super) verb: Verb,
    pub(super) shape: Shape,
    pub(super) size: Size,
    pub(super) route: Route,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Step {
    /// The MiB of each. The first one leads at first.
    Voters(Vec<u64>),
    /// A further node with so many MiB.
    Join(Who, u64),
    /// SIGKILL. The node stays away until the next restart.
    Away(Who),
    /// SIGKILL for all while the last write runs once more, and a start.
    Restart,
    /// So many further tables.
    Schema(usize),
    Send(Work, Crowd),
    Backup(Format, Crowd),
    /// The database is replaced by its own backup.
    Reload,
    Hold(Held, Size, Crowd),
    Release,
}

impl Size {
    pub(super) fn bytes(self) -> usize {
        self.0 << 10
    }
}

impl Crowd {
    pub(super) const ONE: Crowd =
        Crowd { via: Who::Leader, clients: 1, is_slow: false, is_beside: false };

    fn of(words: &[&str]) -> Result<Crowd, String> {
        let mut crowd = Crowd::ONE;
        for word in words {
            match word.split_once('=') {
                Some(("via", who)) => crowd.via = who.parse()?,
                Some(("clients", count)) => crowd.clients = number(count)?,
                None if *word == "slow" => crowd.is_slow = true,
                None if *word == "beside" => crowd.is_beside = true,
                _ => return Err(format!("{word:?}: via=NODE, clients=N, slow or beside")),
            }
        }
        Ok(crowd)
    }
}

impl Work {
    /// Whether the route can carry it.
    pub(super) fn is_possible(self) -> bool {
        use {Route as R, Shape as S};
        let has_parameters =
            matches!(self.shape, S::Parameters | S::Value | S::Document | S::Words);
        let needs_write = matches!(self.shape, S::Words | S::Triggers | S::Cascade | S::Updates);
        match (self.route, self.verb) {
            (_, Verb::Read) if needs_write => false,
            (_, Verb::Write | Verb::Return) if self.shape == S::Columns => false,
            (R::Csv | R::Json, verb) => {
                verb == Verb::Write && matches!(self.shape, S::Rows | S::LargeRows | S::Value)
            }
            (R::Load, verb) => verb == Verb::Write && !has_parameters,
            (R::Queue | R::Outbox, verb) => verb == Verb::Write,
            (R::Execute, verb) => verb != Verb::Read,
            (R::None | R::Weak | R::Linearizable | R::Strong | R::Exact | R::Check, verb) => {
                verb == Verb::Read
            }
            _ => true,
        }
    }
}

fn number<T: FromStr + Default + PartialEq>(word: &str) -> Result<T, String> {
    let number = word.parse().ok().filter(|number| *number != T::default());
    number.ok_or_else(|| format!("{word:?} is no positive number"))
}

impl fmt::Display for Size {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 % 1024 {
            0 => write!(f, "{}M", self.0 / 1024),
            _ => write!(f, "{}K", self.0),
        }
    }
}

impl FromStr for Size {
    type Err = String;

    fn from_str(word: &str) -> Result<Size, String> {
        match (word.strip_suffix('K'), word.strip_suffix('M')) {
            (Some(kib), _) => number(kib).map(Size),
            (_, Some(mib)) => number(mib).map(|mib: usize| Size(mib << 10)),
            _ => Err(format!("{word:?}: a size ends with K or M")),
        }
    }
}

impl fmt::Display for Crowd {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let words = [
            (self.via != Who::Leader).then(|| format!("via={}", self.via)),
            (self.clients > 1).then(|| format!("clients={}", self.clients)),
            self.is_slow.then(|| "slow".into()),
            self.is_beside.then(|| "beside".into()),
        ];
        words.iter().flatten().try_for_each(|word| write!(f, " {word}"))
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Step::Voters(all) => {
                f.write_str("voters")?;
                all.iter().try_for_each(|mib| write!(f, " {mib}"))
            }
            Step::Join(who, mib) => write!(f, "join {who} {mib}"),
            Step::Away(who) => write!(f, "away {who}"),
            Step::Restart => f.write_str("restart"),
            Step::Schema(tables) => write!(f, "schema {tables}"),
            Step::Send(Work { verb, shape, size, route }, crowd) => {
                write!(f, "{verb} {shape} {size} by {route}{crowd}")
            }
            Step::Backup(format, crowd) => write!(f, "backup {format}{crowd}"),
            Step::Reload => f.write_str("reload"),
            Step::Hold(held, size, crowd) => write!(f, "hold {held} {size}{crowd}"),
            Step::Release => f.write_str("release"),
        }
    }
}

impl FromStr for Step {
    type Err = String;

    fn from_str(text: &str) -> Result<Step, String> {
        Ok(match Vec::from_iter(text.split_whitespace()).as_slice() {
            ["voters", all @ ..] if !all.is_empty() => {
                Step::Voters(all.iter().map(|mib| number(mib)).collect::<Result<_, _>>()?)
            }
            ["join", who, mib] if *who != "leader" => Step::Join(who.parse()?, number(mib)?),
            ["away", who] if *who != "leader" => Step::Away(who.parse()?),
            ["restart"] => Step::Restart,
            ["schema", tables] => Step::Schema(number(tables)?),
            ["backup", format, crowd @ ..] => Step::Backup(format.parse()?, Crowd::of(crowd)?),
            ["reload"] => Step::Reload,
            ["hold", held, size, crowd @ ..] => {
                Step::Hold(held.parse()?, size.parse()?, Crowd::of(crowd)?)
            }
            ["release"] => Step::Release,
            [verb, shape, size, "by", route, crowd @ ..] => {
                let (verb, shape) = (verb.parse()?, shape.parse()?);
                let work = Work { verb, shape, size: size.parse()?, route: route.parse()? };
                if !work.is_possible() {
                    return Err("this route cannot carry that".into());
                }
                Step::Send(work, Crowd::of(crowd)?)
            }
            _ => return Err("jepsen/README.md lists the steps".into()),
        })
    }
}

impl operate::Step for Step {
    type World = super::world::World;
    /// In the mode of production, transactions would take turns.
    const OWN_FLAGS: &[&str] = &["memory-budget", "transaction-mode"];

    fn sequence(seed: u64) -> Vec<Step> {
        super::plan::sequence(seed)
    }

    fn simpler(&self) -> Vec<Step> {
        match self {
            Step::Send(work, crowd) if *crowd != Crowd::ONE => vec![Step::Send(*work, Crowd::ONE)],
            _ => Vec::new(),
        }
    }
}

pub(super) const ROUTES: &[Route] = Route::ALL;
pub(super) const FORMATS: &[Format] = Format::ALL;
pub(super) const HELD: &[Held] = Held::ALL;
