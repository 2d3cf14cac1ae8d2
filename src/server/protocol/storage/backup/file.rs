//! The lines of a backup: a header, one line per item, and the SHA-256 of all earlier lines.

use std::io::{self, BufRead, Read, Write};

use ring::digest::{Context, SHA256};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::error::BackupError;
use crate::values::keys::Hex;
use crate::values::timestamp::Timestamp;

/// The latest version of the format. A file states the earliest one that has all its kinds of items, so
/// that as many readers as possible accept it.
pub const BACKUP_VERSION: u32 = 2;
const FORMAT_NAME: &str = "weir-backup";
const MAX_HEADER_BYTES: usize = 1_024;
const CHECKSUM_LINE_BYTES: usize = r#"{"sha256":""}"#.len() + 64 + 1;

/// What a line of a backup contains. The lines are in this order.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
#[schemars(inline)]
pub enum ItemKind {
    AgentKeys,
    Feed,
    #[default]
    Session,
}

impl ItemKind {
    /// Returns the version of the format that introduced this kind.
    pub fn version(self) -> u32 {
        match self {
            Self::Session => 1,
            Self::AgentKeys | Self::Feed => 2,
        }
    }
}

/// The first line of a backup.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct BackupHeader {
    format: String,
    pub version: u32,
    /// The time at which the backup started, in RFC 3339.
    pub created_at: String,
}

impl BackupHeader {
    /// Creates the header of a backup that has only sessions.
    pub fn new(now: Timestamp) -> Self {
        let format = FORMAT_NAME.to_owned();
        Self { format, version: ItemKind::Session.version(), created_at: now.to_string() }
    }

    /// Returns this header for a backup whose newest kind of item is `kind`.
    #[must_use]
    pub fn for_kind(&self, kind: ItemKind) -> Self {
        Self { version: kind.version(), ..self.clone() }
    }

    /// Returns what `line` of this backup contains. O(bytes).
    ///
    /// # Errors
    /// [`BackupError::InvalidItem`].
    pub fn kind_of(&self, line: &[u8]) -> Result<ItemKind, BackupError> {
        #[derive(Deserialize)]
        struct Item {
            #[serde(default)]
            r#type: ItemKind,
        }

        if self.version == ItemKind::Session.version() {
            return Ok(ItemKind::Session);
        }
        let item = serde_json::from_slice::<Item>(line);
        item.map(|item| item.r#type).map_err(|error| BackupError::invalid_item("line", error))
    }

    fn parse(line: &[u8]) -> Result<Self, BackupError> {
        let header = serde_json::from_slice::<Self>(line).ok();
        let header = header.filter(|header| header.format == FORMAT_NAME);
        let header = header.ok_or(BackupError::NotBackup)?;
        if !(1..=BACKUP_VERSION).contains(&header.version) {
            let found = header.version;
            return Err(BackupError::UnsupportedVersion { latest: BACKUP_VERSION, found });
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

    /// Writes an encoded item, and the end of its line.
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

/// Reads a backup, with one item in memory at a time.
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

    /// Returns the next encoded item, or `None` at the end. Only then is it known that the
    /// earlier ones were intact.
    ///
    /// # Errors
    /// [`BackupError::Damaged`], [`BackupError::Io`].
    pub fn next_item(&mut self) -> Result<Option<Vec<u8>>, BackupError> {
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

/// Returns the backup that has only the encoded `item`.
pub fn to_export(header: &BackupHeader, item: &[u8]) -> Vec<u8> {
    let mut export = Vec::with_capacity(MAX_HEADER_BYTES + item.len() + CHECKSUM_LINE_BYTES);
    let written = BackupWriter::new(&mut export, header)
        .and_then(|mut writer| writer.append(item).and_then(|()| writer.finish()));
    written.expect("writing to a Vec cannot fail");
    export
}

/// Checks a backup that has exactly one item, and returns that without copying it.
///
/// # Errors
/// See [`BackupError`].
pub fn from_export(export: &[u8]) -> Result<&[u8], BackupError> {
    let BackupReader { input: rest, mut hasher, .. } = BackupReader::new(export)?;
    let length = rest.len().checked_sub(CHECKSUM_LINE_BYTES).ok_or(BackupError::Damaged)?;
    let (items, checksum) = rest.split_at(length);
    hasher.update(items);
    if checksum != checksum_line(hasher).as_bytes() {
        return Err(BackupError::Damaged);
    }
    let item = items.strip_suffix(b"\n").filter(|item| !item.contains(&b'\n'));
    item.ok_or(BackupError::NotOneItem)
}
