//! What SQL may do on the connection that applies entries. The decision uses the actions and names
//! that SQLite has parsed.
//!
//! SQLite calls it while it compiles a statement, on the compiling thread. It must not use the
//! connection. Internal SQL (`Authority::Internal`, the default of a thread) may do everything that
//! the connection's DEFENSIVE mode allows.

use crate::changes::tables::TableSet;
use crate::language::tokens::{self, Token, Tokens};
use crate::policy::facts::{Control, StatementFacts};
use crate::policy::pragma::{self, Rule};
use crate::policy::{callable, shadow};
use ferrolite_sqlite::scoped::Scoped;
use ferrolite_sqlite::{AuthRequest, AuthResponse, code};
use std::cell::{Cell, RefCell};

/// The table that holds the applied index. The prefix is reserved by SQLite: no client can create,
/// index or alter it.
pub const RESERVED_TABLE: &str = "sqlite_ferrolite";

pub const TEXT_TRANSACTION: &str = "BEGIN, COMMIT, ROLLBACK and SAVEPOINT are not allowed: send the statements in one request with 'transaction'";
pub const TEXT_TEMP: &str = "temporary tables, indexes, triggers and views are not allowed";
const TEXT_TEMP_KIND: &str = "temporary tables cannot be virtual, and cannot be analyzed";
pub const TEXT_ATTACH: &str = "ATTACH and DETACH are not allowed";
pub const TEXT_VACUUM_INTO: &str = "VACUUM INTO is not allowed";
pub const TEXT_PRAGMA: &str = "disallowed pragma";
pub const TEXT_LIST: &str = "disallowed pragma: what it lists differs between nodes, so that no write, trigger or logged query can use it as a table";
/// SQLite's message for a table that does not exist. Clients must not notice that the reserved
/// table exists.
pub const TEXT_RESERVED: &str = "no such table: sqlite_ferrolite";
pub const TEXT_PARENT: &str = "foreign keys onto tables of SQLite's own are not allowed";
pub const TEXT_PHYSICAL: &str = "access to the pages of the database is prohibited";

/// The values of these functions contain a number that differs from process to process, or name the
/// compiler.
const FUNCTIONS_OF_THE_NODE: [&str; 3] =
    ["fts5_locale", "sqlite_compileoption_get", "sqlite_compileoption_used"];

/// Functions that may use the time of day, depending on their arguments.
const FUNCTIONS_OF_TIME: [&str; 10] = [
    "date",
    "time",
    "datetime",
    "julianday",
    "unixepoch",
    "strftime",
    "timediff",
    "current_time",
    "current_date",
    "current_timestamp",
];

/// For whom SQL is compiled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Authority {
    /// Internal SQL: everything is allowed.
    Internal,
    /// A client's statement while it is compiled. It contains only what the client has written.
    Client,
    /// A client's statement while it runs. Virtual tables run SQL of their own.
    Running,
    /// An ALTER TABLE of a client. It cannot contain a query, so everything that is read is read by
    /// SQLite itself.
    Altering,
    /// VACUUM while it runs: SQLite attaches a nameless scratch database.
    Vacuum,
}

/// The settings of the thread's authorizer, and what it has found in the current statement.
pub(crate) struct Authorizer {
    authority: Cell<Authority>,
    /// The statement may use the temporary database.
    allows_temporary: Cell<bool>,
    /// It reads `sqlite_schema.rootpage` as NULL.
    hides_rootpage: Cell<bool>,
    /// Why it was refused, if SQLite's own text would say too little.
    refusal: Cell<Option<&'static str>>,
    facts: Cell<StatementFacts>,
}

thread_local! {
    static AUTHORIZER: RefCell<Authorizer> = const { RefCell::new(Authorizer::new()) };
}

/// An authorizer that knows nothing of earlier statements.
pub(crate) fn scoped() -> Scoped<Authorizer> {
    Scoped::set(&AUTHORIZER, Authorizer::new())
}

impl Authorizer {
    const fn new() -> Authorizer {
        Authorizer {
            authority: Cell::new(Authority::Internal),
            allows_temporary: Cell::new(false),
            hides_rootpage: Cell::new(false),
            refusal: Cell::new(None),
            facts: Cell::new(StatementFacts::NOTHING),
        }
    }

    fn begin_statement(&self, facts: StatementFacts) {
        self.refusal.set(None);
        self.facts.set(facts);
    }
}

