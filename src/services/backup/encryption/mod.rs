//! Encrypts and decrypts backups in the age format (the setting `encrypt`). Backups and restores
//! call `Keys`, on any thread. In age, a *recipient* is a public key and an *identity* a private
//! one.
//!
//! A reader tells an encrypted stream by its first bytes, so a destination may hold both kinds.
//!
//! - `identities`: the private keys
//! - `marker`: keeps a node without the setting from uploading plain data

mod identities;
pub(crate) mod marker;
#[cfg(test)]
pub(crate) mod tests;

use age::stream::StreamWriter;
use age::{DecryptError, Decryptor, Encryptor};
use ferrolite_base::text::json_config::{Case, Object, SettingsError, Text, from_value};
use ferrolite_sql::load::{AGE_ARMOR, AGE_MAGIC};
use identities::Identities;
use serde::Deserialize;
use std::io::{self, BufReader, Cursor, Read, Write};
use std::path::Path;
use std::sync::Arc;

const RECIPIENTS_MAX: usize = 20;
/// Limits the header, which the age library would otherwise buffer without bound.
const HEADER_BYTES_MAX: u64 = 64 * 1024;
/// The last line of a header begins like this.
const HEADER_END: &[u8] = b"\n--- ";

type Recipient = Arc<dyn age::Recipient + Send + Sync>;

/// A backup cannot be decrypted with the keys at hand. That is no damage: nothing may be deleted,
/// skipped or replaced because of it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct KeyError(String);

impl KeyError {
    /// Extracts the key error, if any, from an error of [`Keys::decrypt`].
    pub fn of(error: &io::Error) -> Option<&KeyError> {
        error.get_ref()?.downcast_ref()
    }

    /// Prefixes the message with the name of the object.
    pub fn within(&self, name: &str) -> KeyError {
        KeyError(format!("{name}: {self}"))
    }
}

/// The keys of a backup destination. The default encrypts nothing, and reads only plain backups.
#[derive(Clone, Default)]
pub struct Keys {
    recipients: Vec<Recipient>,
    label: Option<String>,
    identities: Identities,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct EncryptKeys {
    recipients: Vec<String>,
    identity_file: Text,
}

impl Keys {
    /// Reads `encrypt` of a configuration file. The identity file is read when it is needed.
    pub(crate) fn from_settings(keys: &Object) -> Result<Keys, SettingsError> {
        match keys.get("encrypt").filter(|value| !value.is_null()) {
            None => Ok(Keys::default()),
            Some(value) if !value.is_object() => {
                Err(SettingsError::WrongType { key: "encrypt".into(), expected: "an object" })
            }
            Some(value) => from_value(value, Case::Exact)
                .and_then(Keys::new)
                .map_err(|error| SettingsError::within("\"encrypt\"", error)),
        }
    }

    fn new(
        EncryptKeys { mut recipients, identity_file }: EncryptKeys,
    ) -> Result<Keys, SettingsError> {
        if recipients.is_empty() && identity_file.0.is_none() {
            return Err(SettingsError::invalid("it needs \"recipients\" or \"identity_file\""));
        }
        if recipients.len() > RECIPIENTS_MAX {
            return Err(SettingsError::Invalid(format!(
                "it takes at most {RECIPIENTS_MAX} recipients"
            )));
        }
        let parse = |(at, text): (usize, &String)| {
            let invalid = |why| SettingsError::Invalid(format!("recipient {} {why}", at + 1));
            parse_recipient(text).map_err(invalid)
        };
        let parsed = recipients.iter().enumerate().map(parse).collect::<Result<_, _>>()?;
        let is_post_quantum = |text: &String| text.starts_with("age1pq1");
        if recipients.iter().any(is_post_quantum) && !recipients.iter().all(is_post_quantum) {
            return Err(SettingsError::invalid(
                "age does not mix post-quantum recipients (age1pq1...) with others",
            ));
        }
        recipients.sort();
        recipients.dedup();
        let hash = blake3::hash(recipients.join(" ").as_bytes()).to_hex();
        Ok(Keys {
            recipients: parsed,
            label: (!recipients.is_empty()).then(|| hash[..16].to_owned()),
            identities: Identities::in_file(identity_file.0)?,
        })
    }

    /// Like `from_settings`, for a node that makes backups. `verify`: it also tests restoring them.
    pub(crate) fn for_backups(keys: &Object, verify: bool) -> Result<Keys, SettingsError> {
        let found = Keys::from_settings(keys)?;
        match (found.encrypts(), found.has_identities()) {
            (false, true) => {
                Err(SettingsError::invalid("\"encrypt\" needs \"recipients\" to make backups"))
            }
            (true, false) if verify => Err(SettingsError::invalid(
                "\"verify\" needs \"identity_file\" in \"encrypt\": a restore test must decrypt the backup",
            )),
            _ => Ok(found),
        }
    }

    /// Makes keys that only decrypt. The file is read once and now, because it may be a pipe.
    pub fn of_identity_file(path: &Path) -> Result<Keys, KeyError> {
        Ok(Keys { identities: Identities::read_now(path)?, ..Keys::default() })
    }

    pub fn encrypts(&self) -> bool {
        !self.recipients.is_empty()
    }

    pub fn has_identities(&self) -> bool {
        self.identities.path().is_some()
    }

    /// A hash of the recipients. Backups record it, so that a change of keys triggers a new backup.
    pub fn label(&self) -> Option<&str> {
        self.label.as_deref()
    }

