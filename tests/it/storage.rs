//! Tests of the folder store, and of the errors for invalid store URLs.

mod feeds;
mod simulated;

use std::process::Command;

use weir_policy::ids::{SessionId, SystemVersion};
use weir_protocol::record::UpdateRecord;
use weir_runtime::storage::folder::FolderStorage;
use weir_runtime::storage::{Storage, StorageWrite};
use weir_solver::{Change, Update};

use crate::support::TestRng;
use crate::support::storage::check_contract;

#[test]
fn folder_satisfies_storage_contract() {
    let directory = tempfile::tempdir().unwrap();
    check_contract(1 << 20, || Box::new(FolderStorage::open(directory.path()).unwrap()));
}

/// Encodes an update record for `session` that adds `version` to 40 entries of `b`.
fn record(session: SessionId, version: u64) -> Vec<u8> {
    let mut changes = Update::default();
    (0..40).for_each(|row| _ = changes.edit_b(row, Change::Add(version as f64), None));
    let update = UpdateRecord {
        translated: None,
        delta: changes,
        report: None,
        source: None,
        version: SystemVersion(version),
    };
    UpdateRecord::to_bytes(session, &[update])
}

/// Reopens `session` and returns the number of recovered updates and whether the log was truncated,
/// or `None` if the store or a record's checksum detects corruption.
///
/// Asserts that the recovered records equal the written ones.
fn recovered_updates(storage: &mut FolderStorage, session: SessionId) -> Option<(usize, bool)> {
    storage.close();
    let stored =
        storage.acquire(session, false).ok()?.acquired().expect("the session is in the store");
    let records = || [&stored.checkpoint].into_iter().chain(&stored.updates);
    if records().any(|it| UpdateRecord::from_bytes(session, it).is_err()) {
        return None;
    }
    assert!(records().zip(1..).all(|(found, version)| *found == record(session, version)));
    Some((stored.updates.len(), stored.is_truncated))
}

#[test]
fn corruption_is_detected_and_affects_only_one_session() {
    const UPDATES: usize = 5;
    let directory = tempfile::tempdir().unwrap();
    let [damaged, other] = [1, 2].map(SessionId::from_random_bits);
    let folder = directory.path();
    let mut storage = FolderStorage::open(folder).unwrap();
    let sessions = [damaged, other].map(|session| StorageWrite::Checkpoint {
        session,
        epoch: 0,
        version: SystemVersion(0),
        is_persistent: false,
        record: record(session, 1),
    });
    storage.commit(&sessions).unwrap();
    for number in 2..2 + UPDATES as u64 {
        let update = |session| StorageWrite::Updates {
            session,
            number,
            version: None,
            record: record(session, number),
        };
        storage.commit(&[damaged, other].map(update)).unwrap();
    }
    let path = folder.join(damaged.to_string());
    let file = std::fs::read(&path).unwrap();
    let mut rng = TestRng::seeded(3);
    for _ in 0..1_000 {
        let mut file = file.clone();
        let offset = rng.below(file.len());
        file[offset] ^= 1 << rng.below(8);
        std::fs::write(&path, &file).unwrap();
        assert_eq!(recovered_updates(&mut storage, damaged), None, "byte {offset}");
        assert_eq!(
            std::fs::read(&path).unwrap()[24..],
            file[24..],
            "a corrupted file must be left unchanged"
        );
    }
    assert_eq!(recovered_updates(&mut storage, other), Some((UPDATES, false)));

    // Losing acknowledged data is corruption, even if the file is cut at a record boundary.
    let update_bytes = record(damaged, 1).len() + 25;
    let boundaries = (0..=UPDATES).map(|records| 24 + records * update_bytes);
    for length in boundaries.chain((0..100).map(|_| rng.below(file.len()))) {
        std::fs::write(&path, &file[..length]).unwrap();
        assert_eq!(recovered_updates(&mut storage, damaged), None, "{length} of {}", file.len());
    }

    // A power loss can leave a partial record, possibly followed by zeros.
    let number = UPDATES as u64 + 2;
    let next = || {
        let record = record(damaged, number);
        [StorageWrite::Updates { session: damaged, number, version: None, record }]
    };
    for _ in 0..100 {
        std::fs::write(&path, &file).unwrap();
        assert_eq!(recovered_updates(&mut storage, damaged), Some((UPDATES, false)));
        let before = std::fs::read(&path).unwrap();
        storage.commit(&next()).unwrap();
        let after = std::fs::read(&path).unwrap();
        let length = before.len() + rng.below(update_bytes);
        let mut truncated = [&before, &after[before.len()..length]].concat();
        truncated.resize(length + rng.below(2) * 5_000, 0);
        std::fs::write(&path, &truncated).unwrap();
        let is_truncated = truncated.len() > before.len();
        assert_eq!(
            recovered_updates(&mut storage, damaged),
            Some((UPDATES, is_truncated)),
            "{length}"
        );
        // The next commit must be readable despite the torn write.
        storage.commit(&next()).unwrap();
        assert_eq!(
            recovered_updates(&mut storage, damaged),
            Some((UPDATES + 1, false)),
            "{length}"
        );
    }
}

#[test]
fn errors_never_print_the_store_password() {
    let schemes = ["redis", "valkey", "redis+sentinel", "redis+unix"];
    let addresses = schemes.map(|scheme| {
        ["127.0.0.1:1/0", ":x/"].map(|host| format!("{scheme}://user:secret@{host}"))
    });
    let malformed = ["redis:/:secret@host:1", ":secret@host:1", "host:6379,password=secret"];
    for address in addresses.as_flattened().iter().map(String::as_str).chain(malformed) {
        // `--parent 0` is not the real parent process, so the server does not wait for Redis.
        let output = Command::new(env!("CARGO_BIN_EXE_weir"))
            .args(["serve", "--port", "0", "--parent", "0", "--store", address])
            .output()
            .unwrap();
        let stderr = String::from_utf8(output.stderr).unwrap();
        let is_valid = address == "redis://user:secret@127.0.0.1:1/0";
        assert_eq!(output.status.code(), Some(if is_valid { 0 } else { 2 }), "{stderr}");
        assert!(!stderr.is_empty() && !stderr.contains("secret"), "{stderr}");
    }
}
