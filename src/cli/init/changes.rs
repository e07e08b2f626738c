//! Collects what a command will write into a site, and then writes all of it or nothing.
//!
//! The *journal* lists the changes before the first is made, and its removal commits them. After an
//! error they are taken back at once, and after a crash by the next command. A *draft* is the new
//! content of a file, beside it. What is replaced or removed is kept in a folder below `set-aside`.

use anyhow::{Context, Result, ensure};
use ferrolite_base::sys::clock;
use ferrolite_base::sys::files::{if_found, remove_if_there};
use ferrolite_base::telemetry::logging::complain;
use ferrolite_base::text::time::compact_utc;
use serde::{Deserialize, Serialize};
use std::collections::HashSet;
use std::fs::{self, DirBuilder, File, Metadata, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{
    DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt, chown, fchown,
};
use std::path::{Component, Path, PathBuf};

pub(super) const SECRET: u32 = 0o600;
pub(super) const PUBLIC: u32 = 0o644;
pub(super) const PRIVATE_FOLDER: u32 = 0o700;
pub(super) const CA: &str = "ca.pem";
const JOURNAL: &str = ".unfinished";
pub(super) const SET_ASIDE: &str = "set-aside";

#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
enum Kind {
    Folder,
    Create,
    Replace,
    Remove,
}

struct Change {
    kind: Kind,
    path: PathBuf,
    mode: u32,
    content: Vec<u8>,
}

/// Its paths start at the site, which may be moved after a crash.
#[derive(Serialize, Deserialize)]
struct Journal {
    aside: PathBuf,
    changes: Vec<(Kind, PathBuf)>,
}

pub(super) struct Changes {
    site: PathBuf,
    list: Vec<Change>,
    /// Makes the commands on one site take turns.
    lock: Option<File>,
}

impl Changes {
    /// Waits for other commands, and takes back what a crash has left. The site need not exist.
    pub fn begin(site: &Path) -> Result<Changes> {
        let mut changes = Changes { site: site.into(), list: Vec::new(), lock: None };
        changes.lock();
        let file = site.join(JOURNAL);
        if file.exists() {
            let failed = || format!("cannot take back the changes in {}", file.display());
            // Nothing is changed before the journal is complete.
            if let Ok(journal) = serde_json::from_slice(&fs::read(&file).with_context(failed)?) {
                changes.take_back(&journal, true).with_context(failed)?;
                complain("An earlier command was interrupted. Its changes are taken back.");
            }
            remove_if_there(&file).with_context(failed)?;
        }
        Ok(changes)
    }

    /// Some network file systems cannot lock a directory.
    fn lock(&mut self) {
        if self.lock.is_none() {
            self.lock = File::open(&self.site).ok().filter(|dir| dir.lock().is_ok());
        }
    }

    pub fn folder(&mut self, path: &Path) {
        self.push(Kind::Folder, path.into(), PRIVATE_FOLDER, Vec::new());
    }

    /// The file must not exist yet.
    pub fn create(&mut self, path: PathBuf, mode: u32, content: impl Into<Vec<u8>>) {
        self.push(Kind::Create, path, mode, content.into());
    }

    /// The file keeps its mode and its owner. A symbolic link stays, and its target changes.
    pub fn replace(&mut self, path: PathBuf, content: impl Into<Vec<u8>>) {
        self.push(Kind::Replace, path, 0, content.into());
    }

    pub fn remove(&mut self, path: PathBuf) {
        self.push(Kind::Remove, path, 0, Vec::new());
    }

    fn push(&mut self, kind: Kind, path: PathBuf, mode: u32, content: Vec<u8>) {
        self.list.push(Change { kind, path, mode, content });
    }

    pub fn replaced(&self) -> impl Iterator<Item = &Path> {
        self.list.iter().filter(|it| it.kind == Kind::Replace).map(|it| it.path.as_path())
    }

    /// Returns the folder with the old files, if there are any.
    pub fn write(&mut self) -> Result<Option<PathBuf>> {
        if self.list.is_empty() {
            return Ok(None);
        }
        let absolute = std::path::absolute(&self.site)?;
        let missing = Vec::from_iter(absolute.ancestors().take_while(|path| !path.exists()));
        let made = missing.iter().rev().try_for_each(|path| make_folder(path, 0o755));
        let written = made.with_context(cannot("write", &absolute)).and_then(|()| self.commit());
        if written.is_err() {
            missing.iter().for_each(|path| drop(fs::remove_dir(path)));
        }
        written
    }

    fn commit(&mut self) -> Result<Option<PathBuf>> {
        self.lock();
        // Several folders may link to one file.
        let mut targets = HashSet::new();
        let changes = Vec::from_iter(
            self.list
                .iter()
                .filter(|it| it.kind != Kind::Replace || targets.insert(real(&it.path))),
        );
        let mut journal = Journal { aside: self.new_aside(), changes: Vec::new() };
        for Change { kind, path, .. } in &changes {
            let is_new = matches!(kind, Kind::Folder | Kind::Create);
            let is_taken = is_new && path.symlink_metadata().is_ok();
            ensure!(!is_taken, "cannot write {}: it exists already", path.display());
            journal.changes.push((*kind, path.strip_prefix(&self.site)?.into()));
        }
        let file = self.site.join(JOURNAL);
        let begun = make_file(&file, SECRET, None, &serde_json::to_vec(&journal)?);
        let begun = begun.and_then(|()| sync(&self.site)).with_context(cannot("write", &self.site));
        if let Err(error) = begun.and_then(|()| self.apply(&changes, &journal)) {
            // Otherwise the journal stays for the next command.
            if self.take_back(&journal, false).is_ok() {
                let _ = fs::remove_file(&file);
            }
            return Err(error);
        }
        fs::remove_file(&file)
            .and_then(|()| sync(&self.site))
            .with_context(cannot("remove", &file))?;
        Ok(Some(self.site.join(journal.aside)).filter(|aside| aside.exists()))
    }

    fn new_aside(&self) -> PathBuf {
        let time = compact_utc(clock::wall_us() / 1_000_000);
        let mut names = (1..).map(|number| Path::new(SET_ASIDE).join(format!("{time}-{number}")));
        names.find(|name| !self.site.join(name).exists()).expect("the numbers do not end")
    }

    /// All that needs space comes first, so that running nodes see no change that then fails.
    fn apply(&self, changes: &[&Change], journal: &Journal) -> Result<()> {
        let kept = journal.changes.iter().map(|(_, name)| self.kept(journal, name));
        let changes = Vec::from_iter(changes.iter().zip(kept));
        for (change, kept) in &changes {
            self.prepare(change, kept).with_context(cannot("write", &change.path))?;
        }
        self.sync_folders(journal).with_context(cannot("write", &self.site))?;
        for (Change { kind, path, .. }, kept) in &changes {
            let moved = match kind {
                Kind::Replace => fs::rename(draft_of(path), real(path)),
                Kind::Remove => fs::rename(path, kept),
                Kind::Folder | Kind::Create => Ok(()),
            };
            moved.with_context(cannot("replace", path))?;
        }
        self.sync_folders(journal).with_context(cannot("write", &self.site))
    }

    fn prepare(
        &self,
        Change { kind, path, mode, content }: &Change,
        kept: &Path,
    ) -> io::Result<()> {
        match kind {
            Kind::Folder => make_folder(path, *mode).map(|()| self.hand_over(path)),
            Kind::Create => make_file(path, *mode, None, content).map(|()| self.hand_over(path)),
            Kind::Remove => self.make_parents(kept),
            Kind::Replace => {
                let old = path.metadata()?;
                let draft = draft_of(path);
                // The draft comes first: a copy without a draft means that the file is replaced.
                make_file(&draft, old.mode(), Some(&old), content)?;
                if draft.metadata()?.mode() != old.mode() {
                    let path = path.display();
                    complain(format_args!("warning: {path} loses its group, which is not yours"));
                }
                draft.parent().map_or(Ok(()), sync)?;
                self.make_parents(kept)?;
                make_file(kept, old.mode(), Some(&old), &fs::read(path)?)
            }
        }
    }

    /// It can be repeated. After a crash, the operator may have edited what it takes back.
    fn take_back(&self, journal: &Journal, keeps_new: bool) -> io::Result<()> {
        for (kind, name) in journal.changes.iter().rev() {
            let path = self.site.join(name);
            let kept = self.kept(journal, name);
            let keep_new = || match keeps_new && path.is_file() {
                true => self.make_parents(&kept).and_then(|()| {
                    fs::copy(&path, kept.with_added_extension("unfinished")).map(drop)
                }),
                false => Ok(()),
            };
            match kind {
                Kind::Create => keep_new().and_then(|()| remove_file(&path))?,
                Kind::Folder => drop(fs::remove_dir(&path)),
                Kind::Replace if draft_of(&path).exists() => {
                    remove_file(&kept).and_then(|()| remove_file(&draft_of(&path)))?;
                }
                Kind::Replace if kept.exists() => {
                    keep_new()?;
                    // A link may lead to another file system.
                    fs::rename(&kept, real(&path)).or_else(|_| fs::copy(&kept, &path).map(drop))?;
                }
                Kind::Remove if kept.symlink_metadata().is_ok() => fs::rename(&kept, &path)?,
                Kind::Replace | Kind::Remove => {}
            }
            self.parents(&kept).for_each(|folder| drop(fs::remove_dir(folder)));
        }
        self.sync_folders(journal)
    }

    /// Where the old version of a file is kept.
    fn kept(&self, journal: &Journal, name: &Path) -> PathBuf {
        let parts = name.components().filter(|part| matches!(part, Component::Normal(_)));
        self.site.join(&journal.aside).join(PathBuf::from_iter(parts))
    }

    /// The folders between a path and the site, from the inside.
    fn parents<'a>(&'a self, path: &'a Path) -> impl Iterator<Item = &'a Path> {
        path.ancestors().skip(1).take_while(|folder| *folder != self.site)
    }

    fn make_parents(&self, path: &Path) -> io::Result<()> {
        let missing = Vec::from_iter(self.parents(path).filter(|folder| !folder.exists()));
        missing.into_iter().rev().try_for_each(|folder| {
            make_folder(folder, PRIVATE_FOLDER).map(|()| self.hand_over(folder))
        })
    }

    /// What root adds to somebody's site must be theirs. Other users cannot give files away.
    fn hand_over(&self, path: &Path) {
        if let Ok(model) = self.site.join(CA).metadata() {
            let _ = chown(path, Some(model.uid()), Some(model.gid()));
        }
    }

    fn sync_folders(&self, journal: &Journal) -> io::Result<()> {
        let mut folders = HashSet::from([self.site.clone()]);
        for (_, name) in &journal.changes {
            folders.extend(real(&self.site.join(name)).parent().map(Path::to_owned));
            folders.extend(self.parents(&self.kept(journal, name)).map(Path::to_owned));
        }
        folders.iter().filter(|folder| folder.is_dir()).try_for_each(|folder| sync(folder))
    }
}

fn cannot(verb: &str, path: &Path) -> impl FnOnce() -> String {
    move || format!("cannot {verb} {}", path.display())
}

fn real(path: &Path) -> PathBuf {
    path.canonicalize().unwrap_or_else(|_| path.into())
}

fn draft_of(path: &Path) -> PathBuf {
    real(path).with_added_extension("ferrolite-draft")
}

fn sync(folder: &Path) -> io::Result<()> {
    if_found(File::open(folder))?.map_or(Ok(()), |folder| folder.sync_all())
}

/// A path that could not be created may be invalid in many ways.
fn remove_file(path: &Path) -> io::Result<()> {
    if path.is_file() { fs::remove_file(path) } else { Ok(()) }
}

/// Each mode is set after the creation, because the umask must not decide it.
fn make_folder(path: &Path, mode: u32) -> io::Result<()> {
    DirBuilder::new().mode(mode).create(path)?;
    fs::set_permissions(path, Permissions::from_mode(mode))
}

fn make_file(path: &Path, mut mode: u32, old: Option<&Metadata>, content: &[u8]) -> io::Result<()> {
    let mut file = File::options().write(true).create_new(true).mode(SECRET).open(path)?;
    if let Some(old) = old
        && let Err(error) = fchown(&file, Some(old.uid()), Some(old.gid()))
    {
        if file.metadata()?.uid() != old.uid() {
            return Err(io::Error::other(format!("it belongs to another user: {error}")));
        }
        // Only its members can give a file to a group. The new group gets what everybody has.
        mode = mode & !0o070 | (mode & 0o007) << 3;
    }
    file.set_permissions(Permissions::from_mode(mode))?;
    file.write_all(content)?;
    file.sync_all()
}
