//! Loads sets of extensions into the process, each library once.

use super::{files, linker};
use ferrolite_base::command::Extension;
use ferrolite_sqlite::Library;
use std::io;
use std::path::{Path, PathBuf};

#[derive(Clone)]
struct Instance {
    /// The hash of its file. If it needs other libraries, their keys are hashed in.
    key: [u8; 32],
    /// The system knows it by this path.
    path: PathBuf,
    library: Library,
}

/// What this process has loaded.
pub struct Loaded {
    instances: Vec<Instance>,
    /// The sets that were loaded whole. Each new connection asks for one.
    sets: Vec<(Vec<Extension>, LoadedSet)>,
}

/// The libraries of a set.
#[derive(Clone)]
pub struct LoadedSet {
    /// In the order of the set, except that a library comes after those whose symbols it needs.
    pub libraries: Vec<(Extension, Library)>,
    /// The extensions that cannot be loaded, with the reason.
    pub failed: Vec<(Extension, String)>,
}

impl Loaded {
    pub const fn new() -> Loaded {
        Loaded { instances: Vec::new(), sets: Vec::new() }
    }

    /// Finds the libraries of a set, and loads those that are new from their copies in `kept_dir`.
    /// The result does not depend on which other sets were loaded.
    pub fn set(&mut self, kept_dir: Option<&Path>, wanted: &[Extension]) -> LoadedSet {
        if let Some((_, set)) = self.sets.iter().find(|(known, _)| known == wanted) {
            return set.clone();
        }
        let failed = wanted.iter().map(|extension| (extension.clone(), String::new())).collect();
        let mut set = LoadedSet { libraries: Vec::new(), failed };
        let mut instances = Vec::new();
        // Each round offers the symbols of all earlier rounds.
        loop {
            let providers = instances.len();
            for (extension, _) in std::mem::take(&mut set.failed) {
                match self.one(kept_dir, &extension, &instances[..providers]) {
                    Ok(instance) => {
                        set.libraries.push((extension, instance.library));
                        instances.push(instance);
                    }
                    Err(why) => set.failed.push((extension, why.to_string())),
                }
            }
            if set.failed.is_empty() {
                self.sets.push((wanted.to_vec(), set.clone()));
                return set;
            }
            if instances.len() == providers {
                return set;
            }
        }
    }

    fn one(
        &mut self,
        kept_dir: Option<&Path>,
        wanted: &Extension,
        providers: &[Instance],
    ) -> io::Result<Instance> {
        let key = providers
            .iter()
            .fold(wanted.hash, |key, provider| *blake3::keyed_hash(&key, &provider.key).as_bytes());
        if let Some(known) = self.instances.iter().find(|known| known.key == key) {
            return Ok(known.clone());
        }
        let source = kept_dir.and_then(|dir| files::kept(dir, &wanted.hash));
        let source = source.ok_or_else(|| io::Error::other("its copy is missing or damaged"))?;
        // It runs code of the library. If that ends the process, this is the last line.
        log::info!(target: "store", "opening extension {}", wanted.name);
        log::logger().flush();
        let path = source.with_file_name(blake3::Hash::from_bytes(key).to_hex().as_str());
        let providers: Vec<&Path> = providers.iter().map(|provider| &*provider.path).collect();
        let library = match providers.is_empty() {
            true => Library::load(&source, &wanted.name).map_err(io::Error::other)?,
            false => linker::load_with(&source, &wanted.name, &path, &providers)?,
        };
        let instance = Instance { key, path, library };
        self.instances.push(instance.clone());
        Ok(instance)
    }
}
