//! This process's own index of the WAL: the page and the sum of each frame. Frames count from 1.

use super::cache::{Cache, Time, new_stamp};
use super::side_file::UNKNOWN;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

#[derive(Clone, Copy)]
pub(super) struct Frame {
    pub page: u32,
    pub sum: u32,
    /// A checkpoint of this process has written it to the database file.
    pub is_copied: bool,
    /// The frame before it with the same page, or 0.
    previous: u32,
    stamp: u64,
}

pub(super) struct Frames {
    all: Vec<Frame>,
    /// For each page, its last frame.
    newest: BTreeMap<u32, u32>,
    /// The time before the first frame.
    start: Time,
    /// It hears of each new frame.
    pub cache: Option<Arc<Cache>>,
}

impl Default for Frames {
    fn default() -> Frames {
        let stamp = new_stamp();
        let start = Time { origin: stamp, stamp };
        Frames { all: Vec::new(), newest: BTreeMap::new(), start, cache: None }
    }
}

impl Frames {
    /// The WAL starts again after the frame `last`. Gives the frames that it had.
    pub fn restart(&mut self, last: u32) -> Frames {
        let next = Frames { start: self.time(last), cache: self.cache.take(), ..Frames::default() };
        std::mem::replace(self, next)
    }

    /// That of the snapshot that ends with the frame `last`.
    pub fn time(&self, last: u32) -> Time {
        self.get(last).map_or(self.start, |frame| Time { stamp: frame.stamp, ..self.start })
    }

    /// The frame that has a page in that snapshot, and the times at which the page is the same.
    pub fn times(&self, page: u32, last: u32) -> (Option<&Frame>, Range<u64>) {
        let mut until = u64::MAX;
        for (number, frame) in self.versions(page) {
            if number <= last {
                return (Some(frame), frame.stamp..until);
            }
            until = frame.stamp;
        }
        (None, self.start.stamp..until)
    }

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
        let stamp = new_stamp();
        debug_assert!(
            stamp > self.time(self.count()).stamp,
            "a frame is later than every snapshot before it"
        );
        self.all.push(Frame { page, sum, is_copied: false, previous, stamp });
        if let Some(cache) = &self.cache {
            cache.expire(page, stamp);
        }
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
        if count >= self.count() {
            return;
        }
        // Only a page's first dropped frame points to one that stays.
        for frame in self.all.drain(count as usize..).filter(|frame| frame.previous <= count) {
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

    /// The pages whose first frame is after `after`, up to `last`, and later than the time `seen`.
    /// That becomes the time of `last`.
    pub fn first_written(&self, after: u32, last: u32, seen: &mut u64) -> Vec<u32> {
        let since = *seen;
        *seen = since.max(self.time(last).stamp);
        let frames = (after + 1..=last).filter_map(|number| self.get(number));
        let first = frames.filter(|it| it.previous == 0 && it.page > 0 && it.stamp > since);
        first.map(|frame| frame.page).collect()
    }

    /// The [`Frames::version`] of each page that has changed after the frame `after`, in order.
    /// The time does not depend on the frames before, of which a long read can keep millions.
    pub fn changed(&self, after: u32, last: u32) -> impl Iterator<Item = (u32, &Frame)> {
        let frames = self.all.get(after as usize..last.min(self.count()) as usize);
        let frames = frames.unwrap_or_default();
        let mut is_newest = vec![true; frames.len()];
        for frame in frames.iter().filter(|frame| frame.previous > after) {
            is_newest[(frame.previous - after - 1) as usize] = false;
        }
        let numbered = (after + 1..).zip(frames).zip(is_newest);
        let newest = numbered.filter(|((_, frame), is_newest)| *is_newest && frame.page > 0);
        let mut newest: Vec<_> = newest.map(|(numbered, _)| numbered).collect();
        newest.sort_unstable_by_key(|(_, frame)| frame.page);
        newest.into_iter()
    }
}
