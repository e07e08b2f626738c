//! The layout of a database file, as far as copies need it (sqlite.org/fileformat2.html). No IO.
//! Any bytes may come in, so nothing here trusts them.

use byteorder::{BE, ByteOrder};
use std::ops::Range;

/// The header of the file, before the B-tree of page 1.
const FILE_HEADER_BYTES: usize = 100;
/// SQLite never uses the page with this offset.
const LOCK_OFFSET: usize = 1 << 30;
const INDEX_INTERIOR: u8 = 2;
const TABLE_INTERIOR: u8 = 5;
const INDEX_LEAF: u8 = 10;
const TABLE_LEAF: u8 = 13;

/// Pages are counted from 1.
#[derive(Clone, Copy)]
pub struct Layout {
    pub page_bytes: usize,
    pub pages: u32,
    /// A page without the bytes that are reserved at its end.
    pub usable_bytes: usize,
    has_pointer_maps: bool,
}

impl Layout {
    pub fn new(first_page: &[u8], pages: u32) -> Layout {
        Layout {
            page_bytes: first_page.len(),
            pages,
            usable_bytes: first_page.len() - usize::from(first_page[20]),
            has_pointer_maps: BE::read_u32(&first_page[52..]) != 0,
        }
    }

    pub fn lock_page(&self) -> u32 {
        (LOCK_OFFSET / self.page_bytes) as u32 + 1
    }

    /// Whether the page may be free, or belong to a B-tree other than the root of the schema.
    pub fn is_ordinary(&self, page: u32) -> bool {
        let is_pointer_map = || {
            let map = page - (page - 2) % (self.usable_bytes as u32 / 5 + 1);
            page == map + u32::from(map == self.lock_page())
        };
        (2..=self.pages).contains(&page)
            && page != self.lock_page()
            && !(self.has_pointer_maps && is_pointer_map())
    }
}

/// A page of a B-tree.
pub(crate) struct TreePage<'a> {
    bytes: &'a [u8],
    kind: u8,
    /// The offset of its header.
    start: usize,
    pointers: Range<usize>,
    /// The offset of the first cell.
    content: usize,
}

pub struct Cell<'a> {
    pub child: Option<u32>,
    /// The part of the payload that is on this page.
    pub local: &'a [u8],
    pub overflow: Option<u32>,
    /// What it takes on this page.
    bytes: usize,
}

impl<'a> TreePage<'a> {
    /// `None`: it is another kind of page. An overflow page begins with a page number, so it can
    /// only resemble a B-tree page in a file of more than 33 million pages.
    pub fn parse(layout: &Layout, number: u32, page: &'a [u8]) -> Option<TreePage<'a>> {
        let bytes = &page[..layout.usable_bytes];
        let start = if number == 1 { FILE_HEADER_BYTES } else { 0 };
        let kind = bytes[start];
        let first = match kind {
            INDEX_INTERIOR | TABLE_INTERIOR => start + 12,
            INDEX_LEAF | TABLE_LEAF => start + 8,
            _ => return None,
        };
        let pointers = first..first + 2 * usize::from(BE::read_u16(&bytes[start + 3..]));
        // 0 stands for 65,536.
        let content = usize::from(BE::read_u16(&bytes[start + 5..]).wrapping_sub(1)) + 1;
        let is_sane = (pointers.end..=bytes.len()).contains(&content);
        let page = is_sane.then_some(TreePage { bytes, kind, start, pointers, content })?;
        let are_cells = page.offsets().all(|at| (page.content..bytes.len()).contains(&at));
        are_cells.then_some(page)
    }

    fn offsets(&self) -> impl Iterator<Item = usize> {
        self.bytes[self.pointers.clone()].chunks(2).map(|it| usize::from(BE::read_u16(it)))
    }

    fn is_interior(&self) -> bool {
        matches!(self.kind, INDEX_INTERIOR | TABLE_INTERIOR)
    }

    /// The cells that can be read.
    pub fn cells(&self) -> impl Iterator<Item = Cell<'a>> {
        self.offsets().filter_map(|at| self.cell(at))
    }

