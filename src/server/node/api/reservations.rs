//! Reservations of request memory, and the queries whose results grow with a session. Each reserves
//! an estimate from the session's status first, and corrects it once the result is known.

use weir_policy::ids::{SessionId, SystemVersion};
use weir_policy::request_memory::{MemoryError, Purpose, Reservation};
use weir_policy::stored_bytes::checkpoint_bytes;
use weir_protocol::network::outputs::BYTES_PER_OUTPUT;
use weir_protocol::queries::inputs::InputStatus;
use weir_protocol::queries::system::SystemSnapshot;
use weir_protocol::status::SessionStatus;
use weir_protocol::stream::follow::Follow;
use weir_session::error::NodeError;
use weir_session::query::{
    GetSystem, InputSelection, InputsQuery, InputsResult, OutputsResult, Query, Unknowns,
};
use weir_solver::{Id, Network, OutputSelection, OutputValue};
use weir_swarm::message::SessionRequest;

use crate::Node;

/// Estimated size of an output in a copy of a system, without its name.
const COPY_BYTES_PER_OUTPUT: u64 = 64;

/// The first reservation for a list of inputs, which suffices for about 1,000 of them.
const FIRST_INPUT_LIST_BYTES: u64 = 256 << 10;

impl Node {
    /// Returns an empty reservation.
    pub fn reservation(&self, purpose: Purpose) -> Reservation {
        self.inner.request_memory.reservation(self.caller.clone(), purpose)
    }

    /// Reserves `bytes` against the budgets of the node and of the caller's tenant.
    ///
    /// # Errors
    /// Fails if either has less free.
    pub fn reserve(&self, purpose: Purpose, bytes: u64) -> Result<Reservation, MemoryError> {
        let mut memory = self.reservation(purpose);
        memory.resize(bytes).map(|()| memory)
    }

    /// Reserves what a subscriber with `follow` holds for as long as it is subscribed.
    pub(crate) fn reserve_for_follow(&self, follow: &Follow) -> Result<Reservation, MemoryError> {
        self.reserve(Purpose::Response, follow.memory_bytes())
    }

    /// Returns a copy of a session's system with its reservation.
    ///
    /// # Errors
    /// Also fails if the copy does not fit into the budget.
    pub async fn reserved_system(
        &self,
        session: SessionId,
    ) -> Result<(SystemSnapshot, Reservation), NodeError> {
        let estimate = copy_bytes(&self.status(session).await?);
        let mut memory = self.reserve(Purpose::Response, estimate)?;
        let copy = self.query(session, GetSystem).await?;
        memory.resize(copy.memory_bytes())?;
        Ok((copy, memory))
    }

    /// Returns the values of a session's outputs with their reservation. `previous_bytes` is the
    /// size of an earlier result for the same selection, which saves the query for the status.
    ///
    /// # Errors
    /// Also fails if the values do not fit into the budget.
    pub async fn reserved_outputs(
        &self,
        session: SessionId,
        selection: OutputSelection,
        previous_bytes: Option<u64>,
    ) -> Result<(OutputsResult, Reservation), NodeError> {
        let estimate = match (previous_bytes, &selection) {
            (Some(bytes), _) => bytes,
            (None, OutputSelection::Listed(ids)) => listed_bytes(ids),
            (None, OutputSelection::All | OutputSelection::Limited) => {
                outputs_bytes(&self.status(session).await?)
            }
        };
        let mut memory = self.reserve(Purpose::Response, estimate)?;
        let result = self.query(session, selection).await?;
        let bytes = |output: &OutputValue| BYTES_PER_OUTPUT + output.name.len() as u64;
        memory.resize(result.values.iter().map(bytes).sum())?;
        Ok((result, memory))
    }

    /// Returns a session's version and its selected inputs, with their reservation.
    ///
    /// # Errors
    /// Also fails if the list does not fit into the budget.
    pub async fn reserved_inputs(
        &self,
        session: SessionId,
        selection: InputSelection,
    ) -> Result<(SystemVersion, Vec<InputStatus>, Reservation), NodeError> {
        let with_reporters = self.caller.session_scope.is_none();
        let mut memory = self.reservation(Purpose::Response);
        let mut max_bytes = FIRST_INPUT_LIST_BYTES;
        loop {
            memory.resize(max_bytes)?;
            let query = InputsQuery { selection: selection.clone(), with_reporters, max_bytes };
            let InputsResult { system_version, bytes, inputs } = self.query(session, query).await?;
            if let Some(inputs) = inputs {
                memory.shrink_to(bytes);
                return Ok((system_version, inputs, memory));
            }
            // The list may grow until the next attempt.
            max_bytes = bytes + bytes / 8;
        }
    }

    /// Reserves the copy that an export makes of the session with this `status`.
    pub(crate) fn reserve_export_of(
        &self,
        status: Result<SessionStatus, NodeError>,
    ) -> Result<Reservation, NodeError> {
        let bytes = match status {
            Ok(status) => copy_bytes(&status),
            // The session stays in the store, and reading it there makes its own reservation.
            Err(NodeError::Overloaded(_)) => 0,
            Err(error) => return Err(error),
        };
        Ok(self.reserve_for_export(bytes)?)
    }

    /// Reserves `bytes`. A backup may exceed the budget, whatever its administrator's quota.
    pub(crate) fn reserve_for_export(&self, bytes: u64) -> Result<Reservation, MemoryError> {
        let is_backup = self.caller.can_access_all();
        self.reserve(if is_backup { Purpose::Backup } else { Purpose::Response }, bytes)
    }

    /// Reserves the copy that a session's owner makes to answer another node's `request`.
    pub(crate) async fn reserve_for_peer(
        &self,
        session: SessionId,
        request: &SessionRequest,
    ) -> Result<Reservation, NodeError> {
        let status = || Box::pin(self.status_local(session));
        let query = match request {
            SessionRequest::Export => return self.reserve_export_of(status().await),
            SessionRequest::Query(query) => query,
            // The others are small, or make their own reservation.
            _ => return Ok(self.reservation(Purpose::Response)),
        };
        let bytes = match query {
            Query::System(_) => copy_bytes(&status().await?),
            Query::Outputs(OutputSelection::Listed(ids)) => listed_bytes(ids),
            Query::Outputs(_) => outputs_bytes(&status().await?),
            Query::Inputs(query) => query.max_bytes,
            Query::Solution(read)
                if read.unknowns == (Unknowns { ids: None, with_labels: true }) =>
            {
                status().await?.max_label_bytes()
            }
            // The others are small, or share `x` with the session.
            _ => 0,
        };
        Ok(self.reserve(Purpose::Response, bytes)?)
    }
}

/// Estimates a local copy of a system, which shares its names with the session.
fn copy_bytes(status: &SessionStatus) -> u64 {
    checkpoint_bytes(status.unknowns, status.nonzeros)
        + COPY_BYTES_PER_OUTPUT * status.output_count() as u64
}

fn outputs_bytes(status: &SessionStatus) -> u64 {
    let count = status.output_count();
    BYTES_PER_OUTPUT * count as u64 + status.max_name_bytes(count)
}

fn listed_bytes(ids: &[Id]) -> u64 {
    (BYTES_PER_OUTPUT + Network::MAX_NAME_BYTES as u64) * ids.len() as u64
}
