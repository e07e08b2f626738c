//! A note that a process leaves for the next one: which entry it was applying when it ended, and
//! how often a process has ended at that entry.
//!
//! The applier writes it, and the next start reads it. If the file exists at a start, the last
//! process did not stop in order. If an entry ended it, that is one of the first entries that are
//! not applied, because each batch is a transaction. So these are applied one by one, and the note
//! names each before it is applied. If the process ends again, the note names the entry. The file
//! is not synced: it must survive the end of the process, not a power cut.
//!
//! The file: version u32, state u32, noted entry (index u64, term u64), ends at it u64, boot u64,
//! acknowledged u64, all little-endian, and a checksum u64 of the bytes before it. A file that
//! cannot be read counts as a note without an entry.
//!
//! A crash while the WAL is squashed loses commits, so the note also has the applied index, and the
//! next start serves no read until it has replayed the log that far. After a power cut the database
//! may fall back further. A single voter then replays its whole log first; other nodes serve
//! `level=none` from the data that they have.

use byteorder::{ByteOrder, LE};
use ferrolite_base::sys::thread::BEFORE_ABORT;
use parking_lot::Mutex;
use raft::{Index, LogId, Term};
use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::{self, ThreadId};

pub const FILE: &str = "applying";
const VERSION: u32 = 1;
const BYTES: usize = 56;

/// How many entries are applied one by one after a process that did not stop in order: as many as a
/// batch can have.
const CAREFUL_ENTRIES: u64 = crate::node::applier::BATCH_ENTRIES_MAX as u64;

/// If the process has ended so often at an entry, the other nodes are asked before it is applied
/// again.
const ENDS_MAX: u64 = 2;
/// The same limit for an entry that may have been acknowledged before a power cut set the database
/// back. Such an entry is most likely sound, and something else ended the process.
const ENDS_MAX_ACKNOWLEDGED: u64 = 5;

/// The file of this process, for [`blame_machine`].
static OPEN: Mutex<Option<Arc<File>>> = Mutex::new(None);
/// The thread that applies the noted entry.
static APPLYING_ON: Mutex<Option<ThreadId>> = Mutex::new(None);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Note {
    state: State,
    entry: LogId,
    /// How often a process has ended while it applied the entry, as far as is known.
    ends: u64,
    /// Identifies the current run of the machine.
    boot: u64,
    /// Entries up to here may have been acknowledged although the database lacks them: the machine
    /// was restarted, the process ended while it squashed SQLite's WAL, or that is damaged.
    acknowledged: Index,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    /// No entry of the careful part is being applied.
    #[default]
    Running = 0,
    /// The entry is being applied.
    Applying = 1,
    /// The process ended because of the machine. No entry is to blame.
    MachineFailed = 2,
    /// The process ended because SQLite found the file damaged when it applied the entry.
    Damaged = 3,
    /// The last process ended as in `Damaged`. Now no entry is being applied.
    RunningDamaged = 4,
    /// The entry was applied, and the end of the process may have set the database back from it.
    Squashed = 5,
}

/// An entry at which this process has ended before. It is not applied again before the other nodes
/// were asked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Suspect {
    pub entry: LogId,
    /// How often the process has ended at it.
    pub ends: u64,
    /// The last time, SQLite found the file damaged.
    pub damaged: bool,
}

pub struct CrashNote {
    path: PathBuf,
    file: Arc<File>,
    note: Note,
    /// Entries up to here are applied one by one.
    careful_to: Index,
    /// How often the process has ended at the first entry that is applied.
    ends_before: Option<Suspect>,
    /// The database lacks entries that the last process had shown, and no power was cut.
    pub(crate) has_lost_commits: bool,
}

impl CrashNote {
    /// Opens the file of the last process, or creates it. `applied` is the index of the database,
    /// `last` the end of the log.
    pub fn open(data_dir: &Path, applied: Index, last: Index) -> io::Result<CrashNote> {
        CrashNote::open_in(data_dir, applied, last, boot())
    }