/// Gives the thread an authority. Dropping it restores the previous one. The other settings and
/// the findings stay until the next statement, or until the entry ends.
pub struct AuthorityGuard(Authority);

impl AuthorityGuard {
    pub fn new(authority: Authority) -> AuthorityGuard {
        AuthorityGuard(AUTHORIZER.with_borrow(|state| state.authority.replace(authority)))
    }

    /// Sets the authority for a client's statement that is about to be compiled.
    pub(crate) fn compiling(
        authority: Authority,
        hides_rootpage: bool,
        allows_temporary: bool,
    ) -> AuthorityGuard {
        AUTHORIZER.with_borrow(|state| {
            debug_assert_eq!(
                state.authority.get(),
                Authority::Internal,
                "clients' statements do not nest"
            );
            state.begin_statement(StatementFacts::NOTHING);
            state.hides_rootpage.set(hides_rootpage);
            state.allows_temporary.set(allows_temporary);
            AuthorityGuard(state.authority.replace(authority))
        })
    }

    /// Sets the authority for a client's statement that is about to run. Others may have been
    /// compiled since, and SQLite may compile this one again.
    pub(crate) fn running(
        authority: Authority,
        hides_rootpage: bool,
        facts: StatementFacts,
    ) -> AuthorityGuard {
        AUTHORIZER.with_borrow(|state| {
            debug_assert_eq!(
                state.authority.get(),
                Authority::Internal,
                "clients' statements do not nest"
            );
            state.begin_statement(facts);
            state.hides_rootpage.set(hides_rootpage);
            AuthorityGuard(state.authority.replace(authority))
        })
    }
}

impl Drop for AuthorityGuard {
    fn drop(&mut self) {
        AUTHORIZER.with_borrow(|state| state.authority.set(self.0));
    }
}

/// For whom this thread compiles SQL now.
pub(crate) fn authority() -> Authority {
    AUTHORIZER.with_borrow(|state| state.authority.get())
}

/// The facts of the statement that was compiled or run last.
pub(crate) fn facts() -> StatementFacts {
    AUTHORIZER.with_borrow(|state| state.facts.get())
}

/// Why the authorizer has refused, if it has a text of its own for that.
pub(crate) fn take_refusal() -> Option<&'static str> {
    AUTHORIZER.with_borrow(|state| state.refusal.take())
}

pub(crate) fn clear_refusal() {
    AUTHORIZER.with_borrow(|state| state.refusal.set(None));
}

/// Clears both the facts and the refusal.
pub(crate) fn clear_findings() {
    AUTHORIZER.with_borrow(|state| state.begin_statement(StatementFacts::NOTHING));
}

fn is_one_of(name: &str, names: &[&str]) -> bool {
    names.iter().any(|other| name.eq_ignore_ascii_case(other))
}

/// The authorizer of the connection that applies entries.
pub fn authorize_write(request: &AuthRequest<'_>) -> AuthResponse {
    AUTHORIZER.with_borrow(|state| match state.authority.get() {
        Authority::Internal => AuthResponse::Allow,
        Authority::Vacuum => vacuum(state, request),
        Authority::Client | Authority::Running | Authority::Altering => client(state, request),
    })
}

/// VACUUM runs SQL of SQLite's own. The only thing that it may not do is write to a named file.
fn vacuum(state: &Authorizer, request: &AuthRequest<'_>) -> AuthResponse {
    if request.action == code::SQLITE_ATTACH && !request.first.unwrap_or("").is_empty() {
        return refuse_with_later_statements(state, TEXT_VACUUM_INTO);
    }
    AuthResponse::Allow
}

/// What a client may do in the temporary database, which ends with its entry.
fn temporary(state: &Authorizer, request: &AuthRequest<'_>) -> AuthResponse {
    let name = request.first.unwrap_or("");
    match request.action {
        code::SQLITE_CREATE_VTABLE | code::SQLITE_ANALYZE => {
            return refuse_with_later_statements(state, TEXT_TEMP_KIND);
        }
        code::SQLITE_PRAGMA => {
            return match pragma::rule(name) {
                Rule::Schema | Rule::Report => pragma_verdict(state, request),
                _ => refuse(state, TEXT_PRAGMA),
            };
        }
        // Whatever is created gets a row in the catalogue.
        code::SQLITE_INSERT if belongs_to_sqlite(name) => note_fact(state, |n| n.temporary = true),
        // `count(*)` reports the schema as it is written, and `temp.dbstat` is `main.dbstat`.
        code::SQLITE_READ => return table(state, request),
        code::SQLITE_INSERT | code::SQLITE_UPDATE | code::SQLITE_DELETE => {}
        code::SQLITE_CREATE_TABLE | code::SQLITE_CREATE_TEMP_TABLE => {
            note_fact(state, |n| {
                n.creates_table = true;
                n.temporary = true;
            });
        }
        // An ordinary table that is dropped takes its temporary triggers along.
        _ => note_fact(state, |n| n.temporary |= !n.drops),
    }
    AuthResponse::Allow
}

