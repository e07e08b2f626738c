//! The `ferrolite` binary. Its commands are in the module `cli`.

fn main() {
    let status = ferrolite::cli::run();
    // Another thread writes the log, and it may not have written the last lines yet.
    log::logger().flush();
    std::process::exit(status);
}
