//! The `stored_bytes` quota for updates and replacements. The new size is reserved before a change
//! is applied, and corrected afterward. A session is charged for its system, or for its idempotency
//! keys and agent reports if those are larger.

use std::collections::BTreeSet;
use std::sync::Weak;

use weir_solver::advanced::LinearSystem;
use weir_solver::{Change, Network, Update};

use crate::policy::stored_bytes::{StoredBytes, checkpoint_bytes, network_bytes};
use crate::session::solve::{Solve, UpdateVerdict};

impl Solve {
    /// Makes the solve keep `stored` equal to the size of its system.
    pub fn account_in(&mut self, stored: Weak<StoredBytes>) {
        self.stored = stored;
    }

    /// Reserves space for the entries that `update` adds to `A`, and for new outputs.
    pub(super) fn reserve_for_update(
        &self,
        update: &Update,
        output_bytes: u64,
    ) -> Result<(), UpdateVerdict> {
        let may_grow = !update.entries().is_empty() || output_bytes > 0;
        if !may_grow || self.stored.upgrade().and_then(|it| it.limit()).is_none() {
            return Ok(());
        }
        let order = self.solver.order();
        let added: BTreeSet<_> = update
            .entries()
            .iter()
            .filter(|edit| !matches!(edit.change, Change::Set(0.0) | Change::Add(0.0)))
            .map(|edit| (edit.position.row, edit.position.col))
            .filter(|&(row, col)| row.max(col) < order && self.solver.matrix_entry(row, col) == 0.0)
            .collect();
        self.reserve(self.system_bytes() + checkpoint_bytes(0, added.len()) + output_bytes)
    }

    /// Checks that there is space for the idempotency keys and reports to grow. The last one that
    /// is accepted may exceed the quota.
    pub(super) fn reserve_for_history(&self) -> Result<(), UpdateVerdict> {
        match self.stored.upgrade().and_then(|it| it.limit()) {
            Some(_) => self.reserve(self.history_bytes() + 1),
            None => Ok(()),
        }
    }

    fn system_bytes(&self) -> u64 {
        checkpoint_bytes(self.solver.order(), self.solver.nonzeros())
            + network_bytes(self.solver.network())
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
        stored.grow_to(bytes).map_err(UpdateVerdict::OverQuota)
    }

    /// Records the actual size of the session, which releases any unused reservation.
    pub(super) fn record_stored_size(&self) {
        if let Some(stored) = self.stored.upgrade() {
            stored.set(self.system_bytes().max(self.history_bytes()));
        }
    }
}
