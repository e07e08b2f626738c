//! The one reader of encoded bytes, for this crate and for the server. Integers are little-endian.
//!
//! Reading never panics, and it reserves no memory for more than the bytes can hold.

use std::marker::PhantomData;

/// The errors of a format for what a [`Reader`] finds.
pub trait Malformed {
    /// The bytes end too early.
    const TRUNCATED: Self;
    /// Bytes remain after the end.
    const TRAILING: Self;
    /// A text is not UTF-8.
    const NOT_UTF8: Self;
}

/// For formats that give no reason.
impl Malformed for () {
    const TRUNCATED: () = ();
    const TRAILING: () = ();
    const NOT_UTF8: () = ();
}

/// The bytes that are not decoded yet. Each method takes bytes from the front.
pub struct Reader<'a, E>(&'a [u8], PhantomData<E>);

#[allow(missing_docs)]
impl<'a, E: Malformed> Reader<'a, E> {
    pub fn new(bytes: &'a [u8]) -> Self {
        Reader(bytes, PhantomData)
    }

    pub fn take(&mut self, length: usize) -> Result<&'a [u8], E> {
        self.0.split_off(..length).ok_or(E::TRUNCATED)
    }

    pub fn array<const N: usize>(&mut self) -> Result<[u8; N], E> {
        Ok(self.take(N)?.try_into().expect("take gives the asked length"))
    }

    pub fn u8(&mut self) -> Result<u8, E> {
        self.array().map(u8::from_le_bytes)
    }

    pub fn u16(&mut self) -> Result<u16, E> {
        self.array().map(u16::from_le_bytes)
    }

    pub fn u32(&mut self) -> Result<u32, E> {
        self.array().map(u32::from_le_bytes)
    }

    pub fn u64(&mut self) -> Result<u64, E> {
        self.array().map(u64::from_le_bytes)
    }

    pub fn i64(&mut self) -> Result<i64, E> {
        self.array().map(i64::from_le_bytes)
    }

    /// The number (u32) of items that follow, each of at least `bytes_min` bytes.
    pub fn count(&mut self, bytes_min: usize) -> Result<usize, E> {
        let count = self.u32()? as usize;
        if count > self.0.len() / bytes_min { Err(E::TRUNCATED) } else { Ok(count) }
    }

    /// A length (u32) and so many bytes.
    pub fn bytes(&mut self) -> Result<&'a [u8], E> {
        let length = self.u32()? as usize;
        self.take(length)
    }

    /// A length (u32) and so many bytes of UTF-8.
    pub fn text(&mut self) -> Result<String, E> {
        std::str::from_utf8(self.bytes()?).map(str::to_owned).map_err(|_| E::NOT_UTF8)
    }

    /// A length (u16) and so many bytes of UTF-8.
    pub fn short_text(&mut self) -> Result<&'a str, E> {
        let length = usize::from(self.u16()?);
        std::str::from_utf8(self.take(length)?).map_err(|_| E::NOT_UTF8)
    }

    /// Takes all remaining bytes.
    pub fn rest(&mut self) -> &'a [u8] {
        std::mem::take(&mut self.0)
    }

    /// Checks that no bytes remain.
    pub fn end(&self) -> Result<(), E> {
        if self.0.is_empty() { Ok(()) } else { Err(E::TRAILING) }
    }
}
