//! Finds what differs between two states. The earlier one is the schema `main` of the connection,
//! and the other one is attached as `later`.
//!
//! It compares states and does not watch statements, so it sees the effects of cascades and
//! triggers, dropped tables and virtual tables alike.

use super::difference::{DefinitionChange, Difference, entangled};
use super::history::History;
use super::schema::{Object, Reference, Schema, Storage};
use super::{Aside, Options, UndoError, derived, triggers};
use ferrolite_sqlite::Connection;
use std::collections::BTreeSet;

/// The numbers in the header of a database with which applications record their migrations.
const VERSIONS: [&str; 2] = ["user_version", "application_id"];

pub(super) struct Plan {
    pub tables: Vec<Difference>,
    /// Tables, indexes, views and triggers, in the order of their creation.
    pub dropped: Vec<Object>,
    /// Full-text tables without content of their own whose index differs, and how their members do.
    pub indexes: Vec<(String, Option<Difference>)>,
    /// Those of [`VERSIONS`] that differ, with the old and the new value.
    pub versions: Vec<(&'static str, i64, i64)>,
    /// The foreign keys of the earlier state.
    pub references: Vec<Reference>,
    /// The excepted names that neither state has.
    unknown: Vec<String>,
}

impl Plan {
    /// If a table was altered, it turns `-aside` into `-aside-all`: the records of a migration must
    /// not go back without its schema.
    pub fn of(
        past: &Connection,
        history: &History<'_>,
        options: &mut Options,
        progress: &mut dyn FnMut(&str),
    ) -> Result<Plan, UndoError> {
        if history.has_gap {
            return Err(entangled("the database"));
        }
        let before = Schema::read(past)?;
        let after = Schema::read_in(past, "later")?;
        let all = || before.0.iter().chain(&after.0);
        let is_known = |name: &&String| {
            VERSIONS.contains(&name.as_str()) || all().any(|it| it.name.eq_ignore_ascii_case(name))
        };
        let unknown = options.excepted.iter().filter(|name| !is_known(name)).cloned().collect();
        let mut shadows = Vec::new();
        for owner in all().filter(|it| it.is_table() && it.storage() != Storage::Ordinary) {
            let is_own =
                |it: &&Object| it.name.rsplit_once('_').is_some_and(|(name, _)| name == owner.name);
            for table in all().filter(|it| it.is_table()).filter(is_own) {
                if past.protects(&table.name)? {
                    shadows.push((owner, table));
                }
            }
        }
        let has_written = |is_listed, object: &Object| {
            let own = shadows.iter().filter(|it| it.0 == object).map(|it| it.1);
            own.chain([object]).any(|it| history.has_written(is_listed, &it.name))
        };
        // What only the entries between the listed ones have changed stays too.
        let mut spared = Vec::from_iter(shadows.iter().map(|it| it.1));
        for it in all() {
            let is_changed =
                before.counterpart(it) != after.counterpart(it) || history.is_rebuilt(&it.name);
            let has_defined = |is_listed| {
                is_changed
                    && [&it.name, &it.table]
                        .iter()
                        .any(|name| history.has_defined(is_listed, &[name]))
            };
            let has_touched = |is_listed| has_defined(is_listed) || has_written(is_listed, it);
            if options.excepts(&it.name)
                || options.excepts(&it.table)
                || has_touched(false) && !has_touched(true)
            {
                spared.push(it);
            } else if has_defined(false) {
                return Err(entangled(&it.name));
            }
        }
        let counts = |it: &&Object| {
            !spared.contains(it) && !shadows.iter().any(|own| own.1.name == it.table)
        };
        let is_altered =
            |old: &&Object| old.is_table() && after.counterpart(old).is_some_and(|new| new != *old);
        match (before.0.iter().filter(counts).find(is_altered), options.aside) {
            (None, _) => {}
            (Some(Object { name, .. }), Aside::Nothing) => {
                return Err(UndoError::Refused(format!(
                    "{name} is a table whose definition has changed, which cannot be taken back. \
                     -aside-all puts all old rows into tables of their own. -except {name} leaves it out"
                )));
            }
            _ => options.aside = Aside::All,
        }
        let refuse = |what: String, name: &str| match options.aside {
            Aside::All => Ok(()),
            _ => Err(UndoError::Refused(format!(
                "{what}, which cannot be taken back. -except {name} leaves it out"
            ))),
        };
        for new in after.0.iter().filter(counts) {
            if before
                .counterpart(new)
                .is_none_or(|old| old != new && !(old.is_table() && new.is_table()))
            {
                refuse(
                    format!("the {} {} was created or replaced", new.kind, new.name),
                    &new.name,
                )?;
            }
        }

        let references = before.references(past)?;
        let mut plan = Plan {
            tables: Vec::new(),
            dropped: Vec::new(),
            indexes: Vec::new(),
            versions: Vec::new(),
            references,
            unknown,
        };
        for name in VERSIONS
            .into_iter()
            .filter(|it| !options.excepts(it) && !history.has_defined(false, &[it]))
        {
            let [old, new] =
                ["main", "later"].map(|it| past.query_integer(&format!("PRAGMA {it}.{name}")));
            plan.versions.extend(
                old?.zip(new?).filter(|it| it.0 != it.1).map(|(old, new)| (name, old, new)),
            );
        }
        for old in before.0.iter().filter(counts) {
            let definition_change = match after.counterpart(old) {
                None => DefinitionChange::Dropped,
                Some(new) if new == old => DefinitionChange::Kept,
                Some(_) => DefinitionChange::Altered,
            };
            if definition_change == DefinitionChange::Dropped {
                plan.dropped.push(old.clone());
            }
            if !old.is_table() {
                continue;
            }
            progress(&format!("comparing {}", old.name));
            let storage = old.storage();
            let shared = has_written(false, old).then_some(history);
            if !matches!(storage, Storage::IndexOf(_) | Storage::Opaque) {
                let difference = Difference::of(past, old, definition_change, shared)?;
                plan.tables.extend(Some(difference).filter(|it| it.rows() > 0));
                continue;
            }
            let mut differs = false;
            let mut members = None;
            for (_, shadow) in
                shadows.iter().filter(|(owner, it)| *owner == old && before.0.contains(it))
            {
                if members.is_none() && shadow.name.ends_with("_docsize") {
                    members = Some(Difference::of(past, shadow, definition_change, shared)?);
                }
                differs = differs
                    || definition_change != DefinitionChange::Kept
                    || Difference::of(past, shadow, definition_change, None)?.rows() > 0;
            }
            match storage {
                Storage::Opaque if differs && !old.is_full_text() => {
                    refuse(format!("the virtual table {} has changed", old.name), &old.name)?
                }
                _ if differs => plan.indexes.push((old.name.clone(), members)),
                _ => {}
            }
        }
        if plan.tables.is_empty()
            && plan.dropped.is_empty()
            && plan.indexes.is_empty()
            && plan.versions.is_empty()
        {
            return Err(UndoError::Refused(
                "no row was changed, so there is nothing to take back".into(),
            ));
        }
        Ok(plan)
    }

