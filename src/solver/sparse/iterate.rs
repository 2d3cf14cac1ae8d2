//! The problem and the iterate `(x, r)`. All methods share these types, so a solve can switch
//! methods without losing progress.

use crate::sparse::csr::Rows;
use crate::sparse::kernel;
use crate::types::cancel::CancelToken;
use crate::types::options::MethodName;
use crate::types::outcome::{StopReason, Work};

/// What a solution method gets for each step: the n × n system `A x = b` after the solver's
/// scaling, the convergence threshold, the memory limit and the cancel token.
#[derive(Clone, Copy)]
pub(crate) struct Problem<'a> {
    pub rows: Rows<'a>,
    /// Differences between `A` and `rows`, at most one per position. Preconditioners,
    /// factorizations and row sweeps use `rows` only.
    pub corrections: &'a [EntryDifference],
    pub b: &'a [f64],

    /// Residual norm at or below which the solve has converged.
    pub threshold: f64,
    /// Iterations before this step, summed over all methods.
    pub iteration: u64,
    /// Memory limit for the method's work vectors and factors.
    pub max_memory_bytes: u64,
    /// Checked by long-running operations, which stop early once it is cancelled.
    pub cancel: &'a CancelToken,
}

/// A correction to a stored entry: `A[row, col]` is the stored value plus `difference`.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct EntryDifference {
    pub row: u32,
    pub col: u32,
    pub difference: f64,
}

impl EntryDifference {
    /// Returns the row of `A x` that this correction affects, and the term that it adds.
    fn product_term(&self, x: &[f64]) -> (usize, f64) {
        (self.row as usize, self.difference * x[self.col as usize])
    }
}

impl<'a> Problem<'a> {
    /// Wraps `A` and `b` as input for a solution method, with no corrections or memory
    /// limit, and a convergence threshold of 0.
    pub(crate) fn new(rows: Rows<'a>, b: &'a [f64], cancel: &'a CancelToken) -> Self {
        Self {
            rows,
            corrections: &[],
            b,

            threshold: 0.0,
            iteration: 0,
            max_memory_bytes: u64::MAX,
            cancel,
        }
    }

    /// Computes `y = A x`.
    pub(crate) fn product(&self, x: &[f64], y: &mut [f64]) {
        self.rows.product(x, y);
        for (row, term) in self.corrections.iter().map(|correction| correction.product_term(x)) {
            y[row] += term;
        }
    }

    /// Computes `y = A x` and returns `w · y`. One pass over `A`.
    pub(crate) fn product_dot(&self, x: &[f64], w: &[f64], y: &mut [f64]) -> f64 {
        let mut dot = self.rows.product_dot(x, w, y);
        for (row, term) in self.corrections.iter().map(|correction| correction.product_term(x)) {
            y[row] += term;
            dot += w[row] * term;
        }
        dot
    }

    /// Computes `y = A x` and returns `w · y` and `y · y`. One pass over `A`.
    pub(crate) fn product_two_dots(&self, x: &[f64], w: &[f64], y: &mut [f64]) -> [f64; 2] {
        let [mut dot, mut square] = self.rows.product_two_dots(x, w, y);
        for (row, term) in self.corrections.iter().map(|correction| correction.product_term(x)) {
            let before = y[row];
            y[row] += term;
            dot += w[row] * term;
            square += term * (before + y[row]);
        }
        [dot, square]
    }

    /// Computes `r = b − A x`, and returns `‖r‖₂`. One pass over `A`.
    pub(crate) fn residual(&self, x: &[f64], r: &mut [f64]) -> f64 {
        let norm = self.rows.residual(x, self.b, r);
        if self.corrections.is_empty() {
            return norm;
        }
        self.subtract_corrections(x, r);

        kernel::norm2(r)
    }

