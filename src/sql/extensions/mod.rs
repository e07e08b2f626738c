//! Extensions of SQLite: shared libraries that bring functions and kinds of virtual tables
//! (`-extensions-path`).
//!
//! Which extensions the nodes use is part of the replicated state. An entry of the log changes it
//! ([`ferrolite_base::command::Action::UseExtensions`]), so all nodes apply the same entries with
//! the same libraries, also when they apply them later. The leader writes that entry when all
//! members offer the same files (`node::upgrade::extensions`). Until then the nodes use the
//! previous files, of which each keeps a copy.
//!
//! A node calls [`offer`] when it starts, and [`add_for_reads`] or [`add_for_writes`] for each
//! connection, on any thread. `files` finds the libraries, and `loaded` and `linker` load them.
//!
//! # What goes through the log
//!
//! A function that is not marked as deterministic could give another result on each node. The
//! connection that applies entries therefore does not have it, unless the operator trusts it. A
//! virtual table that exists without being created (a table-valued function) has no such mark, so
//! it counts as one that is not deterministic. Reads may use everything.
//!
//! An extension that replaces a function or collation of SQLite is loaded only if the operator
//! trusts that name, because existing indexes may need a REINDEX. If writes may not use an
//! extension's `uuid4`, they get the built-in one.

mod files;
mod linker;
mod loaded;

use crate::builtins;
use ferrolite_base::command::{Extension, Extensions};
use ferrolite_base::config::ExtensionsConfig;
use ferrolite_sqlite::{Connection, Function, Library, Message, SqliteError, replaced_collations};
use parking_lot::Mutex;
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub use files::check_paths;
use files::{ExtensionError, KEPT_DIR, invalid};
use loaded::{Loaded, LoadedSet};

/// The libraries of this process.
static LIBRARIES: Mutex<Libraries> =
    Mutex::new(Libraries { kept_dir: None, loaded: Loaded::new(), offered: None });

struct Libraries {
    /// The directory with copies of the libraries that this node has offered.
    kept_dir: Option<PathBuf>,
    loaded: Loaded,
    offered: Option<Arc<Extensions>>,
}

impl Libraries {
    fn find(&mut self, wanted: &[Extension]) -> LoadedSet {
        self.loaded.set(self.kept_dir.as_deref(), wanted)
    }
}

/// The functions and tables that a set of libraries defines.
struct Exports {
    functions: Vec<Function>,
    /// The names of SQLite's own functions and collations that the libraries replace.
    replaced: Vec<String>,
    /// Virtual tables that exist without being created.
    tables: Vec<String>,
}

impl Exports {
    /// Inspects an empty database before and after the libraries are added.
    fn by(libraries: &[Library]) -> Result<Exports, SqliteError> {
        let connection = Connection::in_memory()?;
        let functions = connection.functions()?;
        let modules = connection.modules()?;
        libraries.iter().try_for_each(|library| connection.extend(*library))?;
        let replaces = |new: &Function| {
            let is_same = |old: &Function| {
                let takes_any = old.arguments < 0 || new.arguments < 0;
                old.name == new.name && (takes_any || old.arguments == new.arguments)
            };
            functions.iter().any(is_same)
        };
        let mut exported = connection.functions()?;
        exported.retain(|function| !functions.contains(function));
        let replaced = exported.iter().filter(|new| replaces(new)).map(|new| new.name.clone());
        let replaced = sorted(replaced.chain(replaced_collations(libraries)?).collect());
        let is_table = |module: &String| {
            let query = format!("SELECT 1 FROM {}", crate::language::quote::identifier(module));
            // Any error but "no such table" comes from the module, so the table exists.
            !connection
                .prepare(&query)
                .is_err_and(|error| matches!(Message::of(&error.text), Message::UnknownTable(_)))
        };
        let mut tables = connection.modules()?;
        tables.retain(|module| !modules.contains(module) && is_table(module));
        Ok(Exports { functions: exported, replaced, tables })
    }

    /// The names that writes may use only if the operator trusts them (`-extensions-trust`).
    fn needing_trust(self) -> Vec<String> {
        let unmarked = self.functions.into_iter().filter(|function| !function.is_deterministic);
        let names = unmarked.map(|function| function.name).chain(self.replaced).chain(self.tables);
        sorted(names.collect())
    }
}

