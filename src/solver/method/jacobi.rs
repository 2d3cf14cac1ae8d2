//! The damped Jacobi method: each unknown is corrected by its row's residual divided by the
//! diagonal entry.

use crate::preconditioner::{DirtyDiagonal, inverse_diagonal, refresh_diagonal};
use crate::sparse::iterate::{Iterate, MethodStep, Problem};
use crate::sparse::kernel;
use crate::sparse::system::Rows;
use crate::types::outcome::{Preparation, Work};

/// The iteration `x ← x + ω D⁻¹ (b − A x)`.
///
/// Converges for every `b` if and only if the spectral radius of `I − ω D⁻¹ A` is below 1, which
/// holds for strictly diagonally dominant `A` and ω ≤ 1. Each step costs one matrix-vector product
/// and yields a true residual.
///
/// Source: Saad, *Iterative Methods for Sparse Linear Systems*, 2nd ed., §4.1.
#[derive(Debug)]
pub(crate) struct Jacobi {
    damping: f64,
    /// The damping factor divided by each diagonal entry of `A`, `ω / aᵢᵢ`; empty before the first
    /// step.
    scaled_inverse_diagonal: Vec<f64>,
}

impl Jacobi {
    pub fn new(damping: f64) -> Self {
        Self { damping, scaled_inverse_diagonal: vec![] }
    }

    /// Inverts the diagonal of `A` on the first call, and runs one Jacobi iteration on each later
    /// call.
    pub fn step(&mut self, problem: &Problem, iterate: &mut Iterate) -> MethodStep {
        if self.scaled_inverse_diagonal.is_empty() {
            self.scaled_inverse_diagonal = inverse_diagonal(problem.rows);
            self.scaled_inverse_diagonal.iter_mut().for_each(|factor| *factor *= self.damping);
            let description = "inverse diagonal".to_owned();
            return MethodStep::Prepared(Preparation { description, work: problem.vector_work(1) });
        }
        let work = self.next_work(problem);
        let (factors, r) = (&self.scaled_inverse_diagonal, &iterate.r);
        kernel::fold_chunks(&mut iterate.x, r.len(), |start, x| {
            let range = start..start + x.len();
            for ((x, factor), r) in x.iter_mut().zip(&factors[range.clone()]).zip(&r[range]) {
                *x += factor * r;
            }
            []
        });
        iterate.measure(problem);
        MethodStep::Iterated(work)
    }

    /// Returns the predicted cost of inverting the diagonal or, once that is done, of one Jacobi
    /// iteration.
    pub fn next_work(&self, problem: &Problem) -> Work {
        if self.scaled_inverse_diagonal.is_empty() {
            return problem.vector_work(1);
        }
        problem.product_work() + problem.vector_work(2)
    }

    /// Recomputes the stored `ω / aᵢᵢ` for the rows whose diagonal entry of `A` has changed.
    pub fn refresh_diagonal(&mut self, rows: Rows, dirty: &DirtyDiagonal) {
        if self.is_ready() {
            refresh_diagonal(&mut self.scaled_inverse_diagonal, self.damping, rows, dirty);
        }
    }

    /// Returns whether the inverse diagonal of `A` has been computed, so that Jacobi iterations can
    /// begin.
    pub fn is_ready(&self) -> bool {
        !self.scaled_inverse_diagonal.is_empty()
    }

    pub fn memory_bytes(&self) -> u64 {
        8 * self.scaled_inverse_diagonal.capacity() as u64
    }
}
