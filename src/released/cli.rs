//! Released functions and texts that the commands no longer use.

use ferrolite_base::config::command_line::{FAILED, MISUSED, print};
use ferrolite_base::sys::machine::prepare_process;
use ferrolite_base::telemetry::logging::complain;

/// Runs the command `name` and gives its exit status. `options` is what its command line asks for;
/// `None`: the help, which is `usage`. Errors are texts for people.
pub fn run<T>(
    name: &str,
    usage: &str,
    options: Result<Option<T>, String>,
    work: impl FnOnce(T) -> Result<i32, String>,
) -> i32 {
    let (error, status) = match options {
        Ok(None) => return print(usage),
        Ok(Some(options)) => {
            prepare_process();
            match work(options) {
                Ok(status) => return status,
                Err(error) => (error, FAILED),
            }
        }
        Err(error) => (format!("{error}\n'ferrolite {name} -h' explains the command"), MISUSED),
    };
    complain(error);
    status
}

/// The help of `ferrolite bench`, as it was released.
pub const BENCH_USAGE: &str = "\
Measures the throughput and latency of a server.

Usage: ferrolite bench [flags] [URL]

The URL is that of a node of Ferrolite or rqlite; the default is
http://localhost:4001. Reads and writes use a table of their own, which is
removed at the end. Your tables are not touched.

What is sent:
  -reads PERCENT     The share of reads (default 90). The others are writes.
  -level LEVEL       The consistency of reads, such as none or linearizable.
  -batch N           Statements in each write (default 1).
  -queue             Queued writes.
  -read SQL          Your own query instead of ours.
  -write SQL         Your own statement instead of ours. It changes your data!
  -get PATH          Only GET requests of a path, such as /readyz, and no SQL.
                     In these three, {n} becomes a number from 1 to 10000,
                     another one in each request.

How it is sent:
  -duration TIME     How long (default 10s).
  -connections N     How many connections (default 16).
  -rate N            Requests per second. Latency counts from the moment when
                     a request was due, also if no connection was free. Without
                     it, a connection sends the next request after each answer.
  -new-connections   A new connection for each request.
  -timeout TIME      When a request without an answer has failed (default 10s).
  -threads N         Threads that send (default 1).

Who sends it:
  -user NAME:PASSWORD
  -ca-cert FILE      Trust only servers with a certificate of this CA.
  -cert FILE, -key FILE
                     The client certificate and its key, for mTLS.
  -insecure          Accept any certificate.

What you get:
  -compare URL       Measures a second server too, alternating, and prints the
                     ratio: of throughput, or with -rate, of latency.
  -rounds N          Measurements of each server (default 3).
  -json              Prints JSON instead of a table.
  -svg FILE          Also draws the latency distribution.
";

/// The help of `ferrolite import`, as it was released.
pub const IMPORT_USAGE: &str = "\
Migrates the data of a stopped rqlite node (version 7 to 10) into a new data directory.

Usage: ferrolite import [flags] <directory of rqlite> <new directory>

  -from newest|database|snapshot
        What to take: the newest state (the default), the live database
        (db.sqlite), or the newest snapshot.
  -extensions-path FILES
  -extensions-trust NAMES
        As for ferrolite serve. Only needed if the database uses extensions of
        SQLite. Start the new node with the same flags.

The directory of rqlite is not changed. The new directory must be empty or not
exist. Afterwards start one node on it, alone: ferrolite serve <new directory>.
It loads the data and then answers /readyz with 200. Other nodes join it with
-join.

The log of rqlite (raft.db) is not read. The command says what may be missing.
";

/// The help of `ferrolite hash-password`, as it was released.
pub const HASH_PASSWORD_USAGE: &str = "\
Prints the hash of a password, for the member \"password\" of the file that -auth names.

Usage: ferrolite hash-password

It asks for the password twice and does not show it. If stdin is no terminal, its first line is
the password: ferrolite hash-password < file
";