fn sorted(mut names: Vec<String>) -> Vec<String> {
    names.sort();
    names.dedup();
    names
}

/// Takes the libraries that the flags name, and offers them to the cluster. To be called once at a
/// start, before the database is opened. The copies of earlier libraries are in `data_dir`, too.
///
/// # Errors
/// A file or a flag is invalid. The text is meant for the operator.
pub fn offer(data_dir: &Path, wanted: &ExtensionsConfig) -> Result<(), String> {
    let offered = provide(data_dir, &wanted.paths, &wanted.trusted)?;
    if offered.is_empty() {
        return Ok(());
    }
    let exported = Exports::by(&libraries_of(&offered));
    let exported = exported.map_err(|error| cannot_load("together", &error.text))?;
    check(&exported, &offered).map_err(|error| error.to_string())?;
    let names: Vec<_> = offered.libraries.iter().map(|library| &*library.name).collect();
    log::info!(target: "store", "loaded extensions: {}", names.join(", "));
    Ok(())
}

/// Loads the libraries like [`offer`], but does not check the trusted names. A replay calls this
/// directly, because the log says which functions are trusted.
pub fn provide(
    data_dir: &Path,
    paths: &[PathBuf],
    trusted: &[String],
) -> Result<Arc<Extensions>, String> {
    let (found, origins) = files::gather(data_dir, paths).map_err(|error| error.to_string())?;
    let mut libraries = LIBRARIES.lock();
    libraries.kept_dir = Some(data_dir.join(KEPT_DIR));
    let set = libraries.find(&found);
    if let Some((extension, why)) = set.failed.first() {
        return Err(cannot_load(&extension.name, why));
    }
    // A trusted file is expanded to the names that it defines, so the Raft log holds only names.
    let is_name = |word: &&String| !found.iter().any(|file| origins.names(word, &file.name));
    let mut names: Vec<String> = trusted.iter().filter(is_name).cloned().collect();
    for (Extension { name, .. }, library) in &set.libraries {
        // One at a time, so that an error, or the last line in the log, names the library.
        log::info!(target: "store", "loading extension {name}");
        log::logger().flush();
        let exported = Exports::by(&[*library]).map_err(|error| cannot_load(name, &error.text))?;
        if trusted.iter().any(|word| origins.names(word, name)) {
            let needing_trust = exported.needing_trust();
            log::info!(target: "store", "-extensions-trust covers in {name}: [{}]", needing_trust.join(" "));
            names.extend(needing_trust);
        }
    }
    let trusted = sorted(names.iter().map(|name| name.to_lowercase()).collect());
    let offered = Arc::new(Extensions { libraries: found, trusted });
    libraries.offered = Some(Arc::clone(&offered));
    Ok(offered)
}

fn cannot_load(name: &str, why: &str) -> String {
    format!("failed to load extension {name}: {why}")
}

/// Refuses untrusted replacements of SQLite's functions, and trusted names that nothing defines.
fn check(exported: &Exports, offered: &Extensions) -> Result<(), ExtensionError> {
    let replaced: Vec<_> =
        exported.replaced.iter().filter(|name| !offered.trusts(name)).map(|name| &**name).collect();
    if !replaced.is_empty() {
        return invalid(format!(
            "the extensions replace functions or collations of SQLite: {}. Existing indexes could become wrong, and queries could \
             find other rows. If that is what you want, start all nodes with -extensions-trust {} (or name their files there)",
            replaced.join(", "),
            replaced.join(",")
        ));
    }
    let names = exported.functions.iter().map(|function| &function.name);
    let names = names.chain(&exported.tables).chain(&exported.replaced);
    let is_unknown =
        |trusted: &&String| !names.clone().any(|name| name.eq_ignore_ascii_case(trusted));
    match offered.trusted.iter().find(is_unknown) {
        Some(name) => invalid(format!(
            "-extensions-trust names {name}, and no extension has such a function or file name"
        )),
        None => Ok(()),
    }
}

/// Removes old copies of libraries. To be called only when the cluster uses what this node offers:
/// before, it may need any of them.
pub fn forget_old() {
    let libraries = LIBRARIES.lock();
    let (Some(kept_dir), Some(offered)) = (&libraries.kept_dir, &libraries.offered) else { return };
    if let Err(error) = files::forget_old(kept_dir, &offered.libraries) {
        log::warn!(target: "store", "old copies of extensions cannot be removed from {}: {error}", kept_dir.display());
    }
}