    fn open_in(data_dir: &Path, applied: Index, last: Index, boot: u64) -> io::Result<CrashNote> {
        let path = data_dir.join(FILE);
        let ended = path.exists();
        let file = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .open(&path)
            .map_err(ferrolite_base::sys::access::naming(&path))?;
        // A process that stops in order has applied everything committed. But an old version may
        // not have written this file.
        let unknown = if last > applied { last } else { Index(0) };
        let before = if ended {
            Note::read(&file)
        } else {
            Note { boot, acknowledged: unknown, ..Note::default() }
        };
        let mut note = Note { boot, acknowledged: before.acknowledged, ..Note::default() };
        if before.boot != boot || boot == BOOT_UNKNOWN {
            note.acknowledged = last;
        }
        // If the machine was restarted, no entry ended the process.
        let ended_it =
            matches!(before.state, State::Applying | State::Damaged) && before.boot == boot;
        let ends = before.ends + u64::from(ended_it);
        let is_next = before.entry.index == applied.next();
        let damaged = matches!(before.state, State::Damaged | State::RunningDamaged);
        let ends_before =
            (is_next && ends > 0).then_some(Suspect { entry: before.entry, ends, damaged });
        if let Some(Suspect { entry, ends, damaged }) = ends_before {
            note.entry = entry;
            note.ends = ends;
            note.state = if damaged { State::RunningDamaged } else { State::Running };
        }
        let file = Arc::new(file);
        *OPEN.lock() = Some(Arc::clone(&file));
        // Otherwise a bug in another thread could get a sound entry skipped.
        let _ = BEFORE_ABORT.set(|| {
            if *APPLYING_ON.lock() != Some(thread::current().id()) {
                blame_machine();
            }
        });
        let careful_to = if ended { Index(applied.0 + CAREFUL_ENTRIES) } else { applied };
        let has_lost_commits = (before.state, before.ends, before.boot)
            == (State::Running, 0, boot)
            && boot != BOOT_UNKNOWN
            && before.entry.index > applied;
        let note = CrashNote { path, file, note, careful_to, ends_before, has_lost_commits };
        note.write()?;
        Ok(note)
    }

    /// The entry that must not be applied before the other nodes were asked.
    pub fn suspect(&self) -> Option<Suspect> {
        let is_acknowledged = |entry: LogId| self.may_be_acknowledged(entry.index);
        self.ends_before.filter(|suspect| {
            suspect.ends
                >= if is_acknowledged(suspect.entry) { ENDS_MAX_ACKNOWLEDGED } else { ENDS_MAX }
        })
    }

    /// Whether the database holds everything that this node has ever applied.
    pub fn is_whole(&self, applied: Index) -> bool {
        applied >= self.note.acknowledged
    }

    /// The last entry that an earlier process may have applied.
    pub(crate) fn ever_applied(&self, applied: Index) -> Index {
        applied.max(self.note.acknowledged)
    }

    /// Entries up to here must be applied alone, each with a note before it.
    pub(crate) fn careful_to(&self) -> Index {
        self.careful_to
    }

    /// This entry is about to be applied.
    pub fn begin(&mut self, entry: LogId) {
        *APPLYING_ON.lock() = Some(thread::current().id());
        let before = self.ends_before.take().filter(|before| before.entry == entry);
        self.note =
            Note { state: State::Applying, entry, ends: before.map_or(0, |b| b.ends), ..self.note };
        // Without the note, a deadly entry is found later, or by hand. That is no reason to stop.
        if let Err(error) = self.write() {
            log::warn!(target: "store", "{} cannot be written: {error}", self.path.display());
        }
    }

    /// The end of this process may set the database back from `applied`, as a power cut would.
    /// False: that could not be noted.
    pub(crate) fn may_set_back(&mut self, applied: LogId) -> bool {
        let acknowledged = self.note.acknowledged.max(applied.index);
        self.note =
            Note { state: State::Squashed, entry: applied, ends: 0, acknowledged, ..self.note };
        self.write().is_ok()
    }

    /// Clients have the results up to `applied`. After a kill, SQLite drops the commits behind a
    /// damaged frame of its WAL without a word, and only this note shows that they are missing.
    pub(crate) fn acknowledge(&mut self, applied: Index) {
        self.note.acknowledged = self.note.acknowledged.max(applied);
        let _ = self.write();
    }

    /// Like `acknowledge`, with other voters: only reads of level none could miss those commits.
    pub(crate) fn shown(&mut self, applied: LogId) {
        if self.note.entry.index <= applied.index {
            self.note = Note { state: State::Running, entry: applied, ends: 0, ..self.note };
            let _ = self.write();
        }
    }

    /// Whether a client may have heard the result of this entry, which the database lacks.
    pub(crate) fn may_be_acknowledged(&self, entry: Index) -> bool {
        entry <= self.note.acknowledged
    }

    fn write(&self) -> io::Result<()> {
        self.file.write_all_at(&self.note.encode(), 0)
    }

