//! The order of keyed updates that set values: a sender's older value never replaces its newer one.
//!
//! A sequence number gives that order, or else the timestamp of an update with an ID. The table has the
//! latest of each sender for each value that it has set. It is bounded, and where it
//! cannot tell whether a late update is superseded, the update is rejected.

use std::collections::BTreeMap;
use std::hash::Hasher;

use fnv::FnvHasher;
use weir_solver::Update;

use super::targets::{Key, Target, for_each_assignment, retain_assignments};
use super::{AppliedUpdate, IdempotencyTable, Watermark};
use crate::ids::{UpdateKey, UpdateSource};
use crate::lateness::is_late;

/// The values of a longer update are not remembered one by one, which would take longer than applying it.
const MAX_TRACKED_EDITS: usize = 1_024;
/// When the table has this many entries, it starts again.
const MAX_MARKS: usize = 32_768;
const MARK_BYTES: usize = 48;

/// A sequence number, or a timestamp in microseconds.
type Rank = i128;

/// The rank of a sender that has sent nothing.
const NO_RANK: Rank = Rank::MIN;

/// Which values each sender has set, and when. Senders and targets are known by their hashes,
/// which are stored and so must not change.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct AssignmentOrder {
    /// For each sender, the rank up to which its assignments are unknown.
    pub floors: BTreeMap<u64, i128>,
    /// The rank of the latest assignment of a sender to a target, or to any target of one form.
    pub marks: BTreeMap<u64, i128>,
}

impl AssignmentOrder {
    pub(super) fn memory_bytes(&self) -> u64 {
        (MARK_BYTES * (self.marks.len() + self.floors.len())) as u64
    }
}

impl IdempotencyTable {
    /// Checks that the sender of `source` has sent no newer update. `now` is in microseconds.
    ///
    /// # Errors
    /// Returns the sender's latest key.
    pub fn check_newest(&self, source: &UpdateSource, now: i64) -> Result<(), Watermark> {
        let latest = self.latest(source);
        if precedes(source, rank_of(latest), now) { Err(latest) } else { Ok(()) }
    }

    /// Returns what remains of `update` without the values for which its sender has set newer ones, or
    /// `None` if that is all of it. `now` is in microseconds. O(1) unless the update is late.
    ///
    /// # Errors
    /// Returns the sender's latest key if nothing remains, or if the table cannot tell what does.
    pub fn without_superseded(
        &self,
        update: &Update,
        source: &UpdateSource,
        now: i64,
    ) -> Result<Option<Update>, Watermark> {
        let Err(latest) = self.check_newest(source, now) else { return Ok(None) };

        let is_newer = |mark: Rank| precedes(source, mark, now);
        let sender = sender_hash(source);
        let floor = self.assignments.floors.get(&sender).copied().unwrap_or(rank_of(latest));
        let has_newer =
            |hash: u64| self.assignments.marks.get(&hash).copied().is_some_and(is_newer);
        let mut is_undecided = false;
        let mut is_changed = false;
        let remaining = retain_assignments(update, |target| {
            let is_superseded = has_newer(target_hash(sender, target));
            let mut other_forms = (0..Target::FORMS).filter(|form| *form != target.form());
            is_undecided |= !is_superseded
                && (is_newer(floor)
                    || other_forms.any(|form| has_newer(form_hash(sender, target, form))));
            is_changed |= is_superseded;
            !is_superseded
        });

        if is_undecided || (is_changed && remaining.is_empty()) {
            return Err(latest);
        }
        Ok(is_changed.then_some(remaining))
    }

    /// Remembers the key of an applied `update`, and what it has set. O(edits log(table size)).
    pub fn insert_update(&mut self, source: UpdateSource, applied: AppliedUpdate, update: &Update) {
        if let Some(rank) = rank(&source) {
            self.mark_assignments(&source, rank, update);
        }
        self.insert(source, applied);
    }

