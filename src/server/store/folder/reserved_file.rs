//! An append-only file that allocates its space ahead, by filling it with zeros.

use std::fs::File;
use std::io;
use std::ops::Range;

use super::disk::{Disk, FileIdentity, read_available};

/// The unit in which a file grows. A sync within it need not write the file's length.
const GROWTH_BYTES: u64 = 16 << 10;

/// Maximum number of zeros per system call.
const MAX_ZEROS_PER_WRITE: u64 = 1 << 20;

/// A file whose contents are followed by zeros. Overwriting those works even on a full disk.
pub(super) struct ReservedFile {
    name: String,
    file: File,
    identity: FileIdentity,
    /// The length of the contents.
    end: u64,
    /// The length of the file.
    length: u64,
}

impl ReservedFile {
    /// Opens or creates the file. Its contents are empty until they are [accepted](Self::accept).
    pub(super) fn open(disk: &Disk, name: String) -> io::Result<Self> {
        let file = disk.open_or_create(&name)?;
        let metadata = file.metadata()?;
        Ok(Self {
            name,
            file,
            identity: FileIdentity::of(&metadata),
            end: 0,
            length: metadata.len(),
        })
    }

    pub(super) fn file(&self) -> &File {
        &self.file
    }

    pub(super) fn end(&self) -> u64 {
        self.end
    }

    pub(super) fn length(&self) -> u64 {
        self.length
    }

    /// Returns whether another process has removed, replaced or shortened the file.
    pub(super) fn was_changed(&self, disk: &Disk) -> bool {
        disk.length_if_same(&self.name, self.identity).is_none_or(|length| length < self.length)
    }

    /// Allocates space for `bytes` after the contents. A failure leaves the file as it was.
    pub(super) fn reserve(&mut self, disk: &Disk, bytes: u64) -> io::Result<()> {
        let length = (self.end + bytes).next_multiple_of(GROWTH_BYTES).max(self.length);
        if let Err(error) = self.write_zeros(disk, self.length..length) {
            disk.truncate(&self.file, self.length)?;
            return Err(error);
        }

        self.length = length;
        Ok(())
    }

    /// Writes `bytes` after the contents, without making them part of those.
    pub(super) fn write(&mut self, disk: &Disk, bytes: &[u8]) -> io::Result<()> {
        disk.write(&self.file, self.end, bytes)?;
        self.length = self.length.max(self.end + bytes.len() as u64);
        Ok(())
    }

    /// Extends the contents by the next `bytes` of the file.
    pub(super) fn accept(&mut self, bytes: u64) {
        self.end += bytes;
    }

    /// Durably erases what an interrupted write has left after the contents.
    pub(super) fn erase_tail(&mut self, disk: &Disk) -> io::Result<()> {
        self.length = self.file.metadata()?.len();
        self.write_zeros(disk, self.end..self.length)?;
        disk.sync(&self.file)
    }

    /// Returns what follows the contents.
    pub(super) fn read_tail(&self) -> io::Result<Vec<u8>> {
        let mut tail = vec![0; self.length.saturating_sub(self.end) as usize];
        read_available(&self.file, self.end, &mut tail)?;
        Ok(tail)
    }

    pub(super) fn write_zeros(&self, disk: &Disk, range: Range<u64>) -> io::Result<()> {
        for offset in range.clone().step_by(MAX_ZEROS_PER_WRITE as usize) {
            let count = MAX_ZEROS_PER_WRITE.min(range.end - offset);
            disk.write(&self.file, offset, &vec![0; count as usize])?;
        }
        Ok(())
    }
}
