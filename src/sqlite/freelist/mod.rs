//! Which pages of a snapshot hold nothing, by SQLite's freelist. It needs one bit for each page.
//!
//! The list is a chain of *trunks*, which name the *leaves*. A leaf may hold any bytes, and so may
//! a trunk behind its numbers. Copies carry zeros there.
//!
//! A damaged list could name a page that holds rows. So its counts and numbers must fit, no page
//! may be in it twice, and neither the schema nor any page outside it may refer to a page in it.
//! The last rule takes a look at every page in use. A copy does that on its way, at no cost in IO.

#[cfg(test)]
mod tests;

use super::btree::{Layout, TreePage, root_page};
use super::{SqliteError, code};
use byteorder::{BE, ByteOrder};
use ferrolite_base::sys::machine::sparse::BLOCK_BYTES;
use std::collections::HashSet;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};

/// Up to so much data, a copy verifies the list before it begins, and so never fails over it.
const VERIFIED_AHEAD_BYTES_MAX: u64 = 16 << 20;
/// A copy has failed over a list. From then on, all copies of this process verify theirs ahead.
static HAS_FAILED: AtomicBool = AtomicBool::new(false);

/// Reads a page of one snapshot, counted from 1.
pub(crate) type PageSource<'a> = &'a mut dyn FnMut(u32, &mut [u8]) -> Result<(), SqliteError>;

#[derive(Debug, thiserror::Error)]
pub enum FreelistError {
    #[error("the list of free pages is damaged: {0}")]
    Damaged(String),
    #[error("{0}")]
    Unreadable(SqliteError),
}

use FreelistError::{Damaged, Unreadable};

/// The free pages of one snapshot, counted from 1.
#[derive(Default)]
pub struct FreePages {
    /// `None`: no page counts as free.
    layout: Option<Layout>,
    /// One bit for each page: it is a leaf or a trunk.
    listed: Vec<u64>,
    trunks: HashSet<u32>,
    /// No page refers to a listed one, so a copy need not look again.
    is_verified: bool,
}

impl FreePages {
    /// Reads the trunks and the schema. Before a leaf is destroyed, call [`FreePages::verify`].
    pub fn read(
        page_bytes: usize,
        pages: u32,
        source: PageSource,
    ) -> Result<FreePages, FreelistError> {
        let mut page = vec![0; page_bytes];
        source(1, &mut page).map_err(Unreadable)?;
        let layout = Layout::new(&page, pages);
        let (mut trunk, count) = (BE::read_u32(&page[32..]), BE::read_u32(&page[36..]));
        let mut free = FreePages::default();
        if (trunk, count) == (0, 0) {
            return Ok(free);
        }
        free.listed = vec![0; pages as usize / 64 + 1];
        while trunk != 0 {
            free.add(&layout, trunk)?;
            free.trunks.insert(trunk);
            source(trunk, &mut page).map_err(Unreadable)?;
            let leaves = page[..layout.usable_bytes].get(8..trunk_bytes(&page));
            let leaves = leaves.ok_or_else(|| Damaged(format!("page {trunk} is no trunk")))?;
            leaves.chunks(4).try_for_each(|leaf| free.add(&layout, BE::read_u32(leaf)))?;
            trunk = BE::read_u32(&page);
        }
        let found: u32 = free.listed.iter().map(|bits| bits.count_ones()).sum();
        if found != count {
            return Err(Damaged(format!("it has {found} pages instead of {count}")));
        }
        free.check_roots(&layout, source)?;
        Ok(FreePages { layout: Some(layout), ..free })
    }

    /// The list for [`FreePages::copy`]. If it cannot be trusted, no page counts as free.
    pub fn for_copy(
        page_bytes: usize,
        pages: u32,
        source: PageSource,
    ) -> Result<FreePages, SqliteError> {
        let trusted = FreePages::read(page_bytes, pages, source).and_then(|mut free| {
            let data_bytes = u64::from(pages) * page_bytes as u64 - free.hole_bytes();
            if data_bytes <= VERIFIED_AHEAD_BYTES_MAX || HAS_FAILED.load(Ordering::Relaxed) {
                free.verify(source)?;
                free.is_verified = true;
            }
            Ok(free)
        });
        match trusted {
            Ok(free) => Ok(free),
            Err(Unreadable(error)) => Err(error),
            Err(damage) => {
                log::warn!("a copy of the database includes its free pages, because {damage}");
                Ok(FreePages::default())
            }
        }
    }

    fn add(&mut self, layout: &Layout, page: u32) -> Result<(), FreelistError> {
        if !layout.is_ordinary(page) {
            return Err(Damaged(format!("it names page {page}, which cannot be free")));
        }
        if self.is_listed(page) {
            return Err(Damaged(format!("it names page {page} twice")));
        }
        self.listed[page as usize / 64] |= 1 << (page % 64);
        Ok(())
    }

    fn is_listed(&self, page: u32) -> bool {
        self.listed.get(page as usize / 64).is_some_and(|bits| bits & (1 << (page % 64)) != 0)
    }

    /// Whether nothing on this page matters.
    pub fn is_leaf(&self, page: u32) -> bool {
        self.is_listed(page) && !self.trunks.contains(&page)
    }

    /// The runs of adjacent leaves, in the order of the file.
    pub fn leaves(&self) -> impl Iterator<Item = Range<u32>> {
        let mut pages = 1..=self.layout.map_or(0, |it| it.pages);
        std::iter::from_fn(move || {
            let first = pages.find(|page| self.is_leaf(*page))?;
            let more = pages.by_ref().take_while(|page| self.is_leaf(*page)).count();
            Some(first..first + 1 + more as u32)
        })
    }

