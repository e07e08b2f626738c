//! Checks that the SQLite of this build is suitable for the state machine.
//!
//! This is checked when a database is opened for writing, so that a wrong build never applies an
//! entry. Fingerprints tell other nodes and backups which SQLite it is.

use ferrolite_sqlite::version::{sqlite_version, sqlite_version_number};
use ferrolite_sqlite::{Connection, SqliteError};

/// The parts of the fingerprint of release 0.1.0. They never change.
const FIRST_PROGRAM: &str = "ferrolite v10.3.0+ferrolite.0.1.0";
const FIRST_SQLITE: &str = "sqlite 3.54.1 2ade5be7ea2dd75f";
const FIRST_LIBM: &str = "0.2.16";

/// The version of the crate that computes SQL's mathematical functions.
const LIBM: &str = "0.2.16";

/// Older ones can lose committed pages when the WAL restarts during a checkpoint.
const SQLITE_VERSION_MIN: i32 = 3_051_003;

/// Features that clients may rely on, and settings that results depend on.
const OPTIONS_REQUIRED: [&str; 14] = [
    "ENABLE_COLUMN_METADATA",
    "ENABLE_DBPAGE_VTAB",
    "ENABLE_DBSTAT_VTAB",
    "ENABLE_FTS3",
    "ENABLE_FTS3_PARENTHESIS",
    "ENABLE_FTS4",
    "ENABLE_FTS5",
    "ENABLE_GEOPOLY",
    "ENABLE_MATH_FUNCTIONS",
    "ENABLE_PREUPDATE_HOOK",
    "ENABLE_RTREE",
    "ENABLE_STAT4",
    "MAX_ATTACHED=1",
    "THREADSAFE=1",
];

/// Options that name the compiler rather than the behaviour.
const OPTIONS_OF_THE_TOOLCHAIN: [&str; 2] = ["COMPILER=", "ATOMIC_INTRINSICS="];

/// Some functions (`matchinfo`, `geopoly_blob`) give numbers in the machine's order of bytes.
const _: () = assert!(cfg!(target_endian = "little"), "replicas are little-endian");

/// # Errors
/// What is wrong with the build.
pub fn check() -> Result<(), String> {
    let version = sqlite_version_number();
    if version < SQLITE_VERSION_MIN {
        return Err(format!("SQLite {} is too old", sqlite_version()));
    }
    let options = compile_options()?;
    match OPTIONS_REQUIRED.iter().find(|o| !options.iter().any(|have| have == *o)) {
        Some(missing) => Err(format!("SQLite was compiled without {missing}")),
        None => Ok(()),
    }
}

/// `PRAGMA compile_options`, in SQLite's order.
pub fn compile_options() -> Result<Vec<String>, String> {
    read_options().map_err(|error| error.to_string())
}

fn read_options() -> Result<Vec<String>, SqliteError> {
    Connection::in_memory()?.query_texts("PRAGMA compile_options")
}

/// A line of text that is equal on two nodes only if they have the same SQLite with the same
/// options.
pub fn fingerprint() -> Result<String, String> {
    describe_sqlite().map_err(|error| error.to_string())
}

fn describe_sqlite() -> Result<String, SqliteError> {
    let mut options = read_options()?;
    options.retain(|o| !OPTIONS_OF_THE_TOOLCHAIN.iter().any(|t| o.starts_with(t)));
    Ok(format!("{} {}", sqlite_version(), options.join(" ")))
}

/// What computes results besides our own code, which the feature level covers: SQLite with its
/// options, and libm. Replicas with different engines are compared (`node::upgrade`).
pub fn engine() -> Result<String, SqliteError> {
    let digest = blake3::hash(describe_sqlite()?.as_bytes()).to_hex();
    let libm = if LIBM == FIRST_LIBM { String::new() } else { format!(" libm {LIBM}") };
    Ok(format!("sqlite {} {} {}-bit{libm}", sqlite_version(), &digest[..16], usize::BITS))
}

/// The [`engine`] of release 0.1.0.
pub fn first_engine() -> String {
    format!("{FIRST_SQLITE} {}-bit", usize::BITS)
}

/// What every build says in a handshake, because release 0.8.0 compares it with its own. It still
/// keeps 32-bit and 64-bit nodes apart.
pub fn fingerprint_for_peers() -> String {
    format!("{FIRST_PROGRAM} {}", first_engine())
}

/// The program's fingerprint: at one feature level, two nodes compute the same results if this is
/// equal. It does not change with the version, so release 0.1.0 can restore backups of level 1.
pub fn fingerprint_of_program() -> Result<String, String> {
    Ok(format!("{FIRST_PROGRAM} {}", engine().map_err(|error| error.to_string())?))
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_engine_names_the_libm_of_this_build() {
        let pinned = format!("version = \"={}\"", super::LIBM);
        assert!(include_str!("../../Cargo.toml").contains(&pinned));
    }

    #[test]
    fn this_build_fits() {
        assert_eq!(super::check(), Ok(()));
        assert!(super::fingerprint().unwrap().contains("MAX_ATTACHED=1"));
    }
}