    fn mark_assignments(&mut self, source: &UpdateSource, rank: Rank, update: &Update) {
        if self.assignments.marks.len() + self.assignments.floors.len() >= MAX_MARKS {
            self.assignments = AssignmentOrder::default();
        }

        let sender = sender_hash(source);
        let known = self.assignments.floors.get(&sender).copied();
        let mut floor = known.unwrap_or_else(|| rank_of(self.latest(source)));
        let AssignmentOrder { floors, marks } = &mut self.assignments;
        if update.len() > MAX_TRACKED_EDITS {
            floor = floor.max(rank);
        } else {
            for_each_assignment(update, |target| {
                // The value is now in effect, so a higher mark is from a clock that was fast.
                marks.insert(target_hash(sender, target), rank);
                let mark = marks.entry(form_hash(sender, target, target.form())).or_insert(rank);
                *mark = rank.max(*mark);
            });
        }
        floors.insert(sender, floor);
    }

    /// Returns the highest sequence number of the sender or, if `source` has an ID, its latest timestamp.
    fn latest(&self, source: &UpdateSource) -> Watermark {
        let sender = self.senders.get(source.node.as_str());
        let watermark = sender.map(|sender| sender.watermark).unwrap_or_default();
        match source.key {
            UpdateKey::Sequence(_) => {
                let highest = sender.and_then(|sender| sender.sequences.keys().next_back());
                Watermark { sequence: highest.copied().max(watermark.sequence), sent_at: None }
            }
            UpdateKey::Id(_) => {
                let generations = [&self.ids.newer, &self.ids.older].into_iter();
                let latest =
                    generations.filter_map(|ids| ids.latest.get(source.node.as_str())).max();
                Watermark { sequence: None, sent_at: latest.copied().max(watermark.sent_at) }
            }
        }
    }
}

fn rank(source: &UpdateSource) -> Option<Rank> {
    match source.key {
        UpdateKey::Sequence(sequence) => Some(sequence.into()),
        UpdateKey::Id(_) => source.sent_at.map(Rank::from),
    }
}

fn rank_of(latest: Watermark) -> Rank {
    latest.sequence.map(Rank::from).or(latest.sent_at.map(Rank::from)).unwrap_or(NO_RANK)
}

/// Returns whether the update of `source` is older than one of the same sender with the rank `mark`.
fn precedes(source: &UpdateSource, mark: Rank, now: i64) -> bool {
    match source.key {
        UpdateKey::Sequence(sequence) => Rank::from(sequence) < mark,
        UpdateKey::Id(_) => {
            let times = source.sent_at.zip(i64::try_from(mark).ok());
            times.is_some_and(|(sent_at, mark)| is_late(sent_at, mark, now))
        }
    }
}

/// The sequence numbers and the timestamps of a sender are two separate orders.
fn sender_hash(source: &UpdateSource) -> u64 {
    let mut hasher = FnvHasher::default();
    hasher.write(&[u8::from(matches!(source.key, UpdateKey::Sequence(_)))]);
    hasher.write(source.node.as_bytes());
    hasher.finish()
}

/// Returns the hash that stands for all targets in the field of `target` that have this `form`.
fn form_hash(sender: u64, target: &Target<'_>, form: u8) -> u64 {
    let mut hasher = FnvHasher::with_key(sender);
    // No name contains the first byte, so this does not continue that of the sender.
    hasher.write(&[0xFF, target.field as u8, form]);
    hasher.finish()
}

