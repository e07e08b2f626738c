//! Whether a destination still has an object as it was stored, for both kinds of backup.
//!
//! The leader audits also when nobody writes: at each `interval` or every three times `lag`, and at
//! least every 15 minutes. An audit finds neither damage to older backups nor bit rot that leaves
//! size and time alone. With credentials that can only write, there is none.

use super::storage::{Entry, Error};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Finding {
    Missing,
    /// It is there, but some lists lag behind.
    Unlisted,
    /// It has another size than it was stored with.
    Resized,
    /// It is listed for the first time.
    New,
    Unchanged,
    /// It was stored again since the last audit.
    Rewritten,
}

impl Finding {
    /// `listed` and `before` show the object in this audit and in the last one. `bytes` is the size
    /// that it must have, if that is known. `exists` asks for the object itself.
    pub fn of(
        listed: Option<&Entry>,
        before: Option<&Entry>,
        bytes: Option<u64>,
        exists: impl FnOnce() -> Result<bool, Error>,
    ) -> Result<Finding, Error> {
        // Another storage class is no change of the object.
        let written = |it: &Entry| (it.bytes, it.modified);
        Ok(match listed {
            None if exists()? => Finding::Unlisted,
            None => Finding::Missing,
            Some(entry) if bytes.is_some_and(|bytes| bytes != entry.bytes) => Finding::Resized,
            Some(_) if before.is_none() => Finding::New,
            Some(_) if before.map(written) == listed.map(written) => Finding::Unchanged,
            Some(_) => Finding::Rewritten,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::{Duration, UNIX_EPOCH};

    #[test]
    fn only_the_object_itself_shows_that_it_is_missing() {
        let found = |exists| Finding::of(None, None, Some(5), || Ok(exists)).unwrap();
        assert_eq!([found(true), found(false)], [Finding::Unlisted, Finding::Missing]);
    }

    #[test]
    fn a_listed_object_is_compared_with_its_upload_and_the_last_audit() {
        let entry =
            |bytes, second| Entry::new("a", bytes, UNIX_EPOCH + Duration::from_secs(second));
        let found = |listed: Entry, before: Option<Entry>, bytes| {
            Finding::of(Some(&listed), before.as_ref(), bytes, || panic!("it is listed")).unwrap()
        };
        assert_eq!(found(entry(5, 1), None, Some(5)), Finding::New);
        assert_eq!(found(entry(5, 1), Some(entry(5, 1)), Some(5)), Finding::Unchanged);
        assert_eq!(found(entry(5, 2), Some(entry(5, 1)), Some(5)), Finding::Rewritten);
        assert_eq!(found(entry(6, 1), Some(entry(5, 1)), None), Finding::Rewritten);
        assert_eq!(found(entry(6, 1), Some(entry(6, 1)), Some(5)), Finding::Resized);
    }
}