    /// The process is about to end because SQLite found the file damaged.
    pub fn damaged(&self) {
        if self.note.state == State::Applying {
            let _ =
                self.file.write_all_at(&Note { state: State::Damaged, ..self.note }.encode(), 0);
        }
    }

    /// The process stops in order.
    pub fn close(self) {
        *OPEN.lock() = None;
        if let Err(error) = std::fs::remove_file(&self.path) {
            log::warn!(target: "store", "{} cannot be removed: {error}", self.path.display());
        }
    }
}

/// An entry that the last process had applied, and that the database may lack: see
/// [`CrashNote::may_set_back`]. The note stays until [`CrashNote::open`], so each start tells it
/// again until one has replayed the log. The entry is committed, so it also holds after a restart
/// of the machine, although more may be missing then.
pub(in crate::node) fn set_back_from(data_dir: &Path) -> Option<LogId> {
    let note = Note::read(&File::open(data_dir.join(FILE)).ok()?);
    (note.state == State::Squashed).then_some(note.entry)
}

/// The process ends because of the machine or an operator: notes that the current entry is not to
/// blame.
pub fn blame_machine() {
    let Some(file) = OPEN.try_lock().and_then(|open| open.clone()) else { return };
    let note = Note::read(&file);
    if note.state == State::Applying {
        let _ = file.write_all_at(&Note { state: State::MachineFailed, ..note }.encode(), 0);
    }
}

impl Note {
    fn encode(&self) -> [u8; BYTES] {
        let mut bytes = [0; BYTES];
        LE::write_u32(&mut bytes[..4], VERSION);
        LE::write_u32(&mut bytes[4..8], self.state as u32);
        let numbers =
            [self.entry.index.0, self.entry.term.0, self.ends, self.boot, self.acknowledged.0];
        LE::write_u64_into(&numbers, &mut bytes[8..BYTES - 8]);
        let sum = checksum(&bytes[..BYTES - 8]);
        LE::write_u64(&mut bytes[BYTES - 8..], sum);
        bytes
    }

    fn read(file: &File) -> Note {
        let mut bytes = [0; BYTES];
        if file.read_exact_at(&mut bytes, 0).is_err() {
            return Note::default();
        }
        Note::decode(&bytes).unwrap_or_default()
    }

    fn decode(bytes: &[u8; BYTES]) -> Option<Note> {
        let number = |at: usize| LE::read_u64(&bytes[at..]);
        let head = number(0);
        if checksum(&bytes[..BYTES - 8]) != number(BYTES - 8) || head as u32 != VERSION {
            return None;
        }
        let state = match head >> 32 {
            0 => State::Running,
            1 => State::Applying,
            2 => State::MachineFailed,
            3 => State::Damaged,
            4 => State::RunningDamaged,
            5 => State::Squashed,
            _ => return None,
        };
        let entry = LogId { index: Index(number(8)), term: Term(number(16)) };
        Some(Note {
            state,
            entry,
            ends: number(24),
            boot: number(32),
            acknowledged: Index(number(40)),
        })
    }
}

/// Detects pages that a power cut has torn.
fn checksum(bytes: &[u8]) -> u64 {
    u64::from(crc32c::crc32c(bytes))
}

/// The system does not tell which run of the machine this is. Each start may follow a power cut.
const BOOT_UNKNOWN: u64 = 0;

/// A number for the current run of the machine.
fn boot() -> u64 {
    std::fs::read("/proc/sys/kernel/random/boot_id").map_or(BOOT_UNKNOWN, |id| checksum(&id))
}

#[cfg(test)]
mod tests {
    use super::*;
    use ferrolite_base::sys::testing::Scratch;
    use ferrolite_base::sys::thread::{OnPanic, Thread};

    fn id(index: u64) -> LogId {
        LogId { term: Term(1), index: Index(index) }
    }

    /// The process ends; the next one finds `applied` in its database.
    fn next(note: CrashNote, applied: u64) -> CrashNote {
        CrashNote::open_in(note.path.parent().unwrap(), Index(applied), Index(100), note.note.boot)
            .unwrap()
    }

