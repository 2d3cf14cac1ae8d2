//! Replacement of a session's whole system. It is ordered, deduplicated and acknowledged like an
//! update.
//!
//! The worker builds the new solver beside the old one and swaps them only if that succeeds, so a
//! rejected replacement changes nothing. The new solver is live from the start: a system that turns
//! out to be unsolvable is reported like one that an update broke, and does not end the session.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use weir_policy::idempotency::{AppliedUpdate, AssignmentOrder};
use weir_policy::ids::{SystemVersion, UpdateSource};
use weir_policy::session_size::SessionSize;
use weir_protocol::problem::{Problem, ProblemKind};
use weir_protocol::queries::system::system_arrays;
use weir_solver::advanced::{Diagnosis, EntryError, LinearSystem, RoundingErrors, SolverExt, Work};
use weir_solver::{Error, Network, Solver};

use crate::solve::monitor::NewVersion;
use crate::solve::{Arrival, Solve, UpdateVerdict};

/// Approximate number of passes over a system that analyzing it and building its solver take.
pub(super) const ANALYSIS_PASSES: u64 = 32;

/// A system that is to replace a session's `A` and `b`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Replacement {
    #[serde(with = "system_arrays")]
    pub system: Arc<LinearSystem>,
    /// The labels, edges and outputs of `system`. Those of the old system are discarded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub network: Option<Arc<Network>>,
    /// The rounding errors of a system from a history: the row, the column, `lost` and `initial`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rounding: Vec<(u32, u32, f64, f64)>,
}

/// Why a session rejected the system in a replacement.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReplacementError {
    /// The session's method or preconditioner cannot be used for the system.
    Unsuitable(String),
    /// The system cannot be solved in live mode, for example because of its magnitude.
    Unsupported(String),
}

impl From<ReplacementError> for Problem {
    fn from(error: ReplacementError) -> Self {
        match error {
            ReplacementError::Unsuitable(detail) => {
                let hint = "a session keeps its method and preconditioner; create a new session \
                            for this system";
                Self::new(ProblemKind::UnsuitableMethod, detail).with_hint(hint)
            }
            ReplacementError::Unsupported(detail) => Self::new(ProblemKind::InvalidSystem, detail)
                .with_hint("scale the system, or solve it once in a session that is not live"),
        }
    }
}

impl Replacement {
    pub(super) fn new(system: LinearSystem) -> Self {
        Self { system: Arc::new(system), network: None, rounding: vec![] }
    }

    pub(super) fn with_rounding(self, errors: &RoundingErrors) -> Self {
        let rows = errors
            .iter()
            .map(|((row, col), EntryError { lost, initial })| (row, col, lost, initial));
        Self { rounding: rows.collect(), ..self }
    }

    /// Returns the rounding errors of the stored entries. Others could only take memory.
    pub fn rounding_errors(&self) -> RoundingErrors {
        let matrix = self.system.matrix();
        let is_stored = |(row, col, ..): &&(u32, u32, f64, f64)| {
            matrix.outer_view(*row as usize).is_some_and(|row| row.get(*col as usize).is_some())
        };
        let errors = self.rounding.iter().filter(is_stored);
        errors
            .map(|&(row, col, lost, initial)| ((row, col), EntryError { lost, initial }))
            .collect()
    }

    /// Returns what its idempotency key identifies.
    pub(super) fn content(&self) -> (&LinearSystem, Option<&Network>) {
        (&self.system, self.network.as_deref())
    }

    pub(super) fn size(&self) -> SessionSize {
        SessionSize::of_matrix(self.system.order(), self.system.nonzeros())
            + SessionSize::of_network(self.network.as_deref())
    }

    /// Returns the predicted work of applying the replacement.
    pub fn work(&self) -> Work {
        let nonzeros = ANALYSIS_PASSES * (self.system.nonzeros() + self.system.order()) as u64;
        Work { nonzeros, flops: nonzeros }
    }
}

impl From<Error> for ReplacementError {
    fn from(error: Error) -> Self {
        match error.diagnosis() {
            Diagnosis::Rejected(reason) => Self::Unsuitable(reason.to_string()),
            _ => Self::Unsupported(error.to_string()),
        }
    }
}

impl Solve {
    /// Replaces the system and returns its version. If the replacement is a duplicate or is
    /// rejected, the error is its verdict.
    pub(super) fn replace(
        &mut self,
        replacement: Replacement,
        source: Option<UpdateSource>,
        sender: Option<&str>,
        arrival: Arrival,
    ) -> Result<SystemVersion, UpdateVerdict> {
        let content = replacement.content();
        let (system, network) = content;
        self.check_key(&content, source.as_ref(), arrival.now)?;
        // A late replacement would undo everything that its sender has done since.
        if let Some(source) = &source {
            let order = self.accepted.check_newest(source, arrival.wall_time.unix_microseconds);
            order.map_err(UpdateVerdict::TooOld)?;
        }
        self.reserve_for_system(system, network)?;

        let version = SystemVersion(self.solver.version() + 1);
        let key = source.map(|source| (source, AppliedUpdate::new(&content, version)));
        let solver = self.build_solver(replacement).map_err(UpdateVerdict::Replacement)?;
        let limits = self.solver.network().map(|old| old.limit_changes_in(solver.network()));
        self.solver = solver;
        self.monitor_version(NewVersion {
            arrival,
            sender,
            limits: limits.unwrap_or_default(),
            sets_limits: self.solver.network().is_some_and(Network::has_limits),
        });
        if let Some((source, applied)) = key {
            self.accepted.insert(source, applied);
        }

        // The reported values were for the old `b`, whose rows may now mean something else.
        self.reports.clear_values(self.solver.network());
        self.accepted.assignments = AssignmentOrder::default();
        self.measure_size();
        self.changes.resize(self.solver.order());
        Ok(version)
    }

    fn build_solver(&mut self, replacement: Replacement) -> Result<Solver, ReplacementError> {
        let size = replacement.size() + SessionSize::of_keys(self.accepted.memory_bytes());
        let rounding = replacement.rounding_errors();
        let Replacement { system, network, .. } = replacement;

        // The method is selected for the memory that remains.
        let mut options = self.requested_options.clone();
        let room_bytes = self.memory.limits.solver_bytes(size, system.order());
        options.max_memory_bytes = room_bytes.clamp(1, options.max_memory_bytes);
        let max_solver_bytes = options.max_memory_bytes;
        let mut solver = self.solver.successor(Arc::unwrap_or_clone(system), options)?;
        if let Some(network) = network {
            solver.set_network(Arc::unwrap_or_clone(network))?;
        }
        solver.enable_verification();
        solver.set_rounding_errors(&rounding);

        // As in a new session, that memory limits factorizations, but not later entries.
        solver.raise_memory_limit(self.requested_options.max_memory_bytes);
        solver.limit_memory(max_solver_bytes);
        Ok(solver)
    }
}