fn client(state: &Authorizer, request: &AuthRequest<'_>) -> AuthResponse {
    if state.allows_temporary.get() {
        let alters = request.action == code::SQLITE_ALTER_TABLE;
        if Some("temp") == if alters { request.first } else { request.database } {
            return temporary(state, request);
        }
    }
    // The qualified form, `CREATE TABLE temp.t`, is reported as an ordinary action on this
    // database. ALTER TABLE searches the (empty) temporary schema for what mentions the table.
    if request.database == Some("temp") {
        let is_scan = [code::SQLITE_READ, code::SQLITE_UPDATE].contains(&request.action)
            && matches!(request.first, Some("sqlite_temp_master" | "sqlite_temp_schema"));
        return if is_scan {
            AuthResponse::Allow
        } else {
            refuse_with_later_statements(state, TEXT_TEMP)
        };
    }
    match request.action {
        code::SQLITE_READ | code::SQLITE_INSERT | code::SQLITE_UPDATE | code::SQLITE_DELETE => {
            table(state, request)
        }
        code::SQLITE_FUNCTION => match request.second {
            Some(name)
                if is_one_of(name, &FUNCTIONS_OF_THE_NODE) || !callable::is_callable(name) =>
            {
                AuthResponse::Deny
            }
            Some(name) if is_one_of(name, &FUNCTIONS_OF_TIME) => {
                note_fact(state, |n| n.asks_clock = true);
                AuthResponse::Allow
            }
            _ => AuthResponse::Allow,
        },
        code::SQLITE_PRAGMA => pragma_verdict(state, request),
        // FTS3 protects its `optimize` in this way. A client's words about transactions are
        // compiled and never run.
        code::SQLITE_SAVEPOINT if state.authority.get() != Authority::Client => AuthResponse::Allow,
        code::SQLITE_TRANSACTION | code::SQLITE_SAVEPOINT => {
            let control = match (request.action, request.first) {
                (code::SQLITE_TRANSACTION, Some("BEGIN")) => Control::Begin,
                (code::SQLITE_TRANSACTION, Some("COMMIT")) => Control::Commit,
                (code::SQLITE_TRANSACTION, Some("ROLLBACK")) => Control::Rollback,
                (code::SQLITE_SAVEPOINT, Some("BEGIN")) => Control::Savepoint,
                (code::SQLITE_SAVEPOINT, Some("RELEASE")) => Control::Release,
                (code::SQLITE_SAVEPOINT, Some("ROLLBACK")) => Control::RollbackTo,
                _ => return refuse_with_later_statements(state, TEXT_TRANSACTION),
            };
            note_fact(state, |n| n.control = Some(control));
            AuthResponse::Allow
        }
        code::SQLITE_ATTACH | code::SQLITE_DETACH => {
            refuse_with_later_statements(state, TEXT_ATTACH)
        }
        code::SQLITE_CREATE_TEMP_INDEX
        | code::SQLITE_CREATE_TEMP_TABLE
        | code::SQLITE_CREATE_TEMP_TRIGGER
        | code::SQLITE_CREATE_TEMP_VIEW
        | code::SQLITE_DROP_TEMP_INDEX
        | code::SQLITE_DROP_TEMP_TABLE
        | code::SQLITE_DROP_TEMP_TRIGGER
        | code::SQLITE_DROP_TEMP_VIEW => refuse_with_later_statements(state, TEXT_TEMP),
        code::SQLITE_CREATE_VTABLE => {
            note_fact(state, |n| n.writes_virtual = true);
            if shows_pages(request.second.unwrap_or("")) {
                refuse(state, TEXT_PHYSICAL)
            } else {
                AuthResponse::Allow
            }
        }
        code::SQLITE_SELECT => {
            note_fact(state, |n| n.selects = true);
            AuthResponse::Allow
        }
        code::SQLITE_CREATE_TABLE => {
            note_fact(state, |n| n.creates_table = true);
            AuthResponse::Allow
        }
        code::SQLITE_CREATE_INDEX if shadow::is_shadow(request.second.unwrap_or("")) => {
            refuse(state, shadow::TEXT_SHADOW)
        }
        code::SQLITE_ALTER_TABLE => {
            let name = request.second.unwrap_or("");
            if shadow::with_names(|names| names.is_virtual(name)) {
                note_fact(state, |n| n.writes_virtual = true);
            }
            AuthResponse::Allow
        }
        code::SQLITE_DROP_VTABLE => {
            note_fact(state, |n| {
                n.writes_virtual = true;
                n.drops = true;
            });
            AuthResponse::Allow
        }
        code::SQLITE_DROP_INDEX
        | code::SQLITE_DROP_TABLE
        | code::SQLITE_DROP_TRIGGER
        | code::SQLITE_DROP_VIEW => {
            note_fact(state, |n| n.drops = true);
            AuthResponse::Allow
        }
        code::SQLITE_ANALYZE => {
            note_fact(state, |n| n.statistics = true);
            AuthResponse::Allow
        }
        _ => AuthResponse::Allow,
    }
}

