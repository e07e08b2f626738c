//! Lets a tool's rebuild copy the rows that had no parent before it (feature level 9).
//!
//! The tools expect foreign keys to be off, and a database from SQLite often has such *orphans*.
//! So the copy is filled with keys off, and is kept if it has no other orphans than its original.
//! Otherwise it is filled again as in SQLite. `drop_table` has the names of the tools' copies.

use super::drop_table::{Dropped, possible_copies};
use super::violations::{has_table, orphaned_keys};
use super::{SessionRun, Stepped, failed};
use crate::apply::applier::Applier;
use crate::apply::statement::{Core, TEXT_FOREIGN_KEY};
use crate::apply::temporary::temporary_objects;
use crate::fatal::Fatal;
use crate::language::quote::literal;
use crate::language::tokens::{Token, Tokens, begins_with};
use crate::policy::settings::PragmaSetting;
use ferrolite_base::command::{Code, Statement};
use ferrolite_sqlite::SqliteError;

/// How the names of most copies begin. Other inserts are told apart without a look at the schema.
const STARTS: [&str; 4] = ["__new_", "_alembic_tmp_", "_knex_temp_alter", "new__"];

/// `INSERT INTO copy ... FROM original`.
pub(super) struct CopyRows {
    copy: String,
    original: String,
}

impl CopyRows {
    pub fn parse(sql: &str) -> Option<CopyRows> {
        if !begins_with(sql, &["insert"]) || memchr::memchr(b'_', sql.as_bytes()).is_none() {
            return None;
        }
        let mut tokens = Tokens::new(sql);
        tokens.nth(1).filter(|it| it.is("into"))?;
        let copy = tokens.next()?;
        let (Token::Word(name) | Token::Quoted(name)) = copy else { return None };
        if !STARTS.iter().any(|it| name.starts_with(it)) && !name.ends_with("__temp_alter") {
            return None;
        }
        tokens.find(|it| it.is("from"))?;
        Some(CopyRows { copy: copy.name(), original: tokens.next()?.name() })
    }

    /// Whether the statement fills a tool's copy, and can write to no other table.
    fn is_of_rebuild(&self, db: &Applier) -> Result<bool, SqliteError> {
        let trigger = format!(
            "SELECT 1 FROM main.sqlite_schema WHERE type = 'trigger' AND tbl_name = {} COLLATE NOCASE",
            literal(&self.copy)
        );
        Ok(has_table(&db.connection, "main", &self.original)?
            && has_table(&db.connection, "main", &self.copy)?
            && possible_copies(db, &self.original)?.contains(&self.copy)
            && db.connection.query_integer(&trigger)?.is_none())
    }

    /// Whether a rebuild finds orphans in the original, and the transaction has caused none.
    fn has_old_orphans(
        &self,
        core: &mut Core<'_>,
        dropped: &mut [Dropped],
    ) -> Result<bool, SqliteError> {
        if !self.is_of_rebuild(core.db)? || orphaned_keys(core, &self.original)?.is_empty() {
            return Ok(false);
        }
        Ok(match dropped.first() {
            Some(first) => first.existing.find_new(core)?.is_none(),
            None => !core.db.violates_foreign_keys(),
        })
    }

    /// Whether the copy has only orphans of the original. Then the COMMIT does not mind them.
    fn accept(&self, core: &mut Core<'_>, dropped: &mut [Dropped]) -> Result<bool, SqliteError> {
        let old = orphaned_keys(core, &self.original)?;
        let copied = orphaned_keys(core, &self.copy)?;
        let are_old = copied.iter().all(|(key, rows)| old.get(key).is_some_and(|it| it >= rows));
        if let Some(first) = dropped.first_mut().filter(|_| are_old) {
            first.existing.accept(core, &self.copy)?;
        }
        Ok(are_old)
    }
}

impl SessionRun {
    pub(super) fn run_copy(
        &mut self,
        db: &mut Applier,
        step: &Statement,
        rows: &CopyRows,
    ) -> Result<Stepped, Fatal> {
        if !self.scope.is_alone {
            return Ok(Stepped::NeedsAlone);
        }
        // A temporary object could hide either table, or be a trigger on the copy.
        if temporary_objects::exist(db)? {
            return self.run_in_sqlite(db, step, false);
        }
        let copied =
            match self.run_check(db, &step.sql, |core, it| rows.has_old_orphans(core, it))? {
                Ok(true) => self.copy_orphans(db, step, rows)?,
                Ok(false) => None,
                Err(refused) => Some(refused),
            };
        let mut stepped = match copied {
            Some(stepped) => stepped,
            None => self.run_in_sqlite(db, step, false)?,
        };
        if let Stepped::Done(Err(error)) = &mut stepped
            && error.message == TEXT_FOREIGN_KEY
        {
            let CopyRows { copy, original } = rows;
            error.message += &format!(
                ": the rebuild would leave rows of {original} without a parent. Correct those rows, \
                 and drop {copy} if it is left"
            );
        }
        Ok(stepped)
    }

    /// Runs the step with keys off. `None`: it has made new orphans, and is undone.
    fn copy_orphans(
        &mut self,
        db: &mut Applier,
        step: &Statement,
        rows: &CopyRows,
    ) -> Result<Option<Stepped>, Fatal> {
        if let Some(text) = db.try_set_savepoint()? {
            db.roll_back()?;
            return Ok(Some(failed(Code::ERROR, text)));
        }
        let (state, settings) = (self.state, db.pragmas.settings);
        db.switch_settings(settings.with(PragmaSetting::ForeignKeys, 0))?;
        let ran = self.run_in_sqlite(db, step, false)?;
        db.switch_settings(settings)?;
        let stepped = match ran {
            Stepped::Done(Ok(_)) => {
                match self.run_check(db, &step.sql, |core, it| rows.accept(core, it))? {
                    Ok(is_accepted) => is_accepted.then_some(ran),
                    Err(refused) => Some(refused),
                }
            }
            _ => Some(ran),
        };
        // An error may have rolled back everything, with the savepoint.
        if db.connection.is_autocommit() {
            return Ok(stepped);
        }
        if !matches!(stepped, Some(Stepped::Done(Ok(_)))) {
            db.roll_back_to_savepoint()?;
            self.state = state;
        }
        Ok(db.try_release_savepoint()?.map(|text| failed(Code::ERROR, text)).or(stepped))
    }
}
