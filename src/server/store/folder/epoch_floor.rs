//! The record of the epochs that were started while the journal had no room.
//!
//! A restored session needs an epoch that it has never had, which normally takes an entry in the journal.
//! Any space reserved for that would run out after enough restarts on a full disk. So the file
//! `epoch-floor` holds the highest epoch that has no entry, and every later epoch of any session is above
//! it. The file is overwritten in place, within one sector, which needs no space and is atomic.

use std::io::{self, ErrorKind};

use super::disk::Disk;
use super::entry::{checksum, verified};

const NAME: &str = "epoch-floor";

#[derive(Clone, Copy)]
pub(super) struct EpochFloor(u64);

impl EpochFloor {
    /// Reads the floor. It is 0 if the folder has none, as a new one and one of layout 16.
    pub(super) fn load(disk: &Disk) -> io::Result<Self> {
        let bytes = match std::fs::read(disk.path(NAME)) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Self(0)),
            Err(error) => return Err(error),
        };

        let epoch = verified(&bytes).and_then(|epoch| epoch.try_into().ok());
        epoch.map(|epoch| Self(u64::from_le_bytes(epoch))).ok_or_else(|| {
            io::Error::other(
                "the file `epoch-floor` in the store folder is damaged, so versions that were served \
                 on a full disk could be reused; check the disk, and delete that file to open the \
                 store as it is",
            )
        })
    }

    /// Durably creates the file, unless it exists.
    pub(super) fn allocate(self, disk: &Disk) -> io::Result<()> {
        if disk.path(NAME).exists() { Ok(()) } else { disk.replace(NAME, &encode(self.0)) }
    }

    /// Returns the next epoch of a session whose entries end in `stored_epoch`.
    pub(super) fn next_epoch(self, stored_epoch: u64) -> u64 {
        self.0.max(stored_epoch) + 1
    }

    /// Durably raises the floor to `epoch`. Fails if the file has not been [allocated](Self::allocate).
    pub(super) fn raise(&mut self, disk: &Disk, epoch: u64) -> io::Result<()> {
        let file = disk.open(NAME)?.ok_or(ErrorKind::NotFound)?;
        disk.write(&file, 0, &encode(epoch))?;
        disk.sync(&file)?;
        self.0 = epoch;
        Ok(())
    }
}

fn encode(epoch: u64) -> Vec<u8> {
    let epoch = epoch.to_le_bytes();
    [epoch, checksum(&epoch)].concat()
}