    /// Inlined, because most callers need only a part of the result.
    #[inline(always)]
    fn cell(&self, at: usize) -> Option<Cell<'a>> {
        let mut rest = &self.bytes[at..];
        let child =
            if self.is_interior() { Some(BE::read_u32(rest.split_off(..4)?)) } else { None };
        let cell = |local: &'a [u8], overflow, rest: &[u8]| {
            Some(Cell {
                child,
                local,
                overflow,
                bytes: (self.bytes.len() - at - rest.len()).max(4),
            })
        };
        if self.kind == TABLE_INTERIOR {
            varint(&mut rest)?;
            return cell(&[], None, rest);
        }
        let payload = usize::try_from(varint(&mut rest)?).ok()?;
        let usable = self.bytes.len();
        let mut local_max = (usable - 12) * 64 / 255 - 23;
        if self.kind == TABLE_LEAF {
            varint(&mut rest)?;
            local_max = usable - 35;
        }
        if payload <= local_max {
            return cell(rest.get(..payload)?, None, &rest[payload..]);
        }
        let local_min = (usable - 12) * 32 / 255 - 23;
        let filling = local_min + (payload - local_min) % (usable - 4);
        let local = rest.split_off(..if filling <= local_max { filling } else { local_min })?;
        cell(local, Some(BE::read_u32(rest.get(..4)?)), &rest[4..])
    }

    /// The space before the cells, and the free blocks between them without their headers. `None`:
    /// the sizes do not add up to the page, so it is damaged.
    fn unused(&self) -> Option<Vec<Range<usize>>> {
        let mut unused = Vec::from_iter(Some(self.pointers.end..self.content));
        let fragments = usize::from(self.bytes[self.start + 7]);
        let mut counted = self.content + fragments + self.cells().map(|it| it.bytes).sum::<usize>();
        let (mut at, mut end) =
            (usize::from(BE::read_u16(&self.bytes[self.start + 1..])), self.content);
        while at != 0 {
            let header = self.bytes.get(at..at + 4).filter(|_| at >= end)?;
            let bytes = usize::from(BE::read_u16(&header[2..]));
            end = Some(at + bytes).filter(|end| (at + 4..=self.bytes.len()).contains(end))?;
            unused.push(at + 4..end);
            counted += bytes;
            at = usize::from(BE::read_u16(header));
        }
        (counted == self.bytes.len()).then_some(unused)
    }

    pub fn last_child(&self) -> Option<u32> {
        self.is_interior().then(|| BE::read_u32(&self.bytes[self.start + 8..]))
    }

    /// Its children, and the first overflow pages of its cells.
    pub fn references(&self) -> impl Iterator<Item = u32> {
        self.cells().flat_map(|cell| [cell.child, cell.overflow]).flatten().chain(self.last_child())
    }
}

/// Clears the unused parts of a page, if it is certain to belong to a B-tree. SQLite leaves old
/// copies of cells there when it moves them, whatever `secure_delete` says.
pub fn clear_unused(layout: &Layout, number: u32, page: &mut [u8]) {
    let may_be_overflow = BE::read_u32(page) <= layout.pages;
    if number == 1 || (layout.is_ordinary(number) && !may_be_overflow) {
        let unused = TreePage::parse(layout, number, page).and_then(|tree| tree.unused());
        unused.into_iter().flatten().for_each(|part| page[part].fill(0));
    }
}

/// Takes one of SQLite's numbers of variable length from the start of `input`.
#[inline(always)]
fn varint(input: &mut &[u8]) -> Option<u64> {
    let mut number = 0;
    for _ in 0..8 {
        let byte = *input.split_off_first()?;
        number = (number << 7) | u64::from(byte & 0x7f);
        if byte < 0x80 {
            return Some(number);
        }
    }
    Some((number << 8) | u64::from(*input.split_off_first()?))
}

/// The column `rootpage`, from the start of a row of `sqlite_schema`. `None`: it comes later.
pub(crate) fn root_page(row: &[u8]) -> Option<u32> {
    let mut header = row;
    let mut at = usize::try_from(varint(&mut header)?).ok()?;
    let mut next_size = || match usize::try_from(varint(&mut header)?).ok()? {
        kind @ 12.. => Some((kind - 12) / 2),
        kind => Some([0, 1, 2, 3, 4, 6, 8, 8, 0, 0, 0, 0][kind]),
    };
    for _ in 0..3 {
        at = at.checked_add(next_size()?)?;
    }
    let value = row.get(at..)?.get(..next_size()?)?;
    Some(value.iter().fold(0, |number, byte| (number << 8) | u32::from(*byte)))
}
