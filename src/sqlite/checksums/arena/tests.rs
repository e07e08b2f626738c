//! A reader gets the content of its time or none, and keeps it for as long as it holds it.

use super::*;
use crate::rng::Rng;
use parking_lot::RwLock;

/// A chunk has 31 such pages.
const PAGE_BYTES: usize = 65536;
const NEVER: u64 = u64::MAX;

fn store(arena: &Arena, page: u32, times: Range<u64>, may_evict: bool) {
    let mut content = vec![0; PAGE_BYTES];
    let mark = (u64::from(page) << 32 | times.start).to_ne_bytes();
    [0, PAGE_BYTES - 8].into_iter().for_each(|at| content[at..at + 8].copy_from_slice(&mark));
    arena.edit().store(page, times, &content, || may_evict);
}

/// The page and the time for which `store` has made this pinned content.
fn mark(content: NonNull<u8>) -> (u32, u64) {
    // SAFETY: it is pinned and aligned, and padding follows it.
    let [first, last, _] = [0, PAGE_BYTES - 8, PAGE_BYTES + 24]
        .map(|at| unsafe { content.add(at).cast::<u64>().read() });
    assert_eq!(first, last, "a torn page");
    ((first >> 32) as u32, first & 0xffff_ffff)
}

fn found(arena: &Arena, page: u32, time: u64) -> Option<u64> {
    arena.get(page, 1, time, &mut Pins::default()).map(|content| mark(content).1)
}

fn resize(arena: &Arena, limit: usize) {
    while arena.edit().step_towards(limit) {}
    let unused = arena.edit().take_unused();
    drop(unused);
}

#[test]
fn a_page_is_found_only_at_its_times_and_an_old_reader_does_not_displace_it() {
    let arena = Arena::new(PAGE_BYTES, 1, 1);
    store(&arena, 1, 5..NEVER, true);
    [9, 12].into_iter().for_each(|time| arena.edit().expire(1, time));
    store(&arena, 1, 2..5, true);
    assert_eq!([4, 5, 8, 9].map(|time| found(&arena, 1, time)), [None, Some(5), Some(5), None]);
    assert_eq!(arena.get(1, 6, 8, &mut Pins::default()), None);
}

#[test]
fn a_page_keeps_its_slot_while_it_is_read_and_its_memory_while_it_is_held() {
    let (arena, mut pins) = (Arena::new(PAGE_BYTES, 2, 2), Pins::default());
    for page in (32..500).step_by(62) {
        store(&arena, page, 1..NEVER, true);
        assert_eq!(found(&arena, 32, 1), Some(1));
    }
    (0..3).for_each(|_| store(&arena, 94, 1..NEVER, false));
    assert_eq!(found(&arena, 94, 1), None);
    (0..2).for_each(|_| store(&arena, 94, 1..NEVER, true));
    // More pins than one row has.
    let held: Vec<_> = (0..40).map(|_| arena.get(94, 1, 1, &mut pins).unwrap()).collect();
    store(&arena, 94, 2..NEVER, true);
    for content in held {
        resize(&arena, 1);
        assert_eq!((mark(content), arena.edit().used_bytes()), ((94, 1), PAGE_BYTES + 64));
        pins.unpin(content);
    }
    resize(&arena, 1);
    assert_eq!((arena.edit().used_bytes(), pins.rows.len()), (0, 0));
}

#[test]
fn concurrent_readers_get_no_stale_or_torn_page_while_the_arena_grows_and_shrinks() {
    const PAGES: u64 = 200;
    let cases = std::env::var("FERROLITE_CASES").map_or(3, |count| count.parse().unwrap());
    for seed in 0..cases {
        let (arena, is_done) = (Arena::new(PAGE_BYTES, 1, 7), AtomicBool::new(false));
        // The time, and when each page has changed. Like the record of the WAL, it is locked for
        // fills and changes, and not for look-ups.
        let record = RwLock::new((1, vec![vec![1]; PAGES as usize + 1]));
        let times_of = |changes: &[u64], time| {
            let next = changes.partition_point(|change| *change <= time);
            changes[next - 1]..changes.get(next).copied().unwrap_or(NEVER)
        };
        let read = |mut rng: Rng| {
            let (mut pins, mut hits) = (Pins::default(), 0);
            while hits < 3000 {
                let (time, mut held) = (record.read().0, Vec::new());
                for _ in 0..rng.below(40) {
                    let page = rng.below(PAGES) as u32 + 1;
                    if let Some(content) = arena.get(page, 1, time, &mut pins) {
                        held.push((page, mark(content), content));
                    } else if rng.below(3) == 0 {
                        let record = record.read();
                        store(&arena, page, times_of(&record.1[page as usize], time), true);
                    }
                }
                for (page, first, content) in held {
                    let right = (page, times_of(&record.read().1[page as usize], time).start);
                    assert_eq!([first, mark(content)], [right; 2], "seed {seed}");
                    pins.unpin(content);
                    hits += 1;
                }
            }
        };
        let change = |mut rng: Rng| {
            while !is_done.load(Relaxed) {
                for _ in 0..5 {
                    let (time, changes) = &mut *record.write();
                    let page = rng.below(PAGES) as usize + 1;
                    *time += 1;
                    changes[page].push(*time);
                    arena.edit().expire(page as u32, *time);
                }
                if rng.below(4) == 0 {
                    resize(&arena, rng.below(7) as usize + 1);
                }
                let dense = arena.edit().take_dense(1);
                dense.iter().for_each(|mapping| mapping.make_huge());
                std::thread::sleep(std::time::Duration::from_micros(rng.below(2000)));
            }
        };
        std::thread::scope(|scope| {
            let changer = scope.spawn(|| change(Rng::new(4 * seed)));
            let readers = [1, 2, 3].map(|n| scope.spawn(move || read(Rng::new(4 * seed + n))));
            let results = readers.map(|reader| reader.join());
            is_done.store(true, Relaxed);
            assert!(changer.join().is_ok() && results.iter().all(Result::is_ok), "seed {seed}");
        });
    }
}
