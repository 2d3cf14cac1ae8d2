//! The backup file: a signature, the format version, each exported session after its length, a
//! length of 0, and the BLAKE3 hash of the sessions. Lengths are 64-bit little-endian integers.

use std::fs::File;
use std::io::{self, Read, Seek, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use weir_server::protocol::record::{FORMAT_VERSION, RecordError, SessionRecord};

const SIGNATURE: &[u8; 12] = b"weir backup\n";

#[derive(Debug, thiserror::Error)]
pub enum FileError {
    #[error("{0}; check the path, its permissions and the free space")]
    Io(#[from] io::Error),
    #[error("not a backup; pass a file that `weir backup` wrote")]
    NotBackup,
    #[error("the backup is damaged or truncated; use another copy")]
    Damaged,
    #[error(
        "this backup has sessions, but the server has none; check the URL, or use another file"
    )]
    WouldBeEmptied,
    #[error(transparent)]
    Record(#[from] RecordError),
}

pub struct BackupWriter {
    file: File,
    hasher: blake3::Hasher,
}

impl BackupWriter {
    /// Creates or truncates a file that only its owner can read, and locks it.
    pub fn create(path: &Path) -> io::Result<Self> {
        let mut file =
            File::options().write(true).create(true).truncate(false).mode(0o600).open(path)?;
        file.try_lock().map_err(|_| io::Error::other("another backup is writing this file"))?;
        file.set_len(0)?;
        file.write_all(&[&SIGNATURE[..], &[FORMAT_VERSION]].concat())?;
        Ok(Self { file, hasher: blake3::Hasher::new() })
    }

    pub fn append(&mut self, record: &[u8]) -> io::Result<()> {
        self.hasher.update(record);
        self.file.write_all(&(record.len() as u64).to_le_bytes())?;
        self.file.write_all(record)
    }

    pub fn finish(&mut self) -> io::Result<()> {
        self.append(&[])?;
        self.file.write_all(self.hasher.finalize().as_bytes())?;
        self.file.sync_all()
    }
}

pub struct BackupReader(File);

impl BackupReader {
    /// Opens a backup and validates all of it, with one session in memory at a time.
    pub fn open(path: &Path) -> Result<Self, FileError> {
        let (mut reader, mut hasher) = (Self(File::open(path)?), blake3::Hasher::new());
        if reader.read(SIGNATURE.len() as u64)? != SIGNATURE {
            return Err(FileError::NotBackup);
        }
        let found = reader.read(1)?[0];
        if found != FORMAT_VERSION {
            return Err(RecordError::UnsupportedFormat { found }.into());
        }
        let start = reader.0.stream_position()?;
        while let Some(record) = reader.next_record()? {
            SessionRecord::from_export(&record)?;
            hasher.update(&record);
        }
        if hasher.finalize() != reader.read(blake3::OUT_LEN as u64)?[..] || reader.remaining()? > 0
        {
            return Err(FileError::Damaged);
        }
        reader.0.seek(io::SeekFrom::Start(start))?;
        Ok(reader)
    }

    pub fn next_record(&mut self) -> Result<Option<Vec<u8>>, FileError> {
        let length = u64::from_le_bytes(self.read(8)?.try_into().expect("8 bytes were read"));
        (length > 0).then(|| self.read(length)).transpose()
    }

    fn read(&mut self, length: u64) -> Result<Vec<u8>, FileError> {
        if length > self.remaining()? {
            return Err(FileError::Damaged);
        }
        let mut bytes = vec![0; length as usize];
        self.0.read_exact(&mut bytes)?;
        Ok(bytes)
    }

    fn remaining(&mut self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len().saturating_sub(self.0.stream_position()?))
    }
}
