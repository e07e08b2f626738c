//! What a client's SQL may do on a read-only connection. `reader` installs this authorizer and
//! these SQL functions, and collects what they have noted in thread-locals after each compilation.
//!
//! SQLite calls them on the thread that prepares or steps. Writes are not refused here, because
//! EXPLAIN of a write is a read and looks the same to an authorizer. `reader` checks the finished
//! statement, and the connection is opened read-only with `query_only`.

use crate::policy::authorizer::{
    TEXT_ATTACH, TEXT_PHYSICAL, TEXT_PRAGMA, TEXT_RESERVED, is_reserved,
};
use crate::policy::pragma::{Rule, rule};
use crate::policy::random::Random;
use crate::policy::settings::PragmaSetting;
use crate::policy::{callable, geopoly, work};
use ferrolite_sqlite::scoped::Scoped;
use ferrolite_sqlite::{
    Arguments, AuthRequest, AuthResponse, Connection, SqliteError, Volatility, code,
};
use std::cell::{Cell, RefCell};
use std::ffi::c_int;
use std::hash::{BuildHasher, RandomState};

/// Raw pages would show what the rest of the policy hides. `dbstat`, which only counts pages, is
/// allowed here as in rqlite: at worst it reads the whole file, and a read has a deadline. Through
/// the log both are refused (`policy::authorizer`).
const RAW_PAGES_TABLE: &str = "sqlite_dbpage";

const RANDOM_BYTES_PER_STEP: usize = 8;

thread_local! {
    /// Why the authorizer refused, if SQLite's own text would say too little.
    static REFUSAL: Cell<Option<&'static str>> = const { Cell::new(None) };
    static FACTS: Cell<StatementFacts> = const { Cell::new(StatementFacts::NOTHING) };
    /// What the compiled SQL reads. `Some` only inside [`noting_dependencies`].
    static DEPENDENCIES: RefCell<Option<Dependencies>> = const { RefCell::new(None) };
    /// Set while a reader runs internal SQL.
    static IS_OURS: RefCell<bool> = const { RefCell::new(false) };
    /// This thread's random numbers; the seed comes from the operating system.
    static RANDOM: RefCell<Random> = RefCell::new(Random::new(random_key()));
}

/// What the authorizer has found out while SQL was compiled.
#[derive(Clone, Copy)]
pub struct StatementFacts {
    /// `PRAGMA journal_mode`. SQLite does not call it read-only, because the same opcode can change
    /// the mode. Without an argument it only reads.
    pub reads_journal_mode: bool,
    /// The statement is ignored on a reader, but has an effect as a write (`PRAGMA optimize`).
    pub acts_if_logged: bool,
    /// The statement is BEGIN, COMMIT or the like, which a reader ignores.
    pub is_control: bool,
    /// `PRAGMA integrity_check` or `quick_check`, also as a table in a query.
    pub checks_content: bool,
    /// The statement reads a table or pragma that would reveal the reserved table.
    pub reads_catalogue: bool,
}

impl StatementFacts {
    const NOTHING: StatementFacts = StatementFacts {
        reads_journal_mode: false,
        acts_if_logged: false,
        is_control: false,
        checks_content: false,
        reads_catalogue: false,
    };
}

fn note_fact(change: impl FnOnce(&mut StatementFacts)) {
    let mut facts = FACTS.get();
    change(&mut facts);
    FACTS.set(facts);
}

/// What a statement reads.
#[derive(Default)]
pub struct Dependencies {
    /// Tables, views and table-valued functions, and perhaps names of a WITH.
    pub tables: Vec<String>,
    /// The tables that are written, also by triggers, each with the authorizer's action.
    pub written: Vec<(c_int, String)>,
    /// A pragma or function in the statement may read further tables.
    pub is_unclear: bool,
}

/// Runs `f`, and also returns the dependencies of the statements that `f` has compiled.
pub fn noting_dependencies<T>(f: impl FnOnce() -> T) -> (T, Dependencies) {
    DEPENDENCIES.set(Some(Dependencies::default()));
    let result = f();
    (result, DEPENDENCIES.take().unwrap_or_default())
}

