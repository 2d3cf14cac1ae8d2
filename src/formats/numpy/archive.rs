//! Reads the arrays in an `.npz` archive. No array is decompressed beyond its declared size.

use std::collections::BTreeMap;
use std::io::Read;

use flate2::Crc;
use flate2::bufread::DeflateDecoder;
use rawzip::{
    CompressionMethod, ZipArchive, ZipArchiveEntryWayfinder, ZipSliceArchive, ZipVerification,
};

use super::array::Array;
use super::header::{Header, MAX_DATA_OFFSET};
use super::{ARCHIVE_MAGIC, DeclaredSize, NumpyError};

/// An `.npz` archive in memory.
pub struct Archive<'f> {
    zip: ZipSliceArchive<&'f [u8]>,
    members: BTreeMap<String, Member>,
}

#[derive(Clone, Copy)]
struct Member {
    location: ZipArchiveEntryWayfinder,
    method: CompressionMethod,
    /// The uncompressed size, in bytes, that the zip directory declares for one array of an `.npz`
    /// archive.
    declared_bytes: u64,
}

/// Maximum number of arrays in an archive. A linear system has at most eight.
const MAX_MEMBERS: usize = 64;

/// Maximum number of bytes to preallocate. Larger buffers grow during decompression.
const MAX_RESERVED_BYTES: u64 = 1 << 20;

impl<'f> Archive<'f> {
    /// Reads the directory of the archive, without decompressing anything.
    ///
    /// # Errors
    /// Fails if `file` is not a zip archive or has more than 64 members.
    pub fn open(file: &'f [u8]) -> Result<Self, NumpyError> {
        // Zip allows other data before an archive, but callers recognize one by its first bytes.
        if !file.starts_with(ARCHIVE_MAGIC) {
            let message = "it does not start with an array".to_owned();
            return Err(NumpyError::Archive { message });
        }

        let zip = ZipArchive::from_slice(file).map_err(|error| archive_error(&error))?;
        let mut members = BTreeMap::new();
        let mut entries = zip.entries();
        while let Some(entry) = entries.next_entry().map_err(|error| archive_error(&error))? {
            if members.len() == MAX_MEMBERS {
                let message = format!("it contains more than {MAX_MEMBERS} files");
                return Err(NumpyError::Archive { message });
            }
            let name = String::from_utf8_lossy(entry.file_path().as_ref()).into_owned();
            let member = Member {
                location: entry.wayfinder(),
                method: entry.compression_method(),
                declared_bytes: entry.uncompressed_size_hint(),
            };
            members.insert(name.trim_end_matches(".npy").to_owned(), member);
        }
        Ok(Self { zip, members })
    }

    /// Iterates over the names of the arrays, in sorted order and without the extension `.npy`.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.members.keys().map(String::as_str)
    }

    /// Returns the total declared uncompressed size of all arrays.
    pub fn declared_bytes(&self) -> u64 {
        self.members.values().fold(0, |sum, member| sum.saturating_add(member.declared_bytes))
    }

    /// Returns whether any array is compressed.
    pub fn is_compressed(&self) -> bool {
        self.members.values().any(|member| member.method != CompressionMethod::STORE)
    }

    /// Returns the declared size of all arrays. Decompresses only their headers.
    pub(super) fn declared_size(&self) -> DeclaredSize {
        let mut size = DeclaredSize::default();
        for (name, &member) in &self.members {
            size.add_array(member.declared_bytes, self.header(name, member).ok());
        }
        size
    }

    /// Decompresses the array `name`, or returns `None` if it does not exist.
    ///
    /// # Errors
    /// Fails if the member cannot be decompressed or is not a valid array.
    pub fn array(&self, name: &str) -> Result<Option<Array<'static>>, NumpyError> {
        let Some(&member) = self.members.get(name) else { return Ok(None) };
        let mut file = Vec::with_capacity(member.declared_bytes.min(MAX_RESERVED_BYTES) as usize);
        let expected =
            self.inflate(name, member, member.declared_bytes.saturating_add(1), &mut file)?;
        if file.len() as u64 != member.declared_bytes {
            let message = "the decompressed size differs from the declared size".to_owned();
            return Err(NumpyError::Malformed { array: name.to_owned(), message });
        }
        // flate2 has a faster checksum than the verifying reader of rawzip.
        let mut crc = Crc::new();
        crc.update(&file);
        let found = ZipVerification { crc: crc.sum(), uncompressed_size: file.len() as u64 };
        expected.valid(found).map_err(|error| archive_error(&error))?;
        Array::read(name, file).map(Some)
    }

    /// Returns the number of elements that the declared size of the array `name` implies, or 0 if
    /// it does not exist. Decompresses only the start of the array.
    pub fn array_len(&self, name: &str) -> Result<u64, NumpyError> {
        let Some(&member) = self.members.get(name) else { return Ok(0) };
        Ok(self.header(name, member)?.elements_in(member.declared_bytes))
    }

    fn header(&self, name: &str, member: Member) -> Result<Header, NumpyError> {
        let mut prefix = vec![];
        self.inflate(name, member, MAX_DATA_OFFSET as u64, &mut prefix)?;
        Header::read(name, &prefix)
    }

    /// Decompresses at most `max_bytes` bytes of a member into `file`. Returns the checksum that the
    /// whole member must have.
    fn inflate(
        &self,
        name: &str,
        member: Member,
        max_bytes: u64,
        file: &mut Vec<u8>,
    ) -> Result<ZipVerification, NumpyError> {
        let entry = self.zip.get_entry(member.location).map_err(|error| archive_error(&error))?;
        let read = match member.method {
            CompressionMethod::STORE => entry.data().take(max_bytes).read_to_end(file),
            CompressionMethod::DEFLATE => {
                DeflateDecoder::new(entry.data()).take(max_bytes).read_to_end(file)
            }
            _ => {
                return Err(NumpyError::Unsupported {
                    array: name.to_owned(),
                    found: "a compression method other than deflate".to_owned(),
                    hint: "save a matrix with `scipy.sparse.save_npz`, or an update with \
                           `numpy.savez`",
                });
            }
        };
        read.map(|_| entry.claim_verifier()).map_err(|error| archive_error(&error))
    }
}

fn archive_error(error: &dyn std::error::Error) -> NumpyError {
    NumpyError::Archive { message: error.to_string() }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The position of the checksum in an entry of the directory.
    const CHECKSUM_OFFSET: usize = 16;

    #[test]
    fn array_with_a_wrong_checksum_is_rejected() {
        let mut file = include_bytes!("../../../tests/it/cases/numpy/csr.npz").to_vec();
        let failures = |file: &[u8]| {
            let archive = Archive::open(file).unwrap();
            archive.names().filter(|name| archive.array(name).is_err()).count()
        };
        assert_eq!(failures(&file), 0);
        let entry = memchr::memmem::find(&file, b"PK\x01\x02").unwrap();
        file[entry + CHECKSUM_OFFSET] ^= 1;
        assert_eq!(failures(&file), 1);
    }
}
