//! What the owner of a session wants of a witness, and what that answers.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use weir_solver::Update;
use weir_solver::advanced::Replica;

use crate::ids::SystemVersion;
use crate::protocol::certificate::{Statement, ValidatorSignature, Vote};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum ValidatorRequest {
    /// Take this copy in the place of yours.
    InstallReplica(SystemVersion, #[serde(with = "csr_arrays")] Replica),
    /// Bring your copy up to date.
    ApplyUpdates(Vec<Arc<UpdateBatch>>),
    /// Check this against your copy, and vote.
    Validate(Arc<Proposal>),
    /// The life of the session that has come to this version is over.
    DropReplica(SystemVersion),
}

/// Accepted updates in their order. Each makes one version.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct UpdateBatch {
    pub base_version: SystemVersion,
    #[serde(with = "packed")]
    pub updates: Vec<Update>,
}

/// An `x`, and what its owner claims of it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Proposal {
    pub statement: Statement,
    pub x: Arc<Vec<f64>>,
    /// An owner that is a validator answers for its claim.
    pub proposer: Option<ValidatorSignature>,
    /// What a copy takes, so that none is sent to a witness without room for it.
    pub replica_bytes: u64,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum ValidatorReply {
    Done,
    Voted(Box<Vote>),
    Declined(DeclineReason),
}

/// Why a witness has not done what was wanted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeclineReason {
    /// Its copy is missing, of another version, or has other digests. It wants a new one.
    NoReplica,
    /// It knows a later life of the session, or has signed a later version or another system for this one.
    Superseded,
    OutOfMemory,
    LedgerFailed,
    /// The proposal does not fit its `x`, its session or the list of validators.
    Malformed,
}

/// Deltas without the names of their members, which would be four fifths of a storm.
mod packed {
    use serde::{Deserialize, Deserializer, Serializer, de, ser};
    use serde_bytes::ByteBuf;

    use super::Update;

    pub fn serialize<S: Serializer>(updates: &[Update], serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&postcard::to_stdvec(updates).map_err(ser::Error::custom)?)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Vec<Update>, D::Error> {
        postcard::from_bytes(&ByteBuf::deserialize(deserializer)?).map_err(de::Error::custom)
    }
}

/// A copy as compressed rows and `b`. What is read is checked as any system is.
mod csr_arrays {
    use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
    use weir_solver::CsrMatrix;
    use weir_solver::advanced::{LinearSystem, Rows};

    use super::Replica;

    pub fn serialize<S: Serializer>(replica: &Replica, serializer: S) -> Result<S::Ok, S::Error> {
        let mut merged = replica.clone();
        let rows = Rows::from_matrix(merged.matrix());
        (rows.pointers, rows.indices, rows.values, replica.rhs()).serialize(serializer)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Replica, D::Error> {
        let (pointers, indices, values, rhs): (Vec<u32>, _, _, Vec<f64>) =
            Deserialize::deserialize(deserializer)?;
        let system = || {
            pointers.first().filter(|first| **first == 0)?;
            let matrix =
                CsrMatrix::try_new((rhs.len(), rhs.len()), pointers, indices, values).ok()?;
            LinearSystem::new(matrix, rhs).ok()
        };
        system().map(Replica::from).ok_or_else(|| de::Error::custom("the arrays are no system"))
    }
}
