//! What a user may do with the rows of each table, and its bytes (feature level 5). Pure functions.
//!
//! Layout (integers little-endian; `len` is a u32): flags u8 (1 reads freely, 2 writes freely,
//! from level 9 on 4 guards RETURNING), rights on all tables u8 (1 read, 2 insert, 4 update,
//! 8 delete), tables len, each: name len + UTF-8, rights u8.

use super::DecodeError;
use super::bytes::{Input, encode_bytes, encode_length};
use byteorder::{ByteOrder, LE};
use std::collections::BTreeMap;
use std::num::NonZeroU64;

const TABLE_BYTES_MIN: usize = 5;
const WRITE_BITS: u8 = 0b1110;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Right {
    Read,
    Insert,
    Update,
    Delete,
}

impl Right {
    pub const ALL: [Right; 4] = [Right::Read, Right::Insert, Right::Update, Right::Delete];

    pub fn name(self) -> &'static str {
        ["read", "insert", "update", "delete"][self as usize]
    }

    fn bit(self) -> u8 {
        1 << self as u8
    }
}

/// Rights on tables, by name in small letters.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct TableRights {
    on_all: u8,
    named: BTreeMap<String, u8>,
}

impl TableRights {
    /// The name that stands for all tables.
    pub const ALL_TABLES: &str = "*";

    pub fn grant(&mut self, table: &str, right: Right) {
        match table {
            TableRights::ALL_TABLES => self.on_all |= right.bit(),
            _ => *self.named.entry(table.to_ascii_lowercase()).or_default() |= right.bit(),
        }
    }

    pub fn add(&mut self, other: &TableRights) {
        self.on_all |= other.on_all;
        for (table, rights) in &other.named {
            *self.named.entry(table.clone()).or_default() |= rights;
        }
    }

    fn on(&self, table: &str) -> u8 {
        self.on_all | self.named.get(&table.to_ascii_lowercase()).unwrap_or(&0)
    }
}

/// All that decides whether a restricted user may run a statement.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Grants {
    tables: TableRights,
    /// The user has the permission `query`.
    reads_freely: bool,
    /// The user has the permission `execute`.
    writes_freely: bool,
    /// See [`Grants::guarding_returning`].
    guards_returning: bool,
    digest: NonZeroU64,
}

impl Grants {
    pub fn new(mut tables: TableRights, reads_freely: bool, writes_freely: bool) -> Grants {
        if reads_freely {
            tables.grant(TableRights::ALL_TABLES, Right::Read);
        }
        let digest = NonZeroU64::MIN;
        Grants { tables, reads_freely, writes_freely, guards_returning: false, digest }.digested()
    }

    fn digested(self) -> Grants {
        let mut bytes = Vec::new();
        self.encode(&mut bytes);
        Grants { digest: NonZeroU64::MIN | LE::read_u64(blake3::hash(&bytes).as_bytes()), ..self }
    }

    /// For a user with the permission `execute`, who may read what these grants allow. Every write
    /// is allowed, but one that returns rows needs `read` on all tables that it uses.
    pub fn guarding_returning(&self) -> Grants {
        let mut grants = Grants { writes_freely: true, guards_returning: true, ..self.clone() };
        grants.tables.on_all |= WRITE_BITS;
        grants.digested()
    }

    pub fn guards_returning(&self) -> bool {
        self.guards_returning
    }

    /// Whether there is any table that the user may read.
    pub fn allow_reads(&self) -> bool {
        let mut rights = self.tables.named.values().chain([&self.tables.on_all]);
        rights.any(|rights| rights & Right::Read.bit() != 0)
    }

    pub fn allow(&self, table: &str, right: Right) -> bool {
        self.tables.on(table) & right.bit() != 0
    }

    pub fn allow_everywhere(&self, right: Right) -> bool {
        self.tables.on_all & right.bit() != 0
    }

    /// Whether there is any table that the user may write.
    pub fn allow_writes(&self) -> bool {
        let mut rights = self.tables.named.values().chain([&self.tables.on_all]);
        self.writes_freely || rights.any(|rights| rights & !Right::Read.bit() != 0)
    }

