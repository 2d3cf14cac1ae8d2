//! Restarted GMRES with right preconditioning.

use crate::preconditioner::{DirtyDiagonal, Preconditioner, PreconditionerSpec};
use crate::sparse::iterate::{Iterate, MethodStep, Problem};
use crate::sparse::system::Rows;
use crate::sparse::{huge_pages, kernel};
use crate::types::options::MethodName;
use crate::types::outcome::{Preparation, StopReason, Work};

/// A new basis vector is reorthogonalized if Gram-Schmidt leaves less than this fraction of its
/// norm.
///
/// Source: Daniel, Gragg, Kaufman and Stewart, *Math. Comp.* 30 (1976) 772.
const REORTHOGONALIZATION_THRESHOLD: f64 = 0.1;

/// Fewest iterations between GMRES restarts to which the restart length may be shortened to fit the
/// memory limit.
const MIN_CYCLE_LEN: usize = 5;

/// GMRES(m) for general `A`. The residual norm never increases.
///
/// Step `j` of a cycle costs one matrix-vector product, one preconditioner solve and two passes
/// over `j` vectors (classical Gram-Schmidt, repeated on cancellation). Within a cycle only the
/// residual norm is updated; `x` and the true residual `r` are computed at the end of the cycle.
///
/// # Errors
/// Stops with [`StopReason::OutOfMemoryBudget`], before allocating, if the basis does not fit.
///
/// Source: Saad and Schultz 1986; Saad, *Iterative Methods for Sparse Linear Systems*, 2nd ed.,
/// Algorithms 6.9 and 9.5. Multigrid rounds to f32 and therefore uses Algorithm 9.6 (flexible
/// GMRES), which stores every `M⁻¹ vⱼ`.
#[derive(Debug)]
pub(crate) struct Gmres {
    spec: PreconditionerSpec,
    preconditioner: Option<Preconditioner>,
    /// The number m of GMRES iterations between restarts. The setup shortens it if the Krylov basis
    /// would not fit in memory.
    restart: usize,
    max_memory_bytes: u64,
    /// Bytes reserved for the Krylov basis of GMRES and its preconditioned vectors, which are
    /// allocated on first use.
    reserved_bytes: u64,
    /// The orthonormal basis `v₀ … vⱼ`. Vectors are allocated on first use and reused across
    /// cycles.
    basis: Vec<Vec<f64>>,
    /// The preconditioned basis vectors `M⁻¹ v₀ … M⁻¹ vⱼ` if the preconditioner varies between
    /// applications (multigrid), allocated on first use. Otherwise only the latest, `M⁻¹ vⱼ`.
    corrections: Vec<Vec<f64>>,
    /// Columns of the triangular factor of the Hessenberg matrix. Column `j` has `j + 1` entries.
    triangle: Vec<Vec<f64>>,
    /// The (cosine, sine) of the Givens rotation that made each column of the GMRES Hessenberg
    /// matrix triangular.
    rotations: Vec<(f64, f64)>,
    /// The right-hand side `‖r₀‖ e₁` of the GMRES least-squares problem after the Givens rotations,
    /// with one more entry than there are columns. The magnitude of the last is the residual norm.
    rotated_rhs: Vec<f64>,
}

impl Gmres {
    pub fn new(spec: PreconditionerSpec, restart: usize, max_memory_bytes: u64) -> Self {
        Self {
            spec,
            preconditioner: None,
            restart,
            max_memory_bytes,
            reserved_bytes: 0,
            basis: vec![],
            corrections: vec![],
            triangle: vec![],
            rotations: vec![],
            rotated_rhs: vec![],
        }
    }

    /// Builds the preconditioner on the first call, and runs one GMRES iteration on each later
    /// call. `x` is updated only at the end of a restart cycle.
    pub fn step(&mut self, problem: &Problem, iterate: &mut Iterate) -> MethodStep {
        let work = self.next_work(problem);
        let Some(mut preconditioner) = self.preconditioner.take() else {
            return self.prepare(problem).map_or_else(|step| step, MethodStep::Prepared);
        };
        let broke_down = self.iterate(&mut preconditioner, problem, iterate);
        self.preconditioner = Some(preconditioner);
        if broke_down {
            self.finish_cycle(problem, iterate);
            let quantity = "the last pivot of the Hessenberg matrix";
            return MethodStep::breakdown(MethodName::Gmres, problem, quantity);
        }
        if self.triangle.len() == self.cycle_len(problem) || iterate.norm <= problem.threshold {
            self.finish_cycle(problem, iterate);
        }
        MethodStep::Iterated(work)
    }

