//! Tests that the stores of earlier versions open whole, and that data in an unknown format is refused
//! and left as it is.

use std::fs;
use std::time::Duration;

use serde_json::json;
use weir_policy::access::Tenant;
use weir_policy::formats::FORMATS;
use weir_policy::ids::{SessionId, SystemVersion};
use weir_runtime::clock::Clock;
use weir_runtime::ledger::Ledger;
use weir_store::folder::FolderStorage;
use weir_store::{SessionLog, StorageWrite};

use crate::support::http::client::post_json;
use crate::support::http::process::Process;
use crate::support::http::saved_stores::{
    Saved, assert_continues, assert_has_contents, copy_folder, saved_file, saved_formats,
};
use crate::support::http::upgrades::{assert_names_both_formats, future_record};

#[test]
fn every_supported_format_has_a_saved_set() {
    let saved = saved_formats();
    for format in [12, 16] {
        assert!(saved.contains(&format), "the set of format {format} is gone; restore it");
    }
    for format in FORMATS.oldest..=FORMATS.newest {
        assert!(saved.contains(&format), "format {format} has no set; run `.ci/run save-stores`");
    }
}

#[test]
fn saved_folder_of_each_format_opens_whole() {
    for format in saved_formats() {
        let folder = tempfile::tempdir().unwrap();
        copy_folder(&saved_file(format, "folder"), folder.path());
        let start = || Process::start(&["--store", folder.path().to_str().unwrap()]);

        let mut server = start();
        assert_has_contents(server.address, format, Saved::Folder);
        // An earlier version must refuse it from now on.
        let mark = fs::read_to_string(folder.path().join("format")).unwrap();
        assert_eq!(mark.trim(), format.max(FORMATS.oldest).to_string());

        server.kill();
        let server = start();
        assert_has_contents(server.address, format, Saved::Folder);
        assert_continues(server.address, format);
    }
}

#[test]
fn folder_of_format_17_is_raised_only_by_the_first_use_of_inputs() {
    let folder = tempfile::tempdir().unwrap();
    copy_folder(&saved_file(17, "folder"), folder.path());
    let start = || Process::start(&["--store", folder.path().to_str().unwrap()]);
    let mark = || fs::read_to_string(folder.path().join("format")).unwrap();
    let update = |server: &Process, body: serde_json::Value| {
        post_json(server.address, "/api/v1/sessions/named/costs", &body.to_string()).status
    };

    let mut server = start();
    assert_continues(server.address, 17);
    assert_eq!(mark(), "17\n");

    assert_eq!(update(&server, json!({"add_inputs": [{"name": "load", "b": {"0": 1}}]})), 200);
    assert_eq!(mark(), "18\n");

    server.kill();
    assert_eq!(update(&start(), json!({"inputs": {"load": 2}})), 200);
    assert_eq!(mark(), "18\n");
}

#[test]
fn saved_backup_of_each_format_restores_whole() {
    for format in saved_formats() {
        let folder = tempfile::tempdir().unwrap();
        let backup = saved_file(format, "backup.weir");
        let [folder_path, backup] = [folder.path(), &backup].map(|path| path.to_str().unwrap());
        let server = Process::start(&["--store", folder_path, "--restore", backup]);
        assert_has_contents(server.address, format, Saved::Backup);
        assert_continues(server.address, format);
    }
}

#[test]
fn folder_of_an_unreleased_format_is_refused_and_left_alone() {
    for mark in ["11", "15", "200", "notes"] {
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join("format"), mark).unwrap();
        assert!(FolderStorage::open(folder.path()).is_err());
        assert_eq!(fs::read_dir(&folder).unwrap().count(), 1);
        assert_eq!(fs::read_to_string(folder.path().join("format")).unwrap(), mark);
    }
}

#[test]
fn folder_with_sessions_but_no_format_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join(SessionId::from_bits(1).to_string()), "unknown layout").unwrap();
    assert!(FolderStorage::open(folder.path()).is_err());
    assert_eq!(fs::read_dir(&folder).unwrap().count(), 1);
}

#[test]
fn folder_that_is_recreated_while_in_use_is_marked_again() {
    let folder = tempfile::tempdir().unwrap();
    let mut storage = FolderStorage::open(folder.path()).unwrap();
    fs::remove_dir_all(&folder).unwrap();
    fs::create_dir(&folder).unwrap();
    let session = SessionId::from_bits(1);
    let record = vec![1];
    let write = StorageWrite::Checkpoint {
        session,
        epoch: 0,
        version: SystemVersion(0),
        record,
        archive: None,
    };
    storage.commit(&[write]).unwrap();
    assert!(folder.path().join("format").exists());
}

#[test]
fn feed_journal_of_another_format_is_not_deleted() {
    let folder = tempfile::tempdir().unwrap();
    let journal = || FolderStorage::open(&folder.path().join("feeds")).unwrap();
    let session = SessionId::from_bits(1);
    let record = future_record();
    let write = StorageWrite::Checkpoint {
        session,
        epoch: 0,
        version: SystemVersion(0),
        record,
        archive: None,
    };
    journal().commit(&[write]).unwrap();
    let mut feeds = FolderStorage::open(folder.path())
        .unwrap()
        .feeds(&Clock::system(), Duration::from_secs(60));
    assert_names_both_formats(&feeds.list(&Tenant::default()).unwrap_err().to_string());
    drop(feeds);
    let stored = journal().acquire(session, false).unwrap().acquired().unwrap();
    assert_eq!(stored.checkpoint, future_record());
}

#[test]
fn ledger_of_another_format_is_refused() {
    let error = Ledger::from_bytes(Box::new(tempfile::tempfile().unwrap()), &[2; 128]).unwrap_err();
    assert!(error.to_string().contains("expected 1, found 2"), "{error}");
}
