//! Residual push: relaxes the active rows (those whose residual is at or above the threshold) one
//! at a time, each at the cost of its column, until none is left or the work limit is reached. This
//! module decides the row order and when to stop. The relaxation proof guarantees convergence.

#[cfg(test)]
use crate::live::relax::relaxation_proof::{RelaxationError, RelaxationProof};
use crate::live::report::RelaxationEnd;
use crate::live::system::LiveSystem;
use crate::live::system::active::ActiveRows;
use crate::live::system::matrix::ColumnEntry;
use crate::live::system::node::{Node, Threshold};
use crate::live::system::overlay::Overlay;
use crate::live::system::resume_point::{PushCursor, ResumePoint};
use crate::sparse::kernel;

/// A row is diverging, despite the relaxation proof, if its residual exceeds the initial `‖r‖₁` by
/// this factor. For an H-matrix the weighted sum of the residuals never grows, and its weights are
/// assumed to differ by less than this factor.
const MAX_GROWTH: f64 = 1_048_576.0;

/// The number of rows whose data is prefetched before they are relaxed.
const PREFETCH_WINDOW: usize = 16;

/// The minimum number of matrix entries for prefetching. A smaller matrix stays in the L2 cache,
/// where prefetching costs more than it saves.
const MIN_PREFETCH_ENTRIES: usize = 1 << 17;

/// The work done by one call of relaxation, and why it ended.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct RelaxationReport {
    /// The number of single-row relaxation steps performed. A row counts each time it is relaxed.
    pub steps: u64,
    /// Stored entries of `A` touched. Never exceeds the limit of the call.
    pub entries: u64,
    pub end: RelaxationEnd,
}

/// Why relaxing rows one at a time (push) stopped: relaxation as a whole has ended, or so many rows
/// need it that full sweeps are cheaper.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum PushEnd {
    Ended(RelaxationEnd),
    /// One pass over the unsolved rows relaxed so many of them that full Gauss-Seidel sweeps are
    /// cheaper.
    Dense,
}

impl LiveSystem {
    /// Relaxes the rows at or above their threshold in ascending order, in repeated rounds: with
    /// `t = rᵢ / aᵢᵢ`, `xᵢ += t` and `r −= t A eᵢ`. A later row that a step activates is relaxed in
    /// the same round.
    ///
    /// If a call runs out of budget, the next one resumes at the same row. Always restarting at the
    /// first row would starve the last ones: calls of a few milliseconds that did so took twice as
    /// long as one long call.
    ///
    /// One step costs the entries of column i. The step applied to `r` is the actual change of
    /// `xᵢ`, so `r` accounts for the rounding of `x`. Near the rounding floor, steps can continue
    /// for a long time; only `max_entries` bounds them.
    ///
    /// Source: Andersen, Chung and Lang 2006 (the threshold rule); Southwell 1946 (relaxation).
    ///
    /// # Errors
    /// `proof` is for another version of `A`. Nothing is changed.
    #[cfg(test)]
    pub fn push(
        &mut self,
        proof: &RelaxationProof,
        max_entries: u64,
    ) -> Result<RelaxationReport, RelaxationError> {
        proof.check(self.matrix.version())?;
        let (steps, entries, end) = self.push_until(max_entries, usize::MAX);
        match end {
            PushEnd::Ended(end) => Ok(RelaxationReport { steps, entries, end }),
            PushEnd::Dense => unreachable!("a round cannot relax `usize::MAX` rows"),
        }
    }

