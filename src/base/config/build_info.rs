//! The version and the platform. Only the top crate knows the commit, so that a commit rebuilds no
//! other.

/// The version that clients see. Some clients read it as a semantic version and require at least 8.
/// So it begins with the version of the rqlite API that this server implements; Ferrolite's own
/// version follows the plus sign.
pub const VERSION: &str = concat!("v10.3.0+ferrolite.", env!("CARGO_PKG_VERSION"));

/// The compiler's name.
pub const COMPILER: &str = "rustc";

/// The operating system by Go's names, which clients know (`linux`, `darwin`, `windows`).
pub fn os() -> &'static str {
    match std::env::consts::OS {
        "macos" => "darwin",
        other => other,
    }
}

/// The processor by Go's names, which clients know (`amd64`, `arm64`, `arm`).
pub fn arch() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "x86" => "386",
        "aarch64" => "arm64",
        "powerpc64" => "ppc64le",
        "mips64" => "mips64le",
        "loongarch64" => "loong64",
        other => other,
    }
}
