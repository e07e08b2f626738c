//! The files of extensions: from directories, archives and single files into the data directory.
//!
//! An archive may come from anywhere. Only the names of its files are used, and only if they are
//! plain names: nothing can be written outside of the one directory. Runs on the main thread at the
//! start.

use ferrolite_base::command::Extension;
use ferrolite_base::sys::durable;
use ferrolite_base::sys::files::if_found;
use flate2::bufread::DeflateDecoder;
use flate2::read::GzDecoder;
use rawzip::{CompressionMethod, ZipArchive};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

/// Holds the files that the flag names, as in rqlite. It is made anew at each start.
const DIR: &str = "extensions";
/// Holds copies of all libraries that this node has offered, under their hashes. The log may need
/// an earlier version of a library.
pub const KEPT_DIR: &str = "extensions-kept";

/// Most bytes of all files of one archive or directory.
const BYTES_MAX: u64 = 1 << 30;
/// Most copies in [`KEPT_DIR`]. The oldest are removed.
const KEPT_MAX: usize = 32;

const MAGIC_ZIP: &[u8] = b"PK";
const MAGIC_GZIP: &[u8] = &[0x1f, 0x8b];

/// What is wrong with `-extensions-path` or `-extensions-trust`.
#[derive(Debug, thiserror::Error)]
pub enum ExtensionError {
    #[error("{0}")]
    Invalid(String),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("it is not a zip file: {0}")]
    Zip(rawzip::Error),
    /// `context` names the file or directory.
    #[error("{context}: {cause}")]
    Within { context: String, cause: Box<ExtensionError> },
}

pub fn invalid<T>(reason: impl Into<String>) -> Result<T, ExtensionError> {
    Err(ExtensionError::Invalid(reason.into()))
}

fn within(context: impl Into<String>, cause: impl Into<ExtensionError>) -> ExtensionError {
    ExtensionError::Within { context: context.into(), cause: Box::new(cause.into()) }
}

/// For each file, the path of the flag that it came from.
#[derive(Default)]
pub struct Origins(BTreeMap<String, PathBuf>);

impl Origins {
    /// Whether a word of `-extensions-trust` means this file: by its name, or by its archive or
    /// directory. A word without a dot or a slash is the name of a function.
    pub fn names(&self, word: &str, file: &str) -> bool {
        let is_origin = || self.0.get(file).is_some_and(|origin| origin.ends_with(word));
        word.contains(['.', '/']) && (word == file || is_origin())
    }
}

/// Makes the directory of extensions anew, and gives the names and hashes of what is in it.
pub fn gather(
    data_dir: &Path,
    paths: &[PathBuf],
) -> Result<(Vec<Extension>, Origins), ExtensionError> {
    let dir = data_dir.join(DIR);
    let failed = |error: io::Error| {
        within(format!("failed to create extension store: {}", dir.display()), error)
    };
    check_paths(data_dir, paths)?;
    if_found(fs::remove_dir_all(&dir)).map_err(failed)?;
    if paths.is_empty() {
        return Ok(Default::default());
    }
    fs::create_dir_all(&dir).map_err(failed)?;
    let origins = take_all(paths, &dir).inspect_err(|_| {
        // It may be large.
        let _ = fs::remove_dir_all(&dir);
    })?;
    let kept = data_dir.join(KEPT_DIR);
    let failed = |error| within(format!("failed to keep extensions in {}", kept.display()), error);
    Ok((keep_all(&dir, &kept).map_err(failed)?, origins))
}

/// Refuses paths that `gather` would delete.
pub fn check_paths(data_dir: &Path, paths: &[PathBuf]) -> Result<(), ExtensionError> {
    let dir = data_dir.join(DIR);
    paths.iter().find(|path| is_in(path, &dir)).map_or(Ok(()), |path| {
        invalid(format!(
            "-extensions-path names {}, but the server recreates the directory {} at each start: \
             move your files to another directory",
            path.display(),
            dir.display()
        ))
    })
}

fn is_in(path: &Path, dir: &Path) -> bool {
    let dir = dir.canonicalize();
    dir.is_ok_and(|dir| path.canonicalize().is_ok_and(|path| path.starts_with(dir)))
}

