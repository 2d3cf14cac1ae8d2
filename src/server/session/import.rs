//! Builds a new session from an exported one.

use weir_policy::access::Tenant;
use weir_policy::roster::Roster;
use weir_protocol::problem::{Problem, ProblemKind};
use weir_protocol::storage::backup::{decode_session_with_keys, from_export};

use crate::messages::ImportedState;
use crate::prepared::PreparedSession;
use crate::restore;

/// An exported session with its solver, ready for `Node::import`.
pub struct ImportedSession {
    pub tenant: Tenant,
    pub prepared: PreparedSession,
    pub state: Box<ImportedState>,
    /// The keys that were registered for its agents when it was exported.
    pub agent_keys: Roster,
}

impl ImportedSession {
    /// Validates the result of `Node::export` as untrusted input, and builds its solver. O(bytes),
    /// plus the matrix analysis.
    ///
    /// # Errors
    /// Fails if the export is damaged, or its session is invalid.
    pub fn from_export(export: &[u8]) -> Result<Self, Problem> {
        let decoded = from_export(export).and_then(decode_session_with_keys);
        let (record, agent_keys) = decoded.map_err(|error| {
            Problem::new(ProblemKind::MalformedBody, error.to_string())
                .with_hint("send an exported session unchanged, as with `curl --data-binary`")
        })?;
        let tenant = record.tenant.clone();
        let (prepared, state) = restore::import(record)
            .map_err(|error| Problem::new(ProblemKind::InvalidSystem, error.to_string()))?;
        Ok(Self { tenant, prepared, state, agent_keys })
    }
}
