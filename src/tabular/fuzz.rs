//! The entry of the fuzz target `tabular`.

use super::{Input, Options, Plan, Source};

/// Reads any bytes as a file to import.
///
/// # Panics
/// The second pass does not find the rows of the first.
pub fn fuzz_file(bytes: &[u8]) {
    let options = Options::default();
    let Ok(mut source) = Source::open(Input::memory(bytes.to_vec()), "", &options) else { return };
    let Ok(plan) = Plan::make(&mut source, options, "t", &[], &mut |_, _| Ok(())) else { return };
    let mut values = Vec::new();
    let read = plan.read(&mut source, &mut |record| {
        values.clear();
        values.extend(plan.values(record));
        Ok(true)
    });
    read.expect("the first pass has read the same bytes");
}
