//! Backward push for entry `i` of the solution `x*`: solves `Aᵀ z = e_i` approximately by reducing
//! its residual `s = e_i − Aᵀ z` one row at a time. Maintains the invariant `x*_i = zᵀ b + sᵀ x*`
//! and a bound on its rounding error. This module orders the pushes, and the caller decides when to
//! stop.

use crate::accuracy::rounding::{add_up, mul_up, sum_slack};
use crate::entries::{EntryQuery, EntrySource};

/// A row is pushed if its weight exceeds this fraction of the mean over all touched rows. The
/// weight of row `k` is `|s_k| v_k`, where `s` is the push residual and `v` is the scaling vector.
const THRESHOLD_FRACTION: f64 = 0.5;

/// Number of matrix entries that a backward push reads between checks of the query's deadline.
const DEADLINE_CHECK_INTERVAL: u64 = 1 << 16;

/// Scratch memory for estimating single entries of `x` by backward push, reusable across queries on
/// systems of the same order. Takes 16 bytes per row, of which a query accesses only the rows it
/// reaches, plus 8 bytes per row reached.
#[derive(Debug, Default)]
pub struct PushWorkspace {
    nodes: Vec<Node>,
    /// The rows that the current backward push has reached. Only their state must be reset before
    /// the next query.
    pub(super) touched: Vec<u32>,
    queue: Vec<u32>,
}

#[derive(Debug, Clone, Copy, Default)]
struct Node {
    s: f64,
    is_touched: bool,
    is_queued: bool,
}

impl PushWorkspace {
    /// Allocates a workspace for queries on a system with `order` unknowns.
    pub fn new(order: usize) -> Self {
        Self { nodes: vec![Node::default(); order], touched: vec![], queue: vec![] }
    }

    /// Returns the heap memory of the workspace, which grows as queries touch more unknowns.
    pub fn memory_bytes(&self) -> u64 {
        (size_of_val(&*self.nodes) + 4 * (self.touched.capacity() + self.queue.capacity())) as u64
    }

    /// Clears the workspace for a system with `order` rows. The cost is proportional to the rows
    /// that the last query reached.
    fn reset(&mut self, order: usize) {
        if self.nodes.len() != order {
            *self = Self::new(order);
        }
        for row in self.touched.drain(..) {
            self.nodes[row as usize] = Node::default();
        }
        self.queue.clear();
    }
}

/// Why the local estimation of a solution entry by backward push stopped: the caller was satisfied,
/// work or time ran out, or no further push was possible.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PushStop {
    /// The caller's stopping condition was met.
    Satisfied,
    OverBudget,
    OutOfTime,
    /// No further push is possible, because the remaining residual is too small for `f64`.
    Exhausted,
}

/// A running estimate of one solution entry `x*_i`, obtained by solving `Aᵀ z = e_i` one row (one
/// push) at a time, with the sums that bound its error.
pub(super) struct BackwardPush<'a, S> {
    query: &'a EntryQuery<'a, S>,
    workspace: &'a mut PushWorkspace,
    /// The push residual `s` weighted by the scaling vector `v`: `Σ |s_k| v_k`. Updated
    /// incrementally.
    pub potential: f64,
    /// The part of the entry that the pushes have computed so far: `zᵀ b`, where `z` is the
    /// approximate solution of `Aᵀ z = e_i`.
    estimate: f64,
    estimate_magnitude: f64,
    /// Bound on the error of the estimate due to rounding in `b − A x`.
    b_slack: f64,
    /// `Σ v_j (|a_kj t| + |s_j|)` over all writes to `s`, where `t` is the step of the push. Used
    /// to bound the rounding error of `s`.
    written_magnitude: f64,
    pub touched_entries: u64,
    pub pushes: u64,
}

/// The proven result of a push: the requested entry `x*_i` (or its error, if an `x` is known) is
/// within `slack` of `estimate + sᵀ x*`, where `s` is the push residual and `|sᵀ x*| ≤ remainder`.
#[derive(Debug, Clone, Copy)]
pub(super) struct PushBounds {
    pub estimate: f64,
    pub remainder: f64,
    pub slack: f64,
}

impl<'a, S: EntrySource> BackwardPush<'a, S> {
    pub(crate) fn start(query: &'a EntryQuery<'a, S>, workspace: &'a mut PushWorkspace) -> Self {
        workspace.reset(query.source.order());
        workspace.nodes[query.entry] = Node { s: 1.0, is_touched: true, is_queued: false };
        workspace.touched.push(query.entry as u32);
        Self {
            query,
            workspace,
            potential: query.scaling.v()[query.entry],
            estimate: 0.0,
            estimate_magnitude: 0.0,
            b_slack: 0.0,
            written_magnitude: 0.0,
            touched_entries: 0,
            pushes: 0,
        }
    }

    /// Improves the estimate of a solution entry by pushing rows until `should_stop` returns true
    /// or a limit is reached. Each round covers the rows whose weighted residual `|s_k| v_k`
    /// exceeds half of the mean.
    pub(crate) fn run(&mut self, should_stop: impl Fn(&Self) -> bool) -> PushStop {
        loop {
            self.potential = self.weighted_residual();
            if should_stop(self) {
                return PushStop::Satisfied;
            }
            let threshold =
                THRESHOLD_FRACTION * self.potential / self.workspace.touched.len() as f64;
            let pushes_before = self.pushes;
            if let Some(stop) = self.round(threshold, &should_stop) {
                self.potential = self.weighted_residual();
                if stop != PushStop::Satisfied || should_stop(self) {
                    return stop;
                }
            }
            if self.pushes == pushes_before {
                return PushStop::Exhausted;
            }
        }
    }

