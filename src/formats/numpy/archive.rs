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
    place: ZipArchiveEntryWayfinder,
    method: CompressionMethod,
    /// Bytes that it claims to inflate to.
    claimed: u64,
}

/// Arrays of an archive; a matrix has six at most.
const MEMBERS_MAX: usize = 64;

/// The head of an array, with room for long ones.
const HEAD_BYTES: u64 = 4 << 10;

/// Bytes reserved in advance at most; what is longer grows as it inflates.
const RESERVED_BYTES_MAX: u64 = 1 << 20;

impl<'f> Archive<'f> {
    /// Reads the list of what is in it.
    ///
    /// # Errors
    /// It is no zip archive, or one of many files.
    pub fn open(file: &'f [u8]) -> Result<Self, NumpyError> {
        let zip = ZipArchive::from_slice(file).map_err(|error| unreadable(&error))?;
        let mut members = BTreeMap::new();
        let mut entries = zip.entries();
        while let Some(entry) = entries.next_entry().map_err(|error| unreadable(&error))? {
            if members.len() == MEMBERS_MAX {
                let message = format!("it has more than {MEMBERS_MAX} files");
                return Err(NumpyError::Archive { message });
            }
            let name = String::from_utf8_lossy(entry.file_path().as_ref()).into_owned();
            let member = Member {
                place: entry.wayfinder(),
                method: entry.compression_method(),
                claimed: entry.uncompressed_size_hint(),
            };
            members.insert(name.trim_end_matches(".npy").to_owned(), member);
        }
        Ok(Self { zip, members })
    }

    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.members.keys().map(String::as_str)
    }

    /// To how many bytes all arrays together claim to inflate.
    pub fn claimed_bytes(&self) -> u64 {
        self.members.values().fold(0, |sum, member| sum.saturating_add(member.claimed))
    }

    /// The array `name`, if there is one.
    ///
    /// # Errors
    /// It cannot be inflated or is none.
    pub fn array(&self, name: &str) -> Result<Option<Array<'static>>, NumpyError> {
        let Some(&member) = self.members.get(name) else { return Ok(None) };
        let mut file = Vec::with_capacity(member.claimed.min(RESERVED_BYTES_MAX) as usize);
        self.inflate(name, member, member.claimed.saturating_add(1), &mut file)?;
        if file.len() as u64 != member.claimed {
            let message = "it inflates to another size than the archive says".to_owned();
            return Err(NumpyError::Malformed { array: name.to_owned(), message });
        }
        Array::read(name, file).map(Some)
    }

    /// How many numbers the array `name` claims to have; 0 where there is none.
    pub fn length_of(&self, name: &str) -> Result<u64, NumpyError> {
        let Some(&member) = self.members.get(name) else { return Ok(0) };
        let mut head = vec![];
        self.inflate(name, member, HEAD_BYTES, &mut head)?;
        let header = Header::read(name, &head)?;
        Ok(member.claimed.saturating_sub(header.bytes as u64) / header.scalar.bytes as u64)
    }

    /// Inflates at most `bytes_max` bytes of a member into `file`.
    fn inflate(
        &self,
        name: &str,
        member: Member,
        bytes_max: u64,
        file: &mut Vec<u8>,
    ) -> Result<(), NumpyError> {
        let entry = self.zip.get_entry(member.place).map_err(|error| unreadable(&error))?;
        let read = match member.method {
            CompressionMethod::STORE => {
                entry.verifying_reader(entry.data()).take(bytes_max).read_to_end(file)
            }
            CompressionMethod::DEFLATE => {
                let inflated = DeflateDecoder::new(entry.data());
                entry.verifying_reader(inflated).take(bytes_max).read_to_end(file)
            }
            _ => {
                return Err(NumpyError::Unsupported {
                    array: name.to_owned(),
                    found: "its way of compression".to_owned(),
                    instead: "save it with `scipy.sparse.save_npz` or `numpy.savez`",
                });
            }
        };
        read.map(drop).map_err(|error| unreadable(&error))
    }
}

fn unreadable(error: &dyn std::error::Error) -> NumpyError {
    NumpyError::Archive { message: error.to_string() }
}
