//! The counters that `/debug/vars` shows: their names (`table`), and the JSON text (this file).
//!
//! Any thread may change a counter. Counters are for people and their charts: the server must never
//! read one to decide something.

mod table;

pub use table::*;

use crate::sys::machine::process::{self, MemorySize};
use std::sync::atomic::{AtomicU64, Ordering};

/// A number that can be increased or set.
#[derive(Debug, Default)]
pub struct Counter(AtomicU64);

impl Counter {
    const fn new() -> Counter {
        Counter(AtomicU64::new(0))
    }

    pub fn add(&self, n: u64) {
        self.0.fetch_add(n, Ordering::Relaxed);
    }

    pub fn set(&self, n: u64) {
        self.0.store(n, Ordering::Relaxed);
    }

    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// An entry that is not a group of counters: its name and its JSON.
pub type Extra<'a> = (&'a str, String);

/// The JSON document with all groups and `extras`, sorted by name. With `key`, only the entry of
/// that name; if there is none, the document is empty.
pub fn render(extras: &[Extra<'_>], key: Option<&str>) -> String {
    let mut entries: Vec<(&str, String)> =
        table::GROUPS.iter().map(|group| (group.name, render_group(group))).collect();
    entries.extend(extras.iter().map(|(name, json)| (*name, json.clone())));
    entries.retain(|(name, _)| key.is_none_or(|key| key == *name));
    entries.sort_by_key(|(name, _)| *name);
    let lines: Vec<String> =
        entries.iter().map(|(name, json)| format!("\"{name}\": {json}")).collect();
    format!("{{\n{}\n}}\n", lines.join(",\n"))
}

/// All counters: group, name, value.
pub fn values() -> impl Iterator<Item = (&'static str, &'static str, u64)> {
    table::GROUPS.iter().flat_map(|group| {
        group.counters.iter().map(|(name, counter)| (group.name, *name, counter.get()))
    })
}

fn render_group(group: &table::Group) -> String {
    let counted = group.counters.iter().map(|(name, counter)| (*name, counter.get()));
    let mut values: Vec<_> = counted.chain(group.never.iter().map(|name| (*name, 0))).collect();
    values.sort_unstable();
    let values: Vec<_> =
        values.iter().map(|(name, value)| format!("\"{name}\": {value}")).collect();
    format!("{{{}}}", values.join(", "))
}

/// The memory of this process as JSON, from the kernel. The names are those of Go's memory
/// statistics, because clients' charts read them.
pub fn memstats() -> String {
    let MemorySize { virtual_bytes: size, resident_bytes: resident, .. } =
        process::memory_size().unwrap_or_default();
    format!(
        "{{\"Alloc\": {resident}, \"HeapAlloc\": {resident}, \"HeapInuse\": {resident}, \"HeapSys\": {size}, \
         \"NumGC\": 0, \"Sys\": {size}}}"
    )
}

/// Size of a memory page in bytes.
pub fn page_bytes() -> u64 {
    process::page_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_sorted_and_unique() {
        let names: Vec<_> = table::GROUPS.iter().map(|group| group.name).collect();
        assert!(names.is_sorted_by(|a, b| a < b), "{names:?}");
        for group in table::GROUPS {
            assert!(group.counters.is_sorted_by(|a, b| a.0 < b.0), "{}", group.name);
            assert!(group.never.is_sorted_by(|a, b| a < b), "{}", group.name);
        }
    }

    #[test]
    fn the_document_has_one_sorted_entry_per_line() {
        // No other test of this process restores a backup.
        downloader::NUM_DOWNLOADS_OK.set(7);
        let expected = "{\n\"downloader\": {\"download_bytes\": 0, \"num_downloads_fail\": 0, \"num_downloads_ok\": 7}\n}\n";
        assert_eq!(render(&[], Some("downloader")), expected);
        assert_eq!(render(&[], Some("nothing")), "{\n\n}\n");
        let all = render(&[("cmdline", "[]".to_owned()), ("memstats", memstats())], None);
        let parsed: serde_json::Value = serde_json::from_str(&all).expect("it is JSON");
        assert_eq!(parsed.as_object().expect("an object").len(), table::GROUPS.len() + 2);
        let at = |name: &str| all.find(&format!("\n\"{name}\": ")).expect(name);
        assert!(
            at("cluster") < at("cmdline")
                && at("cmdline") < at("db")
                && at("db.wal") < at("memstats")
        );
    }
}