    fn prepare(&mut self, problem: &Problem) -> Result<Preparation, MethodStep> {
        let requested = self.cycle_len(problem);
        let predicted_bytes = self.spec.predicted_bytes(problem);
        self.reserve(problem, predicted_bytes).map_err(MethodStep::Failed)?;
        let (preconditioner, mut preparation) =
            Preconditioner::build(self.spec, MethodName::Gmres, problem)?;
        let used_bytes = preconditioner.memory_bytes();
        let reserved_steps = self.reserve(problem, used_bytes).map_err(MethodStep::Failed)?;
        if reserved_steps < requested {
            preparation.description += &format!(
                "; restart shortened from {requested} to {reserved_steps} to fit max_memory_bytes"
            );
        }
        self.preconditioner = Some(preconditioner);
        Ok(preparation)
    }

    /// Reserves memory for the longest GMRES restart cycle whose basis fits in addition to
    /// `used_bytes`, and returns its number of iterations.
    ///
    /// # Errors
    /// Returns [`StopReason::OutOfMemoryBudget`] if not even [`MIN_CYCLE_LEN`] steps fit.
    fn reserve(&mut self, problem: &Problem, used_bytes: u64) -> Result<usize, StopReason> {
        let vector_bytes = 8 * problem.order() as u64;
        // `steps + 1` basis vectors, plus the corrections.
        let vectors = |steps: u64| match self.spec.is_variable() {
            true => 2 * steps + 1,
            false => steps + 2,
        };
        let bytes = |steps: usize| vector_bytes.saturating_mul(vectors(steps as u64));
        let free_bytes = self.max_memory_bytes.saturating_sub(used_bytes);
        let requested = self.cycle_len(problem);
        let max_steps = match self.spec.is_variable() {
            true => (free_bytes / vector_bytes).saturating_sub(1) / 2,
            false => (free_bytes / vector_bytes).saturating_sub(2),
        };
        let steps = requested.min(usize::try_from(max_steps).unwrap_or(usize::MAX));
        let min_steps = requested.min(MIN_CYCLE_LEN);
        if steps < min_steps {
            let needed_bytes = used_bytes.saturating_add(bytes(min_steps));
            let limit_bytes = self.max_memory_bytes;
            return Err(StopReason::OutOfMemoryBudget { needed_bytes, limit_bytes });
        }
        self.restart = steps;
        self.reserved_bytes = bytes(steps);
        Ok(steps)
    }

    /// Ends the current GMRES restart cycle: updates `x` from the Krylov basis and recomputes the
    /// residual `b − A x`.
    pub fn finish_cycle(&mut self, problem: &Problem, iterate: &mut Iterate) {
        iterate.x = self.form_solution(iterate);
        iterate.measure(problem);
        self.restart();
    }

    /// Runs one Arnoldi step. Returns `true` if the least-squares problem has become singular.
    fn iterate(
        &mut self,
        preconditioner: &mut Preconditioner,
        problem: &Problem,
        iterate: &mut Iterate,
    ) -> bool {
        if self.triangle.is_empty() {
            self.begin_cycle(iterate);
        }
        let column = self.triangle.len();
        let slot = if self.spec.is_variable() { column } else { 0 };
        if self.corrections.len() == slot {
            self.corrections.push(huge_pages::zeros(problem.order()));
        }
        let correction = &mut self.corrections[slot];
        preconditioner.apply(&self.basis[column], correction);
        if self.basis.len() == column + 1 {
            self.basis.push(huge_pages::zeros(problem.order()));
        }
        let (previous, next) = self.basis.split_at_mut(column + 1);
        let w = &mut next[0];
        problem.product(correction, w);
        let mut projections = vec![0.0; column + 1];
        let [before, mut after] = orthogonalize(previous, w, &mut projections);
        if after < REORTHOGONALIZATION_THRESHOLD * before {
            [_, after] = orthogonalize(previous, w, &mut projections);
        }
        // If `w` lies in the span of the basis, its remainder is rounding error, not a new
        // direction.
        if after <= 4.0 * f64::EPSILON * before {
            after = 0.0;
        } else {
            normalize(w, after);
        }
        self.apply_givens(projections, after, before);
        let Some(&last) = self.rotated_rhs.last() else { return true };
        iterate.track(last.abs());
        self.triangle[column][column] == 0.0
    }