    /// Whether these allow reading every table that `other` does.
    pub fn allow_reads_of(&self, other: &Grants) -> bool {
        let mut tables =
            other.tables.named.keys().map(String::as_str).chain([TableRights::ALL_TABLES]);
        tables.all(|table| self.allow(table, Right::Read) || !other.allow(table, Right::Read))
    }

    pub fn reads_freely(&self) -> bool {
        self.reads_freely
    }

    pub fn writes_freely(&self) -> bool {
        self.writes_freely
    }

    /// Stands for these grants in a cached statement.
    pub fn digest(&self) -> NonZeroU64 {
        self.digest
    }

    /// What both allow.
    pub fn intersection(&self, other: &Grants) -> Grants {
        let on = |grants: &Grants, table: Option<&str>| {
            let rights = table.map_or(grants.tables.on_all, |table| grants.tables.on(table));
            rights | if grants.writes_freely { WRITE_BITS } else { 0 }
        };
        let both = |table: Option<&str>| on(self, table) & on(other, table);
        let names = self.tables.named.keys().chain(other.tables.named.keys());
        let named = names.map(|table| (table.clone(), both(Some(table)))).collect();
        let grants = Grants::new(
            TableRights { on_all: both(None), named },
            self.reads_freely && other.reads_freely,
            self.writes_freely && other.writes_freely,
        );
        let guards_returning = self.guards_returning || other.guards_returning;
        Grants { guards_returning, ..grants }.digested()
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.push(
            u8::from(self.reads_freely)
                | u8::from(self.writes_freely) << 1
                | u8::from(self.guards_returning) << 2,
        );
        out.push(self.tables.on_all);
        encode_length(out, self.tables.named.len());
        for (table, rights) in &self.tables.named {
            encode_bytes(out, table.as_bytes());
            out.push(*rights);
        }
    }

    pub(super) fn decode(input: &mut Input<'_>) -> Result<Grants, DecodeError> {
        let bits = |input: &mut Input<'_>, count: u8| match input.u8()? {
            bits if bits >> count == 0 => Ok(bits),
            bits => Err(DecodeError::Tag(bits)),
        };
        let flags = bits(input, 3)?;
        let on_all = bits(input, 4)?;
        let named =
            (0..input.count(TABLE_BYTES_MIN)?).map(|_| Ok((input.text()?, bits(input, 4)?)));
        let tables = TableRights { on_all, named: named.collect::<Result<_, DecodeError>>()? };
        let grants = Grants::new(tables, flags & 1 != 0, flags & 2 != 0);
        Ok(if flags & 4 == 0 {
            grants
        } else {
            Grants { guards_returning: true, ..grants }.digested()
        })
    }
}

#[cfg(any(test, feature = "testing"))]
impl Grants {
    /// From words such as `read:settings`, `query` and `execute`.
    pub fn of(words: &str) -> std::sync::Arc<Grants> {
        let mut tables = TableRights::default();
        for (right, table) in words.split(' ').filter_map(|word| word.split_once(':')) {
            tables.grant(table, Right::ALL.into_iter().find(|it| it.name() == right).unwrap());
        }
        let has = |permission| words.split(' ').any(|word| word == permission);
        Grants::new(tables, has("query"), has("execute")).into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_intersection_allows_what_both_allow() {
        let one = Grants::of("read:* insert:Readings delete:a");
        let both = one.intersection(&Grants::of("read:a insert:* update:a"));
        let allowed = |table| Right::ALL.map(|right| both.allow(table, right));
        assert_eq!(allowed("A"), [true, false, false, false]);
        assert_eq!(allowed("readings"), [false, true, false, false]);
        assert_eq!(allowed("other"), [false; 4]);
        let free = Grants::of("query execute");
        assert!(one.intersection(&free).allow("a", Right::Delete));
        assert!(!one.intersection(&free).writes_freely());
        assert!(one.allow_writes() && !Grants::of("read:* query").allow_writes());
    }
}
