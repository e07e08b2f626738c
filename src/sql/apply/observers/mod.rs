//! The list of all observers: the state in memory that must follow the commits and rollbacks of the
//! applying connection. `Applier` reports each event to [`Observers`], which passes it to them all.

pub(super) mod counters;
pub(super) mod observer;
pub(super) mod partial_results;
pub(super) mod schema;
pub(super) mod statement_metrics;

use crate::apply::changes::Changes;
use crate::apply::changes::row_journal::Journaling;
use crate::apply::changes::written_tables::WrittenTables;
use crate::apply::checkpoints::Checkpoints;
use crate::apply::legacy::rowids::FullTables;
use crate::apply::loads::load_parts::LoadParts;
use crate::apply::loads::restored_tables::RestoredTables;
use crate::apply::observers::counters::Counters;
use crate::apply::observers::observer::{EntryEnd, EntryStart, Observer};
use crate::apply::observers::partial_results::PartialResults;
use crate::apply::observers::schema::SchemaMemory;
use crate::apply::observers::statement_metrics::StatementMetrics;
use crate::apply::retries::request_ids::RequestIds;
use crate::apply::rowids::sequences::Sequences;
use crate::apply::statement::CopiedNames;
use crate::fatal::Fatal;
use ferrolite_sqlite::Connection;

/// All observers. Code that changes what one of them knows uses its field.
pub struct Observers {
    pub counters: Counters,
    pub full_tables: FullTables,
    pub(crate) sequences: Sequences,
    pub partial_results: PartialResults,
    pub request_ids: RequestIds,
    pub load_parts: LoadParts,
    pub restored: RestoredTables,
    pub(crate) copied_names: CopiedNames,
    pub metrics: StatementMetrics,
    pub schema: SchemaMemory,
    pub changes: Changes,
    pub written: WrittenTables,
    pub(crate) journaling: Journaling,
    pub checkpoints: Checkpoints,
}

impl Observers {
    /// All observers, in the order in which they get each event.
    fn all(&mut self) -> [&mut dyn Observer; 14] {
        [
            &mut self.counters,
            &mut self.full_tables,
            &mut self.sequences,
            &mut self.partial_results,
            &mut self.request_ids,
            &mut self.load_parts,
            &mut self.restored,
            &mut self.copied_names,
            &mut self.metrics,
            &mut self.schema,
            &mut self.changes,
            &mut self.written,
            &mut self.journaling,
            &mut self.checkpoints,
        ]
    }
}

/// Tells all observers.
impl Observer for Observers {
    fn entry_began(
        &mut self,
        connection: &Connection,
        entry: &EntryStart<'_>,
    ) -> Result<(), Fatal> {
        self.all().into_iter().try_for_each(|observer| observer.entry_began(connection, entry))
    }

    fn entry_ended(&mut self, connection: &Connection, entry: &EntryEnd<'_>) -> Result<(), Fatal> {
        self.all().into_iter().try_for_each(|observer| observer.entry_ended(connection, entry))
    }

    fn committing(&mut self, connection: &Connection) -> Result<(), Fatal> {
        self.all().into_iter().try_for_each(|observer| observer.committing(connection))
    }

    fn committed(&mut self, connection: &Connection) -> Result<(), Fatal> {
        self.all().into_iter().try_for_each(|observer| observer.committed(connection))
    }

    fn rolled_back(&mut self, connection: &Connection) -> Result<(), Fatal> {
        self.all().into_iter().try_for_each(|observer| observer.rolled_back(connection))
    }

    fn savepoint_set(&mut self) {
        self.all().into_iter().for_each(|observer| observer.savepoint_set());
    }

    fn rolled_back_to(&mut self, connection: &Connection, number: usize) -> Result<(), Fatal> {
        self.all().into_iter().try_for_each(|observer| observer.rolled_back_to(connection, number))
    }

    fn savepoint_released(&mut self, number: usize) {
        self.all().into_iter().for_each(|observer| observer.savepoint_released(number));
    }
}
