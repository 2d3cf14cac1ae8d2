//! Contract tests of every `FeedLog` backend.

use std::time::Duration;

use weir::ids::{FeedName, FeedPosition};
use weir::policy::access::Tenant;
use weir::runtime::clock::Clock;
use weir::runtime::feed_log::{
    AppendOutcome, Entry, FeedError, FeedId, FeedLog, MAX_FEEDS, NewEntry,
};
use weir::runtime::storage::Storage;
use weir::runtime::storage::folder::FolderStorage;
use weir::runtime::storage::local_feeds::LocalFeeds;

use crate::storage::{HOUR, Redis, open_storage};

fn feed(tenant: &str, name: &str) -> FeedId {
    FeedId { tenant: Tenant::new(tenant), name: FeedName::new(name).unwrap() }
}

fn entry(key: u8, bytes: usize) -> NewEntry {
    NewEntry { key: key.into(), content_digest: bytes as u64, record: vec![key; bytes] }
}

fn read_all_after(log: &mut dyn FeedLog, feed: &FeedId, start: FeedPosition) -> Vec<Entry> {
    let mut all: Vec<Entry> = vec![];
    loop {
        let page = log.read(feed, all.last().map_or(start, |it| it.position)).unwrap();
        if page.entries.is_empty() {
            return all;
        }
        all.extend(page.entries);
    }
}

pub fn check_contract(storage: &dyn Storage) {
    let open = || storage.feeds(&Clock::system(), HOUR).unwrap();
    let (mut log, prices) = (open(), feed("a", "prices"));
    let start = log.append(&prices, vec![]).unwrap().head;
    let entries = vec![entry(1, 5), entry(2, 5), entry(1, 5), entry(2, 6)];
    let outcomes = log.append(&prices, entries).unwrap().outcomes;
    drop(log);

    // Entries and idempotency keys survive a restart.
    let mut log = open();
    let [first, second]: [Entry; 2] = read_all_after(&mut *log, &prices, start).try_into().unwrap();
    let (one, two) = (first.position, second.position);
    assert_eq!((first.previous, second.previous, second.record), (start, one, vec![2; 5]));
    use AppendOutcome::{Accepted, Conflict, Duplicate};
    assert_eq!(outcomes, [Accepted(one), Accepted(two), Duplicate(one), Conflict(two)]);
    assert_eq!(log.append(&prices, vec![entry(2, 5)]).unwrap().outcomes, [Duplicate(two)]);

    // Only three entries of 5 MiB are retained, and the reader can detect that earlier ones were
    // dropped.
    for key in 3..=7 {
        log.append(&prices, vec![entry(key, 5 << 20)]).unwrap();
    }
    let retained = read_all_after(&mut *log, &prices, two);
    assert_eq!(retained.iter().map(|it| it.record[0]).collect::<Vec<_>>(), [5, 6, 7]);
    assert!(retained[0].previous > two);

    // If a reader is ahead of the head, the log has lost entries. The head then moves past the
    // reader, so that no position is reused.
    let beyond_head = FeedPosition(retained[2].position.0 + 1_000_000_000);
    let head = log.read(&prices, beyond_head).unwrap().head;
    log.append(&prices, vec![entry(1, 5)]).unwrap();
    assert!(head > beyond_head);
    assert_eq!(read_all_after(&mut *log, &prices, beyond_head)[0].previous, head);
}

fn check_limits(open: impl Fn(Duration) -> Box<dyn FeedLog>) {
    let mut log = open(HOUR);
    log.append(&feed("a", "prices"), vec![entry(1, 5)]).unwrap();
    for number in 1..MAX_FEEDS {
        log.append(&feed("a", &number.to_string()), vec![]).unwrap();
    }
    let extra = feed("a", "surplus");
    assert_eq!(log.append(&extra, vec![]), Err(FeedError::TooMany(extra.name)));
    log.append(&feed("b", "prices"), vec![]).unwrap();
    assert_eq!(read_all_after(&mut *log, &feed("b", "prices"), FeedPosition(0)), []);

    // Expired feeds do not count toward the limit.
    let mut log = open(Duration::ZERO);
    for number in 0..=MAX_FEEDS {
        log.append(&feed("c", &number.to_string()), vec![]).unwrap();
    }
}

#[test]
fn redis_satisfies_feed_log_contract() {
    let redis = Redis::start();
    let storage = open_storage(&redis, 1, 1);
    check_contract(&storage);
    check_limits(|time_to_live| storage.feeds(&Clock::system(), time_to_live).unwrap());
}

#[test]
fn in_memory_feeds_enforce_the_same_limits() {
    check_limits(|time_to_live| Box::new(LocalFeeds::new(Clock::system(), time_to_live, None)));
}

#[test]
fn folder_satisfies_feed_log_contract() {
    check_contract(&FolderStorage::open(tempfile::tempdir().unwrap().path()).unwrap());
}

#[test]
fn corrupted_feed_reads_as_a_gap() {
    let (directory, prices) = (tempfile::tempdir().unwrap(), feed("a", "prices"));
    let storage = FolderStorage::open(directory.path()).unwrap();
    let open = || storage.feeds(&Clock::system(), HOUR).unwrap();
    let start = open().append(&prices, vec![]).unwrap().head;
    open().append(&prices, vec![entry(1, 1_000)]).unwrap();
    let files = std::fs::read_dir(directory.path().join("feeds")).unwrap();
    let file = files.map(|it| it.unwrap().path()).find(|it| !it.ends_with("lock")).unwrap();
    let mut bytes = std::fs::read(&file).unwrap();
    bytes[500] ^= 1;
    std::fs::write(file, bytes).unwrap();
    let page = open().read(&prices, start).unwrap();
    assert!(page.entries.is_empty() && page.head > start, "{page:?}");
}
