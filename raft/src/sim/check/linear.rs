//! Linearizability of what clients have seen, for lists to which unique values are appended.
//!
//! A read returns a whole list, so it shows the order of all appends before it. A write learns its
//! position. This makes an exact check cheap: all lists that clients have seen must be prefixes of
//! one order, each value is in it once, and no operation may see less than was seen or written
//! before it started.

use super::violated;
use crate::sim::machine::KEYS;
use std::collections::HashSet;

const CHECKER: &str = "linearizability";

#[derive(Default)]
pub(in crate::sim) struct Linear {
    lists: [List; KEYS],
    /// Values of which a client has heard that they will never be written.
    refused: HashSet<u64>,
}

#[derive(Default)]
struct List {
    /// The common order, as far as any client has seen it.
    order: Vec<Option<u64>>,
    /// The length of the longest list that a completed operation has seen.
    floor: usize,
    values: HashSet<u64>,
}

impl Linear {
    /// The number of values that an operation on `key` must see if it starts now.
    pub(in crate::sim) fn begins(&self, key: usize) -> usize {
        self.lists[key].floor
    }

    pub(in crate::sim) fn wrote(&mut self, key: usize, value: u64, position: usize, floor: usize) {
        if position <= floor {
            violated(
                CHECKER,
                format!(
                    "value {value} was written to position {position}, but {floor} were seen before"
                ),
            );
        }
        self.see(key, position - 1, value);
        let list = &mut self.lists[key];
        list.floor = list.floor.max(position);
    }

    pub(in crate::sim) fn read(&mut self, key: usize, seen: &[u64], floor: usize) {
        if seen.len() < floor {
            let what = format!(
                "a read of list {key} saw {} values, but {floor} were seen before it began",
                seen.len()
            );
            violated(CHECKER, what);
        }
        for (at, value) in seen.iter().enumerate() {
            self.see(key, at, *value);
        }
        let list = &mut self.lists[key];
        list.floor = list.floor.max(seen.len());
    }

    pub(in crate::sim) fn refused(&mut self, value: u64) {
        self.refused.insert(value);
    }

    /// How many values of the list are known to clients.
    pub(in crate::sim) fn known(&self, key: usize) -> usize {
        self.lists[key].floor
    }

    fn see(&mut self, key: usize, at: usize, value: u64) {
        let list = &mut self.lists[key];
        if at >= list.order.len() {
            list.order.resize(at + 1, None);
        }
        match list.order[at] {
            Some(known) if known == value => {}
            Some(known) => {
                violated(CHECKER, format!("position {at} of list {key} holds {known} and {value}"))
            }
            None => {
                list.order[at] = Some(value);
                if !list.values.insert(value) {
                    violated(CHECKER, format!("value {value} is twice in list {key}"));
                }
                if self.refused.contains(&value) {
                    violated(CHECKER, format!("value {value} was refused, and is in list {key}"));
                }
            }
        }
    }
}
