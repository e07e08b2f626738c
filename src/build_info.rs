//! Facts about this binary, for `-version`, the first lines of the log and `/status`. All of them
//! are fixed at build time, so that the same source gives the same binary.

use ferrolite_api::program::Program;
pub use ferrolite_base::config::build_info::{COMPILER, VERSION, arch, os};

/// The Git commit, from `FERROLITE_COMMIT` at build time.
pub const COMMIT: &str = env!("FERROLITE_COMMIT");

/// The time of the build, from `SOURCE_DATE_EPOCH`. The clock is not read, because then no two
/// builds would be the same.
pub const BUILD_TIME: &str = env!("FERROLITE_BUILD_TIME");

/// The toolchain as one word, such as `rustc1.95.0`.
pub const TOOLCHAIN: &str = env!("FERROLITE_TOOLCHAIN");

pub(crate) static PROGRAM: Program = Program {
    commit: COMMIT,
    build_time: BUILD_TIME,
    toolchain: TOOLCHAIN,
    license: include_str!("../LICENSE"),
    openapi: include_str!("../docs/openapi.json"),
};

/// The line that `-version` prints.
pub fn version_line(program: &str, sqlite_version: &str) -> String {
    format!(
        "{program} {VERSION} {} {} {TOOLCHAIN} sqlite{sqlite_version} (commit {COMMIT}, compiler {COMPILER})",
        os(),
        arch()
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_can_read_the_version_as_a_semantic_version() {
        assert!(VERSION.starts_with("v10."));
        assert!(!VERSION.contains([' ', ',']));
        assert!(TOOLCHAIN.starts_with("rustc"));
        let line = version_line("rqlited", "3.53.2");
        assert!(line.starts_with("rqlited v10.3.0+ferrolite."), "{line}");
        assert!(line.contains(" sqlite3.53.2 (commit "), "{line}");
        assert!(line.ends_with(", compiler rustc)"), "{line}");
    }
}
