//! What every feed log promises, each by the real one.

use std::time::Duration;

use weir::ids::{FeedName, FeedPosition};
use weir::policy::access::Tenant;
use weir::runtime::clock::Clock;
use weir::runtime::feed_log::{
    Entry, FEEDS_MAX, FeedFault, FeedId, FeedLog, FeedVerdict, NewEntry,
};
use weir::runtime::storage::Storage;
use weir::runtime::storage::folder::FolderStorage;
use weir::runtime::storage::local_feeds::LocalFeeds;

use crate::storage::{HOUR, Redis, node};

fn feed(tenant: &str, name: &str) -> FeedId {
    FeedId { tenant: Tenant::new(tenant), name: FeedName::new(name).unwrap() }
}

fn entry(name: u8, bytes: usize) -> NewEntry {
    NewEntry { name: name.into(), content: bytes as u64, record: vec![name; bytes] }
}

fn all_after(log: &mut dyn FeedLog, feed: &FeedId, start: FeedPosition) -> Vec<Entry> {
    let mut all: Vec<Entry> = vec![];
    loop {
        let page = log.read(feed, all.last().map_or(start, |it| it.position)).unwrap();
        if page.entries.is_empty() {
            return all;
        }
        all.extend(page.entries);
    }
}

pub fn check(storage: &dyn Storage) {
    let open = || storage.feeds(&Clock::system(), HOUR).unwrap();
    let (mut log, prices) = (open(), feed("a", "prices"));
    let start = log.append(&prices, vec![]).unwrap().head;
    let sent = vec![entry(1, 5), entry(2, 5), entry(1, 5), entry(2, 6)];
    let verdicts = log.append(&prices, sent).unwrap().verdicts;
    drop(log);

    // Entries and names outlast the process.
    let mut log = open();
    let [first, second]: [Entry; 2] = all_after(&mut *log, &prices, start).try_into().unwrap();
    let (one, two) = (first.position, second.position);
    assert_eq!((first.previous, second.previous, second.record), (start, one, vec![2; 5]));
    use FeedVerdict::{Accepted, Duplicate, NameTaken};
    assert_eq!(verdicts, [Accepted(one), Accepted(two), Duplicate(one), NameTaken(two)]);
    assert_eq!(log.append(&prices, vec![entry(2, 5)]).unwrap().verdicts, [Duplicate(two)]);

    // Three entries of 5 MiB fit, and the reader sees that others came before.
    for name in 3..=7 {
        log.append(&prices, vec![entry(name, 5 << 20)]).unwrap();
    }
    let held = all_after(&mut *log, &prices, two);
    assert_eq!(held.iter().map(|it| it.record[0]).collect::<Vec<_>>(), [5, 6, 7]);
    assert!(held[0].previous > two);

    // A reader is ahead of a log that has lost its end. No position is given twice then.
    let lost = FeedPosition(held[2].position.0 + 1_000_000_000);
    let head = log.read(&prices, lost).unwrap().head;
    log.append(&prices, vec![entry(1, 5)]).unwrap();
    assert!(head > lost);
    assert_eq!(all_after(&mut *log, &prices, lost)[0].previous, head);
}

fn check_limits(open: impl Fn(Duration) -> Box<dyn FeedLog>) {
    let mut log = open(HOUR);
    log.append(&feed("a", "prices"), vec![entry(1, 5)]).unwrap();
    for number in 1..FEEDS_MAX {
        log.append(&feed("a", &number.to_string()), vec![]).unwrap();
    }
    let surplus = feed("a", "surplus");
    assert_eq!(log.append(&surplus, vec![]), Err(FeedFault::TooMany(surplus.name)));
    log.append(&feed("b", "prices"), vec![]).unwrap();
    assert_eq!(all_after(&mut *log, &feed("b", "prices"), FeedPosition(0)), []);

    // Feeds whose time is over make room.
    let mut log = open(Duration::ZERO);
    for number in 0..=FEEDS_MAX {
        log.append(&feed("c", &number.to_string()), vec![]).unwrap();
    }
}

#[test]
fn a_redis_keeps_feeds() {
    let redis = Redis::start();
    let storage = node(&redis, 1, 1);
    check(&storage);
    check_limits(|time_to_live| storage.feeds(&Clock::system(), time_to_live).unwrap());
}

#[test]
fn feeds_in_memory_have_the_same_limits() {
    check_limits(|time_to_live| Box::new(LocalFeeds::new(Clock::system(), time_to_live, None)));
}

#[test]
fn a_folder_keeps_feeds() {
    check(&FolderStorage::open(tempfile::tempdir().unwrap().path()).unwrap());
}

#[test]
fn a_damaged_feed_is_a_gap_for_its_readers() {
    let (folder, prices) = (tempfile::tempdir().unwrap(), feed("a", "prices"));
    let storage = FolderStorage::open(folder.path()).unwrap();
    let open = || storage.feeds(&Clock::system(), HOUR).unwrap();
    let start = open().append(&prices, vec![]).unwrap().head;
    open().append(&prices, vec![entry(1, 1_000)]).unwrap();
    let files = std::fs::read_dir(folder.path().join("feeds")).unwrap();
    let file = files.map(|it| it.unwrap().path()).find(|it| !it.ends_with("lock")).unwrap();
    let mut bytes = std::fs::read(&file).unwrap();
    bytes[500] ^= 1;
    std::fs::write(file, bytes).unwrap();
    let page = open().read(&prices, start).unwrap();
    assert!(page.entries.is_empty() && page.head > start, "{page:?}");
}
