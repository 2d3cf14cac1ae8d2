//! The size that a NumPy file declares, from which callers estimate memory before they read it.

use super::header::{DtypeKind, Header};
use super::{ARRAY_MAGIC, Archive};

/// The totals over all arrays of a file. A reader never produces more than they declare.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DeclaredSize {
    /// The decompressed size of the arrays.
    pub bytes: u64,
    /// The number of elements in numeric arrays.
    pub numbers: u64,
    /// The number of elements in arrays of strings.
    pub strings: u64,
    /// The part of `bytes` that is in arrays of strings.
    pub string_bytes: u64,
}

impl DeclaredSize {
    /// Reads the headers of an `.npy` or `.npz` file. Returns `None` for any other file, and for an
    /// archive that cannot be opened.
    pub fn of(file: &[u8]) -> Option<Self> {
        if !file.starts_with(ARRAY_MAGIC) {
            return Archive::open(file).ok().map(|archive| archive.declared_size());
        }

        let mut size = Self::default();
        size.add_array(file.len() as u64, Header::read("", file).ok());
        Some(size)
    }

    /// Adds an array of `bytes`. One without a valid header yields no elements.
    pub(super) fn add_array(&mut self, bytes: u64, header: Option<Header>) {
        self.bytes = self.bytes.saturating_add(bytes);

        let Some(header) = header else { return };
        let elements = header.elements_in(bytes);
        match header.dtype.kind {
            DtypeKind::Text | DtypeKind::Unicode => {
                self.strings = self.strings.saturating_add(elements);
                self.string_bytes = self.string_bytes.saturating_add(bytes);
            }
            DtypeKind::Float | DtypeKind::Signed | DtypeKind::Unsigned | DtypeKind::Bool => {
                self.numbers = self.numbers.saturating_add(elements);
            }
        }
    }
}
