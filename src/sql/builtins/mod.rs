//! SQL functions that applications expect and that SQLite lacks. The submodules implement them, and
//! [`add_for_reads`] and [`add_for_writes`] register them on a connection. Any thread.
//!
//! Reads have all of them. Writes get the first set at feature level 4 and the second at level 6,
//! because an older log entry that called one has failed and must fail again when it is replayed.
//! Their results, their errors and the work and memory that they charge (`policy::work`,
//! `memory::MemoryCharge`) must be equal on all replicas, so changing those needs a new level.
//!
//! If an extension defines one of these names, ours is left out, for every number of arguments.

mod aggregates;
mod automaton;
mod median;
mod regexp;
#[cfg(test)]
mod tests;
mod text;
mod time;
mod variance;
mod vector;
pub(crate) mod vector_index;

use crate::apply::rules::Rules;
use crate::policy::{self, work};
use aggregates::{AND, AnyValue, Bits, OR, XOR};
use ferrolite_base::command::{Extensions, FeatureLevel};
use ferrolite_base::sys::random;
use ferrolite_base::tls::digest;
use ferrolite_sqlite::{Arguments, Connection, ScalarFunction, SqliteError, Volatility};
use std::ffi::CStr;
use variance::{Exact, Rounded, Sums, Variance};