    /// The leaves of the trunks that `is_left_out` no longer count. Returns whether there were any.
    pub fn forget_leaves(
        &mut self,
        is_left_out: impl Fn(u32) -> bool,
        source: PageSource,
    ) -> Result<bool, FreelistError> {
        let mut page = vec![0; self.layout.map_or(0, |it| it.page_bytes)];
        let mut has_any = false;
        for trunk in self.trunks.iter().filter(|it| is_left_out(**it)) {
            source(*trunk, &mut page).map_err(Unreadable)?;
            for leaf in page[8..trunk_bytes(&page)].chunks(4).map(BE::read_u32) {
                self.listed[leaf as usize / 64] &= !(1 << (leaf % 64));
                has_any = true;
            }
        }
        Ok(has_any)
    }

    /// The bytes of the file system's blocks that hold only leaves.
    pub fn hole_bytes(&self) -> u64 {
        let page_bytes = self.layout.map_or(0, |it| it.page_bytes as u64);
        let (offset, block) = (|page: u32| u64::from(page - 1) * page_bytes, BLOCK_BYTES as u64);
        let blocks = |run: Range<u32>| {
            (offset(run.end) / block).saturating_sub(offset(run.start).div_ceil(block))
        };
        self.leaves().map(blocks).sum::<u64>() * block
    }

    /// Reads every page in use, and so proves that the list names none of them.
    pub fn verify(&self, source: PageSource) -> Result<(), FreelistError> {
        let Some(layout) = self.layout else { return Ok(()) };
        let mut page = vec![0; layout.page_bytes];
        for number in (1..=layout.pages).filter(|it| self.may_refer(&layout, *it)) {
            source(number, &mut page).map_err(Unreadable)?;
            self.check_references(&layout, number, &page)?;
        }
        Ok(())
    }

    /// Reads a page as copies carry it. Leaves are not read at all.
    ///
    /// # Errors
    /// Also if this page shows that the list is damaged. So a copy is only right when all of its
    /// pages have been read. The next copy then includes the free pages.
    pub fn copy(&self, number: u32, out: &mut [u8], source: PageSource) -> Result<(), SqliteError> {
        if self.is_leaf(number) {
            out.fill(0);
            return Ok(());
        }
        source(number, out)?;
        let Some(layout) = self.layout else { return Ok(()) };
        if self.is_listed(number) {
            let used = trunk_bytes(out).min(out.len());
            out[used..].fill(0);
        } else if !self.is_verified
            && self.may_refer(&layout, number)
            && let Err(error) = self.check_references(&layout, number, out)
        {
            HAS_FAILED.store(true, Ordering::Relaxed);
            let text = format!("{error}; the next copy does not rely on it");
            return Err(SqliteError { code: code::SQLITE_ERROR, text });
        }
        Ok(())
    }

    fn may_refer(&self, layout: &Layout, page: u32) -> bool {
        page == 1 || (layout.is_ordinary(page) && !self.is_listed(page))
    }

    fn check_references(
        &self,
        layout: &Layout,
        number: u32,
        page: &[u8],
    ) -> Result<(), FreelistError> {
        match TreePage::parse(layout, number, page) {
            Some(tree) => tree.references().try_for_each(|page| self.check_unlisted(page)),
            // An overflow page begins with the number of the next.
            None => self.check_unlisted(BE::read_u32(page)),
        }
    }

    fn check_unlisted(&self, page: u32) -> Result<(), FreelistError> {
        match self.is_listed(page) {
            true => Err(Damaged(format!("it names page {page}, which is in use"))),
            false => Ok(()),
        }
    }

    /// Only rows of the schema refer to the roots of B-trees.
    fn check_roots(&self, layout: &Layout, source: PageSource) -> Result<(), FreelistError> {
        let unclear = || Damaged("the schema cannot be read".to_owned());
        let mut seen = HashSet::new();
        let mut read = |number: u32, page: &mut [u8]| {
            let is_new = (number == 1 || layout.is_ordinary(number)) && seen.insert(number);
            if is_new { source(number, page).map_err(Unreadable) } else { Err(unclear()) }
        };
        let (mut page, mut overflow) = (vec![0; layout.page_bytes], vec![0; layout.page_bytes]);
        let mut due = vec![1];
        while let Some(number) = due.pop() {
            read(number, &mut page)?;
            let tree = TreePage::parse(layout, number, &page).ok_or_else(unclear)?;
            if tree.last_child().is_some() {
                due.extend(tree.references());
                continue;
            }
            for cell in tree.cells() {
                let (mut row, mut next) = (cell.local.to_vec(), cell.overflow);
                let root = loop {
                    if let Some(root) = root_page(&row) {
                        break root;
                    }
                    read(next.ok_or_else(unclear)?, &mut overflow)?;
                    row.extend_from_slice(&overflow[4..layout.usable_bytes]);
                    next = Some(BE::read_u32(&overflow));
                };
                self.check_unlisted(root)?;
            }
        }
        Ok(())
    }
}

/// How much of a trunk is in use: the next trunk, the number of its leaves, and those.
fn trunk_bytes(page: &[u8]) -> usize {
    (BE::read_u32(&page[4..]) as usize).saturating_mul(4).saturating_add(8)
}
