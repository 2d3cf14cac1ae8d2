//! Tests of the feed log in Redis.

use weir_policy::ids::FeedPosition;
use weir_runtime::clock::Clock;
use weir_store::SessionLog;
use weir_store::feed_log::{AppendOutcome, FeedError, Hold};

use crate::storage::open_storage;
use crate::support::redis::Redis;
use crate::support::storage::HOUR;
use crate::support::storage::feeds::{
    NO_LIMIT, check_feed_contract, check_limits, check_restore, entry, feed, read_all_after,
};
use crate::support::storage::holds::{
    check_expiry_of_held_feeds, check_held_tombstone, check_holds, follower,
};

#[test]
fn redis_satisfies_feed_log_contract() {
    let redis = Redis::start();
    let storage = open_storage(&redis, 1, 1);
    check_feed_contract(|| storage.feeds(&Clock::system(), HOUR));
    check_limits(|time_to_live| storage.feeds(&Clock::system(), time_to_live));
}

#[test]
fn redis_restores_a_feed_whole_or_not_at_all() {
    let redis = Redis::start();
    let storage = open_storage(&redis, 1, 1);
    check_restore(|| storage.feeds(&Clock::system(), HOUR));
    assert_eq!(redis.command(&["KEYS", "weir:feeds:*:log:*"]).trim(), "");
}

#[test]
fn redis_keeps_what_followers_have_not_read() {
    let redis = Redis::start();
    let storage = open_storage(&redis, 1, 1);
    let open = |time_to_live| storage.feeds(&Clock::system(), time_to_live);
    check_holds(|| open(HOUR));
    check_expiry_of_held_feeds(open);
    check_held_tombstone(&mut *open(HOUR));
}

#[test]
fn full_redis_rejects_only_new_entries() {
    let redis = Redis::start();
    let mut log = open_storage(&redis, 1, 1).feeds(&Clock::system(), HOUR);
    let [prices, lost] = [feed("a", "prices"), feed("a", "lost")];
    let head = log.append(&prices, vec![entry(1, 5)], NO_LIMIT).unwrap().head;
    redis.command(&["CONFIG", "SET", "maxmemory", "1"]);
    assert_eq!(log.append(&prices, vec![entry(2, 5)], NO_LIMIT), Err(FeedError::Full));
    assert_eq!(log.append(&lost, vec![], NO_LIMIT), Err(FeedError::Full));
    let retry = log.append(&prices, vec![entry(1, 5)], NO_LIMIT).unwrap();
    assert_eq!(retry.outcomes, [AppendOutcome::Duplicate(head)]);
    log.hold(&prices, &[Hold { follower: follower(0), position: head }]).unwrap();
    assert_eq!(log.followers().unwrap()[&prices], [follower(0)]);
    log.release(&prices, &[follower(0)]).unwrap();
    log.mark_followers_known().unwrap();
    assert_eq!(read_all_after(&mut *log, &prices, FeedPosition(0)).len(), 1);
    assert!(log.read(&lost, head).unwrap().head > head);
    log.delete(&lost).unwrap();
    assert_eq!(log.list(&prices.tenant).unwrap().len(), 1);
    log.delete(&prices).unwrap();
    assert_eq!(log.heads(&[prices]).unwrap(), [Some(head)]);
    assert_eq!(redis.command(&["KEYS", "weir:feeds:*:*"]).trim(), "");
}
