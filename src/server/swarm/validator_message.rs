//! Messages between a session's owner and a validator.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use weir_policy::ids::SystemVersion;
use weir_protocol::verification::certificate::{Statement, ValidatorSignature, Vote};
use weir_solver::Update;
use weir_solver::advanced::Replica;

/// A request from the node that owns a session to a validator: to install, update or drop its copy
/// of the session's `A` and `b`, or to vote on a proposed solution.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum ValidatorRequest {
    /// Gives the validator a full copy of the session's `A` and `b` at this version, replacing any
    /// that it has.
    InstallReplica(SystemVersion, #[serde(with = "csr_arrays")] Replica),
    /// Tells the validator to apply the session's accepted updates, in order, to its copy of `A`
    /// and `b`.
    ApplyUpdates(Vec<Arc<UpdateBatch>>),
    /// Asks the validator to check a proposed solution against its copy of `A` and `b`, and to
    /// return a signed vote.
    Validate(Arc<Proposal>),
    /// Tells the validator to free its copy of the session's `A` and `b`, because the session epoch
    /// that contains this version has ended.
    DropReplica(SystemVersion),
}

/// Consecutive updates that a session has accepted, sent to validators to apply to their copies of
/// the system at `base_version`. Each one increments the system version.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct UpdateBatch {
    pub base_version: SystemVersion,
    #[serde(with = "packed")]
    pub updates: Vec<Update>,
}

/// A solution `x` submitted to validators for signing, with the session owner's statement about it:
/// the system's version and digests, and bounds on the residual.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Proposal {
    pub statement: Statement,
    pub x: Arc<Vec<f64>>,
    /// The owner's signature on the statement, if the owner is itself a validator.
    pub proposer: Option<ValidatorSignature>,
    /// Memory needed for a copy of the session's `A` and `b`, so that the copy is not sent to a
    /// validator that cannot hold it.
    pub replica_bytes: u64,
}

/// A validator's reply to a [`ValidatorRequest`]: that it has changed its copy of the system as
/// requested, its signed vote on a solution, or why it declined.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum ValidatorReply {
    Done,
    Voted(Box<Vote>),
    Declined(DeclineReason),
}

/// Why a validator would not vote on a solution or update its copy of the system: the copy is
/// missing, the request is outdated or malformed, memory is short, or its ledger failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeclineReason {
    /// The validator's copy of the session's `A` and `b` is missing, is at another version, or has
    /// different digests. The session's owner should send a new one.
    NoReplica,
    /// The validator knows a later epoch of the session, or has signed a later version or a
    /// different system for this version.
    Superseded,
    OutOfMemory,
    LedgerFailed,
    /// The proposal is inconsistent with its `x`, its session or the validator list.
    Malformed,
}

/// Encodes updates without field names, which would make up four fifths of the traffic in a cost
/// storm. Validators receive only plain edits of `A` and `b`.
mod packed {
    use std::borrow::Cow;

    use serde::{Deserialize, Deserializer, Serialize, Serializer, de, ser};
    use serde_bytes::ByteBuf;
    use weir_solver::Assignments;
    use weir_solver::advanced::{BIndex, Edit, EntryIndex, UpdateParts};

    use super::Update;

    /// Fields are identified by their position, so neither this type nor those in it can gain one.
    /// It omits the edits of a network, which a replica ignores, so that their types can.
    #[derive(Serialize, Deserialize)]
    struct PackedUpdate<'a> {
        b: Cow<'a, [Edit<BIndex>]>,
        entries: Cow<'a, [Edit<EntryIndex>]>,
        /// Always 0.
        reserved: u8,
        assignments: Option<Cow<'a, Assignments>>,
    }

    fn pack(update: &Update) -> PackedUpdate<'_> {
        let UpdateParts { b, entries, network: _, assignments } = update.parts();
        PackedUpdate { b, entries, reserved: 0, assignments }
    }

    fn unpack(PackedUpdate { b, entries, assignments, .. }: PackedUpdate<'_>) -> Update {
        Update::from(UpdateParts { b, entries, network: None, assignments })
    }

    pub(crate) fn serialize<S: Serializer>(
        updates: &[Update],
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        let edits = Vec::from_iter(updates.iter().map(pack));
        serializer.serialize_bytes(&postcard::to_vec(&edits).map_err(ser::Error::custom)?)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Vec<Update>, D::Error> {
        let bytes = ByteBuf::deserialize(deserializer)?;
        let edits: Vec<PackedUpdate<'_>> =
            postcard::from_bytes(&bytes).map_err(de::Error::custom)?;
        Ok(edits.into_iter().map(unpack).collect())
    }
}

/// Encodes a replica as CSR arrays and `b`. Decoding validates them like any other input system.
mod csr_arrays {
    use serde::{Serialize, Serializer};
    pub(crate) use weir_protocol::queries::system::system_arrays::deserialize;
    use weir_solver::advanced::Rows;

    use super::Replica;

    pub(crate) fn serialize<S: Serializer>(
        replica: &Replica,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        let mut merged = replica.clone();
        let rows = Rows::from_matrix(merged.matrix());
        (rows.pointers(), rows.indices(), rows.values(), replica.b()).serialize(serializer)
    }
}