/// All names that begin like the reserved table's name are reserved.
pub fn is_reserved(name: &str) -> bool {
    name.get(..RESERVED_TABLE.len()).is_some_and(|start| start.eq_ignore_ascii_case(RESERVED_TABLE))
}

/// All names that begin like this belong to SQLite, and to us.
pub fn belongs_to_sqlite(table: &str) -> bool {
    table.get(..7).is_some_and(|start| start.eq_ignore_ascii_case("sqlite_"))
}

/// Why a statement that changes the schema is refused because of a table that its text names. Two
/// kinds are refused: the reserved table (a foreign key to it would affect our own writes), and a
/// table that SQLite keeps for itself as the parent of a foreign key. SQLite does not ask the
/// authorizer about foreign keys.
pub fn ddl_refusal(sql: &str) -> Option<&'static str> {
    if tokens::mentions(sql, RESERVED_TABLE) {
        return Some(TEXT_RESERVED);
    }
    if !tokens::mentions(sql, "references") {
        return None;
    }
    let mut tokens = Tokens::new(sql);
    while let Some(token) = tokens.next() {
        let is_keyword = token.is("references");
        if is_keyword && let Some(Token::Word(name) | Token::Quoted(name)) = tokens.next() {
            if belongs_to_sqlite(name) {
                return Some(TEXT_PARENT);
            }
            if shadow::is_shadow(name) {
                return Some(shadow::TEXT_SHADOW);
            }
        }
    }
    None
}

/// Modules that show the file and not the data.
fn shows_pages(module: &str) -> bool {
    ["dbstat", "sqlite_dbpage"].iter().any(|m| m.eq_ignore_ascii_case(module))
}

fn table(state: &Authorizer, request: &AuthRequest<'_>) -> AuthResponse {
    let name = request.first.unwrap_or("");
    if request.action == code::SQLITE_READ {
        note_fact(state, |n| n.reads = true);
    } else if let Some(written) = shadow::written_with_virtual(name) {
        note_fact(state, |n| {
            n.writes_virtual = true;
            n.writes.add(written);
        });
    } else {
        note_fact(state, |n| n.writes.add(TableSet::of(name)));
    }
    // The first letter is enough to exclude nearly all names.
    match name.as_bytes().first().map(u8::to_ascii_lowercase) {
        Some(b's') if is_reserved(name) => refuse(state, TEXT_RESERVED),
        Some(b's') if name.eq_ignore_ascii_case("sqlite_dbpage") => refuse(state, TEXT_PHYSICAL),
        Some(b's')
            if request.action == code::SQLITE_READ
                && is_one_of(name, &["sqlite_master", "sqlite_schema"]) =>
        {
            note_fact(state, |n| n.reads_catalogue = true);
            // Replicas do not agree on page numbers. So they must not get into the data, nor decide
            // whether a transaction commits.
            let is_of_sqlite =
                state.authority.get() == Authority::Altering || state.facts.get().drops;
            let is_page = !is_of_sqlite && request.second == Some("rootpage");
            note_fact(state, |n| n.reads_rootpage |= is_page);
            if is_page && state.hides_rootpage.get() {
                AuthResponse::Ignore
            } else {
                AuthResponse::Allow
            }
        }
        Some(b's') if request.action != code::SQLITE_READ && is_statistics(name) => {
            note_fact(state, |n| n.statistics = true);
            AuthResponse::Allow
        }
        Some(b's')
            if request.action != code::SQLITE_READ
                && name.eq_ignore_ascii_case("sqlite_sequence") =>
        {
            note_fact(state, |n| n.writes_sequence = true);
            AuthResponse::Allow
        }
        Some(b'p') if name.get(..7).is_some_and(|start| start.eq_ignore_ascii_case("pragma_")) => {
            // ALTER TABLE uses this to check the new rows. It only tells whether a row violates the
            // definition.
            if state.authority.get() == Authority::Altering {
                return AuthResponse::Allow;
            }
            match pragma::rule(&name[7..]) {
                Rule::Schema | Rule::Data | Rule::Unknown => AuthResponse::Allow,
                _ => refuse(state, TEXT_LIST),
            }
        }
        // Replicas do not agree on the layout of pages, so it must not get into the data. Readers
        // may see it (`read::policy`): it shows names of tables and sizes, but no content, and a
        // read ends at its deadline.
        Some(b'd') if name.eq_ignore_ascii_case("dbstat") => refuse(state, TEXT_PHYSICAL),
        _ => AuthResponse::Allow,
    }
}

