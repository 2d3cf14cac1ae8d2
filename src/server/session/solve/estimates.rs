//! Decides when a long live solve pauses to estimate the entries that subscribers follow.

use std::sync::Arc;

use weir_runtime::stopwatch::Stopwatch;
use weir_solver::advanced::entries::PushWorkspace;
use weir_solver::advanced::{SolverExt, Work};

use super::{Report, Solve};

/// Matrix entries that the solve reads before the first estimate and between two: about 10 ms.
const INTERVAL_ENTRIES: u64 = 1 << 22;
/// Matrix entries that the pushes of one estimate may read. They are scattered, and take about a
/// third of the interval.
const PUSH_ENTRIES: u64 = 1 << 15;

#[derive(Default)]
pub(super) struct Estimator {
    followed: Arc<[u32]>,
    /// The version of the last estimate.
    version: u64,
    /// The work of the solve since then or since it was settled, and what it must do in addition to
    /// the interval to amortize the last measurement.
    pub work: u64,
    debt: u64,
    pub workspace: PushWorkspace,
}

impl Solve {
    /// Sets the entries of `x` to estimate during a long solve, in ascending order.
    pub fn follow(&mut self, entries: Arc<[u32]>) {
        self.estimator.followed = entries;
    }

    pub(super) fn estimate_if_due(&mut self, stopwatch: &mut Stopwatch, reports: &mut Vec<Report>) {
        let Estimator { followed, version, work, debt, workspace } = &mut self.estimator;
        if followed.is_empty() || self.solver.is_settled() {
            *work = 0;
            *debt = 0;
            *workspace = Default::default();
        }
        if *work < INTERVAL_ENTRIES + *debt || *version == self.solver.version() {
            return;
        }
        let Some(estimates) = self.solver.estimate(followed, PUSH_ENTRIES, workspace) else {
            return;
        };
        *work = 0;
        *debt = 2 * estimates.measured_entries;
        *version = self.solver.version();
        stopwatch.lap(Work { nonzeros: estimates.measured_entries + PUSH_ENTRIES, flops: 0 });
        let entries =
            estimates.entries.into_iter().filter(|entry| !self.changes.is_relabeled(entry.0));
        reports.push(Report::Estimates(entries.collect()));
    }
}
