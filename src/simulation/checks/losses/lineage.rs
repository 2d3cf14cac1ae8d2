//! Which versions of one session are part of a state that survives the run.
//!
//! A *residence* is one stay of the session in the memory of a node. Each one after the first
//! continues a version of an earlier one, so they form a tree. A residence that accepts versions 1
//! to 9 and is followed by a restore at version 6 has lost 7 to 9, unless it lives on itself.
//!
//! The epoch alone does not identify a residence, because a store that has lost data can issue an
//! epoch twice.

use weir_policy::durability::{epoch_of, epoch_start};
use weir_policy::ids::{NodeId, SystemVersion};
use weir_protocol::stream::frame::EndReason;
use weir_runtime::event::Event;
use weir_runtime::moment::Moment;
use weir_runtime::recorder::Record;

/// What the store has of a session at the end of a run.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct FinalState {
    /// The latest version of its records, if it has readable ones.
    pub version: Option<SystemVersion>,
    pub was_deleted: bool,
}

/// A version that is in no surviving state.
#[derive(Debug, Clone, Copy)]
pub(super) struct LostVersion {
    /// The node that accepted it.
    pub node: NodeId,
    pub accepted_at: Moment,
    /// When the last residence that had it ended.
    pub dropped_at: Moment,
    /// Whether that residence ended with an error that removes the session.
    pub has_session_failed: bool,
}

/// The residences of one session, in the order in which they began.
#[derive(Default)]
pub(super) struct Lineage(Vec<Residence>);

struct Residence {
    node: NodeId,
    epoch: u64,
    /// The state from which it was restored.
    base: Option<Position>,
    /// When it reached each version, in ascending order. The first is the start of its epoch.
    versions: Vec<(Moment, SystemVersion)>,
    end: Option<(Moment, End)>,
    /// The latest of its versions that survives the run.
    surviving: Option<SystemVersion>,
}

/// A version, with the index of the residence that produced it.
#[derive(Clone, Copy)]
struct Position {
    residence: usize,
    version: SystemVersion,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum End {
    /// The session has left the node's memory, and continues only from the store.
    Left,
    /// The store has lost the session, and its owner has stopped it.
    Lost,
    /// The session has ended with an error, and its data is removed.
    Failed,
    /// The session has ended as its client intended, for example by a deletion.
    Finished,
}

impl From<EndReason> for End {
    fn from(reason: EndReason) -> Self {
        use EndReason::{Corrupted, Draining, Evicted, InternalError, Lost, MemoryBudget, Moved};
        if matches!(reason, Draining | Evicted | Lost | Moved) {
            Self::Left
        } else if matches!(reason, Corrupted | InternalError | MemoryBudget) {
            Self::Failed
        } else {
            Self::Finished
        }
    }
}

impl Lineage {
    pub(super) fn observe(&mut self, record: &Record) {
        let Record { at, node, ref event } = *record;
        match *event {
            // A restored session is opened too.
            Event::SessionOpened { .. } if self.0.is_empty() => self.begin(node, 0, None, at),
            Event::SessionRestored { durable_version, epoch, .. } => {
                self.note_version(durable_version);
                self.begin(node, epoch, self.locate(durable_version, at), at);
            }
            Event::CostsAccepted { system_version, .. } => {
                if let Some(residence) = self.latest_on(node) {
                    residence.versions.push((at, system_version));
                }
            }
            Event::SessionEnded { reason, .. } => self.end(node, at, reason.into()),
            Event::SessionLost { .. } => {
                if let Some(residence) = self.latest_on(node) {
                    let ended_at = residence.end.map_or(at, |(ended_at, _)| ended_at);
                    residence.end = Some((ended_at, End::Lost));
                }
            }
            _ => {}
        }
    }

    /// Records that `version` exists. Replacements of the system have no event, so their versions are
    /// known only from acknowledgements and from the store. They get the time of the previous version.
    pub(super) fn note_version(&mut self, version: SystemVersion) {
        let epoch = epoch_of(version.0);
        let is_known = self.0.iter().any(|residence| residence.reached_at(version).is_some());
        let Some(residence) = self.0.iter_mut().rfind(|residence| residence.epoch == epoch) else {
            return;
        };

        // If the epoch was issued twice, the earlier residence can have reached this version too.
        let (at, latest) = residence.latest();
        let is_next = residence.end.is_none() && version.0 == latest.0 + 1;
        if !is_known || is_next {
            residence.versions.push((at, version));
        }
    }

