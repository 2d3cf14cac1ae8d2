//! Which updates of costs were accepted already: the same pair of sender and name counts once. Owns how
//! long names are remembered, and what is still known of those that are not.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use weir_solver::advanced::Edit;
use weir_solver::{Change, Update};

use crate::ids::{SystemVersion, UpdateKey, UpdateSource};

/// Numbered updates that are remembered in all, the newest. Of older ones it is known that they are old.
const NUMBERS_MAX: usize = 65_536;
/// At least so many ids are remembered, and at most about twice as many.
pub const IDS_MIN: usize = 1 << 19;
/// Each of them for at least so long.
pub const IDS_WINDOW: Duration = Duration::from_secs(10);
/// Senders of whom it is remembered up to which number or time they were heard, for as long as the session lives.
/// Numbers and times of more senders are refused: they may have counted before.
const SENDERS_MAX: usize = 1 << 20;

/// The names of updates that a session has accepted.
///
/// The last 65,536 numbers, at most about 200 bytes each, and the last 524,288 ids and more, about 50 bytes each. Of what
/// is forgotten, the largest number and the latest time are kept for each sender: an update that is not later is never
/// accepted again. An id without a time would be, so new ids are refused where they come faster than they can be
/// remembered.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct AcceptedUpdates {
    ids: RecentIds,
    /// When the first of the newer half came, as far as is known, by the node's clock.
    newer_since: Option<Duration>,
    senders: BTreeMap<Arc<str>, Sender>,
    order: VecDeque<(Arc<str>, u64)>,
    /// Senders of whom something was forgotten.
    forgetful: usize,
}

/// The ids of all senders. The older half is forgotten as a whole.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct RecentIds {
    newer: Ids,
    older: Ids,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
struct Ids {
    /// By a digest of sender and id.
    counted: BTreeMap<u128, Counted>,
    /// The latest time that a sender has given, as [`UpdateSource::sent_at`].
    latest: BTreeMap<Box<str>, i64>,
}

/// What is remembered of one sender, beside his ids.
#[derive(Debug, Clone, Default, PartialEq)]
struct Sender {
    sequences: BTreeMap<u64, Counted>,
    forgotten: Forgotten,
}

/// An update that has counted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counted {
    pub since: SystemVersion,
    /// Tells it from another update of the same name.
    content: u64,
}

/// Up to where it is not known any more which updates of a sender have counted.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Forgotten {
    pub sequence: Option<u64>,
    /// By the sender's own clock, as [`UpdateSource::sent_at`].
    pub sent_at: Option<i64>,
}

/// What is known of an update before it is applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Acquaintance {
    New,
    /// It has counted since this version.
    Accepted(SystemVersion),
    /// Another update of this name has counted since this version.
    NameTaken(SystemVersion),
    /// It is not later than this, up to which nothing is remembered.
    TooOld(Forgotten),
}

impl Counted {
    /// O(edits).
    pub fn of(delta: &Update, since: SystemVersion) -> Self {
        Self { since, content: digest(delta) }
    }
}

/// The same for equal deltas, on every machine.
pub fn digest(delta: &Update) -> u64 {
    let mut hasher = blake3::Hasher::new();
    for Edit { place, change, old_value } in delta.rhs() {
        hasher.update(b"b").update(&(place.row as u64).to_le_bytes());
        hash_values(&mut hasher, *change, *old_value);
    }
    for Edit { place, change, old_value } in delta.entries() {
        hasher.update(b"A").update(&(place.row as u64).to_le_bytes());
        hasher.update(&(place.col as u64).to_le_bytes());
        hash_values(&mut hasher, *change, *old_value);
    }
    let mut digest = [0; 8];
    hasher.finalize_xof().fill(&mut digest);
    u64::from_le_bytes(digest)
}

fn hash_values(hasher: &mut blake3::Hasher, change: Change, old_value: Option<f64>) {
    match change {
        Change::Set(value) => hasher.update(b"=").update(&value.to_le_bytes()),
        Change::Add(value) => hasher.update(b"+").update(&value.to_le_bytes()),
    };
    if let Some(old_value) = old_value {
        hasher.update(b"?").update(&old_value.to_le_bytes());
    }
}

impl RecentIds {
    fn get(&self, id: u128) -> Option<Counted> {
        let Self { newer, older } = self;
        newer.counted.get(&id).or_else(|| older.counted.get(&id)).copied()
    }

    fn len(&self) -> usize {
        self.newer.counted.len() + self.older.counted.len()
    }
}