    fn round(&mut self, threshold: f64, should_stop: &impl Fn(&Self) -> bool) -> Option<PushStop> {
        self.fill_queue(threshold);
        let mut next = 0;
        let mut next_check = self.touched_entries;
        while let Some(&row) = self.workspace.queue.get(next) {
            let entries = self.query.source.row_len(row as usize) as u64;
            if self.touched_entries + entries > self.query.max_entries {
                return Some(PushStop::OverBudget);
            }
            if self.touched_entries >= next_check {
                if !self.query.deadline.has_time_left() {
                    return Some(PushStop::OutOfTime);
                }
                next_check = self.touched_entries + DEADLINE_CHECK_INTERVAL;
            }
            next += 1;
            self.push(row as usize, threshold);
            if should_stop(self) {
                return Some(PushStop::Satisfied);
            }
        }
        None
    }

    /// Queues the touched rows whose weight `|s_k| v_k` exceeds `threshold`.
    fn fill_queue(&mut self, threshold: f64) {
        let PushWorkspace { nodes, touched, queue } = &mut *self.workspace;
        queue.clear();
        for &row in &*touched {
            let node = &mut nodes[row as usize];
            node.is_queued = node.s.abs() * self.query.scaling.v()[row as usize] > threshold;
            if node.is_queued {
                queue.push(row);
            }
        }
    }

    fn push(&mut self, row: usize, threshold: f64) {
        let PushWorkspace { nodes, touched, queue } = &mut *self.workspace;
        let source = self.query.source;
        let v = self.query.scaling.v();
        nodes[row].is_queued = false;
        let Some(diagonal) = source.diagonal(row) else { return };

        let step = self.query.relaxation * nodes[row].s / diagonal;
        // Skip subnormal steps: they are negligible, and their relative rounding error is
        // unbounded.
        if !step.is_normal() {
            return;
        }

        let b = source.b(row);
        let term = step * b.value;
        self.estimate += term;
        self.estimate_magnitude += term.abs();
        self.b_slack += step.abs() * b.slack;

        let mut entries = 0;
        for (col, value) in source.row(row) {
            entries += 1;
            let node = &mut nodes[col as usize];
            let v = v[col as usize];
            let delta = value * step;
            let old = node.s.abs();
            let new = node.s - delta;
            node.s = new;
            let magnitude = new.abs();
            self.potential += v * (magnitude - old);
            self.written_magnitude += v * (delta.abs() + magnitude);
            if !node.is_touched {
                node.is_touched = true;
                touched.push(col);
            }
            if magnitude * v > threshold && !node.is_queued {
                node.is_queued = true;
                queue.push(col);
            }
        }

        self.pushes += 1;
        self.touched_entries += entries;
    }

    /// Computes `Σ |s_k| v_k`, the push residual weighted by the scaling vector.
    fn weighted_residual(&self) -> f64 {
        let v = self.query.scaling.v();
        let weight = |&row: &u32| self.workspace.nodes[row as usize].s.abs() * v[row as usize];
        self.workspace.touched.iter().map(weight).sum()
    }

    /// Returns an upper bound on the exact value of `Σ |s_k| v_k`.
    fn weighted_residual_bound(&self) -> f64 {
        let sum = self.weighted_residual();
        add_up(sum, sum_slack(self.workspace.touched.len(), sum))
    }

    /// Returns the current estimate of the entry and the size of the remainder, without accounting
    /// for rounding errors.
    pub(crate) fn current_estimate(&self) -> (f64, f64) {
        let base = self.query.source.base(self.query.entry);
        (base + self.estimate, self.potential * self.query.quotient)
    }

    /// Returns the backward push's current estimate of a solution entry, with rigorous bounds on
    /// the part not yet computed and on the rounding errors.
    pub(crate) fn bounds(&self) -> PushBounds {
        let quotient = self.query.quotient;
        // Each write to `s` rounds a product and a sum. `2 ε` covers both, and the rounding of
        // `written_magnitude` itself.
        let underflow =
            mul_up(self.touched_entries as f64 * f64::MIN_POSITIVE, self.query.scaling.v_max());
        let s_slack = add_up(mul_up(2.0 * f64::EPSILON, self.written_magnitude), underflow);
        let terms = usize::try_from(self.pushes).unwrap_or(usize::MAX);
        let sum = sum_slack(terms, self.estimate_magnitude);
        let b_slack = add_up(self.b_slack, sum_slack(terms, self.b_slack));
        PushBounds {
            estimate: self.estimate,
            remainder: mul_up(quotient, self.weighted_residual_bound()),
            slack: add_up(mul_up(quotient, s_slack), add_up(sum, b_slack)),
        }
    }

    /// Returns each row `k` that the backward push has reached, with its entry `s_k` of the
    /// residual `s = e_i − Aᵀ z`.
    pub(crate) fn residuals(&self) -> impl Iterator<Item = (u32, f64)> + '_ {
        self.workspace.touched.iter().map(|&row| (row, self.workspace.nodes[row as usize].s))
    }
}
