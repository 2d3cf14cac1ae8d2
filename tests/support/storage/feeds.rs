//! The contract of every `FeedLog` backend.

use std::time::Duration;

use weir_policy::access::Tenant;
use weir_policy::ids::{FeedName, FeedPosition};
use weir_protocol::feeds::FeedSummary;
use weir_store::feed_log::{
    AppendOutcome, ENTRY_OVERHEAD_BYTES, Entry, FeedError, FeedId, FeedLog, Hold, MAX_FEED_BYTES,
    MAX_FEEDS, MAX_TOMBSTONES, NewEntry, Page,
};

use crate::support::storage::HOUR;
use crate::support::storage::holds::follower;

pub(crate) const NO_LIMIT: u64 = u64::MAX;

pub(crate) fn feed(tenant: &str, name: &str) -> FeedId {
    FeedId { tenant: Tenant::new(tenant), name: FeedName::new(name).unwrap() }
}

pub(crate) fn entry(key: u8, bytes: usize) -> NewEntry {
    NewEntry { key: key.into(), content_digest: bytes as u64, record: vec![key; bytes] }
}

pub(crate) fn read_all_after(
    log: &mut dyn FeedLog,
    feed: &FeedId,
    start: FeedPosition,
) -> Vec<Entry> {
    let mut all: Vec<Entry> = vec![];
    loop {
        let page = log.read(feed, all.last().map_or(start, |entry| entry.position)).unwrap();
        if page.entries.is_empty() {
            return all;
        }
        all.extend(page.entries);
    }
}

/// Checks the `FeedLog` contract. Every call to `open` must reopen the same log.
pub(crate) fn check_feed_contract(open: impl Fn() -> Box<dyn FeedLog>) {
    let mut log = open();
    let prices = feed("a", "prices");
    let start = log.append(&prices, vec![], NO_LIMIT).unwrap().head;
    let entries = vec![entry(1, 5), entry(2, 5), entry(1, 5), entry(2, 6)];
    let outcomes = log.append(&prices, entries, NO_LIMIT).unwrap().outcomes;
    drop(log);

    // Entries and idempotency keys survive a restart.
    let mut log = open();
    let [first, second]: [Entry; 2] = read_all_after(&mut *log, &prices, start).try_into().unwrap();
    let one = first.position;
    let two = second.position;
    assert_eq!((first.previous, second.previous, second.record), (start, one, vec![2; 5]));
    use AppendOutcome::{Accepted, Conflict, Duplicate};
    assert_eq!(outcomes, [Accepted(one), Accepted(two), Duplicate(one), Conflict(two)]);
    assert_eq!(
        log.append(&prices, vec![entry(2, 5)], NO_LIMIT).unwrap().outcomes,
        [Duplicate(two)]
    );

    // Only three entries of 5 MiB are retained, and the reader can detect that earlier ones were
    // dropped.
    for key in 3..=7 {
        log.append(&prices, vec![entry(key, 5 << 20)], NO_LIMIT).unwrap();
    }
    let retained = read_all_after(&mut *log, &prices, two);
    assert_eq!(retained.iter().map(|entry| entry.record[0]).collect::<Vec<_>>(), [5, 6, 7]);
    assert!(retained[0].previous > two);
    let oversized = log.append(&prices, vec![entry(8, MAX_FEED_BYTES)], NO_LIMIT);
    assert_eq!(oversized, Err(FeedError::TooLarge));

    // If a reader is ahead of the head, the log has lost entries. The head then moves past the
    // reader, so that no position is reused.
    let beyond_head = FeedPosition(retained[2].position.0 + 1_000_000_000);
    let head = log.read(&prices, beyond_head).unwrap().head;
    log.append(&prices, vec![entry(1, 5)], NO_LIMIT).unwrap();
    assert!(head > beyond_head);
    assert_eq!(read_all_after(&mut *log, &prices, beyond_head)[0].previous, head);

    // A deletion survives a restart, and only a reader that was behind sees a gap.
    let head = log.append(&prices, vec![], NO_LIMIT).unwrap().head;
    log.delete(&prices).unwrap();
    drop(log);
    let mut log = open();
    assert_eq!(log.list(&prices.tenant).unwrap(), []);
    for after in [start, head] {
        assert_eq!(log.read(&prices, after).unwrap(), Page { head, entries: vec![] });
    }
    let [other, missing] = [feed("z", "prices"), feed("a", "missing")];
    let other_head = log.append(&other, vec![], NO_LIMIT).unwrap().head;
    assert_eq!(
        log.heads(&[missing, prices.clone(), other]).unwrap(),
        [None, Some(head), Some(other_head)]
    );
    // The idempotency key was deleted with the feed.
    let position = log.append(&prices, vec![entry(1, 5)], NO_LIMIT).unwrap().head;
    let only = Entry { previous: head, position, record: vec![1; 5] };
    assert_eq!(read_all_after(&mut *log, &prices, start), [only]);
    let bytes = 5 + ENTRY_OVERHEAD_BYTES as u64;
    assert_eq!(
        log.list(&prices.tenant).unwrap(),
        [FeedSummary { feed: prices.name, position, bytes }]
    );
}