fn take_all(paths: &[PathBuf], dir: &Path) -> Result<Origins, ExtensionError> {
    let mut origins = Origins::default();
    for path in paths {
        let (kind, taken) = match Kind::of(path) {
            Ok(Kind::Directory) => ("extensions from directory", take_directory(path, dir)),
            Ok(Kind::Zip) => ("extensions from zip file", take_zip(path, dir)),
            Ok(Kind::TarGz) => ("extensions from tar.gz file", take_tar(path, dir)),
            Ok(Kind::Library) => ("extension from file", take_file(path, dir)),
            Err(error) => ("extension from file", Err(error.into())),
        };
        taken
            .map_err(|error| within(format!("failed to load {kind}: {}", path.display()), error))?;
        for file in fs::read_dir(dir)?.flatten() {
            let name = file.file_name().to_string_lossy().into_owned();
            origins.0.entry(name).or_insert_with(|| path.clone());
        }
    }
    Ok(origins)
}

/// The copy of the library with this hash, if it is there and sound.
pub fn kept(kept_dir: &Path, hash: &[u8; 32]) -> Option<PathBuf> {
    let path = kept_dir.join(blake3::Hash::from_bytes(*hash).to_hex().as_str());
    let is_sound = |bytes: Vec<u8>| blake3::hash(&bytes).as_bytes() == hash;
    fs::read(&path).is_ok_and(is_sound).then_some(path)
}

enum Kind {
    Directory,
    Zip,
    TarGz,
    Library,
}

impl Kind {
    /// The name of an archive does not matter.
    fn of(path: &Path) -> io::Result<Kind> {
        if path.is_dir() {
            return Ok(Kind::Directory);
        }
        let mut start = Vec::new();
        File::open(path)?.take(2).read_to_end(&mut start)?;
        Ok(match &*start {
            MAGIC_ZIP => Kind::Zip,
            MAGIC_GZIP => Kind::TarGz,
            _ => Kind::Library,
        })
    }
}

/// Writes one file into the directory.
struct Extractor<'a> {
    dir: &'a Path,
    /// Bytes that may still come.
    capacity: u64,
}

impl Extractor<'_> {
    fn new(dir: &Path) -> Extractor<'_> {
        Extractor { dir, capacity: BYTES_MAX }
    }

    /// `name` must be a plain name. What begins with a dot is left out.
    fn take(&mut self, name: &str, content: impl Read) -> Result<(), ExtensionError> {
        if name.starts_with('.') {
            return Ok(());
        }
        let failed = |error: io::Error| within(name, error);
        // A later file replaces an earlier one of the same name.
        let mut file = File::create(self.dir.join(name)).map_err(failed)?;
        let copied = io::copy(&mut content.take(self.capacity + 1), &mut file).map_err(failed)?;
        self.capacity = self.capacity.checked_sub(copied).ok_or_else(|| {
            ExtensionError::Invalid(format!(
                "its files have more than {BYTES_MAX} bytes, which no extension needs"
            ))
        })?;
        Ok(())
    }
}

fn take_file(path: &Path, dir: &Path) -> Result<(), ExtensionError> {
    match path.file_name().and_then(|name| name.to_str()) {
        Some(name) => Extractor::new(dir).take(name, File::open(path)?),
        None => invalid("its name is not UTF-8"),
    }
}

fn take_directory(path: &Path, dir: &Path) -> Result<(), ExtensionError> {
    for entry in fs::read_dir(path)? {
        let path = entry?.path();
        if path.is_file() {
            take_file(&path, dir)?;
        }
    }
    Ok(())
}

/// The plain name of a file in an archive. `kind` is the kind of the archive.
fn plain_name(name: &str, kind: &str) -> Result<String, ExtensionError> {
    let name = name.strip_prefix("./").unwrap_or(name);
    match name {
        _ if name.contains(['/', '\\']) => invalid(format!("{kind} file contains subdirectories")),
        "" | "." | ".." => invalid(format!("{kind} file contains a file with the name {name:?}")),
        _ if name.contains('\0') => {
            invalid(format!("{kind} file contains a name with a zero byte"))
        }
        _ => Ok(name.to_owned()),
    }
}

fn take_zip(path: &Path, dir: &Path) -> Result<(), ExtensionError> {
    let mut bytes = Vec::new();
    File::open(path)?.take(BYTES_MAX).read_to_end(&mut bytes)?;
    let failed = ExtensionError::Zip;
    let archive = ZipArchive::from_slice(&bytes).map_err(failed)?;
    let mut extractor = Extractor::new(dir);
    let mut entries = archive.entries();
    while let Some(entry) = entries.next_entry().map_err(failed)? {
        let path = entry.file_path();
        let name = plain_name(&String::from_utf8_lossy(path.as_ref()), "zip")?;
        if entry.is_dir() || entry.mode().is_symlink() {
            return invalid(format!("zip file contains {name}, which is not a regular file"));
        }
        let stored = archive.get_entry(entry.wayfinder()).map_err(failed)?;
        match entry.compression_method() {
            CompressionMethod::STORE => {
                extractor.take(&name, stored.verifying_reader(stored.data()))?
            }
            CompressionMethod::DEFLATE => {
                let unpacked = DeflateDecoder::new(stored.data());
                extractor.take(&name, stored.verifying_reader(unpacked))?;
            }
            _ => {
                return invalid(format!(
                    "{name} uses an unsupported compression method: use zip's default"
                ));
            }
        }
    }
    Ok(())
}

