//! The entry of the fuzz targets `tabular` and `dump`.

use crate::{Database, Dump, Input, Message, Options, Plan, Sql, TableReader, Target, WriteResult};

/// An empty database that takes every statement.
struct Sink;

impl Target for Sink {
    type Request = usize;

    fn encode(statements: Vec<Sql>) -> usize {
        statements.len()
    }

    fn write(&mut self, count: usize, _: bool) -> WriteResult {
        Ok(vec![Ok(0); count])
    }
}

impl Database for Sink {
    fn query(&mut self, _: &str) -> Result<Vec<Vec<String>>, Message> {
        Ok(Vec::new())
    }
}

/// Reads any bytes as a file to import.
///
/// # Panics
/// The second pass does not find the rows of the first.
pub fn fuzz_file(bytes: &[u8]) {
    let input = Input::memory(bytes.to_vec());
    let options = Options::default();
    if let Ok(Some(mut dump)) =
        Dump::open(&input, "", &Options { leaves_out: true, ..options.clone() })
    {
        let plan = dump.plan(None, &mut Sink, &mut |_, _| Ok(()));
        if let Some(plan) = plan.ok().filter(|plan| plan.check().is_ok()) {
            let outcome = dump.load(&plan, &mut Sink, &mut |_, _| Ok(()));
            assert_eq!(outcome.ignored, plan.rows, "{:?}", outcome.error);
        }
        return;
    }
    let Ok(mut reader) = TableReader::open(input, "", &options) else { return };
    let Ok(plan) = Plan::make(&mut reader, options, "t", &[], &mut |_, _| Ok(())) else { return };
    let mut values = Vec::new();
    let read = plan.read(&mut reader, &mut |record| {
        values.clear();
        values.extend(plan.values(record));
        Ok(true)
    });
    read.expect("the first pass has read the same bytes");
}
