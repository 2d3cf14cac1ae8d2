//! The session's side of a replacement of the whole system: its memory budget, and the state that
//! is discarded with the old system. `solve/replacement.rs` swaps the solver.

use weir_policy::admission::MemoryAllowance;
use weir_policy::scheduling::RunCostEstimator;
use weir_policy::stored_bytes::{checkpoint_bytes, network_bytes};
use weir_solver::CancelToken;
use weir_solver::advanced::Labels;

use crate::messages::ToCoordinator;
use crate::solve::{QuantumReport, Replacement, Solve};
use crate::state::State;
use crate::state::corrections::Corrections;

impl State {
    /// Charges `replacement` for the memory that the session will need besides its solver.
    pub(super) fn budget_replacement(
        &self,
        replacement: &mut Replacement,
        allowance: &mut MemoryAllowance,
    ) {
        let unknowns = replacement.system.order();
        let nonzeros = replacement.system.nonzeros();
        let bytes =
            checkpoint_bytes(unknowns, nonzeros) + network_bytes(replacement.network.as_deref());
        let stored = self.log.durability().map_or(0, |_| bytes);
        replacement.copy_bytes = stored + self.coordinator_bytes(unknowns, nonzeros);
        // Work in flight holds its memory for a while after the old system is gone.
        let in_flight = self.setup.bytes() + self.log.memory_bytes();
        allowance.free_bytes = allowance.free_bytes.saturating_sub(in_flight);
    }

    /// Discards what concerned the old system, and sends the new one to the coordinator.
    pub(super) fn on_replaced(&mut self, solve: &mut Solve, report: &QuantumReport) {
        std::mem::replace(&mut self.cancel, CancelToken::new()).cancel();
        solve.solver_mut().set_cancel_token(self.cancel.clone());
        self.setup.abandon();
        self.corrections = Corrections::default();
        self.run_costs = RunCostEstimator::default();
        self.stuck_reason = None;
        self.summary.labels = Labels::of(solve.solver().network());
        for cursor in &mut self.stream.feeds {
            cursor.gaps = 0;
        }
        if let Some(checkpoint) = &report.checkpoint {
            self.send_replica(checkpoint, ToCoordinator::Replaced);
        }
    }
}