    pub(super) fn record_exit(&mut self, node: NodeId, at: Moment) {
        self.end(node, at, End::Left);
    }

    /// Determines the surviving versions: those of the `stored` state, and of each residence that
    /// is still in memory or has finished.
    pub(super) fn conclude(&mut self, stored: FinalState, now: Moment) {
        let mut survivors = vec![];
        if let Some(version) = stored.version {
            self.note_version(version);
            survivors.extend(self.locate(version, now));
        }
        for (index, residence) in self.0.iter().enumerate() {
            let survives = match residence.end {
                None | Some((_, End::Finished)) => true,
                // A session can be deleted while it is in the store only.
                Some((_, End::Left)) => stored.was_deleted && index + 1 == self.0.len(),
                Some((_, End::Lost | End::Failed)) => false,
            };
            survivors.extend(survives.then(|| self.tip(index)));
        }

        for survivor in survivors {
            for Position { residence, version } in Vec::from_iter(self.ancestry(survivor)) {
                let surviving = &mut self.0[residence].surviving;
                *surviving = Some(version).max(*surviving);
            }
        }
    }

    /// Returns the fate of the `version` that was acknowledged `at` that time, unless it survives.
    /// Call [`conclude`](Self::conclude) first.
    pub(super) fn find_lost(&self, version: SystemVersion, at: Moment) -> Option<LostVersion> {
        let origin = self.locate(version, at)?.residence;
        let residence = &self.0[origin];
        if residence.surviving >= Some(version) {
            return None;
        }

        let has_version = |index: &usize| {
            let mut ancestry = self.ancestry(self.tip(*index));
            ancestry.any(|ancestor| ancestor.residence == origin && ancestor.version >= version)
        };
        let ends = (origin..self.0.len()).filter(has_version).filter_map(|index| self.0[index].end);
        let (dropped_at, end) = ends.max_by_key(|(at, _)| *at)?;
        Some(LostVersion {
            node: residence.node,
            accepted_at: residence.reached_at(version)?,
            dropped_at,
            has_session_failed: end == End::Failed,
        })
    }

    fn begin(&mut self, node: NodeId, epoch: u64, base: Option<Position>, at: Moment) {
        self.end(node, at, End::Left);
        let versions = vec![(at, SystemVersion(epoch_start(epoch)))];
        self.0.push(Residence { node, epoch, base, versions, end: None, surviving: None });
    }

    fn end(&mut self, node: NodeId, at: Moment, end: End) {
        if let Some(residence) = self.latest_on(node) {
            residence.end.get_or_insert((at, end));
        }
    }

    fn latest_on(&mut self, node: NodeId) -> Option<&mut Residence> {
        self.0.iter_mut().rfind(|residence| residence.node == node)
    }

    /// Finds the residence that has most recently produced `version`, as of the time `at`.
    fn locate(&self, version: SystemVersion, at: Moment) -> Option<Position> {
        let candidates = self.0.iter().enumerate().filter_map(|(index, residence)| {
            let reached_at = residence.reached_at(version)?;
            (reached_at <= at).then_some((reached_at, index))
        });
        candidates.max().map(|(_, residence)| Position { residence, version })
    }

    /// Returns the last version of a residence.
    fn tip(&self, residence: usize) -> Position {
        let (_, version) = self.0[residence].latest();
        Position { residence, version }
    }

    /// Returns `position`, the state from which its residence was restored, and so on.
    fn ancestry(&self, position: Position) -> impl Iterator<Item = Position> {
        std::iter::successors(Some(position), |position| self.0[position.residence].base)
    }
}

impl Residence {
    fn latest(&self) -> (Moment, SystemVersion) {
        *self.versions.last().expect("a residence has a version")
    }

    /// Returns when this residence produced `version`, if it did.
    fn reached_at(&self, version: SystemVersion) -> Option<Moment> {
        let index = self.versions.partition_point(|(_, reached)| *reached < version);
        let (at, _) = self.versions.get(index)?;
        (epoch_of(version.0) == self.epoch).then_some(*at)
    }
}
