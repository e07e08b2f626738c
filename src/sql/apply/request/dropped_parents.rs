//! Gives requests and loads the DROP TABLE of sessions (`session::drop_table`), from feature level
//! 9 on: it never changes the rows of another table. `strings` calls it around each statement.

use super::RequestRun;
use super::transactions::ClientTransaction;
use crate::apply::observers::schema::StatementInfo;
use crate::apply::session::drop_table::{self, DropPlan, DropTable};
use crate::apply::statement::TEXT_FOREIGN_KEY;
use crate::fatal::Fatal;
use crate::language::split;
use crate::language::tokens::{self, begins_with};

impl RequestRun<'_> {
    /// Call it before the first statement of `rest` is compiled. If that drops a parent, it
    /// switches foreign keys off until `end_drop`. The inner error is that of the statement.
    pub fn plan_drop(&mut self, rest: &str) -> Result<Result<DropPlan, String>, Fatal> {
        let is_planned = self.db.pragmas.foreign_keys
            && self.db.rules.protects_children
            && begins_with(rest, &["drop"])
            && !matches!(self.client.transaction, ClientTransaction::Failed(_))
            && drop_table::may_change_schema();
        let sql = is_planned.then(|| split::each(rest).next()).flatten();
        let Some((sql, drop)) = sql.and_then(|sql| Some((sql, DropTable::parse(sql)?))) else {
            return Ok(Ok(DropPlan::AsInSqlite));
        };
        // Some clients send each statement of a migration as a transaction of its own.
        let is_lone = !self.has_begun()
            && !self.client.has_acted
            && !self.has_after(self.string.start.bytes + end_of(sql, rest), tokens::has_statement);
        let depth = (self.in_transaction() && !is_lone).then(|| self.savepoint_depth());
        let dropped = std::mem::take(&mut self.client.dropped);
        let plan = self.search(sql, |core| drop.plan(core, depth, &dropped))?;
        self.client.dropped = dropped;
        if matches!(plan, Ok(DropPlan::Rebuild | DropPlan::Deferred(_))) {
            self.db.choose_keys(Some(false))?;
        }
        Ok(plan)
    }

    /// Ends what `plan_drop` has begun.
    pub fn end_drop(&mut self, plan: DropPlan, has_succeeded: bool) -> Result<(), Fatal> {
        match plan {
            DropPlan::AsInSqlite => return Ok(()),
            DropPlan::Deferred(dropped) if has_succeeded => self.client.dropped.push(dropped),
            DropPlan::Deferred(_) | DropPlan::Rebuild => {}
        }
        self.db.choose_keys(self.db.pragmas.settings.foreign_keys)
    }

    /// Notes the orphans that are older than this write after a drop. `Some` is its error.
    pub fn watch_dropped(&mut self, meta: &StatementInfo) -> Result<Option<String>, Fatal> {
        if meta.readonly || self.client.dropped[0].existing.has_watched(meta) {
            return Ok(None);
        }
        let mut dropped = std::mem::take(&mut self.client.dropped);
        let watched = self.search_keys(|core| dropped[0].existing.watch(core, meta))?;
        self.client.dropped = dropped;
        Ok(watched.err())
    }

    /// Before a COMMIT: the error if rows have lost their parent since a drop.
    pub fn check_dropped(&mut self) -> Result<Option<String>, Fatal> {
        if self.client.dropped.is_empty() {
            return Ok(None);
        }
        let mut dropped = std::mem::take(&mut self.client.dropped);
        let checked = self.search_keys(|core| {
            drop_table::check(core, &mut dropped).map_err(|mut error| {
                // The error of a whole request has no code but its first words.
                if drop_table::is_violation(&error) && !error.text.starts_with(TEXT_FOREIGN_KEY) {
                    error.text = format!("{TEXT_FOREIGN_KEY}: {}", error.text);
                }
                error
            })
        })?;
        match checked {
            // SQLite has miscounted since the drop.
            Ok(()) => self.db.connection.forget_violations(),
            Err(_) => self.client.dropped = dropped,
        }
        Ok(checked.err())
    }

    /// The number of savepoints that clients have open.
    pub fn savepoint_depth(&self) -> usize {
        self.client.earlier_savepoints + self.client.savepoints.len()
    }
}

/// Where `part` ends in `whole`, of which it is a slice.
fn end_of(part: &str, whole: &str) -> usize {
    part.as_ptr().addr() - whole.as_ptr().addr() + part.len()
}
