//! Compiles a client's statement under the authorizer, or takes it from the cache. Requests and
//! sessions call `reset_for`, `compile_next` and `admit` before a statement runs, and then `keep`.
//!
//! The authorizer refuses forbidden SQL and collects *facts*: what the statement reads and writes.
//! Caches and page numbers differ between replicas, so neither may affect a write. An entry is
//! *alone* if it shares no transaction with other log entries.

use super::{Compiled, Core};
use crate::apply::observers::schema::StatementInfo;
use crate::apply::result::StatementEnd;
use crate::fatal::{ErrorCause, Fatal, error_cause};
use crate::language::tokens::{self, Leading};
use crate::policy::authorizer::{self, Authority, AuthorityGuard};
use crate::policy::{grants, shadow};
use crate::session::kind::{self, Determinism};
use crate::statement_cache::{Script, StatementCache};
use ferrolite_base::command::Grants;
use ferrolite_sqlite::memory::Budget;
use ferrolite_sqlite::{PreparedStatement, SqliteError, code};

impl Core<'_> {
    /// Resets the connection before `sql` is compiled. False: the entry must be applied alone.
    pub fn reset_for(&mut self, sql: &str) -> Result<bool, Fatal> {
        self.db.observers.schema.reset_for(&self.db.connection, sql, self.scope.is_alone)
    }

    /// Compiles the script's next statement, if any. Pass an error to [`Core::compile_error`].
    pub fn compile_next(
        &mut self,
        script: &mut Script<'_>,
    ) -> Result<Option<Compiled>, SqliteError> {
        self.db.memory.trim(&self.db.connection);
        // What follows the last statement of a string has the number of the next string's first.
        if let Err(refusal) = self.db.memory.statement_begins(self.scope.statements)
            && tokens::has_statement(script.rest())
        {
            return Err(refusal);
        }
        if let Some(long) = &self.db.memory.long {
            script.share(|sql| long.with_nul(sql));
        }
        self.compile(script)
    }

    /// Runs a phase of the statement within its memory (`write_memory`).
    pub fn limited<T>(&mut self, phase: impl FnOnce(&mut Self) -> T) -> T {
        let budget = self.db.memory.begin();
        let result = phase(self);
        self.db.memory.end(budget);
        result
    }

    /// As [`Core::compile_next`], for SQL of our own on behalf of the statement.
    pub fn compile(&mut self, script: &mut Script<'_>) -> Result<Option<Compiled>, SqliteError> {
        let start = script.position();
        let Some(mut compiled) = self.compile_for_schema(script)? else { return Ok(None) };
        let is_checked = grants::in_force().is_some() || self.db.rules.refuses_copied_names;
        if is_checked && let Err(refusal) = self.limited(|core| core.check_compiled(&mut compiled))
        {
            script.resume(start);
            return Err(refusal);
        }
        if !compiled.meta.was_cached && self.is_no_op(&compiled) {
            compiled.meta.is_no_op = true;
            self.db.observers.schema.note_no_op();
        }
        Ok(Some(compiled))
    }

    fn is_no_op(&self, compiled: &Compiled) -> bool {
        self.db.rules.detects_no_ops
            && compiled.statement.does_nothing()
            && kind::creates_or_drops(compiled.statement.sql())
            // The statement may have found a temporary object that is dropped before it runs.
            && !self.db.observers.schema.has_temporary
    }

    /// The checks that the authorizer cannot make.
    fn check_compiled(&mut self, compiled: &mut Compiled) -> Result<(), SqliteError> {
        if let Some(grants) = grants::in_force() {
            self.judge_grants(&grants, compiled)?;
        }
        if compiled.meta.dml && self.db.rules.refuses_copied_names {
            self.check_copied_names(compiled.statement.sql())?;
        }
        Ok(())
    }

    fn judge_grants(&self, grants: &Grants, compiled: &mut Compiled) -> Result<(), SqliteError> {
        // PRAGMAs that weaken checks can arrive in a session's state, unseen by the authorizer.
        let pragmas = &self.db.pragmas;
        let is_lax =
            pragmas.settings.unusual != 0 || pragmas.foreign_keys_usually && !pragmas.foreign_keys;
        if is_lax && compiled.meta.dml && !grants.writes_freely() {
            return Err(grants::needs_execute("a write under changed PRAGMAs"));
        }
        let _budget = Budget::begin();
        let Compiled { statement, meta, .. } = compiled;
        grants::judge(grants, &self.db.connection, statement, &mut meta.allowed)
    }

    /// Like `take`, but compiles again if the cached statement is stale or may see page numbers.
    pub(super) fn compile_for_schema(
        &mut self,
        script: &mut Script<'_>,
    ) -> Result<Option<Compiled>, SqliteError> {
        let is_session = self.scope.policy.is_session();
        if !self.db.rules.is_reproducible {
            return self.take(script, !is_session);
        }
        let start = script.position();
        let mut shows_pages = false;
        loop {
            let Some(compiled) = self.limited(|core| core.take(script, shows_pages))? else {
                return Ok(None);
            };
            let meta = &compiled.meta;
            // SQLite would recompile a stale statement while it runs, without updating its facts.
            let is_stale = meta.was_cached
                && (meta.flags != self.db.connection.flags() || compiled.statement.is_expired());
            let may_see_pages = may_see_pages(meta, is_session);
            if !is_stale && (shows_pages || !may_see_pages) {
                return Ok(Some(compiled));
            }
            shows_pages = may_see_pages;
            script.resume(start);
        }
    }

    /// Takes the next statement from the cache, or compiles it. `shows_pages`: it may read
    /// `sqlite_schema.rootpage`.
    fn take(
        &mut self,
        script: &mut Script<'_>,
        shows_pages: bool,
    ) -> Result<Option<Compiled>, SqliteError> {
        let policy = self.scope.policy;
        let leading = tokens::leading(script.rest());
        let authority = match leading {
            Leading::Alter => Authority::Altering,
            Leading::Other if self.db.rules.explains_alterations && kind::alters(script.rest()) => {
                Authority::Altering
            }
            _ => Authority::Client,
        };
        let _guard = AuthorityGuard::compiling(authority, !shows_pages, policy.allows_temporary);
        let _budget = Budget::begin();
        let describe = |statement: &PreparedStatement| {
            describe(statement, leading, self.db.connection.flags())
        };
        let cache = self.db.observers.schema.cache(policy.is_session());
        match policy.is_script() {
            // The statements of a load do not recur, so they bypass the cache.
            true => StatementCache::new(0).next(&self.db.connection, script, describe),
            false => cache.next(&self.db.connection, script, describe),
        }
    }

    /// The text for the client whose statement does not compile. `None`: the entry must be alone.
    pub fn compile_error(&mut self, error: SqliteError) -> Result<Option<String>, Fatal> {
        self.db.memory.check()?;
        if !self.scope.is_alone && error_cause(&error) == ErrorCause::Unclear {
            return Ok(None);
        }
        // The schema that is in force cannot be read. No applied entry can have stored such a
        // schema, so the file is damaged.
        if error.primary() == code::SQLITE_CORRUPT {
            return Err(Fatal::sqlite("reading the schema", &error));
        }
        self.pass_over();
        self.sql_error(error).map(Some)
    }

    /// Counts a statement that has failed before it could be admitted.
    pub fn pass_over(&mut self) {
        self.scope.statements += u64::from(self.db.rules.is_reproducible);
    }

    /// Compiles the statement again if its values call for another plan. Whether they do depends on
    /// the cache, so this uses no steps, and the facts of the first compilation stay.
    fn plan_for_values(&mut self, compiled: &mut Compiled) -> Result<(), SqliteError> {
        self.db.memory.renumber(self.scope.statements)?;
        if !self.db.rules.plans_with_values || compiled.statement.check_plan() {
            return Ok(());
        }
        let policy = self.scope.policy;
        let shows_pages = may_see_pages(&compiled.meta, policy.is_session());
        let _guard =
            AuthorityGuard::compiling(Authority::Client, !shows_pages, policy.allows_temporary);
        self.limited(|_| {
            let _budget = Budget::begin();
            compiled.statement.replan()
        })
    }

    /// Plans and counts the bound statement. Gives its result if it must not run at all.
    pub fn admit(&mut self, compiled: &mut Compiled) -> Result<Option<StatementEnd>, Fatal> {
        if let Err(error) = self.plan_for_values(compiled) {
            let text = self.compile_error(error)?;
            return Ok(Some(
                text.map_or(StatementEnd::NeedsAlone, |it| self.failed(it, &compiled.meta)),
            ));
        }
        self.scope.statements += 1;
        let meta = &compiled.meta;
        let refusal = self.scope.stop_reason().or(meta.refusal);
        if refusal.is_some() || !meta.facts.writes_virtual {
            return Ok(refusal.map(StatementEnd::failed));
        }
        if self.db.observers.schema.is_tampered {
            return Ok(Some(StatementEnd::failed(shadow::TEXT_TAMPERED)));
        }
        let sql = compiled.statement.sql();
        let takes = meta.ddl && shadow::takes_parents(&self.db.connection, sql)?;
        Ok(takes.then(|| StatementEnd::failed(shadow::TEXT_SHADOW)))
    }

    /// Puts a statement that has run into the cache, if it may be used again.
    pub fn keep(&mut self, mut compiled: Compiled) {
        if self.db.memory.statement.is_heavy {
            return;
        }
        let policy = self.scope.policy;
        let schema = &mut self.db.observers.schema;
        let facts = &compiled.meta.facts;
        // With samples of the data, SQLite evaluates `ts > datetime('now')` to choose a plan. A
        // cached statement would keep the plan of an earlier time, and so perhaps another order.
        let is_dated = facts.asks_clock && facts.reads && schema.has_statistics;
        if !policy.is_script() && !compiled.meta.ddl && !compiled.meta.is_no_op && !is_dated {
            compiled.meta.was_cached = true;
            schema.cache(policy.is_session()).put(compiled);
        }
    }
}

/// Only a request's read may see page numbers, since nothing is decided by its result.
fn may_see_pages(meta: &StatementInfo, is_session: bool) -> bool {
    meta.facts.reads_rootpage && meta.readonly && !is_session
}

fn describe(statement: &PreparedStatement, leading: Leading, flags: u64) -> StatementInfo {
    let readonly = statement.is_readonly();
    let dml = leading == Leading::Dml || leading == Leading::With && !readonly;
    let ddl = !readonly && !dml;
    let mut facts = authorizer::facts();
    if statement.is_explain() {
        facts.control = None;
        facts.setting = None;
    }
    let is_local = facts.reads_rootpage && readonly
        || matches!(leading, Leading::Pragma | Leading::Other)
            && kind::determinism(statement.sql()) != Determinism::All;
    StatementInfo {
        flags,
        was_cached: false,
        allowed: grants::Allowed::default(),
        is_local,
        leading,
        dml,
        readonly,
        ddl,
        is_no_op: false,
        refusal: if ddl { authorizer::ddl_refusal(statement.sql()) } else { None },
        facts,
    }
}