    /// Pushes until no row is active, `max_entries` is used up, a row fails, or one round has
    /// relaxed `dense_rows` rows. Returns the steps, the entries touched and the reason for
    /// stopping.
    pub(crate) fn push_until(
        &mut self,
        max_entries: u64,
        dense_rows: usize,
    ) -> (u64, u64, PushEnd) {
        let cursor = match self.resume_point.take() {
            Some(ResumePoint::Push(run)) => run,
            Some(ResumePoint::Sweeps) | None => PushCursor::new(self.divergence_limit()),
        };
        let PushCursor { row, relaxed_rows, divergence_limit, residual_bound } = cursor;
        let is_large = self.matrix.column_entries().len() >= MIN_PREFETCH_ENTRIES;
        let mut push = Push {
            nodes: &mut self.nodes,
            moved_rows: &mut self.moved_rows,
            columns: self.matrix.column_entries(),
            overlay: self.matrix.overlay(),
            active: &mut self.active,
            threshold: self.threshold,
            divergence_limit,
            largest: 0,
            rounds: 0,
            steps: 0,
            entries: 0,
            max_entries,
            resume_row: row,
            relaxed_rows,
            stuck: 0,
        };
        let result = match is_large {
            true => push.run_rounds_prefetched(dense_rows),
            false => push.run_rounds(dense_rows),
        };
        let Push { rounds, steps, entries, stuck, largest, resume_row, relaxed_rows, .. } = push;
        // `largest` holds the upper 32 bits of a float, which round down by less than 2⁻²⁰. Round
        // up instead.
        let largest = f64::from_bits((u64::from(largest) + 1) << 32);
        self.peak_magnitude = self.peak_magnitude.max(largest);
        let size = residual_bound + (2 * self.max_row_entries + 1) as f64 * self.growth * largest;
        self.drift += self.push_drift(rounds.min(steps), size);
        if result == Err(PushEnd::Ended(RelaxationEnd::OverBudget)) {
            let run = PushCursor {
                row: resume_row,
                relaxed_rows,
                divergence_limit,
                residual_bound: size,
            };
            self.resume_point = Some(ResumePoint::Push(run));
        }
        let end = match result {
            Err(end) => {
                if stuck > 0 {
                    // Reactivate the stuck rows, or the next call would treat them as settled.
                    self.rebuild_active();
                }
                end
            }
            Ok(()) if stuck > 0 => PushEnd::Ended(self.stuck_end()),
            Ok(()) => PushEnd::Ended(self.settled_end()),
        };
        (steps, entries, end)
    }

    /// Returns the magnitude above which a row's residual is considered diverging.
    pub(crate) fn divergence_limit(&self) -> f64 {
        let mut sum = self.threshold_sum();
        let mut from = 0;
        while let Some(row) = self.active.next_from(from) {
            let size = self.nodes[row].r.abs();
            // Skip non-finite residuals: relaxing the row reports them.
            sum += if size.is_finite() { size } else { 0.0 };
            from = row + 1;
        }
        MAX_GROWTH * sum
    }

    /// Bounds the rounding error that `rounds` rounds of push add to the residual of a row. Each
    /// round applies at most one step per entry of the row, and each step rounds one product and
    /// one difference.
    ///
    /// `size` must bound every intermediate residual. The largest initial residual plus the steps
    /// of two rounds suffices, because a row receives at most two rounds of steps before it is
    /// relaxed itself.
    fn push_drift(&self, rounds: u64, size: f64) -> f64 {
        let steps = rounds as f64 * self.max_row_entries as f64;
        2.0 * f64::EPSILON * steps * size
    }

    /// Returns the outcome of relaxation once every row's residual is below the threshold:
    /// `Settled`, or `NeedsMeasurement` if rounding makes the tracked residual unreliable.
    pub(crate) fn settled_end(&self) -> RelaxationEnd {
        match self.needs_measurement() {
            true => RelaxationEnd::NeedsMeasurement,
            false => RelaxationEnd::Settled,
        }
    }

    /// Returns how relaxation ends when only stuck rows are left, whose steps are lost in the
    /// rounding of `x`. They were deactivated so that the loop could finish, and are reactivated
    /// here.
    fn stuck_end(&mut self) -> RelaxationEnd {
        self.rebuild_active();
        match self.active_rows() {
            0 => self.settled_end(),
            rows => RelaxationEnd::RoundingLimit { rows },
        }
    }
}

impl PushCursor {
    fn new(divergence_limit: f64) -> Self {
        Self {
            row: 0,
            relaxed_rows: 0,
            divergence_limit,
            residual_bound: divergence_limit / MAX_GROWTH,
        }
    }
}

/// The working data and counters for one call of residual push, which relaxes the rows with a large
/// residual one at a time.
struct Push<'a> {
    nodes: &'a mut [Node],
    moved_rows: &'a mut Option<Vec<u32>>,
    columns: &'a [ColumnEntry],
    overlay: &'a Overlay,
    active: &'a mut ActiveRows,
    threshold: Threshold,
    divergence_limit: f64,
    /// The largest `|rᵢ|` of any row when it was relaxed, as the upper 32 bits of the float. Used
    /// to bound rounding errors.
    largest: u32,
    rounds: u64,
    steps: u64,
    entries: u64,
    max_entries: u64,
    /// The row at which relaxation starts its first pass over the active rows. On return, the row
    /// at which the work limit was reached.
    resume_row: usize,
    /// Rows relaxed in the current pass over the active rows. A high count triggers the switch to
    /// full sweeps.
    relaxed_rows: usize,
    /// Steps skipped because they would be lost in the rounding of `x`.
    stuck: u64,
}