/// A function's name, number of arguments (-1: any), and implementation.
type Scalar = (&'static CStr, i32, ScalarFunction);

const GENERAL: [Scalar; 2] = [
    (c"regexp", 2, |call| call.run(regexp::regexp::<false>)),
    (c"sha256", 1, |call| call.run(sha256)),
];

const OF_VECTORS: [Scalar; 6] = [
    (c"vector", 1, |call| call.run(vector::vector32)),
    (c"vector32", 1, |call| call.run(vector::vector32)),
    (c"vector_extract", 1, |call| call.run(vector::extract)),
    (c"vector_distance_cos", 2, |call| call.run(|call| vector::distance(call, vector::cosine))),
    (c"vector_distance_l2", 2, |call| call.run(|call| vector::distance(call, vector::euclidean))),
    (c"libsql_vector_idx", -1, |call| call.run(vector_index::key)),
];

const SECOND_SCALARS: [Scalar; 5] = [
    (c"convert_zone", 3, |call| call.run(time::convert_zone)),
    (c"time_add", 2, |call| call.run(time::add)),
    (c"time_diff", 2, |call| call.run(time::difference)),
    (c"digest", 2, |call| call.run(text::digest)),
    (c"reverse", 1, |call| call.run(text::reverse)),
];

type Create = fn(&Connection, &CStr) -> Result<(), SqliteError>;

fn second_aggregates<S: Sums>() -> [(&'static CStr, Create); 8] {
    [
        (c"var_pop", Connection::create_aggregate::<Variance<S, false, false>>),
        (c"var_samp", Connection::create_aggregate::<Variance<S, true, false>>),
        (c"stddev_pop", Connection::create_aggregate::<Variance<S, false, true>>),
        (c"stddev_samp", Connection::create_aggregate::<Variance<S, true, true>>),
        (c"bit_and", Connection::create_aggregate::<Bits<AND>>),
        (c"bit_or", Connection::create_aggregate::<Bits<OR>>),
        (c"bit_xor", Connection::create_aggregate::<Bits<XOR>>),
        (c"any_value", Connection::create_aggregate::<AnyValue>),
    ]
}

const HASHED_BYTES_PER_STEP: usize = 8;

/// Adds the functions to a read-only connection, whose extensions must be loaded already.
pub(crate) fn add_for_reads(
    connection: &Connection,
    extensions: &Extensions,
) -> Result<(), SqliteError> {
    let uuid4: ScalarFunction = |call| match random::bytes() {
        Ok(bytes) => call.return_text(&uuid(bytes)),
        Err(error) => call.return_error(&SqliteError::in_sql(&format!("uuid4: {error}"))),
    };
    let taken = names_in_use(connection, extensions)?;
    add(connection, &taken, Rules::of(FeatureLevel::NEWEST), uuid4).map(drop)
}

/// Adds the functions to a connection that writes. `refused` lists the functions and tables of
/// extensions that writes may not use. Returns whether the vector functions were added.
pub(crate) fn add_for_writes(
    connection: &Connection,
    extensions: &Extensions,
    refused: &[String],
    rules: Rules,
) -> Result<bool, SqliteError> {
    let mut taken = names_in_use(connection, extensions)?;
    // A name must mean the same function in reads and writes. Only `uuid4` is random either way.
    taken.extend(refused.iter().filter(|name| *name != "uuid4").cloned());
    add(connection, &taken, rules, |call| {
        let mut bytes = [0; 16];
        policy::random::fill(&mut bytes);
        call.return_text(&uuid(bytes));
    })
}

/// The names of functions and modules that may collide with ours.
fn names_in_use(
    connection: &Connection,
    extensions: &Extensions,
) -> Result<Vec<String>, SqliteError> {
    if extensions.is_empty() {
        return Ok(Vec::new());
    }
    let mut names = connection.modules()?;
    names.extend(connection.functions()?.into_iter().map(|function| function.name));
    Ok(names)
}

/// Adds the functions whose names are not `taken`. Returns whether the vector functions were added.
fn add(
    connection: &Connection,
    taken: &[String],
    rules: Rules,
    uuid4: ScalarFunction,
) -> Result<bool, SqliteError> {
    let is_free =
        |name: &CStr| !taken.iter().any(|it| it.as_bytes().eq_ignore_ascii_case(name.to_bytes()));
    let create = |&(name, arguments, function): &Scalar| {
        connection.create_metered_function(name, arguments, function)
    };
    GENERAL.iter().filter(|(name, ..)| is_free(name)).try_for_each(create)?;
    if rules.maps_characters && is_free(c"regexp") {
        create(&(c"regexp", 2, |call| call.run(regexp::regexp::<true>)))?;
    }
    if is_free(c"uuid4") {
        connection.create_function(c"uuid4", 0, Volatility::PerRow, uuid4)?;
    }
    if is_free(c"median") {
        connection.create_aggregate::<median::Median>(c"median")?;
    }
    if rules.has_second_builtins {
        SECOND_SCALARS.iter().filter(|(name, ..)| is_free(name)).try_for_each(create)?;
        let all = match rules.has_exact_variance {
            true => second_aggregates::<Exact>(),
            false => second_aggregates::<Rounded>(),
        };
        let mut aggregates = all.iter().filter(|(name, _)| is_free(name));
        aggregates.try_for_each(|(name, create)| create(connection, name))?;
    }
    // All or none, because an extension may store its vectors in another layout.
    let has_vectors =
        OF_VECTORS.iter().all(|(name, ..)| is_free(name)) && is_free(vector_index::TOP_K.name);
    if has_vectors {
        OF_VECTORS.iter().try_for_each(create)?;
        connection.create_table_function(&vector_index::TOP_K)?;
    }
    Ok(has_vectors)
}

/// Random bytes as a UUID of version 4 (RFC 9562).
fn uuid(mut bytes: [u8; 16]) -> String {
    bytes[6] = bytes[6] & 0x0f | 0x40;
    bytes[8] = bytes[8] & 0x3f | 0x80;
    let mut text = hex::encode(bytes);
    for at in [20, 16, 12, 8] {
        text.insert(at, '-');
    }
    text
}

fn sha256(call: &Arguments<'_>) -> Result<(), SqliteError> {
    if let Some(bytes) = call.bytes(0) {
        work::charge(bytes.len() / HASHED_BYTES_PER_STEP)?;
        call.return_blob(&digest::sha256(bytes));
    }
    Ok(())
}
