//! Reservations of request memory, and the queries whose results grow with a session. Each reserves
//! an estimate from the session's status first, and corrects it once the result is known.

use weir_solver::{Network, OutputSelection, OutputValue};

use crate::ids::SessionId;
use crate::node::{Node, NodeError};
use crate::policy::request_memory::{MemoryError, Purpose, Reservation};
use crate::protocol::outputs::BYTES_PER_OUTPUT;
use crate::protocol::system::SystemSnapshot;
use crate::session::query::OutputsResult;

impl Node {
    /// Reserves `bytes` against the budgets of the node and of the caller's tenant.
    ///
    /// # Errors
    /// Fails if either has less free.
    pub fn reserve(&self, purpose: Purpose, bytes: u64) -> Result<Reservation, MemoryError> {
        let mut memory = self.inner.request_memory.reservation(self.caller.clone(), purpose);
        memory.resize(bytes).map(|()| memory)
    }

    /// Returns the result of [`system`](Self::system) with its reservation.
    ///
    /// # Errors
    /// Also fails if the copy does not fit into the budget.
    pub async fn reserved_system(
        &self,
        session: SessionId,
    ) -> Result<(SystemSnapshot, Reservation), NodeError> {
        let bytes = |unknowns: usize, nonzeros: usize| (12 * (unknowns + nonzeros)) as u64;
        let status = self.status(session).await?;
        // A local copy of a network shares its names with the session.
        let estimate = bytes(status.unknowns, status.nonzeros) + 64 * status.output_count() as u64;
        let mut memory = self.reserve(Purpose::Response, estimate)?;
        let copy = self.system(session).await?;
        let network_bytes = copy.network.as_ref().map_or(0, Network::memory_bytes);
        memory.resize(bytes(copy.rhs.len(), copy.matrix.nnz()) + network_bytes)?;
        Ok((copy, memory))
    }

    /// Returns the result of [`outputs`](Self::outputs) with its reservation. `previous_bytes` is the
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
            (None, OutputSelection::Listed(ids)) => {
                (BYTES_PER_OUTPUT + Network::MAX_NAME_BYTES as u64) * ids.len() as u64
            }
            (None, OutputSelection::All | OutputSelection::Limited) => {
                let status = self.status(session).await?;
                let count = status.output_count();
                BYTES_PER_OUTPUT * count as u64 + status.max_name_bytes(count)
            }
        };
        let mut memory = self.reserve(Purpose::Response, estimate)?;
        let result = self.outputs(session, selection).await?;
        let bytes = |output: &OutputValue| BYTES_PER_OUTPUT + output.name.len() as u64;
        memory.resize(result.values.iter().map(bytes).sum())?;
        Ok((result, memory))
    }
}