/// Checks `restore` and `list_all`. Every call to `open` must reopen the same log, which is empty.
pub(crate) fn check_restore(open: impl Fn() -> Box<dyn FeedLog>) {
    let prices = feed("a", "prices");
    // Redis stages these in several parts.
    let entries = Vec::from_iter((0..2_500).map(|key| NewEntry { key, ..entry(key as u8, 5) }));
    let bytes = 2_500 * (5 + ENTRY_OVERHEAD_BYTES as u64);
    let exists = Err(FeedError::Exists(prices.name.clone()));

    let mut log = open();
    let earlier_cursor = log.append(&feed("b", "other"), vec![], NO_LIMIT).unwrap().head;
    let over_quota = Err(FeedError::OverQuota { max_bytes: bytes - 1 });
    assert_eq!(log.restore(&prices, entries.clone(), bytes - 1), over_quota);
    assert_eq!(log.list(&prices.tenant).unwrap(), []);
    log.restore(&prices, entries.clone(), bytes).unwrap();
    drop(log);

    let mut log = open();
    assert_eq!(log.restore(&prices, vec![], NO_LIMIT), exists);
    let all = log.list_all(&Default::default()).unwrap().by_tenant;
    let sizes = all.iter().map(|(tenant, feeds)| (tenant.as_str(), feeds[0].bytes));
    assert_eq!(Vec::from_iter(sizes), [("a", bytes), ("b", 0)]);
    let restored = read_all_after(&mut *log, &prices, FeedPosition(0));
    assert!(restored.iter().map(|entry| &entry.record).eq(entries.iter().map(|new| &new.record)));

    // Every key is known, but not even a follower from before the restore reads its update.
    let retried = log.append(&prices, entries.clone(), NO_LIMIT).unwrap();
    let duplicates = restored.iter().map(|entry| AppendOutcome::Duplicate(entry.position));
    assert_eq!(retried.outcomes, Vec::from_iter(duplicates));
    assert_eq!(read_all_after(&mut *log, &prices, earlier_cursor), []);

    // New entries follow the head, and displace the restored ones.
    let large = NewEntry { key: 9_999, ..entry(1, MAX_FEED_BYTES - ENTRY_OVERHEAD_BYTES) };
    let head = log.append(&prices, vec![large], NO_LIMIT).unwrap().head;
    let [only] = read_all_after(&mut *log, &prices, FeedPosition(0)).try_into().unwrap();
    assert_eq!(only.previous, retried.head);

    // A deleted feed can be restored once it has no follower.
    log.hold(&prices, &[Hold { follower: follower(0), position: head }]).unwrap();
    log.delete(&prices).unwrap();
    assert_eq!(log.restore(&prices, entries.clone(), NO_LIMIT), exists);
    log.release(&prices, &[follower(0)]).unwrap();
    log.restore(&prices, entries, NO_LIMIT).unwrap();
    assert_eq!(log.read(&prices, head).unwrap(), Page { head, entries: vec![] });

    for number in 1..MAX_FEEDS {
        log.restore(&feed("a", &number.to_string()), vec![], NO_LIMIT).unwrap();
    }
    let extra = feed("a", "surplus");
    assert_eq!(log.restore(&extra, vec![], NO_LIMIT), Err(FeedError::TooMany(extra.name)));
}

fn check_quota(log: &mut dyn FeedLog) {
    let [first, second, third] = ["first", "second", "third"].map(|name| feed("quota", name));
    let max_bytes = 2 * (100 + ENTRY_OVERHEAD_BYTES as u64);
    let over_quota = Err(FeedError::OverQuota { max_bytes });
    let head = log.append(&first, vec![entry(1, 100)], max_bytes).unwrap().head;
    assert_eq!(log.append(&first, vec![entry(2, 1), entry(3, 1)], max_bytes), over_quota);
    log.append(&second, vec![entry(1, 100)], max_bytes).unwrap();
    assert_eq!(log.append(&third, vec![entry(1, 1)], max_bytes), over_quota);
    assert_eq!(log.list(&first.tenant).unwrap().len(), 2);
    // A retry needs no room, and other tenants have their own limit.
    let retry = log.append(&first, vec![entry(1, 100)], 0).unwrap();
    assert_eq!((retry.head, retry.outcomes), (head, vec![AppendOutcome::Duplicate(head)]));
    log.append(&feed("other", "first"), vec![entry(1, 100)], max_bytes).unwrap();
    log.delete(&second).unwrap();
    log.append(&third, vec![entry(1, 100)], max_bytes).unwrap();
}

fn check_tombstone_limit(log: &mut dyn FeedLog) {
    let feeds =
        Vec::from_iter((0..=MAX_TOMBSTONES).map(|number| feed("churn", &format!("{number:03}"))));
    for feed in &feeds {
        log.append(feed, vec![], NO_LIMIT).unwrap();
        log.delete(feed).unwrap();
    }
    let heads = log.heads(&feeds).unwrap();
    assert_eq!((heads[0], heads.iter().flatten().count()), (None, MAX_TOMBSTONES));
}

pub(crate) fn check_limits(open: impl Fn(Duration) -> Box<dyn FeedLog>) {
    let mut log = open(HOUR);
    log.append(&feed("a", "prices"), vec![entry(1, 5)], NO_LIMIT).unwrap();
    for number in 1..MAX_FEEDS {
        log.append(&feed("a", &number.to_string()), vec![], NO_LIMIT).unwrap();
    }
    let extra = feed("a", "surplus");
    assert_eq!(log.append(&extra, vec![], NO_LIMIT), Err(FeedError::TooMany(extra.name)));
    log.append(&feed("b", "prices"), vec![], NO_LIMIT).unwrap();
    assert_eq!(read_all_after(&mut *log, &feed("b", "prices"), FeedPosition(0)), []);
    check_quota(&mut *log);
    check_tombstone_limit(&mut *log);

    // Expired feeds do not count toward the limit.
    let mut log = open(Duration::ZERO);
    for number in 0..=MAX_FEEDS {
        log.append(&feed("c", &number.to_string()), vec![], NO_LIMIT).unwrap();
    }
}