    /// Starts a GMRES restart cycle with the normalized residual as the first basis vector,
    /// `v₀ = r / ‖r‖`.
    fn begin_cycle(&mut self, iterate: &Iterate) {
        if self.basis.is_empty() {
            self.basis.push(huge_pages::zeros(iterate.r.len()));
        }
        let norm = iterate.norm;
        self.basis[0].copy_from_slice(&iterate.r);
        normalize(&mut self.basis[0], norm);
        self.rotated_rhs = vec![norm];
        self.rotations.clear();
    }

    /// Appends a Hessenberg column to the QR factorization, using Givens rotations.
    fn apply_givens(&mut self, mut column: Vec<f64>, subdiagonal: f64, scale: f64) {
        for (k, &(cosine, sine)) in self.rotations.iter().enumerate() {
            let (upper, lower) = (column[k], column[k + 1]);
            column[k] = cosine * upper + sine * lower;
            column[k + 1] = cosine * lower - sine * upper;
        }
        let last = column.len() - 1;
        let length = column[last].hypot(subdiagonal);
        // A pivot at the rounding level of its column is treated as zero: the projected system is
        // singular.
        let (cosine, sine) = if length <= f64::EPSILON * scale {
            column[last] = 0.0;
            (1.0, 0.0)
        } else {
            let rotation = (column[last] / length, subdiagonal / length);
            column[last] = length;
            rotation
        };
        let g = self.rotated_rhs[last];
        self.rotated_rhs[last] = cosine * g;
        self.rotated_rhs.push(-sine * g);
        self.rotations.push((cosine, sine));
        self.triangle.push(column);
    }

    fn cycle_len(&self, problem: &Problem) -> usize {
        self.restart.min(problem.order())
    }

    /// Returns m, the number of GMRES iterations between restarts.
    pub fn restart_len(&self) -> u64 {
        self.restart as u64
    }

    /// Returns whether GMRES is in the middle of a restart cycle, so that the stored `x` does not
    /// yet reflect its latest iterations.
    pub fn has_deferred_solution(&self) -> bool {
        !self.triangle.is_empty()
    }

    /// Returns the iterate after the `j` steps of the current cycle: `x₀ + M⁻¹ V y`, for the basis
    /// `V` and the least-squares solution `y`. O(n j).
    pub fn form_solution(&mut self, iterate: &Iterate) -> Vec<f64> {
        let mut x = iterate.x.clone();
        let columns = self.triangle.len();
        let y = self.coefficients();
        let Some(preconditioner) = self.preconditioner.as_mut().filter(|_| columns > 0) else {
            return x;
        };
        if self.spec.is_variable() {
            for (coefficient, correction) in y.iter().zip(&self.corrections) {
                kernel::add_scaled(&mut x, *coefficient, correction);
            }
            return x;
        }
        let mut direction = vec![0.0; x.len()];
        for (coefficient, vector) in y.iter().zip(&self.basis) {
            kernel::add_scaled(&mut direction, *coefficient, vector);
        }
        let mut correction = vec![0.0; x.len()];
        preconditioner.apply(&direction, &mut correction);
        kernel::add_scaled(&mut x, 1.0, &correction);
        x
    }

    /// Returns the cost of computing the current `x` from the GMRES basis with
    /// [`form_solution`](Self::form_solution).
    pub fn form_solution_work(&self, problem: &Problem) -> Work {
        problem.vector_work(self.triangle.len() as u64 + 2)
    }

    /// Returns the coefficients of the basis vectors that minimize the residual, by back
    /// substitution. A column with a zero pivot contributes nothing.
    fn coefficients(&self) -> Vec<f64> {
        let columns = self.triangle.len();
        let mut y = self.rotated_rhs[..columns].to_vec();
        for k in (0..columns).rev() {
            let pivot = self.triangle[k][k];
            y[k] = if pivot == 0.0 { 0.0 } else { y[k] / pivot };
            for i in 0..k {
                y[i] -= self.triangle[k][i] * y[k];
            }
        }
        y
    }

    /// Returns the predicted cost of building the preconditioner or, once it is built, of the next
    /// GMRES iteration, including the update of `x` if that ends a cycle.
    pub fn next_work(&self, problem: &Problem) -> Work {
        let Some(preconditioner) = &self.preconditioner else {
            return self.spec.build_work(problem);
        };
        let column = self.triangle.len() as u64;
        let step = problem.product_work()
            + preconditioner.apply_work()
            + problem.vector_work(2 * column + 4);
        if self.triangle.len() + 1 == self.cycle_len(problem) {
            return step + self.form_solution_work(problem) + problem.product_work();
        }
        step
    }

