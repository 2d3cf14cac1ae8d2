//! The `stored_bytes` quota for updates and replacements. The new size is reserved before a change
//! is applied, and corrected afterward. A session is charged for its system, or for its idempotency
//! keys and agent reports if those are larger, plus the limit of its retained logs.

use std::sync::Weak;

use weir_policy::stored_bytes::{StoredBytes, checkpoint_bytes, network_bytes};
use weir_solver::advanced::LinearSystem;
use weir_solver::{Network, Solver, Update};

use crate::solve::{Solve, UpdateVerdict};

/// Returns the stored size of the system of `solver`.
fn system_bytes(solver: &Solver) -> u64 {
    checkpoint_bytes(solver.order(), solver.nonzeros()) + network_bytes(solver.network())
}

impl Solve {
    /// Makes the solve keep `stored` equal to the size of its system.
    pub(crate) fn account_in(&mut self, stored: Weak<StoredBytes>) {
        self.stored = stored;
    }

    /// Reserves space for the entries that `update` adds to `A`, and for new nodes, edges and outputs.
    pub(super) fn reserve_for_update(&self, update: &Update) -> Result<(), UpdateVerdict> {
        let added_bytes = self.added_bytes(update);
        let may_grow = update.edits_matrix() || added_bytes > 0;
        if !may_grow || self.stored.upgrade().and_then(|stored| stored.limit()).is_none() {
            return Ok(());
        }

        let entry_bytes = checkpoint_bytes(0, self.count_new_entries(update));
        self.reserve(system_bytes(&self.solver) + entry_bytes + added_bytes)
    }

    /// Returns the stored size of the nodes, edges and outputs that `update` adds.
    fn added_bytes(&self, update: &Update) -> u64 {
        /// The size of a vacant position in a network.
        const POSITION_BYTES: u64 = 64;
        let Some(edits) = update.network_edits() else { return 0 };
        let positions = self.new_positions(edits);
        edits.added_bytes()
            + checkpoint_bytes(positions, positions)
            + POSITION_BYTES * positions as u64
    }

    /// Checks that there is space for the idempotency keys and reports to grow. The last one that
    /// is accepted may exceed the quota.
    pub(super) fn reserve_for_history(&self) -> Result<(), UpdateVerdict> {
        match self.stored.upgrade().and_then(|stored| stored.limit()) {
            Some(_) => self.reserve(self.history_bytes() + 1),
            None => Ok(()),
        }
    }

    fn history_bytes(&self) -> u64 {
        self.accepted.memory_bytes() + self.reports.memory_bytes()
    }

    pub(super) fn reserve_for_system(
        &self,
        system: &LinearSystem,
        network: Option<&Network>,
    ) -> Result<(), UpdateVerdict> {
        self.reserve(checkpoint_bytes(system.order(), system.nonzeros()) + network_bytes(network))
    }

    fn reserve(&self, bytes: u64) -> Result<(), UpdateVerdict> {
        let Some(stored) = self.stored.upgrade() else { return Ok(()) };
        stored.grow_to(bytes + self.options.reserved_bytes()).map_err(UpdateVerdict::OverQuota)
    }

    /// Records the actual size of the session, which releases any unused reservation.
    pub(super) fn record_stored_size(&self) {
        if let Some(stored) = self.stored.upgrade() {
            stored.set(self.stored_size() + self.options.reserved_bytes());
        }
    }

    /// Returns the size of the session without its retained logs.
    pub(super) fn stored_size(&self) -> u64 {
        system_bytes(&self.solver).max(self.history_bytes())
    }
}
