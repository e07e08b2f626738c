//! The private keys that decrypt backups. No error quotes the content of their file.

use super::KeyError;
use age::IdentityFile;
use ferrolite_base::text::file::read_text;
use ferrolite_base::text::json_config::SettingsError;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

type List = Arc<[Box<dyn age::Identity + Send + Sync>]>;

#[derive(Clone, Default)]
pub(super) enum Identities {
    #[default]
    None,
    /// It is read at each use, so a new key needs no restart, and a missing file stops no node.
    File(PathBuf),
    Read(PathBuf, List),
}

pub(super) fn is_private(text: &str) -> bool {
    text.to_ascii_uppercase().contains("AGE-SECRET-KEY-")
}

impl Identities {
    pub fn in_file(path: Option<String>) -> Result<Identities, SettingsError> {
        match path {
            // Errors name the file, and would carry the key into the log.
            Some(path) if is_private(&path) => {
                Err(SettingsError::invalid("\"identity_file\" must name a file, and not be a key"))
            }
            path => Ok(path.map_or(Identities::None, |path| Identities::File(path.into()))),
        }
    }

    pub fn read_now(path: &Path) -> Result<Identities, KeyError> {
        if is_private(&path.to_string_lossy()) {
            return Err(KeyError("the identity must be a file, and not a key".into()));
        }
        Ok(Identities::Read(path.to_owned(), read(path)?))
    }

    pub fn path(&self) -> Option<&Path> {
        match self {
            Identities::None => None,
            Identities::File(path) | Identities::Read(path, _) => Some(path),
        }
    }

    pub fn get(&self) -> Result<List, KeyError> {
        match self {
            Identities::None => Err(self.mismatch()),
            Identities::File(path) => read(path),
            Identities::Read(_, list) => Ok(Arc::clone(list)),
        }
    }

    /// Why an encrypted backup stays closed.
    pub fn mismatch(&self) -> KeyError {
        KeyError(match self.path() {
            Some(path) => format!("it is encrypted, and no key in {} opens it", path.display()),
            None => {
                "it is encrypted, and no key is given: set \"identity_file\" in \"encrypt\", or \
                     pass -identity to ferrolite restore or verify"
                    .to_owned()
            }
        })
    }

    pub fn exposure(&self) -> Option<String> {
        let path = self.path()?;
        (path.metadata().ok()?.permissions().mode() & 0o004 != 0)
            .then(|| format!("every user may read the identity file {}", path.display()))
    }
}

fn read(path: &Path) -> Result<List, KeyError> {
    let failed = |why: &dyn std::fmt::Display| {
        KeyError(format!("the identity file {} cannot be used: {why}", path.display()))
    };
    let text = read_text(path).map_err(|error| failed(&error))?;
    let file = IdentityFile::from_buffer(text.as_bytes()).map_err(|error| failed(&error))?;
    match file.into_identities().map_err(|error| failed(&error))? {
        list if list.is_empty() => Err(failed(&"it holds no key")),
        list => Ok(list.into()),
    }
}