fn target_hash(sender: u64, target: &Target<'_>) -> u64 {
    let mut hasher = FnvHasher::with_key(form_hash(sender, target, target.form()));
    for key in target.keys {
        match key {
            Key::None => {}
            Key::Index(index) => hasher.write(&(index as u64).to_le_bytes()),
            Key::Name(name) => hasher.write(name.as_bytes()),
        }
        hasher.write(&[0xFF]);
    }
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use rand::seq::SliceRandom;
    use rand::{RngExt, SeedableRng};
    use rand_chacha::ChaCha8Rng;
    use weir_solver::{Edge, EdgeChange, Limits, Network, NetworkDefinition, Options, Solver};

    use super::*;
    use crate::ids::SystemVersion;

    struct Session {
        solver: Solver,
        keys: IdempotencyTable,
    }

    impl Session {
        fn new() -> Self {
            let edges = [Edge::new("L0", 0, 1, 1.0), Edge::to_ground("L1", 1, 1.0)];
            let network = Network::new(NetworkDefinition {
                order: 2,
                labels: Some(vec!["n0".into(), "n1".into()]),
                edges: Some(edges.into()),
                b: vec![0.0; 2],
                ..Default::default()
            });
            let solver = Solver::from_network(network.unwrap(), Options::default()).unwrap();
            Self { solver, keys: IdempotencyTable::default() }
        }

        /// Returns whether the update is accepted.
        fn apply(&mut self, key: UpdateKey, sent_at: i64, update: &Update) -> bool {
            let source = UpdateSource { node: "rtu".to_owned(), key, sent_at: Some(sent_at) };
            let Ok(remaining) = self.keys.without_superseded(update, &source, 1 << 40) else {
                return false;
            };
            let update = remaining.as_ref().unwrap_or(update);
            self.solver.apply(update).unwrap();
            self.keys.insert_update(source, AppliedUpdate::new(update, SystemVersion(0)), update);
            true
        }

        fn send(&mut self, sequence: u64, update: &Update) -> bool {
            self.apply(UpdateKey::Sequence(sequence), 0, update)
        }
    }

    fn random_update(value: f64, rng: &mut ChaCha8Rng) -> Update {
        let mut update = Update::new();
        for item in 0..2 {
            let mut sometimes = || rng.random_bool(0.3).then_some(value);
            let change =
                EdgeChange { weight: sometimes(), shift: sometimes(), offset: sometimes() };
            update.edit_edge(format!("L{item}"), change);
            sometimes().map(|value| update.set_b(format!("n{item}"), value));
            sometimes()
                .map(|value| update.set_limits(format!("L{item}"), Limits::symmetric(value)));
        }
        update
    }

    #[test]
    fn shuffled_updates_have_the_effect_of_ordered_ones() {
        let mut rng = ChaCha8Rng::seed_from_u64(1);
        for trial in 0..200 {
            let mut ordered = Session::new();
            let mut updates = vec![];
            for step in 1..=8_u32 {
                let update = random_update(step.into(), &mut rng);
                ordered.solver.apply(&update).unwrap();
                updates.push((step, update));
            }

            updates.shuffle(&mut rng);
            let mut shuffled = Session::new();
            for (step, update) in updates {
                let key = match trial % 2 {
                    0 => UpdateKey::Sequence(step.into()),
                    _ => UpdateKey::Id(step.to_string().into()),
                };
                shuffled.apply(key, step.into(), &update);
            }

            assert_eq!(shuffled.solver.network(), ordered.solver.network());
        }
    }

    #[test]
    fn late_assignment_is_rejected_where_the_table_cannot_decide() {
        let late_set =
            |session: &mut Session, sequence| session.send(sequence, Update::new().set_b(0, 1.0));
        let mut session = Session::new();
        session.send(10, Update::new().set_b(1, 2.0));
        assert!(late_set(&mut session, 9));

        session.send(20, Update::new().set_b("n1", 2.0));
        assert!(!late_set(&mut session, 19), "a label may stand for the same entry");

        let mut session = Session::new();
        let mut long = Update::new();
        (0..=MAX_TRACKED_EDITS).for_each(|_| _ = long.set_b(1, 2.0));
        session.send(10, &long);
        assert!(!late_set(&mut session, 9));

        let mut session = Session::new();
        session.send(10, Update::new().set_b(1, 2.0));
        session.keys.assignments = AssignmentOrder::default();
        assert!(!late_set(&mut session, 9), "as after the table was full");
        assert!(session.send(8, Update::new().add_b(1, 1.0)), "additions have no order");
    }
}
