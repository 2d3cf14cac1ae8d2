//! The arrays of an `.npz` archive. None inflates to more than the archive claims of it.

use std::collections::BTreeMap;
use std::io::Read;

use flate2::bufread::DeflateDecoder;
use rawzip::{CompressionMethod, ZipArchive, ZipArchiveEntryWayfinder, ZipSliceArchive};

use super::NumpyError;
use super::array::Array;
use super::header::Header;

/// An archive that is read from memory.
pub struct Archive<'f> {
    zip: ZipSliceArchive<&'f [u8]>,
    members: BTreeMap<String, Member>,
}

#[derive(Clone, Copy)]
struct Member {
    location: ZipArchiveEntryWayfinder,
    method: CompressionMethod,
    /// Bytes that it claims to inflate to.
    declared_bytes: u64,
}

/// Arrays of an archive; a matrix has six at most.
const MAX_MEMBERS: usize = 64;

/// The head of an array, with room for long ones.
const HEADER_BYTES: u64 = 4 << 10;

/// Bytes reserved in advance at most; what is longer grows as it inflates.
const MAX_RESERVED_BYTES: u64 = 1 << 20;

impl<'f> Archive<'f> {
    /// Reads the list of what is in it.
    ///
    /// # Errors
    /// It is no zip archive, or one of many files.
    pub fn open(file: &'f [u8]) -> Result<Self, NumpyError> {
        let zip = ZipArchive::from_slice(file).map_err(|error| archive_error(&error))?;
        let mut members = BTreeMap::new();
        let mut entries = zip.entries();
        while let Some(entry) = entries.next_entry().map_err(|error| archive_error(&error))? {
            if members.len() == MAX_MEMBERS {
                let message = format!("it has more than {MAX_MEMBERS} files");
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

    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.members.keys().map(String::as_str)
    }

    /// To how many bytes all arrays together claim to inflate.
    pub fn declared_bytes(&self) -> u64 {
        self.members.values().fold(0, |sum, member| sum.saturating_add(member.declared_bytes))
    }

    /// The array `name`, if there is one.
    ///
    /// # Errors
    /// It cannot be inflated or is none.
    pub fn array(&self, name: &str) -> Result<Option<Array<'static>>, NumpyError> {
        let Some(&member) = self.members.get(name) else { return Ok(None) };
        let mut file = Vec::with_capacity(member.declared_bytes.min(MAX_RESERVED_BYTES) as usize);
        self.inflate(name, member, member.declared_bytes.saturating_add(1), &mut file)?;
        if file.len() as u64 != member.declared_bytes {
            let message = "it inflates to another size than the archive says".to_owned();
            return Err(NumpyError::Malformed { array: name.to_owned(), message });
        }
        Array::read(name, file).map(Some)
    }

    /// How many numbers the array `name` claims to have; 0 where there is none.
    pub fn array_len(&self, name: &str) -> Result<u64, NumpyError> {
        let Some(&member) = self.members.get(name) else { return Ok(0) };
        let mut prefix = vec![];
        self.inflate(name, member, HEADER_BYTES, &mut prefix)?;
        let header = Header::read(name, &prefix)?;
        Ok(member.declared_bytes.saturating_sub(header.bytes as u64) / header.dtype.bytes as u64)
    }

    /// Inflates at most `max_bytes` bytes of a member into `file`.
    fn inflate(
        &self,
        name: &str,
        member: Member,
        max_bytes: u64,
        file: &mut Vec<u8>,
    ) -> Result<(), NumpyError> {
        let entry = self.zip.get_entry(member.location).map_err(|error| archive_error(&error))?;
        let read = match member.method {
            CompressionMethod::STORE => {
                entry.verifying_reader(entry.data()).take(max_bytes).read_to_end(file)
            }
            CompressionMethod::DEFLATE => {
                let inflated = DeflateDecoder::new(entry.data());
                entry.verifying_reader(inflated).take(max_bytes).read_to_end(file)
            }
            _ => {
                return Err(NumpyError::Unsupported {
                    array: name.to_owned(),
                    found: "its way of compression".to_owned(),
                    hint: "save it with `scipy.sparse.save_npz` or `numpy.savez`",
                });
            }
        };
        read.map(drop).map_err(|error| archive_error(&error))
    }
}

fn archive_error(error: &dyn std::error::Error) -> NumpyError {
    NumpyError::Archive { message: error.to_string() }
}
