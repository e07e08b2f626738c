//! Lists that SQLite has made, as they are and with every kind of damage.

use super::*;
use crate::{Access, Connection};
use ferrolite_base::sys::testing::Scratch;

/// Many trunks, overflow pages in tables, indexes and the schema, and roots all over the file.
fn database(settings: &str) -> Vec<u8> {
    let scratch = Scratch::new();
    let connection = Connection::open(&scratch.file(), Access::ReadWrite, None).unwrap();
    let long = "n".repeat(1500);
    let sql = format!(
        "{settings}; CREATE TABLE t(id INTEGER PRIMARY KEY, a); CREATE INDEX i ON t(a);
         WITH RECURSIVE n(i) AS (VALUES(1) UNION ALL SELECT i + 1 FROM n WHERE i < 300)
         INSERT INTO t SELECT i, printf('%d%.*c', i, i * 37 % 3000, 'x') FROM n;
         CREATE TABLE {long}(k PRIMARY KEY) WITHOUT ROWID; CREATE TABLE empty(a);
         INSERT INTO {long} SELECT a FROM t WHERE id < 20; CREATE VIEW v AS SELECT 1;
         DELETE FROM t WHERE id % 5 > 0"
    );
    connection.execute(&sql).unwrap();
    drop(connection);
    std::fs::read(scratch.file()).unwrap()
}

fn shape(file: &[u8]) -> (usize, u32) {
    let page_bytes = match BE::read_u16(&file[16..]) {
        1 => 65_536,
        bytes => usize::from(bytes),
    };
    (page_bytes, (file.len() / page_bytes) as u32)
}

fn source(file: &[u8]) -> impl FnMut(u32, &mut [u8]) -> Result<(), SqliteError> {
    |page, out| {
        out.copy_from_slice(&file[(page as usize - 1) * out.len()..][..out.len()]);
        Ok(())
    }
}

fn copied(file: &[u8], free: &FreePages) -> Result<Vec<u8>, SqliteError> {
    let mut copy = vec![7; file.len()];
    for (number, page) in (1..).zip(copy.chunks_mut(shape(file).0)) {
        free.copy(number, page, &mut source(file))?;
    }
    Ok(copy)
}

fn read(file: &[u8]) -> Result<FreePages, FreelistError> {
    FreePages::read(shape(file).0, shape(file).1, &mut source(file))
}

fn checked_rows(file: &[u8]) -> Vec<String> {
    let scratch = Scratch::new();
    std::fs::write(scratch.file(), file).unwrap();
    let connection = Connection::open(&scratch.file(), Access::ReadWrite, None).unwrap();
    assert_eq!(connection.query_texts("PRAGMA integrity_check").unwrap(), ["ok"]);
    connection.query_texts("SELECT a FROM t").unwrap()
}

#[test]
fn a_copy_has_zeros_for_free_pages_and_the_same_rows() {
    for page_bytes in [512, 4096, 65_536] {
        for vacuum in ["NONE", "INCREMENTAL"] {
            let file = database(&format!(
                "PRAGMA page_size = {page_bytes}; PRAGMA auto_vacuum = {vacuum}"
            ));
            let free = read(&file).unwrap();
            free.verify(&mut source(&file)).unwrap();
            let leaves: usize = free.leaves().map(|run| run.len()).sum();
            assert_eq!(leaves + free.trunks.len(), BE::read_u32(&file[36..]) as usize);
            let copy = copied(&file, &free).unwrap();
            let holes = copy.as_chunks().0.iter().filter(|it| **it == [0; BLOCK_BYTES]);
            assert!(leaves > 0 && free.hole_bytes() <= (holes.count() * BLOCK_BYTES) as u64);
            assert!(page_bytes < BLOCK_BYTES || free.hole_bytes() == (leaves * page_bytes) as u64);
            assert_eq!(checked_rows(&copy), checked_rows(&file));
        }
    }
}

#[test]
fn a_damaged_list_never_costs_a_page() {
    let file = database("PRAGMA page_size = 512; PRAGMA auto_vacuum = INCREMENTAL");
    let (free, (page_bytes, pages)) = (read(&file).unwrap(), shape(&file));
    let trunk = *free.trunks.iter().find(|it| file[(**it as usize - 1) * 512 + 7] > 1).unwrap();
    let at = (trunk as usize - 1) * page_bytes;
    let [count, leaves, other] = [36, at + 4, at + 12].map(|at| BE::read_u32(&file[at..]));
    let mut damage = vec![(32, 0), (32, pages + 1), (36, count + 1), (36, count - 1), (at, trunk)];
    damage.extend([leaves - 1, 127, u32::MAX].map(|leaves| (at + 4, leaves)));
    damage.extend([0, pages + 1, trunk, other].map(|leaf| (at + 8, leaf)));
    // Here the counts and the ranges are right.
    damage.extend((1..=pages).filter(|it| !free.is_listed(*it)).map(|used| (at + 8, used)));
    for (at, value) in damage {
        let mut file = file.clone();
        BE::write_u32(&mut file[at..], value);
        if let Ok(free) = read(&file) {
            assert!(copied(&file, &free).is_err(), "{value} at {at} is found on the way");
        }
        let free = FreePages::for_copy(page_bytes, pages, &mut source(&file)).unwrap();
        assert!(copied(&file, &free).unwrap() == file, "{value} at {at}");
    }
}