/// The same for an equal sender and id, on every machine.
pub fn id_digest(node: &str, id: &str) -> u128 {
    let mut hasher = blake3::Hasher::new();
    hasher.update(&(node.len() as u64).to_le_bytes()).update(node.as_bytes()).update(id.as_bytes());
    let mut digest = [0; 16];
    hasher.finalize_xof().fill(&mut digest);
    u128::from_le_bytes(digest)
}

impl AcceptedUpdates {
    /// O(edits + log of what is remembered).
    pub fn recall(&self, source: &UpdateSource, delta: &Update) -> Acquaintance {
        let UpdateSource { node, key, sent_at } = source;
        let sender = self.senders.get(node.as_str());
        let forgotten = match sender {
            Some(sender) => sender.forgotten,
            // He may have been forgotten himself.
            None if self.forgetful >= SENDERS_MAX => Forgotten::EVERYTHING,
            None => Forgotten::default(),
        };
        let (counted, is_too_old) = match key {
            UpdateKey::Sequence(sequence) => (
                sender.and_then(|sender| sender.sequences.get(sequence)).copied(),
                Some(*sequence) <= forgotten.sequence,
            ),
            UpdateKey::Id(id) => (
                self.ids.get(id_digest(node, id)),
                sent_at.is_some() && *sent_at <= forgotten.sent_at,
            ),
        };
        match counted {
            Some(Counted { since, content }) if content == digest(delta) => {
                Acquaintance::Accepted(since)
            }
            Some(Counted { since, .. }) => Acquaintance::NameTaken(since),
            None if is_too_old => Acquaintance::TooOld(forgotten),
            None => Acquaintance::New,
        }
    }

    /// Whether the name of a new update can be remembered. Forgets the older half of the ids when the newer one is
    /// full, unless some of it may have come just now.
    pub fn make_room(&mut self, source: &UpdateSource, now: Duration) -> bool {
        let since = *self.newer_since.get_or_insert(now);
        if self.ids.newer.counted.len() < IDS_MIN || matches!(source.key, UpdateKey::Sequence(_)) {
            return true;
        }
        let is_old = now.saturating_sub(since) >= IDS_WINDOW;
        if is_old {
            self.forget_ids();
            self.newer_since = Some(now);
        }
        is_old
    }

    /// Remembers an update that was accepted. O(log of what is remembered).
    pub fn remember(&mut self, source: UpdateSource, counted: Counted) {
        let UpdateSource { node, key, sent_at } = source;
        match key {
            UpdateKey::Sequence(sequence) => self.remember_number(&node, sequence, counted),
            UpdateKey::Id(id) => {
                let Ids { counted: ids, latest } = &mut self.ids.newer;
                ids.insert(id_digest(&node, &id), counted);
                if let Some(sent_at) = sent_at {
                    let latest = latest.entry(node.into()).or_insert(sent_at);
                    *latest = sent_at.max(*latest);
                }
            }
        }
    }

    fn remember_number(&mut self, node: &str, sequence: u64, counted: Counted) {
        let name = match self.senders.get_key_value(node) {
            Some((name, _)) => Arc::clone(name),
            None => Arc::from(node),
        };
        let sender = self.senders.entry(Arc::clone(&name)).or_default();
        sender.sequences.insert(sequence, counted);
        self.order.push_back((name, sequence));
        if self.order.len() > NUMBERS_MAX
            && let Some((node, oldest)) = self.order.pop_front()
        {
            if let Some(sender) = self.senders.get_mut(&node) {
                sender.sequences.remove(&oldest);
            }
            self.note_forgotten(node, Forgotten { sequence: Some(oldest), sent_at: None });
        }
    }

    /// The older half goes, and the newer one takes its place.
    fn forget_ids(&mut self) {
        let newer = std::mem::take(&mut self.ids.newer);
        let older = std::mem::replace(&mut self.ids.older, newer);
        for (node, latest) in older.latest {
            self.note_forgotten(node.into(), Forgotten { sequence: None, sent_at: Some(latest) });
        }
    }

    fn note_forgotten(&mut self, node: Arc<str>, new: Forgotten) {
        let sender = self.senders.entry(Arc::clone(&node)).or_default();
        self.forgetful += usize::from(sender.forgotten == Forgotten::default());
        sender.forgotten.sequence = sender.forgotten.sequence.max(new.sequence);
        sender.forgotten.sent_at = sender.forgotten.sent_at.max(new.sent_at);
        if self.forgetful > SENDERS_MAX && sender.sequences.is_empty() {
            self.forgetful -= 1;
            self.senders.remove(&node);
        }
    }

    pub fn ids(&self) -> &RecentIds {
        &self.ids
    }

