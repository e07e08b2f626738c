//! A program: what a client sends to an empty database, and by which routes.

use std::fmt;

#[derive(Clone, Debug, PartialEq)]
pub struct Program {
    pub seed: u64,
    pub calls: Vec<Call>,
    /// Some inserts leave the choice of their rowid to the database.
    pub omits_rowids: bool,
}

/// What would be one connection in SQLite: a request, a Hrana stream or a transaction.
#[derive(Clone, Debug, PartialEq)]
pub struct Call {
    pub route: Route,
    /// The statements of each SQL string. Only requests keep this grouping.
    pub strings: Vec<Vec<String>>,
    /// It goes to the follower.
    pub is_forwarded: bool,
    /// It is sent again under its key, to the other node.
    pub is_retried: bool,
    /// Another client writes before the end of a session, so that the commit is validated.
    pub is_overtaken: bool,
    /// An atomic call omits `?transaction`, if [`Call::relies_on_default`].
    pub omits_transaction: bool,
    /// A live query that is open during the call.
    pub watch: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Route {
    Execute,
    Request,
    /// With `?transaction`, or atomic by default. The other routes have `?keep_going`.
    AtomicExecute,
    AtomicRequest,
    Queue,
    Load,
    /// One `execute` for each statement.
    HranaStream,
    HranaBatch,
    HranaSequence,
    /// `/db/transactions` in this mode, and its commit.
    Transaction(&'static str),
}

impl Route {
    pub fn is_hrana(self) -> bool {
        matches!(self, Route::HranaStream | Route::HranaBatch | Route::HranaSequence)
    }

    pub fn is_session(self) -> bool {
        self.is_hrana() || matches!(self, Route::Transaction(_))
    }

    pub fn is_atomic(self) -> bool {
        matches!(self, Route::AtomicExecute | Route::AtomicRequest)
    }
}

impl Call {
    pub fn plain(route: Route, strings: Vec<Vec<String>>) -> Call {
        Call {
            route,
            strings,
            is_forwarded: false,
            is_retried: false,
            is_overtaken: false,
            omits_transaction: false,
            watch: None,
        }
    }

    /// Whether the call is a transaction without asking for one, which takes a write.
    pub fn relies_on_default(&self) -> bool {
        let writes = |sql| starts_with_any(sql, &["INSERT", "UPDATE", "DELETE", "CREATE", "DROP"]);
        self.omits_transaction && self.statements().any(writes)
    }

    pub fn statements(&self) -> impl Iterator<Item = &str> {
        self.strings.iter().flatten().map(String::as_str)
    }

    /// The statements that each answer is about.
    pub fn units(&self) -> Vec<Vec<&str>> {
        match self.route {
            Route::Load | Route::HranaSequence => vec![self.statements().collect()],
            route if route.is_session() => self.statements().map(|sql| vec![sql]).collect(),
            _ => self.strings.iter().map(|it| it.iter().map(String::as_str).collect()).collect(),
        }
    }

    pub fn texts(&self) -> Vec<String> {
        self.units().iter().map(|unit| unit.join("; ")).collect()
    }

    /// The position of a witness, which reads what the last transaction of a session commits.
    pub fn witness(&self) -> Option<usize> {
        let all: Vec<_> = self.statements().collect();
        let before_commit = match self.route {
            Route::Transaction(_) => &all[..],
            Route::HranaStream | Route::HranaBatch => all.strip_suffix(&["COMMIT"])?,
            _ => return None,
        };
        before_commit.last()?.starts_with("SELECT 'seen'").then(|| before_commit.len() - 1)
    }

    pub fn is_concurrent(&self) -> bool {
        self.route == Route::Transaction("concurrent")
            || self.statements().any(|sql| sql == "BEGIN CONCURRENT")
    }
}

impl Program {
    pub fn statements(&self) -> usize {
        self.calls.iter().flat_map(Call::statements).count()
    }
}

impl fmt::Display for Program {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        for call in &self.calls {
            let options = [
                (call.is_forwarded, ", forwarded"),
                (call.is_retried, ", retried"),
                (call.is_overtaken, ", overtaken"),
                (call.relies_on_default(), ", by default"),
            ];
            let options: String = options.iter().filter(|it| it.0).map(|it| it.1).collect();
            writeln!(out, "-- {:?}{options}", call.route)?;
            if let Some(query) = &call.watch {
                writeln!(out, "-- live query: {query}")?;
            }
            call.texts().iter().try_for_each(|text| writeln!(out, "{text};"))?;
        }
        Ok(())
    }
}

pub fn starts_with_any(sql: &str, starts: &[&str]) -> bool {
    starts.iter().any(|start| sql.starts_with(start))
}