fn take_tar(path: &Path, dir: &Path) -> Result<(), ExtensionError> {
    let failed = |error: io::Error| within("it is not a tar.gz file", error);
    let file = File::open(path).map_err(failed)?;
    // A bomb may also lie between the files, where the reader looks for the next one.
    let unpacked = GzDecoder::new(file).take(2 * BYTES_MAX);
    let mut archive = tar::Archive::new(unpacked);
    let mut extractor = Extractor::new(dir);
    for entry in archive.entries().map_err(failed)? {
        let entry = entry.map_err(failed)?;
        let name = String::from_utf8_lossy(&entry.path_bytes()).into_owned();
        let kind = entry.header().entry_type();
        // `tar -C DIR .` writes the directory itself, too.
        if kind.is_dir() && matches!(&*name, "." | "./") {
            continue;
        }
        if kind.is_dir() {
            return invalid("tar.gz file contains subdirectories");
        }
        let name = plain_name(&name, "tar.gz")?;
        if !kind.is_file() {
            return invalid(format!("tar.gz file contains {name}, which is not a regular file"));
        }
        extractor.take(&name, entry)?;
    }
    Ok(())
}

/// Keeps a copy of each library. Gives them in the order of their names.
fn keep_all(dir: &Path, kept_dir: &Path) -> io::Result<Vec<Extension>> {
    let mut extensions = Vec::new();
    fs::create_dir_all(kept_dir)?;
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let bytes = fs::read(entry.path())?;
        let hash = blake3::hash(&bytes);
        if kept(kept_dir, hash.as_bytes()).is_none() {
            durable::replace(kept_dir, hash.to_hex().as_str(), &bytes)?;
        }
        let name = entry.file_name().to_string_lossy().into_owned();
        extensions.push(Extension { name, hash: *hash.as_bytes() });
    }
    extensions.sort();
    Ok(extensions)
}

/// Removes the oldest copies if there are many. Those of `needed` stay.
pub fn forget_old(kept_dir: &Path, needed: &[Extension]) -> io::Result<()> {
    if !kept_dir.exists() {
        return Ok(());
    }
    let mut files = Vec::new();
    for entry in fs::read_dir(kept_dir)? {
        let entry = entry?;
        files.push((entry.metadata()?.modified()?, entry.path()));
    }
    files.sort();
    let is_needed = |path: &Path| {
        needed.iter().any(|n| path.ends_with(blake3::Hash::from_bytes(n.hash).to_hex().as_str()))
    };
    let surplus = files.len().saturating_sub(KEPT_MAX);
    let mut old = files.iter().take(surplus).filter(|(_, path)| !is_needed(path));
    old.try_for_each(|(_, path)| fs::remove_file(path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_files_of_an_archive_share_one_size_limit() {
        let dir = std::env::temp_dir().join(format!("ferrolite-taker-{}", std::process::id()));
        fs::create_dir_all(&dir).unwrap();
        let mut extractor = Extractor { dir: &dir, capacity: 10 };
        assert_eq!(extractor.take("a", &b"123456"[..]).map_err(|error| error.to_string()), Ok(()));
        assert_eq!(
            extractor.take(".hidden", io::repeat(0)).map_err(|error| error.to_string()),
            Ok(())
        );
        let error = extractor.take("b", io::repeat(0)).unwrap_err().to_string();
        assert!(error.contains("no extension needs"), "{error}");
        assert_eq!(fs::metadata(dir.join("b")).unwrap().len(), 5, "the rest was not unpacked");
        assert!(!dir.join(".hidden").exists());
        fs::remove_dir_all(&dir).unwrap();
    }

    #[test]
    fn only_plain_names_are_taken_from_archives() {
        assert_eq!(
            plain_name("./a.so", "zip").map_err(|error| error.to_string()),
            Ok("a.so".to_owned())
        );
        for name in ["../a", "/a", "a/b", "a\\b", "././a", "..", ".", "", "./", "a\0"] {
            assert!(plain_name(name, "zip").is_err(), "{name:?}");
        }
    }
}