impl Push<'_> {
    /// Relaxes the active rows in ascending order, pass after pass, until none is left or
    /// relaxation must stop. Does not prefetch, so it suits a system that fits in the cache.
    fn run_rounds(&mut self, dense_rows: usize) -> Result<(), PushEnd> {
        while !self.active.is_empty() {
            self.rounds += 1;
            let mut from = std::mem::take(&mut self.resume_row);
            while let Some(row) = self.active.next_from(from) {
                self.relax(row)?;
                from = row + 1;
                self.relaxed_rows += 1;
            }
            if std::mem::take(&mut self.relaxed_rows) >= dense_rows {
                return Err(PushEnd::Dense);
            }
        }
        Ok(())
    }

    /// Relaxes the active rows in ascending order, pass after pass, for a system that does not fit
    /// in the cache. Rows are taken in batches, whose data is prefetched in stages before the first
    /// is relaxed.
    fn run_rounds_prefetched(&mut self, dense_rows: usize) -> Result<(), PushEnd> {
        let mut window = [0_u32; PREFETCH_WINDOW];
        while !self.active.is_empty() {
            self.rounds += 1;
            let mut from = std::mem::take(&mut self.resume_row);
            loop {
                let mut taken = 0;
                while taken < PREFETCH_WINDOW {
                    let Some(row) = self.active.next_from(from) else { break };
                    kernel::prefetch(self.nodes, row);
                    window[taken] = row as u32;
                    taken += 1;
                    from = row + 1;
                }
                if taken == 0 {
                    break;
                }
                self.prefetch_columns(&window[..taken]);
                for &row in &window[..taken] {
                    self.relax(row as usize)?;
                    self.relaxed_rows += 1;
                }
            }
            if std::mem::take(&mut self.relaxed_rows) >= dense_rows {
                return Err(PushEnd::Dense);
            }
        }
        Ok(())
    }

    /// Prefetches the columns of `rows`, then the nodes that their first entries refer to.
    #[inline(always)]
    fn prefetch_columns(&self, rows: &[u32]) {
        const PREFETCH_ENTRIES: usize = 8;
        for &row in rows {
            let column = self.nodes[row as usize].column();
            kernel::prefetch(self.columns, column.start);
            kernel::prefetch(self.columns, column.end.saturating_sub(1));
        }
        for &row in rows {
            let column = self.nodes[row as usize].column();
            let end = column.end.min(column.start + PREFETCH_ENTRIES);
            for entry in &self.columns[column.start..end] {
                kernel::prefetch(self.nodes, entry.row as usize);
            }
        }
    }

    /// Relaxes one row of the active set, or only removes it if it is already below its threshold.
    #[inline(always)]
    fn relax(&mut self, row: usize) -> Result<(), PushEnd> {
        let node = &mut self.nodes[row];
        if node.is_active(self.threshold) == 0 {
            self.active.remove(row);
            return Ok(());
        }
        let update = node.r * node.inverse_diagonal();
        let before = node.x;
        let after = before + update;
        let is_rounded_away = update.abs() <= f64::EPSILON * before.abs();
        let is_diverging = !(node.r.abs() <= self.divergence_limit && after.abs() <= f64::MAX);
        if is_rounded_away | is_diverging {
            return self.handle_stuck_row(row);
        }
        let column = node.column();
        let is_overlaid = node.is_overlaid();
        let mut entries = column.len() as u64;
        if is_overlaid {
            entries += self.overlay_len(row);
        }
        if entries > self.max_entries - self.entries {
            self.resume_row = row;
            return Err(PushEnd::Ended(RelaxationEnd::OverBudget));
        }
        let node = &mut self.nodes[row];
        node.x = after;
        self.largest = self.largest.max(node.magnitude());
        match self.moved_rows {
            Some(rows) if rows.len() < self.nodes.len() / 16 => rows.push(row as u32),
            Some(_) => *self.moved_rows = None,
            None => {}
        }
        self.steps += 1;
        self.entries += entries;
        self.active.remove(row);
        let (step, threshold) = (after - before, self.threshold);
        for entry in &self.columns[column] {
            let (row, value) = (entry.row, entry.value);
            // SAFETY: the row indices of a column are below n, the length of `nodes` and the size
            // of `active`.
            unsafe { subtract_residual(self.nodes, self.active, threshold, row, value * step) };
        }
        if is_overlaid {
            self.subtract_overlay(row, step);
        }
        Ok(())
    }

    /// Returns the number of overlay entries in a column. Not inlined, to keep the hot loop small.
    #[inline(never)]
    fn overlay_len(&self, col: usize) -> u64 {
        self.overlay.column(col).count() as u64
    }

    /// Updates the residual after `x[col]` changed by `step`, for the newly added entries of that
    /// column that are not in the compressed arrays yet.
    #[inline(never)]
    fn subtract_overlay(&mut self, col: usize, step: f64) {
        for entry in self.overlay.column(col) {
            let amount = entry.value * step;
            // SAFETY: entries are validated before they are stored, so their row indices are below
            // n.
            unsafe {
                subtract_residual(self.nodes, self.active, self.threshold, entry.row, amount)
            };
        }
    }

    #[cold]
    fn handle_stuck_row(&mut self, row: usize) -> Result<(), PushEnd> {
        let node = &self.nodes[row];
        let residual = node.r;
        let end = match () {
            () if !residual.is_finite() => RelaxationEnd::NotFinite { row },
            () if residual.abs() > self.divergence_limit => {
                RelaxationEnd::Diverging { row, residual }
            }
            () if !node.has_diagonal() => RelaxationEnd::ZeroDiagonal { row },
            () if !(node.x + residual * node.inverse_diagonal()).is_finite() => {
                RelaxationEnd::NotFinite { row }
            }
            () => {
                self.stuck += 1;
                self.active.remove(row);
                return Ok(());
            }
        };
        Err(PushEnd::Ended(end))
    }
}

