//! Local relaxation by residual push: solves one row at a time, and queues the rows whose residuals
//! that raises above a limit. Rows that the change does not reach are never read.
//!
//! Relaxing row `i` adds the step `rᵢ / aᵢᵢ` to `xᵢ`, and subtracts that multiple of column `i` from `r`.
//!
//! Source: Southwell 1940; Andersen, Chung and Lang, *Local graph partitioning using PageRank
//! vectors*, FOCS 2006; for the change to sweeps, Wu, Gan, Wei and Zhang, *Unifying the global and local
//! approaches*, SIGMOD 2021.

use std::mem::replace;

use super::{Stale, System};
use crate::accuracy::Goal;
use crate::sparse::kernel;

/// The share of the tolerance that the rows of pushes may use up. Together with the half that
/// iterations leave, it stays below 1 in the 2-norm.
const TOLERANCE_SHARE: f64 = 0.8;

/// Most rows end far below their limit, so a push takes this larger share while `‖r‖₂` has room for
/// it. That saves a third of its work on a web graph.
const MAX_TOLERANCE_SHARE: f64 = 2.0;

/// Up to that maximum, the share is this multiple of the headroom of the goal.
const SHARE_PER_HEADROOM: f64 = 10.0;

/// An update has not reached a row if its influence there is below this fraction of its limit. The
/// residuals that this leaves add up to one limit in 10,000 updates.
const NEGLIGIBLE_INFLUENCE: f64 = 1e-4;

/// The column of the row this far ahead in the queue is prefetched.
const PREFETCH_NEAR: usize = 4;
/// The pointer, the diagonal and `x` of the row this far ahead in the queue are prefetched.
const PREFETCH_FAR: usize = 8;

/// Moved rows are listed until they exceed 1 / `MOVED_ROWS_DIVISOR` of all rows.
const MOVED_ROWS_DIVISOR: usize = 4;

/// Stale leaves are listed until they exceed 1 / `STALE_LEAVES_DIVISOR` of all leaves, plus a few.
const STALE_LEAVES_DIVISOR: usize = 2;
/// The number of stale leaves that may be listed beyond that share.
const STALE_LEAVES_ALLOWANCE: usize = 64;

/// A push is dense once more than `1 / DENSE_DIVISOR` of the rows, and [`MIN_DENSE_ROWS`] more, are waiting.
const DENSE_DIVISOR: usize = 16;
const MIN_DENSE_ROWS: usize = 16;

/// The flags of a row.
const QUEUED: u8 = 1;
const MOVED: u8 = 2;

/// The rows that wait to be relaxed. Takes 1 byte per row, or 9 after a tiny update.
#[derive(Debug, Clone, Default)]
pub(crate) struct Push {
    queue: Vec<u32>,
    flags: Vec<u8>,
    /// A bound on the part of each residual that the update has caused. It is tracked only for an
    /// update whose limit is stricter than the tolerance, which would otherwise spread through all
    /// the residuals that earlier updates have left.
    influence: Vec<f64>,
    /// The rows whose `influence` may be positive.
    reached: Vec<u32>,
}

impl Push {
    /// Queues an edited row of a system with `order` unknowns. It is relaxed whatever its residual.
    pub(crate) fn enqueue(&mut self, row: usize, order: usize) {
        self.flags.resize(order, 0);
        if replace(&mut self.flags[row], QUEUED) == 0 {
            self.queue.push(row as u32);
        }
    }

    pub(crate) fn waiting(&self) -> &[u32] {
        &self.queue
    }

    pub(crate) fn clear(&mut self) {
        self.queue.drain(..).for_each(|row| self.flags[row as usize] = 0);
        self.reached.drain(..).for_each(|row| self.influence[row as usize] = 0.0);
    }

    /// Returns whether so many of `order` rows are waiting that a pass over all of them is cheaper.
    pub(crate) fn is_dense(&self, order: usize) -> bool {
        self.queue.len() > max_waiting(order)
    }