    /// An excepted table may be younger than the entries.
    pub fn check_excepted(&self, newest: &Schema) -> Result<(), UndoError> {
        let is_there = |name: &str| newest.0.iter().any(|it| it.name.eq_ignore_ascii_case(name));
        self.unknown.iter().find(|name| !is_there(name)).map_or(Ok(()), |name| {
            Err(UndoError::Refused(format!("-except names {name}, but there is no such table")))
        })
    }

    /// The tables whose later writes do not matter, in lower case.
    pub fn unrelated(
        &self,
        past: &Connection,
        with_children: bool,
    ) -> Result<BTreeSet<String>, UndoError> {
        let schema = Schema::read(past)?;
        let mut all = BTreeSet::from_iter(schema.0.iter().map(|it| it.name.to_ascii_lowercase()));
        let mut open = Vec::from_iter(self.tables.iter().map(|it| &it.table.name));
        // The triggers of those tables may write these.
        let is_fed = |index: &&Object| {
            triggers::writers(&schema, &index.name)
                .any(|it| open.iter().any(|name| name.eq_ignore_ascii_case(&it.table)))
        };
        for index in schema.0.iter().filter(|it| it.is_full_text()).filter(is_fed) {
            all.remove(&format!("{}_content", index.name.to_ascii_lowercase()));
        }
        let mut parents = Vec::new();
        while let Some(name) = open.pop().map(|it| it.to_ascii_lowercase()) {
            all.remove(&format!("{name}_content"));
            all.remove(&format!("{name}_rowid"));
            let is_new = all.remove(&name);
            for Reference { child, parent, .. } in self.references.iter().filter(|_| is_new) {
                open.extend((with_children && parent.eq_ignore_ascii_case(&name)).then_some(child));
                parents
                    .extend(child.eq_ignore_ascii_case(&name).then(|| parent.to_ascii_lowercase()));
            }
        }
        all.retain(|it| !parents.contains(it));
        // What follows a restored table may have been derived from its wrong rows.
        let is_updated = |name: &str| {
            self.tables.iter().any(|it| it.updated > 0 && it.table.name.eq_ignore_ascii_case(name))
        };
        for table in schema.0.iter().filter(|it| it.is_table()) {
            let writers = || triggers::writers(&schema, &table.name);
            let is_indexing = matches!(table.storage(), Storage::IndexOf(content)
                if self.tables.iter().any(|it| it.table.name.eq_ignore_ascii_case(&content)));
            let is_computed =
                self.tables.iter().any(|it| triggers::recompute(&schema, table, &it.table.name));
            if is_indexing
                || is_computed
                || writers().any(|it| self.dropped.contains(it) || is_updated(&it.table))
            {
                let sources = writers().map(|it| it.table.to_ascii_lowercase());
                sources.chain(derived::traces(&table.name)).for_each(|it| _ = all.remove(&it));
            }
        }
        Ok(all)
    }
}