    /// The numbered updates that are remembered, oldest first: sender and number.
    pub fn numbers(&self) -> impl Iterator<Item = (&str, u64, Counted)> {
        self.order.iter().filter_map(|(node, sequence)| {
            let counted = *self.senders.get(node)?.sequences.get(sequence)?;
            Some((&**node, *sequence, counted))
        })
    }

    /// Senders of whom something is forgotten.
    pub fn forgotten(&self) -> impl Iterator<Item = (&str, Forgotten)> {
        let of_all = self.senders.iter().map(|(node, sender)| (&**node, sender.forgotten));
        of_all.filter(|(_, forgotten)| *forgotten != Forgotten::default())
    }

    /// Made again of [`numbers`](Self::numbers), [`forgotten`](Self::forgotten) and [`ids`](Self::ids).
    pub fn of<'a>(
        numbers: impl IntoIterator<Item = (&'a str, u64, Counted)>,
        forgotten: impl IntoIterator<Item = (&'a str, Forgotten)>,
        ids: RecentIds,
    ) -> Self {
        let mut accepted = Self { ids, ..Self::default() };
        forgotten.into_iter().for_each(|(node, new)| accepted.note_forgotten(node.into(), new));
        for (node, sequence, counted) in numbers {
            accepted.remember_number(node, sequence, counted);
        }
        accepted
    }

    /// Bytes held, at about.
    pub fn memory_bytes(&self) -> u64 {
        const NUMBER_BYTES: usize = 200;
        const ID_BYTES: usize = 50;
        let senders = self.forgetful + self.ids.newer.latest.len() + self.ids.older.latest.len();
        ((self.order.len() + senders) * NUMBER_BYTES + self.ids.len() * ID_BYTES) as u64
    }
}

impl Forgotten {
    /// No number and no time is later.
    pub const EVERYTHING: Self = Self { sequence: Some(u64::MAX), sent_at: Some(i64::MAX) };
}

#[cfg(test)]
mod tests {
    use super::*;

    fn numbered(sequence: u64) -> UpdateSource {
        UpdateSource { node: "a".to_owned(), key: UpdateKey::Sequence(sequence), sent_at: None }
    }

    fn named(id: &str, sent_at: Option<i64>) -> UpdateSource {
        UpdateSource { key: UpdateKey::Id(id.into()), sent_at, ..numbered(0) }
    }

    fn adds(value: f64) -> Update {
        let mut delta = Update::default();
        delta.edit_rhs(3, Change::Add(value), None);
        delta
    }

    fn since(version: u64) -> Counted {
        Counted::of(&adds(1.0), SystemVersion(version))
    }

    fn recalled(accepted: &AcceptedUpdates, source: &UpdateSource) -> Acquaintance {
        accepted.recall(source, &adds(1.0))
    }

    #[test]
    fn a_name_counts_once_for_each_sender() {
        let mut accepted = AcceptedUpdates::default();
        accepted.remember(numbered(7), since(3));
        assert_eq!(recalled(&accepted, &numbered(7)), Acquaintance::Accepted(SystemVersion(3)));
        assert_eq!(recalled(&accepted, &numbered(6)), Acquaintance::New);
        let other = UpdateSource { node: "b".to_owned(), ..numbered(7) };
        assert_eq!(recalled(&accepted, &other), Acquaintance::New);
        assert_eq!(recalled(&accepted, &named("7", None)), Acquaintance::New);
    }

    #[test]
    fn another_update_of_the_same_name_is_no_repetition() {
        let mut accepted = AcceptedUpdates::default();
        accepted.remember(numbered(7), since(3));
        let taken = Acquaintance::NameTaken(SystemVersion(3));
        assert_eq!(accepted.recall(&numbered(7), &adds(2.0)), taken);
        let mut set = Update::default();
        set.edit_rhs(3, Change::Set(1.0), None);
        assert_eq!(accepted.recall(&numbered(7), &set), taken);
        assert_eq!(accepted.recall(&numbered(7), &Update::default()), taken);
    }

    fn reopened(accepted: &AcceptedUpdates) -> AcceptedUpdates {
        AcceptedUpdates::of(accepted.numbers(), accepted.forgotten(), accepted.ids().clone())
    }