/// What this node offers to the cluster.
pub fn offered() -> Arc<Extensions> {
    LIBRARIES.lock().offered.clone().unwrap_or_default()
}

/// The libraries of a set that this node does not have.
pub fn missing(extensions: &Extensions) -> Vec<Extension> {
    let failed = LIBRARIES.lock().find(&extensions.libraries).failed;
    for (extension, why) in &failed {
        log::warn!(target: "store", "the extension {extension} cannot be loaded: {why}");
    }
    failed.into_iter().map(|(extension, _)| extension).collect()
}

/// Why this node cannot apply entries that need these extensions. `None`: it can.
pub fn lack(extensions: &Extensions) -> Option<String> {
    let missing = missing(extensions);
    let names: Vec<_> = missing.iter().map(ToString::to_string).collect();
    (!names.is_empty()).then(|| {
        format!(
            "the log needs extensions of SQLite that are missing here: {}. Name the same files with -extensions-path",
            names.join(", ")
        )
    })
}

fn libraries_of(extensions: &Extensions) -> Vec<Library> {
    if extensions.is_empty() {
        return Vec::new();
    }
    let set = LIBRARIES.lock().find(&extensions.libraries);
    set.libraries.into_iter().map(|(_, library)| library).collect()
}

/// Adds the extensions, and then the built-in functions, to a read-only connection.
pub fn add_for_reads(connection: &Connection, extensions: &Extensions) -> Result<(), SqliteError> {
    libraries_of(extensions).into_iter().try_for_each(|library| connection.extend(library))?;
    builtins::add_for_reads(connection, extensions)
}

/// Adds to a connection what may be used in writes. The result depends only on the libraries. Gives
/// the names of the functions and tables that were left out.
pub fn add_for_writes(
    connection: &Connection,
    extensions: &Extensions,
) -> Result<Vec<String>, SqliteError> {
    let libraries = libraries_of(extensions);
    if libraries.is_empty() {
        return Ok(Vec::new());
    }
    let exported = Exports::by(&libraries)?;
    let before = connection.functions()?;
    libraries.into_iter().try_for_each(|library| connection.extend(library))?;
    let mut refused = Vec::new();
    for function in connection.functions()?.iter().filter(|function| !before.contains(function)) {
        // Some libraries read the database and make functions of what they find. That depends on
        // when the connection was opened.
        let is_always_there = exported.functions.contains(function);
        let is_deterministic = function.is_deterministic || extensions.trusts(&function.name);
        if !is_always_there || !is_deterministic {
            connection.forget_function(function)?;
            refused.push(function.name.clone());
        }
    }
    for table in exported.tables.iter().filter(|table| !extensions.trusts(table)) {
        connection.forget_module(table)?;
        refused.push(table.to_lowercase());
    }
    Ok(sorted(refused))
}

/// Replaces SQLite's text by the reason if the error is about one of the `refused` names.
pub fn explain(text: String, refused: &[String]) -> String {
    let (Message::UnknownTable(name) | Message::UnknownFunction(name)) = Message::of(&text) else {
        return text;
    };
    let name = name.rsplit('.').next().unwrap_or(name);
    let name = name.trim_end_matches("()").trim_matches(['"', '`', '[', ']']);
    match refused.iter().any(|refused| refused.eq_ignore_ascii_case(name)) {
        false => text,
        true => format!(
            "{name} comes from an extension that does not mark it as deterministic, so it could give another result on each node. Use it \
             only in requests that read, and write its result as a value. If equal arguments always give the same result, start all \
             nodes with -extensions-trust {name}"
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_text_for_a_refused_function_says_what_to_do() {
        let refused = ["uuid".to_owned()];
        let text = explain("no such function: UUID".to_owned(), &refused);
        assert!(text.contains("-extensions-trust UUID"), "{text}");
        assert!(explain("no such table: main.uuid".to_owned(), &refused).contains("deterministic"));
        // For example in the default value of a column.
        let text = explain("unknown function: uuid()".to_owned(), &refused);
        assert!(text.ends_with("-extensions-trust uuid"), "{text}");
        for other in ["no such function: uuid4", "no such column: uuid"] {
            assert_eq!(explain(other.to_owned(), &refused), other);
        }
    }
}
