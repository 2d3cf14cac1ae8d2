//! The history of a session: a folder `ID.history` with one file for each segment.
//!
//! A segment is written before the checkpoint that ends it. After a crash in between, the next checkpoint
//! retains the same records again, and a reader skips the versions that it has seen.

use std::io::{self, ErrorKind};

use weir_policy::history::{Archive, ArchivePlan, Segment};
use weir_policy::ids::SessionId;

use super::disk::{Disk, staged_for};
use super::snapshot::Snapshot;
use crate::StorageError;
use crate::history::{History, join_log, parse_segments, split_log};

pub(super) struct SegmentFolder(Disk);

impl SegmentFolder {
    pub(super) fn new(store: &Disk, session: SessionId) -> Self {
        Self(store.subfolder(&format!("{session}.history")))
    }

    /// Retains the `current` log as `archive` asks, and drops the segments that are too old or too many.
    /// O(its bytes + segments).
    pub(super) fn archive(&self, current: Option<&Snapshot>, archive: &Archive) -> io::Result<()> {
        if !archive.retention.is_on() {
            return self.remove();
        }
        let names = self.names()?;
        for interrupted in names.iter().filter(|name| staged_for(name).is_some()) {
            self.0.remove(interrupted)?;
        }

        let log = join_log(&read_records(current)?);
        let ArchivePlan { added, dropped } = archive.plan(&parse_segments(names), log.len() as u64);
        // This comes first, because it may make the room that the new segment needs.
        for segment in dropped {
            self.0.remove(&segment.to_string())?;
        }
        let Some(added) = added else { return Ok(()) };
        self.0.create_folder()?;
        self.0.replace(&added.to_string(), &log)
    }

    /// Removes all segments, which is durable after the next sync of the store's folder.
    pub(super) fn remove(&self) -> io::Result<()> {
        self.0.remove_folder()
    }

    fn names(&self) -> io::Result<Vec<String>> {
        empty_if_missing(self.0.names())
    }
}

pub(super) struct FolderHistory {
    pub segments: SegmentFolder,
    /// `None` if the session is missing.
    pub current: Option<Snapshot>,
}

impl History for FolderHistory {
    fn segments(&mut self) -> Result<Vec<Segment>, StorageError> {
        self.segments.names().map(parse_segments).map_err(StorageError::new)
    }

    fn read_segment(&mut self, segment: Segment) -> Result<Vec<Vec<u8>>, StorageError> {
        let log = std::fs::read(self.segments.0.path(&segment.to_string()));
        Ok(split_log(&empty_if_missing(log).map_err(StorageError::new)?).collect())
    }

    fn current_bytes(&mut self) -> Result<u64, StorageError> {
        Ok(self.current.as_ref().map_or(0, Snapshot::bytes))
    }

    fn read_current(&mut self) -> Result<Vec<Vec<u8>>, StorageError> {
        read_records(self.current.as_ref()).map_err(StorageError::new)
    }
}

/// Returns the checkpoint and the updates of a log. There are none if the checkpoint is lost.
fn read_records(log: Option<&Snapshot>) -> io::Result<Vec<Vec<u8>>> {
    let stored = log.map(Snapshot::replay).transpose()?.map(|replay| replay.into_session());
    let stored = stored.filter(|stored| !stored.checkpoint.is_empty());
    let records = stored.map(|stored| [stored.checkpoint].into_iter().chain(stored.updates));
    Ok(records.into_iter().flatten().collect())
}

fn empty_if_missing<T>(result: io::Result<Vec<T>>) -> io::Result<Vec<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(vec![]),
        result => result,
    }
}
