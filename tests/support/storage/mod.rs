//! The contract of every `SessionLog` backend.

pub(crate) mod feeds;
pub(crate) mod holds;
pub(crate) mod ownership;

use std::path::Path;
use std::time::Duration;

use weir_policy::access::Tenant;
use weir_policy::ids::{PublicKey, SessionId, SystemVersion};
use weir_policy::roster::{Roster, RosterChange};
use weir_store::folder::FolderStorage;
use weir_store::{AcquireOutcome, SessionLog, StorageError, StorageWrite, StoredSession};

pub(crate) const HOUR: Duration = Duration::from_secs(3_600);

// The values of `allow_takeover` in `SessionLog::acquire`.
pub(crate) const ALLOW_TAKEOVER: bool = true;
pub(crate) const NO_TAKEOVER: bool = false;

/// Returns a checkpoint at version 0 whose record is `[9; 4]`.
pub(crate) fn checkpoint_write(session: SessionId, epoch: u64) -> StorageWrite {
    checkpoint_with(session, epoch, vec![9; 4])
}

/// Returns a checkpoint at version 0.
pub(crate) fn checkpoint_with(session: SessionId, epoch: u64, record: Vec<u8>) -> StorageWrite {
    let version = SystemVersion(0);
    StorageWrite::Checkpoint { session, epoch, version, record, archive: None }
}

/// Returns the update that produces version `number`. Its record is the low byte of `number`, three
/// times.
pub(crate) fn update_write(session: SessionId, number: u64) -> StorageWrite {
    let version = Some(SystemVersion(number));
    StorageWrite::Updates { session, number, version, record: vec![number as u8; 3] }
}

/// Commits `write` and returns the error for its session, if any.
pub(crate) fn write_error(
    storage: &mut dyn SessionLog,
    write: StorageWrite,
) -> Option<StorageError> {
    let session = write.session();
    let mut failures = storage.commit(&[write]).err()?;
    Some(failures.remove(&session).unwrap())
}

fn check_rosters(mut open: impl FnMut() -> Box<dyn SessionLog>) {
    let mut roster = |tenant, change| open().roster(&Tenant::new(tenant), change).unwrap();
    let add = |name: &str, key| Some(RosterChange::Add(name.into(), PublicKey([key; 32])));
    let only = |name: &str, key| Roster([(name.into(), PublicKey([key; 32]))].into());
    assert_eq!(roster("../grid", add("é", 1)), only("é", 1));
    assert_eq!(roster("../grid", add("é", 2)), only("é", 1));
    assert_eq!(roster("heat", None), Roster::default());
    roster("../grid", add("b", 3));
    roster("../grid", Some(RosterChange::Remove("é".into())));
    assert_eq!(roster("../grid", None), only("b", 3));

    roster("emptied", add("c", 4));
    roster("emptied", Some(RosterChange::Remove("c".into())));
    let all = open().all_rosters(&Default::default()).unwrap();
    assert_eq!(all.by_tenant, [(Tenant::new("../grid"), only("b", 3))].into());
    assert_eq!(all.unreadable, [""; 0]);
}

/// Checks the `SessionLog` contract. Every call to `open` must reopen the same store.
pub(crate) fn check_contract(chunk_bytes: usize, mut open: impl FnMut() -> Box<dyn SessionLog>) {
    check_rosters(&mut open);

    let [first, second] = [1, 2].map(SessionId::from_random_bits);
    let record: Vec<u8> = (0..chunk_bytes / 2 * 3).map(|offset| (offset / 7) as u8).collect();
    let mut storage = open();
    assert_eq!(storage.sessions().unwrap(), []);
    let large = checkpoint_with(first, 0, record.clone());
    let small = checkpoint_with(second, 0, vec![9]);
    storage.commit(&[large, small, update_write(first, 2), update_write(first, 300)]).unwrap();
    storage.commit(&[update_write(second, 1), StorageWrite::Delete(second)]).unwrap();
    drop(storage);

    // The records survive restarts, and each acquisition starts a new epoch.
    for epoch in 1..3 {
        let mut storage = open();
        assert_eq!(storage.sessions().unwrap(), [first]);
        let stored = storage.acquire(first, NO_TAKEOVER).unwrap().acquired().unwrap();
        let expected = vec![vec![2; 3], vec![44; 3]];
        assert!(stored.checkpoint == record, "{} bytes", stored.checkpoint.len());
        assert_eq!((stored.epoch, stored.updates), (epoch, expected));
        assert_eq!(storage.acquire(second, ALLOW_TAKEOVER).unwrap(), AcquireOutcome::Missing);
    }

    // A checkpoint replaces the updates before it.
    let mut storage = open();
    storage.acquire(first, NO_TAKEOVER).unwrap();
    storage.commit(&[checkpoint_with(first, 3, vec![5; 4])]).unwrap();
    let stored = storage.acquire(first, NO_TAKEOVER).unwrap().acquired().unwrap();
    let expected = StoredSession {
        epoch: 4,
        checkpoint: vec![5; 4],
        updates: vec![],
        is_truncated: false,
        is_behind: false,
        is_takeover: false,
        previous_owner: None,
    };
    assert_eq!(stored, expected);

    storage.commit(&[StorageWrite::Delete(first)]).unwrap();
    let found = storage.acquire(first, ALLOW_TAKEOVER).unwrap();
    assert_eq!((storage.sessions().unwrap(), found), (vec![], AcquireOutcome::Missing));
}

/// Moves the journal of a store that no server is using to the sessions' files.
pub(crate) fn compact_folder(folder: &Path) {
    drop(FolderStorage::open(folder).unwrap());
}