fn is_statistics(name: &str) -> bool {
    ["sqlite_stat1", "sqlite_stat3", "sqlite_stat4"].iter().any(|s| s.eq_ignore_ascii_case(name))
}

fn pragma_verdict(state: &Authorizer, request: &AuthRequest<'_>) -> AuthResponse {
    let name = request.first.unwrap_or("");
    if request.second.is_some_and(is_reserved) {
        return AuthResponse::Ignore;
    }
    if name.eq_ignore_ascii_case("table_list") {
        note_fact(state, |n| n.lists_tables = true);
    }
    match (pragma::rule(name), request.second) {
        (Rule::Schema | Rule::Report | Rule::Data, _) => AuthResponse::Allow,
        (Rule::Hint, Some(_)) => AuthResponse::Ignore,
        (Rule::Fixed(_), Some(value)) if pragma::is_usual(name, value) => AuthResponse::Ignore,
        (Rule::Fixed(why), Some(_)) => refuse_with_later_statements(state, why),
        (Rule::Holds(setting), Some(value)) => {
            note_fact(state, |n| n.setting = Some((setting, pragma::value(setting, value))));
            AuthResponse::Ignore
        }
        // Virtual tables read some of these themselves. If a client's query wants to store one,
        // `table` refuses it.
        (Rule::Hint | Rule::Fixed(_) | Rule::Holds(_), None) => AuthResponse::Allow,
        (Rule::Unknown, _) => AuthResponse::Ignore,
        (Rule::Optimize, _) => {
            let mask = optimize_mask(request.second);
            note_fact(state, |n| n.optimize = Some(mask));
            AuthResponse::Ignore
        }
        (Rule::Never, _) => refuse_with_later_statements(state, TEXT_PRAGMA),
    }
}

/// SQLite's default for `PRAGMA optimize` without an argument.
const OPTIMIZE_MASK_DEFAULT: u32 = 0xfffe;

fn optimize_mask(argument: Option<&str>) -> u32 {
    let Some(text) = argument else { return OPTIMIZE_MASK_DEFAULT };
    let parsed = match text.strip_prefix("0x").or_else(|| text.strip_prefix("0X")) {
        Some(hex) => u32::from_str_radix(hex, 16).ok(),
        None => text.parse::<i64>().ok().map(|mask| mask as u32),
    };
    parsed.unwrap_or(OPTIMIZE_MASK_DEFAULT)
}

fn refuse(state: &Authorizer, text: &'static str) -> AuthResponse {
    state.refusal.set(Some(text));
    AuthResponse::Deny
}

/// Refuses a statement on which later statements of the request rely. Those must not run either.
fn refuse_with_later_statements(state: &Authorizer, text: &'static str) -> AuthResponse {
    note_fact(state, |n| n.affects_later_statements = true);
    refuse(state, text)
}

fn note_fact(state: &Authorizer, change: impl FnOnce(&mut StatementFacts)) {
    let mut facts = state.facts.get();
    change(&mut facts);
    state.facts.set(facts);
}
