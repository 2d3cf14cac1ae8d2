//! The session's side of a replacement of the whole system: the state that is discarded with the
//! old system. `solve/replacement.rs` swaps the solver.

use weir_policy::scheduling::RunCostEstimator;
use weir_solver::CancelToken;
use weir_solver::advanced::Labels;

use crate::messages::ToCoordinator;
use crate::solve::{QuantumReport, Solve};
use crate::state::State;
use crate::state::corrections::Corrections;

impl State {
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