    /// The panic ends the process, so the test runs itself as a child.
    #[test]
    fn only_a_panic_of_the_applying_thread_counts_against_the_entry() {
        const CHILD: &str = "TEST_CRASH_NOTE_PANIC";
        let open = |dir: &Path| CrashNote::open_in(dir, Index(10), Index(11), 1).unwrap();
        if let Ok(name) = std::env::var(CHILD) {
            let mut note = open(Path::new("."));
            let applier = Thread::new("applier", OnPanic::Abort).spawn(move || {
                note.begin(id(11));
                assert_ne!(name, "applier");
                let other = Thread::new(&name, OnPanic::Abort).spawn(|| panic!("on purpose"));
                drop(other.unwrap().join());
            });
            return drop(applier.unwrap().join());
        }
        for (name, ends) in [("applier", 1), ("disk", 0)] {
            let scratch = Scratch::new();
            let child = std::process::Command::new(std::env::current_exe().unwrap())
                .arg("only_a_panic_of_the_applying_thread")
                .env(CHILD, name)
                .current_dir(scratch.dir())
                .output();
            assert_eq!(child.unwrap().status.code(), None, "a signal ends it");
            assert_eq!(open(scratch.dir()).note.ends, ends, "{name}");
        }
    }

    #[test]
    fn the_second_end_at_the_same_entry_names_it() {
        let scratch = Scratch::new();
        let first = CrashNote::open_in(scratch.dir(), Index(10), Index(10), 1).unwrap();
        assert!(first.careful_to() < Index(11) && first.suspect().is_none());
        // It ended in the middle of a batch.
        let mut note = next(first, 20);
        assert_eq!(note.careful_to(), Index(1044));
        note.begin(id(21));
        note.begin(id(22));
        let mut note = next(note, 21);
        assert_eq!(note.suspect(), None, "once may be chance");
        note.begin(id(22));
        let note = next(note, 21);
        assert_eq!(note.suspect(), Some(Suspect { entry: id(22), ends: 2, damaged: false }));
        let mut note = next(note, 21);
        assert_eq!(
            note.suspect(),
            Some(Suspect { entry: id(22), ends: 2, damaged: false }),
            "nothing was applied in between"
        );
        // The others know better, and it is tried once more.
        note.begin(id(22));
        let mut note = next(note, 21);
        assert_eq!(note.suspect(), Some(Suspect { entry: id(22), ends: 3, damaged: false }));
        // It was let fail, and the next one is not suspicious.
        note.begin(id(23));
        assert_eq!(next(note, 22).suspect(), None);
    }

    #[test]
    fn what_the_machine_did_is_not_held_against_an_entry() {
        let scratch = Scratch::new();
        let mut note = next(CrashNote::open_in(scratch.dir(), Index(0), Index(0), 1).unwrap(), 0);
        for _ in 0..3 {
            note.begin(id(1));
            let failed = Note { state: State::MachineFailed, ..note.note };
            note.file.write_all_at(&failed.encode(), 0).unwrap();
            note = next(note, 0);
            assert_eq!(note.suspect(), None);
        }
        // A power cut, and then ends in the middle of what may have been acknowledged before it.
        note.begin(id(1));
        let mut note = CrashNote::open_in(scratch.dir(), Index(0), Index(100), 2).unwrap();
        for _ in 0..4 {
            assert_eq!(note.suspect(), None);
            note.begin(id(1));
            note = next(note, 0);
        }
        assert_eq!(note.suspect(), None);
        note.begin(id(1));
        assert_eq!(
            next(note, 0).suspect(),
            Some(Suspect { entry: id(1), ends: 5, damaged: false })
        );
    }

    /// Otherwise a node that is alone would serve reads without writes that it had acknowledged.
    #[test]
    fn where_the_system_tells_of_no_restart_each_start_may_follow_a_power_cut() {
        let scratch = Scratch::new();
        let open = |applied| {
            CrashNote::open_in(scratch.dir(), Index(applied), Index(100), BOOT_UNKNOWN).unwrap()
        };
        drop(open(100));
        assert!(!open(50).is_whole(Index(50)) && open(100).is_whole(Index(100)));
    }

    #[test]
    fn a_stop_in_order_leaves_nothing_and_a_torn_note_says_nothing() {
        let scratch = Scratch::new();
        let mut note = CrashNote::open(scratch.dir(), Index(1), Index(2)).unwrap();
        note.begin(id(2));
        note.close();
        assert!(!scratch.dir().join(FILE).exists());
        std::fs::write(scratch.dir().join(FILE), [7; 30]).unwrap();
        let note = CrashNote::open(scratch.dir(), Index(1), Index(2)).unwrap();
        assert!(note.suspect().is_none() && note.careful_to() >= Index(2));
    }
}
