//! This process's own index of the WAL: the page and the sum of each frame. Frames count from 1.

use super::side_file::UNKNOWN;
use std::collections::BTreeMap;

#[derive(Clone, Copy)]
pub(super) struct Frame {
    pub page: u32,
    pub sum: u32,
    /// A checkpoint of this process has written it to the database file.
    pub is_copied: bool,
    /// The frame before it with the same page, or 0.
    previous: u32,
}

#[derive(Default)]
pub(super) struct Frames {
    all: Vec<Frame>,
    /// For each page, its last frame.
    newest: BTreeMap<u32, u32>,
}

impl Frames {
    pub fn count(&self) -> u32 {
        self.all.len() as u32
    }

    pub fn get(&self, number: u32) -> Option<&Frame> {
        self.all.get(number.checked_sub(1)? as usize)
    }

    pub fn get_mut(&mut self, number: u32) -> Option<&mut Frame> {
        self.all.get_mut(number.checked_sub(1)? as usize)
    }

    pub fn push(&mut self, page: u32, sum: u32) {
        let previous = self.newest.insert(page, self.count() + 1).unwrap_or(0);
        self.all.push(Frame { page, sum, is_copied: false, previous });
    }

    /// A frame gets this page. If it had another, the frames from there on were rolled back.
    pub fn begin(&mut self, number: u32, page: u32) {
        if self.get(number).is_none_or(|frame| frame.page != page) {
            self.truncate(number - 1);
            while self.count() < number - 1 {
                self.push(0, UNKNOWN);
            }
            self.push(page, UNKNOWN);
        }
    }

    pub fn truncate(&mut self, count: u32) {
        let kept = self.all.len().min(count as usize);
        // Only a page's first dropped frame points to one that stays.
        for frame in self.all.drain(kept..).filter(|frame| frame.previous <= count) {
            match frame.previous {
                0 => self.newest.remove(&frame.page),
                previous => self.newest.insert(frame.page, previous),
            };
        }
    }

    /// The frames of a page with their numbers, the newest first.
    pub fn versions(&self, page: u32) -> impl Iterator<Item = (u32, &Frame)> {
        let numbered = |number| Some((number, self.get(number)?));
        let newest = self.newest.get(&page).and_then(|number| numbered(*number));
        std::iter::successors(newest, move |(_, frame)| numbered(frame.previous))
    }

    /// The frame that has a page in the snapshot that ends with the frame `last`.
    pub fn version(&self, page: u32, last: u32) -> Option<(u32, &Frame)> {
        self.versions(page).find(|(number, _)| *number <= last)
    }

    /// The same for all pages that have changed after the frame `after`, in the order of pages.
    pub fn changed(&self, after: u32, last: u32) -> impl Iterator<Item = (u32, &Frame)> {
        let pages = self.newest.iter().filter(move |(page, newest)| **page > 0 && **newest > after);
        let versions = pages.filter_map(move |(page, _)| self.version(*page, last));
        versions.filter(move |(number, _)| *number > after)
    }
}
