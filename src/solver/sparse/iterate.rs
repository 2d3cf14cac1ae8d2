//! What every method works on: the problem as it stands and the iterate `(x, r)`, which all methods
//! share, so that a solve can change its method without losing anything.

use crate::sparse::kernel;
use crate::sparse::system::Rows;
use crate::types::cancel::CancelToken;
use crate::types::options::MethodName;
use crate::types::outcome::{Preparation, StopReason, Work};

/// `A x = b` as a method sees it: n by n, in the engine's scaling.
#[derive(Clone, Copy)]
pub(crate) struct Problem<'a> {
    pub rows: Rows<'a>,
    /// Where `A` is not what `rows` hold; each place once. What is set up for `A`, and sweeps over rows, go
    /// by `rows` alone.
    pub corrections: &'a [EntryDifference],
    pub rhs: &'a [f64],
    /// A residual of at most this counts as 0 in its row; empty where every residual counts.
    pub row_limits: &'a [f64],
    /// Residual norm at or below which the solve is done.
    pub threshold: f64,
    /// Iterations done before this step, over all methods.
    pub iteration: u64,
    /// What the method's own vectors and factors may take.
    pub max_memory_bytes: u64,
    /// Set when nobody wants the result any more; what takes long looks at it.
    pub cancel: &'a CancelToken,
}

/// `A[row, col]` is what the rows hold and this difference.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct EntryDifference {
    pub row: u32,
    pub col: u32,
    pub difference: f64,
}

impl EntryDifference {
    /// What it adds to an entry of `A x`: which, and how much.
    fn product_term(&self, x: &[f64]) -> (usize, f64) {
        (self.row as usize, self.difference * x[self.col as usize])
    }
}

impl<'a> Problem<'a> {
    /// Every row counts, nothing is corrected, and no memory is short.
    pub fn new(rows: Rows<'a>, rhs: &'a [f64], cancel: &'a CancelToken) -> Self {
        Self {
            rows,
            corrections: &[],
            rhs,
            row_limits: &[],
            threshold: 0.0,
            iteration: 0,
            max_memory_bytes: u64::MAX,
            cancel,
        }
    }

    /// `y = A x`.
    pub fn product(&self, x: &[f64], y: &mut [f64]) {
        self.rows.product(x, y);
        for (row, term) in self.corrections.iter().map(|correction| correction.product_term(x)) {
            y[row] += term;
        }
    }

    /// `y = A x`; returns `w · y`. One pass over `A`.
    pub fn product_dot(&self, x: &[f64], w: &[f64], y: &mut [f64]) -> f64 {
        let mut dot = self.rows.product_dot(x, w, y);
        for (row, term) in self.corrections.iter().map(|correction| correction.product_term(x)) {
            y[row] += term;
            dot += w[row] * term;
        }
        dot
    }

    /// `y = A x`; returns `w · y` and `y · y`. One pass over `A`.
    pub fn product_two_dots(&self, x: &[f64], w: &[f64], y: &mut [f64]) -> [f64; 2] {
        let [mut dot, mut square] = self.rows.product_two_dots(x, w, y);
        for (row, term) in self.corrections.iter().map(|correction| correction.product_term(x)) {
            let before = y[row];
            y[row] += term;
            dot += w[row] * term;
            square += term * (before + y[row]);
        }
        [dot, square]
    }

    /// `r = b − A x`, without the rows that are within their limits; returns `‖r‖₂`. One pass over `A`.
    pub fn residual(&self, x: &[f64], r: &mut [f64]) -> f64 {
        let norm = self.rows.residual(x, self.rhs, r);
        if self.corrections.is_empty() && self.row_limits.is_empty() {
            return norm;
        }
        self.subtract_corrections(x, r);
        for (r, limit) in r.iter_mut().zip(self.row_limits) {
            *r = if r.abs() <= *limit { 0.0 } else { *r };
        }
        kernel::norm2(r)
    }

    /// `r −= (A − rows) x`.
    pub fn subtract_corrections(&self, x: &[f64], r: &mut [f64]) {
        for (row, term) in self.corrections.iter().map(|correction| correction.product_term(x)) {
            r[row] -= term;
        }
    }

    /// n.
    pub fn order(&self) -> usize {
        self.rhs.len()
    }

    /// The work of one product with `A`.
    pub fn product_work(&self) -> Work {
        let nonzeros = self.rows.values.len() as u64;
        Work { nonzeros, flops: 2 * nonzeros }
    }

    /// The work of `count` passes over a vector.
    pub fn vector_work(&self, count: u64) -> Work {
        let entries = count * self.order() as u64;
        Work { nonzeros: entries, flops: 2 * entries }
    }
}

/// `x` and its residual `r = b − A x`, both of length n.
#[derive(Debug, Clone)]
pub(crate) struct Iterate {
    pub x: Vec<f64>,
    pub r: Vec<f64>,
    /// `‖r‖₂` as tracked.
    pub norm: f64,
    /// Whether `r` was measured for this very `x` (up to the rounding of the measurement).
    pub is_true_residual: bool,
}

impl Iterate {
    /// Measures `r = b − A x`. One product. Its norm is infinite where an entry of `x` is no number, also where no row
    /// has a use for that entry.
    pub fn measure(&mut self, problem: &Problem) {
        let norm = problem.residual(&self.x, &mut self.r);
        self.norm = if self.x.iter().all(|x| x.is_finite()) { norm } else { f64::INFINITY };
        self.is_true_residual = true;
    }

    /// Takes over a norm that the method tracked without measuring.
    pub fn track(&mut self, norm: f64) {
        self.norm = norm;
        self.is_true_residual = false;
    }

    /// `x += a p` and `r −= a q`; returns `r · r`.
    pub fn advance(&mut self, a: f64, p: &[f64], q: &[f64]) -> f64 {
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

    /// `x += a p` and `r −= a q`; returns `r · r` and `Σ wᵢ rᵢ²`.
    pub fn advance_weighted(&mut self, a: f64, p: &[f64], q: &[f64], w: &[f64]) -> [f64; 2] {
        let entries = 2 * p.len();
        kernel::fold_chunks_pair(&mut self.x, &mut self.r, entries, |start, x, r| {
            let range = start..start + x.len();
            let (p, q, w) = (&p[range.clone()], &q[range.clone()], &w[range]);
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

/// What one step of a method did.
#[derive(Debug)]
pub(crate) enum MethodStep {
    Prepared(Preparation),
    Iterated(Work),
    /// The method cannot go on; `x` and `r` are as after the last good iteration.
    Failed(StopReason),
    /// The method could go on, but at a predicted cost above the one it was allowed; `(x, r)` is valid.
    TooExpensive(String),
}

impl MethodStep {
    /// A division by a vanished quantity.
    pub fn breakdown(method: MethodName, problem: &Problem, quantity: &'static str) -> Self {
        Self::Failed(StopReason::Breakdown { method, iteration: problem.iteration, quantity })
    }
}