fn note_dependency(request: &AuthRequest<'_>) {
    DEPENDENCIES.with_borrow_mut(|dependencies| {
        let Some(dependencies) = dependencies else { return };
        match (request.action, request.first) {
            (code::SQLITE_READ, Some(table))
                if !dependencies.tables.iter().any(|known| known == table) =>
            {
                dependencies.tables.push(table.to_owned());
            }
            (code::SQLITE_INSERT | code::SQLITE_UPDATE | code::SQLITE_DELETE, Some(table)) => {
                dependencies.written.push((request.action, table.to_owned()));
            }
            (code::SQLITE_PRAGMA, _) => dependencies.is_unclear = true,
            (code::SQLITE_FUNCTION, _) => {
                dependencies.is_unclear |= callable::may_read_tables(request.second.unwrap_or(""));
            }
            _ => {}
        }
    });
}

/// Runs `f` without the policy for clients.
pub fn without_client_policy<T>(f: impl FnOnce() -> T) -> T {
    let _ours = Scoped::set(&IS_OURS, true);
    f()
}

/// Forgets the facts about statements that this thread prepared before.
pub fn forget() {
    REFUSAL.set(None);
    FACTS.set(StatementFacts::NOTHING);
}

/// Takes the reason why the authorizer last refused a statement on this thread.
pub fn take_refusal() -> Option<&'static str> {
    REFUSAL.take()
}

/// The facts found on this thread since the last call.
pub fn take_facts() -> StatementFacts {
    FACTS.replace(StatementFacts::NOTHING)
}

fn refuse(text: &'static str) -> AuthResponse {
    REFUSAL.set(Some(text));
    AuthResponse::Deny
}

/// Installs the policy and functions on a new connection.
pub fn install(connection: &Connection) -> Result<(), SqliteError> {
    connection.set_authorizer(authorize);
    connection.authorize_all_reads();
    connection.meter_functions(work::charge_for_sqlite);
    geopoly::install(connection)?;
    connection.create_function(c"random", 0, Volatility::PerRow, random)?;
    connection.create_function(c"randomblob", 1, Volatility::PerRow, randomblob)
}

fn authorize(request: &AuthRequest<'_>) -> AuthResponse {
    if IS_OURS.with_borrow(|is_ours| *is_ours) {
        return AuthResponse::Allow;
    }
    note_dependency(request);
    match request.action {
        code::SQLITE_READ => match request.first {
            Some(table) if is_reserved(table) => refuse(TEXT_RESERVED),
            Some(table) if is(table, RAW_PAGES_TABLE) => refuse(TEXT_PHYSICAL),
            Some(table) => {
                if LISTING_TABLES.iter().any(|listing| is(table, listing)) {
                    note_fact(|n| n.reads_catalogue = true);
                }
                let (start, pragma) = table.split_at_checked("pragma_".len()).unwrap_or_default();
                if is(start, "pragma_") {
                    notice_check(pragma);
                }
                AuthResponse::Allow
            }
            None => AuthResponse::Allow,
        },
        code::SQLITE_FUNCTION if !callable::is_callable(request.second.unwrap_or("")) => {
            AuthResponse::Deny
        }
        code::SQLITE_PRAGMA => judge_pragma(request.first.unwrap_or(""), request.second),
        // A client's BEGIN would hold a snapshot on a connection that the next client gets.
        code::SQLITE_TRANSACTION | code::SQLITE_SAVEPOINT => {
            note_fact(|n| n.is_control = true);
            AuthResponse::Ignore
        }
        code::SQLITE_ATTACH | code::SQLITE_DETACH => refuse(TEXT_ATTACH),
        _ => AuthResponse::Allow,
    }
}

fn is(name: &str, other: &str) -> bool {
    name.eq_ignore_ascii_case(other)
}

/// These tables list all tables.
const LISTING_TABLES: [&str; 4] = ["sqlite_master", "sqlite_schema", "pragma_table_list", "dbstat"];

/// Pragmas that only read. Their argument selects what they read.
const INSPECTING: [&str; 10] = [
    "table_info",
    "table_xinfo",
    "table_list",
    "index_info",
    "index_xinfo",
    "index_list",
    "foreign_key_list",
    "foreign_key_check",
    "integrity_check",
    "quick_check",
];

/// Pragmas that write to the file. The finished statement is not read-only, so it is refused with
/// the right text.
const WRITING: [&str; 4] =
    ["user_version", "application_id", "schema_version", "incremental_vacuum"];

/// Pragmas that do something even without an argument.
const ACTING: [&str; 2] = ["optimize", "shrink_memory"];

fn notice_check(pragma: &str) {
    if is(pragma, "integrity_check") || is(pragma, "quick_check") {
        note_fact(|n| n.checks_content = true);
    }
}

