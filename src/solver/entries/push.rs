//! Backward push: keeps `x*_i = zᵀ b + sᵀ x*` while `s` shrinks, and what rounding did to it. Owns the
//! order of pushes; when to stop is the caller's.

use crate::bounds::rounding::{add_up, mul_up, sum_slack};
use crate::entries::{EntryQuery, EntrySource};

/// A row is worth a push from this part of the mean of what the touched rows hold.
const THRESHOLD_FRACTION: f64 = 0.5;

/// Entries between two looks at the caller's patience.
const DEADLINE_CHECK_INTERVAL: u64 = 1 << 16;

/// Scratch for queries on systems of one order: 16 bytes a row, of which a query touches only what it
/// reaches, and 8 bytes for each row reached.
#[derive(Debug, Default)]
pub struct PushWorkspace {
    nodes: Vec<Node>,
    /// Rows whose node is not clean.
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
    pub fn new(order: usize) -> Self {
        Self { nodes: vec![Node::default(); order], touched: vec![], queue: vec![] }
    }

    /// Clean, for `order` rows. Costs what the last query reached.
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

/// Why pushing paused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PushStop {
    /// The caller has enough.
    Satisfied,
    OverBudget,
    OutOfTime,
    /// What is left cannot be pushed in f64.
    Exhausted,
}

/// A backward push under way.
pub(super) struct BackwardPush<'a, S> {
    query: &'a EntryQuery<'a, S>,
    workspace: &'a mut PushWorkspace,
    /// `Σ |s_k| v_k`, tracked.
    pub potential: f64,
    /// `zᵀ b`.
    estimate: f64,
    estimate_magnitude: f64,
    /// What the rounding of `b − A x` can do to the estimate.
    rhs_slack: f64,
    /// `Σ v_j (|a_kj t| + |s_j|)` over all that was written to `s`.
    written_magnitude: f64,
    pub touched_entries: u64,
    pub pushes: u64,
}

/// `x*_i` (or `e_i`) is `estimate + sᵀ x*`, to within `slack`; `|sᵀ x*| ≤ rest`.
#[derive(Debug, Clone, Copy)]
pub(super) struct PushBounds {
    pub estimate: f64,
    pub remainder: f64,
    pub slack: f64,
}

impl<'a, S: EntrySource> BackwardPush<'a, S> {
    pub fn start(query: &'a EntryQuery<'a, S>, workspace: &'a mut PushWorkspace) -> Self {
        workspace.reset(query.source.order());
        workspace.nodes[query.entry] = Node { s: 1.0, is_touched: true, is_queued: false };
        workspace.touched.push(query.entry as u32);
        Self {
            query,
            workspace,
            potential: query.scaling.v()[query.entry],
            estimate: 0.0,
            estimate_magnitude: 0.0,
            rhs_slack: 0.0,
            written_magnitude: 0.0,
            touched_entries: 0,
            pushes: 0,
        }
    }

    /// Pushes in rounds, each over the rows that hold more than half of the mean, until `should_stop`.
    pub fn run(&mut self, should_stop: impl Fn(&Self) -> bool) -> PushStop {
        loop {
            self.potential = self.remainder().0;
            if should_stop(self) {
                return PushStop::Satisfied;
            }
            let threshold =
                THRESHOLD_FRACTION * self.potential / self.workspace.touched.len() as f64;
            let pushes_before = self.pushes;
            if let Some(stop) = self.round(threshold, &should_stop) {
                self.potential = self.remainder().0;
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
        let (mut next, mut next_check) = (0, self.touched_entries);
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

    /// Queues the touched rows that hold more than `worth`.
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
        let (source, v) = (self.query.source, self.query.scaling.v());
        nodes[row].is_queued = false;
        let Some(diagonal) = source.diagonal(row) else { return };
        let step = self.query.relaxation * nodes[row].s / diagonal;
        // Below the normal numbers its rounding is not relative; what it would move is nothing.
        if !step.is_normal() {
            return;
        }
        let rhs = source.rhs(row);
        let term = step * rhs.value;
        self.estimate += term;
        self.estimate_magnitude += term.abs();
        self.rhs_slack += step.abs() * rhs.slack;
        let mut entries = 0;
        for (col, value) in source.row(row) {
            entries += 1;
            let (node, v) = (&mut nodes[col as usize], v[col as usize]);
            let delta = value * step;
            let (old, new) = (node.s.abs(), node.s - delta);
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

    /// `Σ |s_k| v_k` as computed, and at least that.
    fn remainder(&self) -> (f64, f64) {
        let v = self.query.scaling.v();
        let weight = |&row: &u32| self.workspace.nodes[row as usize].s.abs() * v[row as usize];
        let sum: f64 = self.workspace.touched.iter().map(weight).sum();
        (sum, add_up(sum, sum_slack(self.workspace.touched.len(), sum)))
    }

    /// The entry as far as it is known, and what is left, both as tracked.
    pub fn current_estimate(&self) -> (f64, f64) {
        let base = self.query.source.base(self.query.entry);
        (base + self.estimate, self.potential * self.query.quotient)
    }

    /// What has been proven so far.
    pub fn bounds(&self) -> PushBounds {
        let quotient = self.query.quotient;
        // Each write of `s` rounds a product and a sum; twice the unit covers both and this sum.
        let underflow =
            mul_up(self.touched_entries as f64 * f64::MIN_POSITIVE, self.query.scaling.v_max());
        let s_slack = add_up(mul_up(2.0 * f64::EPSILON, self.written_magnitude), underflow);
        let terms = usize::try_from(self.pushes).unwrap_or(usize::MAX);
        let sum = sum_slack(terms, self.estimate_magnitude);
        let rhs_slack = add_up(self.rhs_slack, sum_slack(terms, self.rhs_slack));
        PushBounds {
            estimate: self.estimate,
            remainder: mul_up(quotient, self.remainder().1),
            slack: add_up(mul_up(quotient, s_slack), add_up(sum, rhs_slack)),
        }
    }

    /// The rows reached, each with `s_k`.
    pub fn residuals(&self) -> impl Iterator<Item = (u32, f64)> + '_ {
        self.workspace.touched.iter().map(|&row| (row, self.workspace.nodes[row as usize].s))
    }
}
