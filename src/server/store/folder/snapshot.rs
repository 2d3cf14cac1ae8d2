//! [`Snapshot`]: the entries that a session has at one moment, which any thread can read later.
//!
//! It holds the files open. Entries are only appended to them, and a compaction replaces or removes
//! whole files, so the entries stay as they are. Only a deletion overwrites them, which reads as damage.

use std::fs::File;
use std::io;
use std::ops::Range;

use super::disk::read_available;
use super::entry::Replay;
use super::journal::JournalEntries;

pub(super) struct Snapshot {
    pub start: Start,
    /// Oldest first.
    pub journals: Vec<JournalEntries>,
}

/// What precedes the entries in the journals.
pub(super) enum Start {
    /// Nothing, because they begin with a checkpoint.
    Empty,
    /// A file that is missing.
    Lost,
    File {
        file: File,
        entries: Range<u64>,
        /// Whether it has all entries that it should have.
        is_current: bool,
    },
}

impl Snapshot {
    /// Returns the size of the entries in bytes.
    pub(super) fn bytes(&self) -> u64 {
        let in_file = match &self.start {
            Start::Empty | Start::Lost => 0,
            Start::File { entries, .. } => entries.end.saturating_sub(entries.start),
        };
        in_file + self.journals.iter().map(JournalEntries::bytes).sum::<u64>()
    }

    /// Reads and replays the entries, as far as they are intact.
    pub(super) fn replay(&self) -> io::Result<Replay> {
        let mut replay = Replay::default();
        match &self.start {
            Start::Empty => {}
            Start::Lost => replay.mark_damaged(),
            Start::File { file, entries, is_current } => {
                let mut bytes = vec![0; entries.end.saturating_sub(entries.start) as usize];
                read_available(file, entries.start, &mut bytes)?;
                replay.apply(&bytes);
                if !is_current {
                    replay.mark_damaged();
                }
            }
        }

        for journal in &self.journals {
            replay.apply(&journal.read()?);
        }
        Ok(replay)
    }
}
