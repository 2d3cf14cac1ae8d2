//! The contract of every `FeedLog` backend for the holds of followers.

use std::collections::BTreeMap;
use std::time::Duration;

use weir_policy::ids::{FeedPosition, SessionId, SessionName};
use weir_store::feed_log::{FeedError, FeedLog, FollowerId, Hold, MAX_FEED_BYTES, MAX_TOMBSTONES};

use crate::support::TestRng;
use crate::support::storage::feeds::{NO_LIMIT, entry, feed, read_all_after};

pub(crate) fn follower(number: usize) -> FollowerId {
    let name = SessionName::new(&format!("follower-{number}")).unwrap();
    FollowerId { session: SessionId::from_random_bits(number as u128), name }
}

/// The test's own record of a feed and its holds.
#[derive(Default)]
struct Model {
    /// The position and size of every entry that was ever accepted.
    entries: Vec<(FeedPosition, usize)>,
    holds: BTreeMap<FollowerId, FeedPosition>,
}

impl Model {
    fn unread(&self, after: FeedPosition) -> impl Iterator<Item = &(FeedPosition, usize)> {
        self.entries.iter().filter(move |(position, _)| *position > after)
    }

    /// Returns the followers whose unread entries would not fit into a feed with `bytes` more.
    fn overflowing(&self, bytes: usize) -> Vec<FollowerId> {
        let unread_bytes = |after| self.unread(after).map(|(_, bytes)| bytes).sum::<usize>();
        let holds = self.holds.iter();
        let overflowing = holds.filter(|(_, after)| unread_bytes(**after) + bytes > MAX_FEED_BYTES);
        overflowing.map(|(follower, _)| *follower).collect()
    }
}

/// Checks that an append fails exactly if it would drop an unread entry, under random appends, reads,
/// releases and restarts. Every call to `open` must reopen the same log.
pub(crate) fn check_holds(open: impl Fn() -> Box<dyn FeedLog>) {
    let mut rng = TestRng::seeded(7);
    let mut log = open();
    let mut model = Model::default();
    let prices = feed("held", "prices");
    let mut head = log.append(&prices, vec![], NO_LIMIT).unwrap().head;
    let mut rejections = 0;

    for key in 0..80 {
        let follower = follower(rng.below(3));
        match rng.below(10) {
            0 | 1 => {
                // A new follower starts at the head, and any other reads a part of its entries.
                let start = model.holds.get(&follower).copied().unwrap_or(head);
                let read = model.unread(start).take(rng.below(8)).last();
                let position = read.map_or(start, |(position, _)| *position);
                let late = Hold { follower, position: FeedPosition(0) };
                log.hold(&prices, &[Hold { follower, position }, late]).unwrap();
                model.holds.insert(follower, position);
            }
            2 => {
                log.release(&prices, &[follower]).unwrap();
                model.holds.remove(&follower);
            }
            3 => {
                drop(log);
                log = open();
                let held = log.followers().unwrap().remove(&prices).unwrap_or_default();
                assert!(held.iter().eq(model.holds.keys()));
                // A restart may undo advances, which the followers then repeat.
                for (&follower, &position) in &model.holds {
                    log.hold(&prices, &[Hold { follower, position }]).unwrap();
                }
            }
            _ => {
                let entry = entry(key, (2 << 20) + rng.below(2 << 20));
                let bytes = entry.bytes();
                let overflowing = model.overflowing(bytes);
                match log.append(&prices, vec![entry], NO_LIMIT) {
                    Ok(appended) => {
                        assert_eq!(overflowing, []);
                        head = appended.head;
                        model.entries.push((head, bytes));
                    }
                    Err(FeedError::Held { followers, .. }) => {
                        assert_eq!(followers, overflowing);
                        rejections += 1;
                    }
                    Err(error) => panic!("{error}"),
                }
            }
        }

        let [summary] = &log.list(&prices.tenant).unwrap()[..] else { panic!("one feed") };
        assert!(summary.position == head && summary.bytes <= MAX_FEED_BYTES as u64);
        if let Some(&oldest) = model.holds.values().min().filter(|_| key % 8 == 7) {
            let positions = read_all_after(&mut *log, &prices, oldest).into_iter();
            let expected = model.unread(oldest).map(|(position, _)| *position);
            assert!(positions.map(|entry| entry.position).eq(expected));
        }
    }
    assert!(rejections > 0 && model.entries.len() > 10, "{rejections} rejections");
}

/// Checks that a feed or a tombstone lasts as long as it has a hold.
pub(crate) fn check_expiry_of_held_feeds(open: impl Fn(Duration) -> Box<dyn FeedLog>) {
    let mut log = open(Duration::ZERO);
    let [prices, unfollowed] = ["prices", "unfollowed"].map(|name| feed("expiry", name));
    let held = [prices.clone()];
    log.hold(&prices, &[Hold { follower: follower(0), position: FeedPosition(0) }]).unwrap();
    let head = log.append(&prices, vec![entry(1, 5)], NO_LIMIT).unwrap().head;
    log.append(&unfollowed, vec![entry(1, 5)], NO_LIMIT).unwrap();
    let listed = log.list(&prices.tenant).unwrap();
    assert!(listed.iter().map(|summary| &summary.feed).eq([&prices.name]));
    assert_eq!(read_all_after(&mut *log, &prices, FeedPosition(0)).len(), 1);

    log.delete(&prices).unwrap();
    assert_eq!(log.list(&prices.tenant).unwrap(), []);
    assert_eq!(log.heads(&held).unwrap(), [Some(head)]);

    log.append(&prices, vec![entry(2, 5)], NO_LIMIT).unwrap();
    assert_eq!(log.list(&prices.tenant).unwrap().len(), 1);
    log.release(&prices, &[follower(0)]).unwrap();
    assert_eq!(log.list(&prices.tenant).unwrap(), []);
    assert!(!log.followers().unwrap().contains_key(&prices));
}

/// Checks that the limit on tombstones spares one that has a hold.
pub(crate) fn check_held_tombstone(log: &mut dyn FeedLog) {
    let prices = feed("tombstones", "prices");
    let position = log.append(&prices, vec![], NO_LIMIT).unwrap().head;
    log.hold(&prices, &[Hold { follower: follower(0), position }]).unwrap();
    log.delete(&prices).unwrap();
    for number in 0..=MAX_TOMBSTONES {
        let other = feed("tombstones", &number.to_string());
        log.append(&other, vec![], NO_LIMIT).unwrap();
        log.delete(&other).unwrap();
    }
    assert_eq!(log.heads(&[prices]).unwrap(), [Some(position)]);
}
