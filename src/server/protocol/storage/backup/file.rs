//! The lines of a backup: a header, one line per session, and the SHA-256 of all earlier lines.

use std::io::{self, BufRead, Read, Write};

use ring::digest::{Context, SHA256};
use serde::{Deserialize, Serialize};

use super::error::BackupError;
use crate::values::keys::Hex;
use crate::values::timestamp::Timestamp;

/// The version of the format that this program writes.
pub const BACKUP_VERSION: u32 = 1;
const FORMAT_NAME: &str = "weir-backup";
const MAX_HEADER_BYTES: usize = 1_024;
const CHECKSUM_LINE_BYTES: usize = r#"{"sha256":""}"#.len() + 64 + 1;

/// The first line of a backup.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct BackupHeader {
    format: String,
    pub version: u32,
    /// The time at which the backup started, in RFC 3339.
    pub created_at: String,
}

impl BackupHeader {
    pub fn new(now: Timestamp) -> Self {
        let format = FORMAT_NAME.to_owned();
        Self { format, version: BACKUP_VERSION, created_at: now.to_string() }
    }

    fn parse(line: &[u8]) -> Result<Self, BackupError> {
        let header = serde_json::from_slice::<Self>(line).ok();
        let header = header.filter(|header| header.format == FORMAT_NAME);
        let header = header.ok_or(BackupError::NotBackup)?;
        if header.version != BACKUP_VERSION {
            let found = header.version;
            return Err(BackupError::UnsupportedVersion { expected: BACKUP_VERSION, found });
        }
        Ok(header)
    }
}

fn checksum_line(hasher: Context) -> String {
    let digest: [u8; 32] = hasher.finish().as_ref().try_into().expect("SHA-256 has 32 bytes");
    format!("{{\"sha256\":\"{}\"}}\n", Hex(digest))
}

/// Writes a backup. Its output cannot be restored before [`finish`](Self::finish).
pub struct BackupWriter<W> {
    output: W,
    hasher: Context,
}

impl<W: Write> BackupWriter<W> {
    /// Writes the header.
    ///
    /// # Errors
    /// Returns any error from `output`.
    pub fn new(output: W, header: &BackupHeader) -> io::Result<Self> {
        let mut writer = Self { output, hasher: Context::new(&SHA256) };
        writer.append(&serde_json::to_vec(header)?)?;
        Ok(writer)
    }

    /// Writes an encoded session, and the end of its line.
    ///
    /// # Errors
    /// Returns any error from the output.
    pub fn append(&mut self, line: &[u8]) -> io::Result<()> {
        for part in [line, b"\n"] {
            self.hasher.update(part);
            self.output.write_all(part)?;
        }
        Ok(())
    }

    /// Writes the checksum, and flushes the output.
    ///
    /// # Errors
    /// Returns any error from the output.
    pub fn finish(mut self) -> io::Result<()> {
        self.output.write_all(checksum_line(self.hasher).as_bytes())?;
        self.output.flush()
    }
}

/// Reads a backup, with one session in memory at a time.
pub struct BackupReader<R> {
    pub header: BackupHeader,
    input: R,
    hasher: Context,
}

impl<R: BufRead> BackupReader<R> {
    /// Reads the header.
    ///
    /// # Errors
    /// Fails unless `input` starts like a backup of a supported version.
    pub fn new(mut input: R) -> Result<Self, BackupError> {
        let mut line = vec![];
        input.by_ref().take(MAX_HEADER_BYTES as u64).read_until(b'\n', &mut line)?;
        let mut hasher = Context::new(&SHA256);
        hasher.update(&line);
        Ok(Self { header: BackupHeader::parse(&line)?, input, hasher })
    }

    /// Returns the next encoded session, or `None` at the end. Only then is it known that the
    /// earlier ones were intact.
    ///
    /// # Errors
    /// [`BackupError::Damaged`], [`BackupError::Io`].
    pub fn next_session(&mut self) -> Result<Option<Vec<u8>>, BackupError> {
        let mut line = vec![];
        self.input.read_until(b'\n', &mut line)?;
        if self.input.fill_buf()?.is_empty() {
            let is_intact = line == checksum_line(self.hasher.clone()).as_bytes();
            return if is_intact { Ok(None) } else { Err(BackupError::Damaged) };
        }
        self.hasher.update(&line);
        line.pop();
        Ok(Some(line))
    }
}

/// Returns the backup that has only the encoded `session`.
pub fn to_export(header: &BackupHeader, session: &[u8]) -> Vec<u8> {
    let mut export = Vec::with_capacity(MAX_HEADER_BYTES + session.len() + CHECKSUM_LINE_BYTES);
    let written = BackupWriter::new(&mut export, header)
        .and_then(|mut writer| writer.append(session).and_then(|()| writer.finish()));
    written.expect("writing to a Vec cannot fail");
    export
}

/// Checks a backup that has exactly one session, and returns that without copying it.
///
/// # Errors
/// See [`BackupError`].
pub fn from_export(export: &[u8]) -> Result<&[u8], BackupError> {
    let BackupReader { input: rest, mut hasher, .. } = BackupReader::new(export)?;
    let length = rest.len().checked_sub(CHECKSUM_LINE_BYTES).ok_or(BackupError::Damaged)?;
    let (sessions, checksum) = rest.split_at(length);
    hasher.update(sessions);
    if checksum != checksum_line(hasher).as_bytes() {
        return Err(BackupError::Damaged);
    }
    let session = sessions.strip_suffix(b"\n").filter(|session| !session.contains(&b'\n'));
    session.ok_or(BackupError::NotOneSession)
}
