//! Tests of the feed logs in memory and in a folder.

use std::path::Path;

use weir_runtime::clock::Clock;
use weir_store::SessionLog;
use weir_store::feed_log::FeedLog;
use weir_store::folder::FolderStorage;
use weir_store::local_feeds::LocalFeeds;

use crate::support::storage::HOUR;
use crate::support::storage::feeds::{
    NO_LIMIT, check_feed_contract, check_limits, check_restore, entry, feed,
};
use crate::support::storage::holds::{
    check_expiry_of_held_feeds, check_held_tombstone, check_holds,
};

#[test]
fn compaction_frees_the_space_of_a_deleted_feed() {
    let directory = tempfile::tempdir().unwrap();
    let prices = feed("a", "prices");
    let storage = FolderStorage::open(directory.path()).unwrap();
    let mut log = storage.feeds(&Clock::system(), HOUR);
    log.append(&prices, vec![entry(1, 1 << 20)], NO_LIMIT).unwrap();
    log.delete(&prices).unwrap();
    drop((log, storage));

    reopen_feeds(directory.path()).heads(&[prices]).unwrap();
    let files = std::fs::read_dir(directory.path().join("feeds")).unwrap();
    assert!(files.map(|file| file.unwrap().metadata().unwrap().len()).sum::<u64>() < 1 << 18);
}

#[test]
fn in_memory_feeds_enforce_the_same_limits() {
    check_limits(|time_to_live| Box::new(LocalFeeds::in_memory(Clock::system(), time_to_live)));
}

fn reopen_feeds(folder: &Path) -> Box<dyn FeedLog> {
    FolderStorage::open(folder).unwrap().feeds(&Clock::system(), HOUR)
}

#[test]
fn folder_satisfies_feed_log_contract() {
    let directory = tempfile::tempdir().unwrap();
    check_feed_contract(|| reopen_feeds(directory.path()));
}

#[test]
fn folder_restores_a_feed_whole_or_not_at_all() {
    let directory = tempfile::tempdir().unwrap();
    check_restore(|| reopen_feeds(directory.path()));
}

#[test]
fn folder_keeps_what_followers_have_not_read() {
    let directory = tempfile::tempdir().unwrap();
    check_holds(|| reopen_feeds(directory.path()));
}

#[test]
fn local_feed_lasts_as_long_as_it_has_a_follower() {
    let open = |time_to_live| LocalFeeds::in_memory(Clock::system(), time_to_live);
    check_expiry_of_held_feeds(|time_to_live| Box::new(open(time_to_live)));
    check_held_tombstone(&mut open(HOUR));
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
    let mut log = open();
    let page = log.read(&prices, start).unwrap();
    assert_eq!(log.take_damage().len(), 1);
    assert!(page.entries.is_empty() && page.head > start, "{page:?}");
}