    #[test]
    fn numbers_that_were_forgotten_are_not_taken_for_new() {
        let mut accepted = AcceptedUpdates::default();
        let sent = NUMBERS_MAX as u64 + 3;
        (0..sent).for_each(|number| accepted.remember(numbered(number), since(number)));
        let forgotten = Forgotten { sequence: Some(2), sent_at: None };
        for accepted in [&accepted, &reopened(&accepted)] {
            assert_eq!(accepted.forgotten().collect::<Vec<_>>(), [("a", forgotten)]);
            for number in 0..3 {
                let too_old = Acquaintance::TooOld(forgotten);
                assert_eq!(recalled(accepted, &numbered(number)), too_old, "{number}");
            }
            for number in [3, 4, sent - 1] {
                let counted = Acquaintance::Accepted(SystemVersion(number));
                assert_eq!(recalled(accepted, &numbered(number)), counted);
            }
            assert_eq!(recalled(accepted, &numbered(sent)), Acquaintance::New);
        }
    }

    #[test]
    fn ids_are_remembered_through_a_storm_and_known_to_be_old_by_their_time() {
        let mut accepted = AcceptedUpdates::default();
        let dated = |at: usize, sent_at: Option<i64>| UpdateSource {
            node: format!("sender {}", at % 2),
            ..named(&at.to_string(), sent_at)
        };
        let sent = |at: usize| dated(at, (!at.is_multiple_of(3)).then_some(at as i64));
        let take = |accepted: &mut AcceptedUpdates, at: usize, now| {
            let has_room = accepted.make_room(&sent(at), now);
            if has_room {
                accepted.remember(sent(at), since(at as u64));
            }
            has_room
        };
        assert!((0..IDS_MIN).all(|at| take(&mut accepted, at, Duration::from_secs(1))));
        // The first may have come just now.
        assert!(!take(&mut accepted, IDS_MIN, Duration::from_secs(10)));
        assert!(accepted.make_room(&numbered(1), Duration::from_secs(10)));
        assert!((IDS_MIN..IDS_MIN + 10).all(|at| take(&mut accepted, at, Duration::from_secs(11))));
        for accepted in [&accepted, &reopened(&accepted)] {
            for at in (0..IDS_MIN + 10).step_by(1_001) {
                let counted = Acquaintance::Accepted(SystemVersion(at as u64));
                assert_eq!(recalled(accepted, &sent(at)), counted);
                // Whoever sends it again may write another time.
                assert_eq!(recalled(accepted, &dated(at, Some(i64::MAX))), counted);
            }
            assert_eq!(recalled(accepted, &dated(IDS_MIN + 10, Some(0))), Acquaintance::New);
        }
        assert!((IDS_MIN + 10..2 * IDS_MIN).all(|at| take(
            &mut accepted,
            at,
            Duration::from_secs(12)
        )));
        assert!(!take(&mut accepted, 2 * IDS_MIN, Duration::from_secs(20)));
        assert!(take(&mut accepted, 2 * IDS_MIN, Duration::from_secs(21)));
        let last =
            |parity: usize| (0..IDS_MIN).rev().find(|at| at % 2 == parity && !at.is_multiple_of(3));
        for accepted in [&accepted, &reopened(&accepted)] {
            for at in [1, 2, 4, 5] {
                let sent_at = last(at % 2).map(|at| at as i64);
                let too_old = Acquaintance::TooOld(Forgotten { sequence: None, sent_at });
                assert_eq!(recalled(accepted, &sent(at)), too_old, "{at}");
            }
            assert_eq!(recalled(accepted, &sent(3)), Acquaintance::New);
        }
    }

    #[test]
    fn senders_are_bounded_and_their_numbers_never_count_again() {
        let mut accepted = AcceptedUpdates::default();
        let from = |node: String, sequence| UpdateSource { node, ..numbered(sequence) };
        for at in 0..SENDERS_MAX + NUMBERS_MAX + 1 {
            accepted.remember(from(format!("sender {at}"), 1), since(1));
        }
        assert_eq!(accepted.forgetful, SENDERS_MAX);
        // However long ago, and whoever it was.
        for at in (0..SENDERS_MAX).step_by(1_000) {
            let too_old = Acquaintance::TooOld(Forgotten { sequence: Some(1), sent_at: None });
            assert_eq!(recalled(&accepted, &from(format!("sender {at}"), 1)), too_old, "{at}");
        }
        assert_ne!(recalled(&accepted, &from("another".to_owned(), 1)), Acquaintance::New);
        // One who goes on sending is no exception.
        let steady = |sequence| from("steady".to_owned(), sequence);
        accepted.remember(steady(1), since(1));
        for at in 1..NUMBERS_MAX {
            accepted.remember(from(format!("other {at}"), 1), since(1));
        }
        accepted.remember(steady(2), since(1));
        assert_ne!(recalled(&accepted, &steady(1)), Acquaintance::New);
        assert_eq!(recalled(&accepted, &steady(3)), Acquaintance::New);
    }
}
