//! What the simulated store notes for the invariant checks, and a real store does not know.
//!
//! A client that misses durable data asks for a cause. `losses`, `repetitions` and `shutdowns` fill
//! in these records, and derive the cause from them. Without one, the loss is a violation.

use std::collections::{BTreeMap, BTreeSet};

use weir_policy::ids::{NodeId, SessionId};
use weir_runtime::moment::Moment;

use super::Writer;
use super::losses::{Loss, Rollback};
use super::promises::WriteOutage;
use super::repetitions::{ChangeKind, LostChange};
use super::shutdowns::Shutdown;
use crate::checks::findings::LossCause;

/// The record of faults and of what the nodes did about them. It survives a loss of the data.
#[derive(Debug, Clone, Default)]
pub(super) struct Evidence {
    /// The sessions of which the store has ever accepted a record. A repair also claims the others.
    pub recorded: BTreeSet<SessionId>,
    /// The pending losses, oldest first.
    pub losses: Vec<Loss>,
    pub rollbacks: BTreeMap<SessionId, Vec<Rollback>>,
    /// The epochs that the store has issued for each session, in order.
    pub issued_epochs: BTreeMap<SessionId, Vec<u64>>,
    /// Sessions of which a node has read a damaged record.
    pub corrupted: BTreeSet<SessionId>,
    /// For each session, when and why a process last failed to find it although no node was at
    /// fault.
    pub overlooked: BTreeMap<SessionId, (Moment, LossCause)>,

    /// The process that last bound each session's name, or deleted the session.
    pub authors: BTreeMap<(SessionId, ChangeKind), Writer>,
    pub lost_changes: Vec<LostChange>,
    /// The sessions whose name only a former primary had when its partition healed.
    pub named_by_former_primary: BTreeSet<SessionId>,
    /// The sessions that have lost their name because the two primaries gave it to different ones.
    pub displaced: BTreeSet<SessionId>,

    /// The sessions that a node has dropped in a worker panic, and not restored since.
    pub dropped: BTreeSet<(NodeId, SessionId)>,
    /// The sessions that a process has evicted, and not restored since.
    pub evicted: BTreeSet<(Writer, SessionId)>,
    /// The sessions that a process has given up after a takeover, and has not acquired since.
    pub given_up: BTreeSet<(Writer, SessionId)>,
    /// The sessions that a process has owned on a former primary, and has not written or given up since.
    pub diverged: BTreeSet<(Writer, SessionId)>,

    pub write_outages: Vec<WriteOutage>,

    pub shutdowns: BTreeMap<Writer, Shutdown>,
    /// Time of the store's last reply to each process.
    pub last_reply_at: BTreeMap<Writer, Moment>,
    /// Time of each process's last lease renewal.
    pub renewed_at: BTreeMap<Writer, Moment>,
}