    /// Wraps `output` in an encrypting writer. Without recipients, the bytes pass unchanged.
    pub fn encrypt<W: Write>(&self, output: W) -> io::Result<Encrypting<W>> {
        if !self.encrypts() {
            return Ok(Encrypting::Plain(output));
        }
        let recipients = self.recipients.iter().map(|it| &**it as &dyn age::Recipient);
        let encryptor = Encryptor::with_recipients(recipients).map_err(io::Error::other)?;
        Ok(Encrypting::Age(encryptor.wrap_output(output)?))
    }

    /// The content of a stream, decrypted if it is encrypted. Only a reader that reaches its end
    /// knows that nothing was cut off.
    ///
    /// # Errors
    /// Those of `input`, a [`KeyError`], or damage, which has the kind `InvalidData`.
    pub fn decrypt<'a>(&self, mut input: impl Read + 'a) -> io::Result<Box<dyn Read + 'a>> {
        let refused = |text: &str| io::Error::other(KeyError(text.to_owned()));
        let mut start = Vec::new();
        input.by_ref().take(AGE_ARMOR.len() as u64).read_to_end(&mut start)?;
        if start == AGE_ARMOR {
            return Err(refused("it is encrypted with age --armor: decrypt it with age first"));
        }
        if !start.starts_with(AGE_MAGIC) {
            return Ok(Box::new(Cursor::new(start).chain(input)));
        }
        input.by_ref().take(HEADER_BYTES_MAX).read_to_end(&mut start)?;
        let end = memchr::memmem::find(&start, HEADER_END);
        if end.and_then(|end| memchr::memchr(b'\n', &start[end + 1..])).is_none() {
            return Err(damaged());
        }
        let failed = |error| match error {
            DecryptError::NoMatchingKeys => io::Error::other(self.identities.mismatch()),
            DecryptError::UnknownFormat => refused("it is encrypted in an unknown version of age"),
            DecryptError::Io(error) => explained(error),
            _ => damaged(),
        };
        let whole = BufReader::new(Cursor::new(start).chain(input));
        let decryptor = Decryptor::new_buffered(whole).map_err(failed)?;
        if decryptor.is_scrypt() {
            return Err(refused("it is encrypted with a passphrase: decrypt it with age first"));
        }
        let identities = self.identities.get().map_err(io::Error::other)?;
        let identities = identities.iter().map(|it| &**it as &dyn age::Identity);
        Ok(Box::new(Decrypting(decryptor.decrypt(identities).map_err(failed)?)))
    }

    /// Checks that the identity file, if there is one, opens what these keys encrypt.
    pub fn check(&self) -> Result<(), KeyError> {
        let Some(path) = self.identities.path() else { return Ok(()) };
        self.identities.get()?;
        let sample = self.encrypt(Vec::new()).and_then(Encrypting::finish);
        sample.and_then(|sample| self.decrypt(&sample[..]).map(drop)).map_err(|_| {
            KeyError(format!("no key in {} belongs to one of the recipients", path.display()))
        })
    }

    /// Returns a warning if all users of the machine may read the identity file.
    pub fn exposure(&self) -> Option<String> {
        self.identities.exposure()
    }
}

/// The error never quotes the text, which may be a private key.
fn parse_recipient(text: &str) -> Result<Recipient, &'static str> {
    // The all-zero key can have a valid checksum, but the library panics when it encrypts to it.
    if text.to_ascii_lowercase().starts_with(&format!("age1{}", "q".repeat(51))) {
        return Err("is a placeholder that consists of zeros");
    }
    #[allow(deprecated, reason = "age in most distributions supports no other keys")]
    if let Ok(recipient) = text.parse::<age::x25519::Recipient>() {
        return Ok(Arc::new(recipient));
    }
    if let Ok(recipient) = text.parse::<age::pq::Recipient>() {
        return Ok(Arc::new(recipient));
    }
    Err(match text {
        "" => "is empty. Is a variable not set?",
        _ if identities::is_private(text) => "is a private key: age-keygen -y gives its public key",
        _ => "is not a public key of age, such as age1...",
    })
}

/// See [`Keys::encrypt`].
pub enum Encrypting<W> {
    Plain(W),
    Age(StreamWriter<W>),
}

impl<W: Write> Encrypting<W> {
    /// Writes the last chunk. Without it, readers refuse an encrypted stream as truncated.
    pub fn finish(self) -> io::Result<W> {
        match self {
            Encrypting::Plain(output) => Ok(output),
            Encrypting::Age(output) => output.finish(),
        }
    }
}

impl<W: Write> Write for Encrypting<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Encrypting::Plain(output) => output.write(bytes),
            Encrypting::Age(output) => output.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match self {
            Encrypting::Plain(output) => output.flush(),
            Encrypting::Age(output) => output.flush(),
        }
    }
}

struct Decrypting<R>(R);

impl<R: Read> Read for Decrypting<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer).map_err(explained)
    }
}

/// Turns the age library's errors for corrupt data into `Damaged`. Storage errors have other kinds.
fn explained(error: io::Error) -> io::Error {
    match error.kind() {
        io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof => damaged(),
        _ => error,
    }
}

/// The encrypted stream itself is bad.
#[derive(Debug, thiserror::Error)]
#[error("the encrypted data are damaged or cut off")]
pub(crate) struct Damaged;

fn damaged() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, Damaged)
}