    /// Relaxes until no row is waiting, the push [is dense](Self::is_dense), or about `max_entries` entries
    /// were read. Returns their number. `A` must be an H-matrix, and `b_norm` is `‖b‖₂`.
    #[inline(never)]
    pub(crate) fn run(
        &mut self,
        system: &mut System,
        goal: &Goal,
        b_norm: f64,
        max_entries: u64,
    ) -> u64 {
        if !system.has_residual() {
            system.measure();
        }
        system.storage.build_columns();
        let n = system.order();
        let Self { queue, flags, influence, reached } = self;
        let limit = system.relaxation_limit(queue, goal, b_norm);
        let System { storage, x, r, .. } = &mut *system;

        // A strict update also relaxes smaller residuals, but only in the rows that it has influenced.
        let is_strict = goal.update_limit < limit;
        if is_strict && reached.is_empty() {
            influence.resize(n, 0.0);
            reached.extend(&*queue);
            for &row in queue.iter() {
                influence[row as usize] = r[row as usize].abs();
            }
        }

        let columns = storage.columns().expect("the columns were just built");
        let entries = columns.entries();
        let overlay = storage.overlay();
        let x = &mut x[..];
        let r = &mut r[..];
        let flags = &mut flags[..];
        let mut moved = vec![];
        let mut work = 0;
        let mut head = 0;
        let max_waiting = max_waiting(n);

        while (1..=max_waiting).contains(&(queue.len() - head)) && work < max_entries {
            let i = queue[head] as usize;
            head += 1;

            // The rows are scattered, so each would wait for its pointer, and then for its column.
            let upcoming = |ahead: usize| queue[(head + ahead).min(queue.len() - 1)] as usize;
            let near = upcoming(PREFETCH_NEAR);
            let far = upcoming(PREFETCH_FAR);
            kernel::prefetch(x, far);
            kernel::prefetch(&columns.inverse_diagonal, far);
            kernel::prefetch(entries.pointers(), far);
            kernel::prefetch(entries.indices(), entries.pointers()[near] as usize);
            kernel::prefetch(entries.values(), entries.pointers()[near] as usize);

            let step = advance(&mut x[i], r[i] * columns.inverse_diagonal[i]);
            let influence_step =
                if is_strict { influence[i] * columns.inverse_diagonal[i] } else { 0.0 };
            let mut subtract = |row: u32, value: f64| {
                r[row as usize] -= value * step;
                let size = r[row as usize].abs();
                let mut is_large = size > limit;
                if is_strict {
                    let row_influence = &mut influence[row as usize];
                    reached.extend((*row_influence == 0.0).then_some(row));
                    *row_influence += (value * influence_step).abs();
                    is_large |= size.min(*row_influence / NEGLIGIBLE_INFLUENCE) > goal.update_limit;
                }
                // Whether a row joins is unpredictable, so there is no branch on it.
                let joins = u8::from(is_large) & !flags[row as usize];
                let len = queue.len();
                flags[row as usize] |= joins;
                queue.push(row);
                queue.truncate(len + usize::from(joins));
            };
            entries.entries(i).for_each(|(row, value)| subtract(row, value));
            if overlay.has_column(i) {
                overlay.column(i).for_each(|entry| subtract(entry.row, entry.value));
            }

            if is_strict {
                influence[i] = 0.0;
            }
            if replace(&mut flags[i], MOVED) & MOVED == 0 {
                moved.push(i as u32);
            }
            work += entries.cols(i).len() as u64 + 1;
        }

        queue.drain(..head);
        for &row in &moved {
            flags[row as usize] &= QUEUED;
        }
        system.record_moves(moved);
        work
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        let words = self.queue.capacity() + self.reached.capacity() + 2 * self.influence.len();
        (self.flags.len() + 4 * words) as u64
    }
}

fn max_waiting(order: usize) -> usize {
    MIN_DENSE_ROWS + order / DENSE_DIVISOR
}

/// Adds `step` to `x` unless that overflows, and returns the change after rounding.
#[inline(always)]
fn advance(x: &mut f64, step: f64) -> f64 {
    let value = *x + step;
    if value.is_finite() { value - replace(x, value) } else { 0.0 }
}

impl System {
    /// Returns the residual above which a row is relaxed: the smaller of the limits for `‖r‖₂` and for
    /// the row test. `waiting` lists the queued rows.
    fn relaxation_limit(&self, waiting: &[u32], goal: &Goal, b_norm: f64) -> f64 {
        // `x` grows at least to the size of the steps that are waiting.
        let step = |&row: &u32| self.r[row as usize].abs() * self.inverse_norms[row as usize];
        let x_max = waiting.iter().map(step).fold(self.measurement.x_max, f64::max);

        let by_norm = TOLERANCE_SHARE * goal.tolerance * b_norm / (self.order() as f64).sqrt();
        let by_row = TOLERANCE_SHARE * goal.row_limit(x_max) / self.max_inverse_norm;
        let share = (SHARE_PER_HEADROOM * goal.headroom).min(MAX_TOLERANCE_SHARE);
        by_norm.max(by_norm * share / TOLERANCE_SHARE).min(by_row)
    }

    /// Marks the rows that read the entries `moved` of `x` for the next measurement.
    fn record_moves(&mut self, moved: Vec<u32>) {
        let limit = self.order() / MOVED_ROWS_DIVISOR;
        let max_leaves = self.is_stale_leaf.len() / STALE_LEAVES_DIVISOR + STALE_LEAVES_ALLOWANCE;
        for &col in &moved {
            // In its sorted order, a pass over all rows is faster than one over most of them.
            if !matches!(&self.stale, Stale::Leaves(leaves) if leaves.len() <= max_leaves) {
                self.stale = Stale::Sums;
                break;
            }
            let rows = self.storage.column(col as usize);
            rows.for_each(|(row, _)| self.stale.touch(&mut self.is_stale_leaf, row as usize));
        }
        self.moved_rows.take_if(|rows| rows.len() + moved.len() > limit);
        if let Some(rows) = &mut self.moved_rows {
            rows.extend(&moved);
        }
    }
}