/// A connection of the pool serves other clients next, so a pragma must not change it. A pragma
/// that would change results is refused, as on writes. A pragma that only affects speed is ignored:
/// the client sees it succeed without rows.
fn judge_pragma(name: &str, argument: Option<&str>) -> AuthResponse {
    let among = |names: &[&str]| names.iter().any(|other| is(name, other));
    let has_argument = argument.is_some();
    notice_check(name);
    if is(name, "optimize") {
        note_fact(|n| n.acts_if_logged = true);
    }
    if argument.is_some_and(is_reserved) {
        return AuthResponse::Ignore;
    }
    if is(name, "table_list") {
        note_fact(|n| n.reads_catalogue = true);
    }
    if is(name, "journal_mode") {
        note_fact(|n| n.reads_journal_mode = true);
    }
    let is_plain = !has_argument && !among(&ACTING) && rule(name) != Rule::Never;
    if among(&WRITING) || among(&INSPECTING) || is_plain {
        return AuthResponse::Allow;
    }
    match rule(name) {
        Rule::Never | Rule::Fixed(_) | Rule::Holds(PragmaSetting::Flag(_)) => refuse(TEXT_PRAGMA),
        _ => AuthResponse::Ignore,
    }
}

/// A random key. The standard library gets the keys of its hash maps from the operating system's
/// random numbers.
fn random_key() -> [u32; 8] {
    std::array::from_fn(|word| RandomState::new().hash_one(word) as u32)
}

/// Replaces SQLite's own generator, which the whole process shares: the applier's results must not
/// depend on concurrent reads. As in SQLite, it never returns the one value whose `abs()`
/// overflows.
fn random(arguments: &Arguments<'_>) {
    let value = RANDOM.with_borrow_mut(Random::next_u64) as i64;
    arguments.return_integer(if value == i64::MIN { 0 } else { value });
}

/// Like SQLite's function: returns at least one byte, and `string or blob too big` beyond the
/// connection's limit.
fn randomblob(arguments: &Arguments<'_>) {
    let bytes = arguments.integer(0).max(1);
    if bytes > arguments.length_max() {
        return arguments.return_too_big();
    }
    let bytes = usize::try_from(bytes).expect("a length within the limit");
    if let Err(error) = work::charge(bytes / RANDOM_BYTES_PER_STEP) {
        return arguments.return_error(&error);
    }
    let mut blob = vec![0; bytes];
    RANDOM.with_borrow_mut(|random| random.fill(&mut blob));
    arguments.return_blob(&blob);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserved_names_are_hidden_in_any_case() {
        for name in ["sqlite_ferrolite", "SQLite_Ferrolite_retry"] {
            assert!(is_reserved(name), "{name}");
        }
        for name in [
            "sqlite_master",
            "sqlite_ferrolit",
            "ferrolite",
            "",
            "sqlite_ferrolité",
            "größe_größe_größe",
        ] {
            assert!(!is_reserved(name), "{name}");
        }
    }

    #[test]
    fn pragmas() {
        assert_eq!(judge_pragma("journal_mode", None), AuthResponse::Allow);
        assert_eq!(judge_pragma("journal_mode", Some("off")), AuthResponse::Deny);
        assert_eq!(judge_pragma("WAL_CHECKPOINT", None), AuthResponse::Deny);
        assert_eq!(judge_pragma("foreign_keys", Some("ON")), AuthResponse::Ignore);
        assert_eq!(judge_pragma("foreign_keys", None), AuthResponse::Allow);
        assert_eq!(judge_pragma("table_info", Some("t")), AuthResponse::Allow);
        assert_eq!(judge_pragma("user_version", Some("7")), AuthResponse::Allow);
        assert_eq!(judge_pragma("optimize", None), AuthResponse::Ignore);
        assert_eq!(judge_pragma("nonsense", Some("1")), AuthResponse::Ignore);
        assert_eq!(judge_pragma("Case_Sensitive_Like", Some("1")), AuthResponse::Deny);
        assert_eq!(judge_pragma("case_sensitive_like", None), AuthResponse::Allow);
        assert_eq!(judge_pragma("cache_size", Some("1")), AuthResponse::Ignore);
        assert_eq!(
            judge_pragma("schema_version", Some("1")),
            AuthResponse::Allow,
            "refused as the write that it is"
        );
    }

    #[test]
    fn random_numbers_differ_between_threads() {
        let first = || RANDOM.with_borrow_mut(Random::next_u64);
        let other =
            std::thread::spawn(move || RANDOM.with_borrow_mut(Random::next_u64)).join().unwrap();
        assert!(first() != first() && first() != other);
    }
}