    pub fn restart(&mut self) {
        self.triangle.clear();
        self.rotations.clear();
        self.rotated_rhs.clear();
    }

    /// Updates a Jacobi preconditioner, if one is in use, for the rows whose diagonal entry of `A`
    /// has changed.
    pub fn refresh_diagonal(&mut self, rows: Rows, dirty: &DirtyDiagonal) {
        self.preconditioner
            .iter_mut()
            .for_each(|preconditioner| preconditioner.refresh_diagonal(rows, dirty));
    }

    /// Returns whether the preconditioner has been built, so that GMRES can iterate.
    pub fn is_ready(&self) -> bool {
        self.preconditioner.is_some()
    }

    /// Returns the predicted peak bytes of building a multigrid preconditioner, or 0 if it is
    /// already built or another kind is used.
    pub fn next_step_bytes(&self, problem: &Problem) -> u64 {
        if self.is_ready() { 0 } else { self.spec.peak_bytes(problem) }
    }

    pub fn memory_bytes(&self) -> u64 {
        let entries = self.triangle.iter().map(Vec::capacity).sum::<usize>();
        let triangle_bytes = 8 * entries as u64;
        self.reserved_bytes
            + triangle_bytes
            + self.preconditioner.as_ref().map_or(0, Preconditioner::memory_bytes)
    }
}

/// Orthogonalizes `w` against `basis` by classical Gram-Schmidt, and adds the coefficients to
/// `projections`. Returns `‖w‖₂` before and after. Reads the basis twice, four vectors at a time.
fn orthogonalize(basis: &[Vec<f64>], w: &mut [f64], projections: &mut [f64]) -> [f64; 2] {
    let (dots, square) = kernel::dots_and_square(basis, w);
    let before = kernel::norm_from_square(square, w);
    let square = kernel::subtract_combination(w, basis, &dots);
    projections.iter_mut().zip(&dots).for_each(|(sum, dot)| *sum += dot);
    [before, kernel::norm_from_square(square, w)]
}

/// Divides `v` by `length`, multiplying by the reciprocal if that is a normal number.
fn normalize(v: &mut [f64], length: f64) {
    let inverse = 1.0 / length;
    if inverse.is_normal() {
        v.iter_mut().for_each(|value| *value *= inverse);
    } else {
        v.iter_mut().for_each(|value| *value /= length);
    }
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::gallery;
    use crate::preconditioner::amg::Symmetry;
    use crate::sparse::system::LinearSystem;
    use crate::types::cancel::CancelToken;
    use crate::types::options::PreconditionerName;

    /// Returns the largest entry of `|VᵀV − I|` after `steps` steps.
    fn orthogonality_loss(system: &LinearSystem, steps: usize) -> f64 {
        let cancel = CancelToken::new();
        let problem = Problem::new(system.rows(), system.rhs(), &cancel);
        let r = system.rhs().to_vec();
        let norm = kernel::norm2(&r);
        let mut iterate = Iterate { x: vec![0.0; r.len()], r, norm, is_true_residual: true };
        let spec =
            PreconditionerSpec { name: PreconditionerName::None, symmetry: Symmetry::General };
        let mut gmres = Gmres::new(spec, steps + 1, u64::MAX);
        (0..=steps).for_each(|_| drop(gmres.step(&problem, &mut iterate)));
        let basis = &gmres.basis[..=steps];
        let mut largest = 0.0_f64;
        for (k, v) in basis.iter().enumerate() {
            for (l, w) in basis.iter().enumerate() {
                let identity = if k == l { 1.0 } else { 0.0 };
                largest = largest.max((kernel::dot(v, w) - identity).abs());
            }
        }
        largest
    }

    #[test]
    fn basis_stays_semi_orthonormal() {
        let dominant = gallery::diagonally_dominant(900, 4_500, 1).unwrap();
        let grid = gallery::poisson_2d(30, 2).unwrap();
        for (system, steps) in [(&dominant, 40), (&grid, 80)] {
            let found = orthogonality_loss(system, steps);
            assert!(found < f64::EPSILON.sqrt(), "{found:e}");
        }
    }
}
