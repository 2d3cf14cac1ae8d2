//! The memory for updates that add nodes, edges or outputs. Each is checked against what the session
//! can use when it arrives. A replay does not repeat the check.

use weir_policy::admission::{MemoryAllowance, Overload, SESSION_VECTORS};
use weir_policy::stored_bytes::checkpoint_bytes;
use weir_solver::advanced::{ByteSize, SolverExt};
use weir_solver::{NetworkError, NetworkField, Solver, Update};

use crate::solve::stored_size::system_bytes;
use crate::solve::{ReplacementError, Solve, UpdateVerdict};

/// The size of a vacant position in a network.
const POSITION_BYTES: u64 = 64;
/// Memory per stored byte: the solver's arrays, the copies of the labels, and a checkpoint.
const EXPANSION: u64 = 6;

/// The size of a session when its solver was built, before any factorization.
pub(super) struct InitialSize {
    stored_bytes: u64,
    memory_bytes: u64,
}

impl InitialSize {
    pub(crate) fn of(solver: &Solver) -> Self {
        let vector_bytes = SESSION_VECTORS * 8 * solver.order() as u64;
        Self {
            stored_bytes: system_bytes(solver),
            memory_bytes: solver.memory_bytes() + vector_bytes,
        }
    }

    /// Estimates the memory of the session once its system has grown to `stored_bytes`.
    fn memory_at(&self, stored_bytes: u64) -> u64 {
        self.memory_bytes + EXPANSION * stored_bytes.saturating_sub(self.stored_bytes)
    }
}

impl Solve {
    /// Returns the stored size of the nodes, edges and outputs that `update` adds.
    pub(super) fn added_bytes(&self, update: &Update) -> u64 {
        let Some(edits) = update.network_edits() else { return 0 };
        let new_nodes = edits.added_nodes().len();
        let growth = self.solver.network().map_or(0, |network| network.growth(new_nodes));
        edits.added_bytes() + checkpoint_bytes(growth, growth) + POSITION_BYTES * growth as u64
    }

    /// Checks that the system fits in `allowance` after `update`, and lets the solver use the rest.
    pub(super) fn admit_growth(
        &mut self,
        update: &Update,
        allowance: MemoryAllowance,
    ) -> Result<(), UpdateVerdict> {
        let stored_bytes = system_bytes(&self.solver) + self.added_bytes(update);
        let spare_bytes = allowance
            .remaining_after(self.initial_size.memory_at(stored_bytes))
            .map_err(|overload| rejection(update, overload))?;
        self.solver.raise_memory_limit(spare_bytes.min(self.requested_options.max_memory_bytes));
        Ok(())
    }
}

/// Returns the verdict on an `update` that does not fit. It is invalid if no retry could succeed.
fn rejection(update: &Update, overload: Overload) -> UpdateVerdict {
    match overload {
        Overload::Memory { needed_bytes, limit_bytes, .. } if overload.is_permanent() => {
            let adds_nodes =
                update.network_edits().is_some_and(|edits| !edits.added_nodes().is_empty());
            let field = if adds_nodes { NetworkField::AddNodes } else { NetworkField::Edges };
            let expected = format!("a system within the memory limit of {}", ByteSize(limit_bytes));
            let found = format!("one that needs {}", ByteSize(needed_bytes));
            UpdateVerdict::Network(NetworkError::new(expected, found).at(field, 0).into())
        }
        Overload::Memory { .. }
        | Overload::Quota(_)
        | Overload::Sessions { .. }
        | Overload::Stored { .. }
        | Overload::Streams { .. } => ReplacementError::Memory(overload).into(),
    }
}
