//! Tests of the feed logs in memory and in a folder.

use std::path::Path;

use weir_runtime::clock::Clock;
use weir_runtime::feed_log::FeedLog;
use weir_runtime::storage::Storage;
use weir_runtime::storage::folder::FolderStorage;
use weir_runtime::storage::local_feeds::LocalFeeds;

use crate::support::storage::HOUR;
use crate::support::storage::feeds::{NO_LIMIT, check_feed_contract, check_limits, entry, feed};

#[test]
fn compaction_frees_the_space_of_a_deleted_feed() {
    let directory = tempfile::tempdir().unwrap();
    let prices = feed("a", "prices");
    let storage = FolderStorage::open(directory.path()).unwrap();
    let mut log = storage.feeds(&Clock::system(), HOUR).unwrap();
    log.append(&prices, vec![entry(1, 1 << 20)], NO_LIMIT).unwrap();
    log.delete(&prices).unwrap();
    drop((log, storage));

    reopen_feeds(directory.path()).heads(&[prices]).unwrap();
    let files = std::fs::read_dir(directory.path().join("feeds")).unwrap();
    assert!(files.map(|file| file.unwrap().metadata().unwrap().len()).sum::<u64>() < 1 << 18);
}

#[test]
fn in_memory_feeds_enforce_the_same_limits() {
    check_limits(|time_to_live| Box::new(LocalFeeds::new(Clock::system(), time_to_live, None)));
}

fn reopen_feeds(folder: &Path) -> Box<dyn FeedLog> {
    FolderStorage::open(folder).unwrap().feeds(&Clock::system(), HOUR).unwrap()
}

#[test]
fn folder_satisfies_feed_log_contract() {
    let directory = tempfile::tempdir().unwrap();
    check_feed_contract(|| reopen_feeds(directory.path()));
}

#[test]
fn corrupted_feed_reads_as_a_gap() {
    let directory = tempfile::tempdir().unwrap();
    let prices = feed("a", "prices");
    let open = || reopen_feeds(directory.path());
    let start = open().append(&prices, vec![], NO_LIMIT).unwrap().head;
    open().append(&prices, vec![entry(1, 1_000)], NO_LIMIT).unwrap();
    let file = directory.path().join("feeds/journal-1");
    let mut bytes = std::fs::read(&file).unwrap();
    bytes[500] ^= 1;
    std::fs::write(file, bytes).unwrap();
    let page = open().read(&prices, start).unwrap();
    assert!(page.entries.is_empty() && page.head > start, "{page:?}");
}
