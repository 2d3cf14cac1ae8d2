//! Finds the journals that an earlier process has left, and removes what it no longer needed.

use std::collections::BTreeSet;
use std::io;

use weir_policy::ids::SessionId;

use super::disk::{Disk, staged_for};
use super::journal::Journal;
use super::manifest::Manifest;

/// Returns the journals that have not been compacted, oldest first.
///
/// # Errors
/// Fails if one that the `manifest` lists is missing, or if one has lost entries of unknown sessions.
pub(super) fn recover_journals(disk: &Disk, manifest: &Manifest) -> io::Result<Vec<Journal>> {
    remove_leftovers(disk)?;

    let mut numbers = BTreeSet::from_iter(manifest.journals.keys().copied());
    numbers.extend(disk.names()?.iter().filter_map(|name| Journal::number_of(name)));
    let (compacted, numbers): (Vec<_>, Vec<_>) =
        numbers.into_iter().partition(|number| manifest.is_compacted(*number));

    let journals = numbers.into_iter().map(|number| Journal::recover(disk, number, manifest));
    let mut journals: Vec<_> = journals.collect::<io::Result<_>>()?;
    for number in compacted {
        Journal::remove(disk, number)?;
    }

    // If the creation of the last journal was interrupted, only its predecessor has emergency space.
    let has_predecessor = journals.len() > 1;
    let is_unfinished = |last: &mut Journal| {
        has_predecessor && last.bytes() == 0 && !manifest.is_active(last.number())
    };
    if let Some(unfinished) = journals.pop_if(is_unfinished) {
        Journal::remove(disk, unfinished.number())?;
    }
    Ok(journals)
}

/// Removes the files that an interrupted compaction had not completed, or had marked as retired.
fn remove_leftovers(disk: &Disk) -> io::Result<()> {
    for name in disk.names()? {
        if let Some(number) = Journal::retired_by(&name) {
            // The mark goes last, or a crash could leave a part of the journal to be replayed.
            disk.sync_folder()?;
            Journal::remove(disk, number)?;
            disk.sync_folder()?;
            disk.remove(&name)?;
        } else if staged_for(&name).is_some_and(|stem| stem.parse::<SessionId>().is_ok()) {
            disk.remove(&name)?;
        }
    }
    Ok(())
}