/// Computes `r[row] −= amount`, and adds the row to `active` if it reaches the threshold.
///
/// # Safety
/// `row` must be below the length of `nodes`, which must equal the size of `active`.
#[inline(always)]
unsafe fn subtract_residual(
    nodes: &mut [Node],
    active: &mut ActiveRows,
    threshold: Threshold,
    row: u32,
    amount: f64,
) {
    // SAFETY: the caller guarantees that `row` is in range, and `is_active` returns 0 or 1.
    unsafe {
        let node = nodes.get_unchecked_mut(row as usize);
        node.r -= amount;
        active.mark(row, node.is_active(threshold));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gallery;
    use crate::live::relax::relaxation_proof::ProofBasis;
    use crate::sparse::system::{LinearSystem, MatrixArrays};

    /// Returns the total entries touched until the system is settled, with at most `max_entries`
    /// per call.
    fn entries_to_settle(max_entries: u64) -> u64 {
        const SIDE: usize = 60;
        let system = gallery::poisson_2d(SIDE, 1).unwrap();
        let x = vec![0.0; SIDE * SIDE];
        let mut live = LiveSystem::new(system, &x, 1e-2, 1 << 20).unwrap();
        let proof = RelaxationProof::new(ProofBasis::HMatrix { margin: 1e-6 }, 0).unwrap();
        let mut entries = 0;
        loop {
            let result = live.push(&proof, max_entries).unwrap();
            entries += result.entries;
            match result.end {
                RelaxationEnd::OverBudget => assert!(result.entries > 0),
                end => {
                    assert_eq!(end, RelaxationEnd::Settled);
                    return entries;
                }
            }
        }
    }

    #[test]
    fn stuck_row_stays_unsettled_across_calls() {
        const ORDER: usize = 10;
        let mut values = vec![0.0; ORDER * ORDER];
        (0..ORDER).for_each(|row| values[row * (ORDER + 1)] = 1.0);
        let (mut b, mut x) = ([1.0; ORDER], [0.0; ORDER]);
        // The residual of row 0 is 2, which is the spacing of floats near x₀.
        (b[0], x[0]) = (1e16 + 2.0, 1e16);
        let arrays = MatrixArrays::Dense { values };
        let system = LinearSystem::assemble(ORDER, ORDER, arrays, b.to_vec()).unwrap();
        let mut live = LiveSystem::new(system, &x, 1e-3, 100).unwrap();
        assert_eq!(live.residual(0), 2.0);
        let proof = RelaxationProof::new(ProofBasis::HMatrix { margin: 0.1 }, 0).unwrap();
        let ends = (0..2 * ORDER).map(|_| live.push(&proof, 2).unwrap().end);
        let end = ends.into_iter().find(|end| *end != RelaxationEnd::OverBudget);
        assert_eq!(end, Some(RelaxationEnd::RoundingLimit { rows: 1 }));
    }

    #[test]
    fn resumed_pushes_cost_about_as_much_as_one_long_push() {
        let long = entries_to_settle(u64::MAX);
        let short = entries_to_settle(1_000);
        assert!(short <= long + long / 10, "{short} entries in short pushes, {long} in one");
    }
}
