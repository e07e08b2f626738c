//! A read is answered at most once, and its index covers everything that was committed when it
//! began. `linear` demands that only for writes that a client has heard of.

use super::violated;
use crate::{Index, ReadToken};
use std::collections::BTreeMap;

const CHECKER: &str = "read index";

#[derive(Default)]
pub(in crate::sim) struct Reads {
    /// The reads without an answer, each with the last index that was committed before it.
    open: BTreeMap<ReadToken, Index>,
    /// The index of each read that has one.
    pub(in crate::sim) readable: BTreeMap<ReadToken, Index>,
}

impl Reads {
    pub(in crate::sim) fn began(&mut self, token: ReadToken, committed: Index) {
        self.open.insert(token, committed);
    }

    /// `index` is `None` if the read has failed.
    pub(in crate::sim) fn answered(&mut self, token: ReadToken, index: Option<Index>) {
        let Some(floor) = self.open.remove(&token) else {
            violated(CHECKER, format!("{token:?} is answered, but does not wait for an answer"));
        };
        let Some(index) = index else { return };
        if index < floor {
            let what = format!("{token:?} reads at {index}, but {floor} was committed before");
            violated(CHECKER, what);
        }
        self.readable.insert(token, index);
    }
}