    /// Adjusts a residual computed from the stored matrix `rows` for the entries in which `A`
    /// differs from it: `r −= (A − rows) x`.
    pub(crate) fn subtract_corrections(&self, x: &[f64], r: &mut [f64]) {
        for (row, term) in self.corrections.iter().map(|correction| correction.product_term(x)) {
            r[row] -= term;
        }
    }

    /// Returns the number of unknowns, n.
    pub(crate) fn order(&self) -> usize {
        self.b.len()
    }

    /// Returns the cost of one matrix-vector product with `A`, in entries read and flops.
    pub(crate) fn product_work(&self) -> Work {
        let nonzeros = self.rows.values().len() as u64;
        Work { nonzeros, flops: 2 * nonzeros }
    }

    /// Returns the cost of `count` passes over a vector of length n, in entries touched and flops.
    pub(crate) fn vector_work(&self, count: u64) -> Work {
        let entries = count * self.order() as u64;
        Work { nonzeros: entries, flops: 2 * entries }
    }
}

/// `x` and its residual `r = b − A x`, both of length n.
#[derive(Debug, Clone)]
pub(crate) struct Iterate {
    pub x: Vec<f64>,
    pub r: Vec<f64>,
    /// `‖r‖₂` as tracked by the method.
    pub norm: f64,
    /// Whether `r` was computed as `b − A x` for the current `x`, as opposed to updated by a
    /// recurrence.
    pub is_true_residual: bool,
}

impl Iterate {
    /// Recomputes `r = b − A x` with one product. The norm is set to infinity if any entry of `x`
    /// is not finite, even an entry that no row refers to.
    pub(crate) fn measure(&mut self, problem: &Problem) {
        let norm = problem.residual(&self.x, &mut self.r);
        self.norm = if self.x.iter().all(|x| x.is_finite()) { norm } else { f64::INFINITY };
        self.is_true_residual = true;
    }

    /// Records a residual norm that the method obtained by a recurrence.
    pub(crate) fn track(&mut self, norm: f64) {
        self.norm = norm;
        self.is_true_residual = false;
    }

    /// Computes `x += a p` and `r −= a q`, and returns `r · r`.
    pub(crate) fn advance(&mut self, a: f64, p: &[f64], q: &[f64]) -> f64 {
        let entries = 2 * p.len();
        let [square] =
            kernel::fold_chunks_pair(&mut self.x, &mut self.r, entries, |start, x, r| {
                let p = &p[start..start + x.len()];
                let q = &q[start..start + x.len()];
                for i in 0..x.len() {
                    x[i] += a * p[i];
                    r[i] -= a * q[i];
                }
                let r = &*r;
                [kernel::chunk_sum(r.len(), |i| r[i] * r[i])]
            });
        square
    }

    /// Computes `x += a p` and `r −= a q`, and returns `r · r` and `Σ wᵢ rᵢ²`.
    pub(crate) fn advance_weighted(&mut self, a: f64, p: &[f64], q: &[f64], w: &[f64]) -> [f64; 2] {
        let entries = 2 * p.len();
        kernel::fold_chunks_pair(&mut self.x, &mut self.r, entries, |start, x, r| {
            let range = start..start + x.len();
            let p = &p[range.clone()];
            let q = &q[range.clone()];
            let w = &w[range];
            for i in 0..x.len() {
                x[i] += a * p[i];
                r[i] -= a * q[i];
            }
            let r = &*r;
            let square = kernel::chunk_sum(r.len(), |i| r[i] * r[i]);
            [square, kernel::chunk_sum(r.len(), |i| w[i] * r[i] * r[i])]
        })
    }
}

/// Why a method cannot continue. `x` and `r` are those of its last successful iteration.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Halt {
    Failed(StopReason),
    /// It would take too long. Contains the explanation.
    TooExpensive(String),
}

impl Halt {
    /// Returns the failure for a breakdown in which the divisor `quantity` became zero.
    pub(crate) fn breakdown(method: MethodName, problem: &Problem, quantity: &'static str) -> Self {
        Self::Failed(StopReason::Breakdown { method, iteration: problem.iteration, quantity })
    }
}
