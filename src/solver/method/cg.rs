//! Preconditioned conjugate gradients.

use crate::method::rate::ConvergenceRate;
use crate::preconditioner::{DirtyDiagonal, Preconditioner, PreconditionerSpec};
use crate::sparse::huge_pages;
use crate::sparse::iterate::{Iterate, MethodStep, Problem};
use crate::sparse::kernel::{self, chunk_sum};
use crate::sparse::system::Rows;
use crate::types::decimal::Decimal;
use crate::types::options::MethodName;
use crate::types::outcome::{Preparation, StopReason, Work};

/// Preconditioned conjugate gradients for symmetric positive definite `A`.
///
/// One iteration costs one matrix-vector product, one preconditioner solve and two vector passes;
/// dot products are fused into the passes that write their operands. The search direction `p` is
/// retained when `r` is replaced by the true residual, which preserves conjugacy (van der Vorst and
/// Ye 2000).
///
/// Multigrid rounds to f32 and is thus a variable preconditioner. With it, the flexible formula
/// `β = −(z · A p) / (pᵀ A p)` keeps each direction conjugate to the previous one (Notay, *SIAM J.
/// Sci. Comput.* 22 (2000) 1444).
///
/// # Errors
/// Stops with [`StopReason::Indefinite`] if `pᵀ A p ≤ 0`: `A` is not positive definite. `x` keeps
/// its last value.
///
/// Source: Saad, *Iterative Methods for Sparse Linear Systems*, 2nd ed., Algorithm 9.1.
#[derive(Debug)]
pub(crate) struct Cg {
    spec: PreconditionerSpec,
    rate: ConvergenceRate,
    preconditioner: Option<Preconditioner>,
    p: Vec<f64>,
    /// `A p`, for the search direction `p`.
    q: Vec<f64>,
    /// The preconditioned residual `M⁻¹ r`; empty if it is computed on the fly.
    z: Vec<f64>,
    /// The dot product `r · z` of the residual and the preconditioned residual in the previous CG
    /// iteration; `None` at the start and after a restart.
    rho: Option<f64>,
    /// `pᵀ A p` for the search direction `p` of the previous CG iteration.
    curvature: f64,
    /// The dot product `r · z` of the current residual and its preconditioned form, if the previous
    /// CG iteration already computed it.
    rho_next: Option<f64>,
}

impl Cg {
    pub fn new(spec: PreconditionerSpec, max_flops: f64) -> Self {
        Self {
            spec,
            rate: ConvergenceRate::with_budget(max_flops),
            preconditioner: None,
            p: vec![],
            q: vec![],
            z: vec![],
            rho: None,
            curvature: 0.0,
            rho_next: None,
        }
    }

    /// Builds the preconditioner on the first call, and runs one conjugate gradient iteration on
    /// each later call.
    pub fn step(&mut self, problem: &Problem, iterate: &mut Iterate) -> MethodStep {
        let work = self.next_work(problem);
        let Some(mut preconditioner) = self.preconditioner.take() else {
            return self.prepare(problem).map_or_else(|step| step, MethodStep::Prepared);
        };
        if let Some(reason) = self.rate.check_budget(problem, iterate.norm, work) {
            self.preconditioner = Some(preconditioner);
            return MethodStep::TooExpensive(reason);
        }
        let failure = self.iterate(&mut preconditioner, problem, iterate);
        self.preconditioner = Some(preconditioner);
        failure.map_or(MethodStep::Iterated(work), MethodStep::Failed)
    }

    fn prepare(&mut self, problem: &Problem) -> Result<Preparation, MethodStep> {
        let (preconditioner, preparation) =
            Preconditioner::build(self.spec, MethodName::Cg, problem)?;
        let n = problem.order();
        self.p = huge_pages::zeros(n);
        self.q = huge_pages::zeros(n);
        if matches!(preconditioner, Preconditioner::Incomplete(_) | Preconditioner::Multigrid(_)) {
            self.z = huge_pages::zeros(n);
        }
        self.preconditioner = Some(preconditioner);
        Ok(preparation)
    }

    fn iterate(
        &mut self,
        preconditioner: &mut Preconditioner,
        problem: &Problem,
        iterate: &mut Iterate,
    ) -> Option<StopReason> {
        let rho = self.next_direction(preconditioner, iterate);
        let curvature = problem.product_dot(&self.p, &self.p, &mut self.q);
        let (method, iteration) = (MethodName::Cg, problem.iteration);
        if curvature <= 0.0 {
            let evidence = format!("pᵀ A p = {:.4}", Decimal(curvature));
            return Some(StopReason::Indefinite { method, iteration, evidence });
        }
        let alpha = rho / curvature;
        if !alpha.is_finite() || alpha == 0.0 {
            return Some(StopReason::Breakdown { method, iteration, quantity: "r · M⁻¹ r" });
        }
        self.update(alpha, preconditioner, iterate);
        self.rho = Some(rho);
        self.curvature = curvature;
        None
    }

    /// Computes the next CG search direction `p = z + β p` from the preconditioned residual `z`,
    /// and returns `ρ = r · z`.
    fn next_direction(&mut self, preconditioner: &mut Preconditioner, iterate: &Iterate) -> f64 {
        let r = &iterate.r;
        let rho = match (&mut *preconditioner, self.rho_next.take()) {
            (Preconditioner::Incomplete(_) | Preconditioner::Multigrid(_), _) => {
                preconditioner.apply(r, &mut self.z);
                kernel::dot(r, &self.z)
            }
            (_, Some(rho)) => rho,
            (Preconditioner::Identity, None) => kernel::dot(r, r),
            (Preconditioner::Jacobi(inverse), None) => weighted_square(r, inverse),
        };
        let beta = match (self.rho, self.spec.is_variable()) {
            (None, _) => 0.0,
            (Some(previous_rho), false) => rho / previous_rho,
            (Some(_), true) => -kernel::dot(&self.z, &self.q) / self.curvature,
        };
        let entries = 2 * r.len();
        match preconditioner {
            Preconditioner::Identity => update_direction(&mut self.p, beta, entries, |i| r[i]),
            Preconditioner::Jacobi(inverse) => {
                update_direction(&mut self.p, beta, entries, |i| inverse[i] * r[i]);
            }
            Preconditioner::Incomplete(_) | Preconditioner::Multigrid(_) => {
                let z = &self.z;
                update_direction(&mut self.p, beta, entries, |i| z[i]);
            }
        }
        rho
    }

    /// Computes `x += α p`, `r −= α A p` and the new residual norm in one pass.
    fn update(&mut self, alpha: f64, preconditioner: &Preconditioner, iterate: &mut Iterate) {
        let square = match preconditioner {
            Preconditioner::Identity => {
                let square = iterate.advance(alpha, &self.p, &self.q);
                self.rho_next = Some(square);
                square
            }
            Preconditioner::Incomplete(_) | Preconditioner::Multigrid(_) => {
                iterate.advance(alpha, &self.p, &self.q)
            }
            Preconditioner::Jacobi(inverse) => {
                let [square, rho] = iterate.advance_weighted(alpha, &self.p, &self.q, inverse);
                self.rho_next = Some(rho);
                square
            }
        };
        iterate.track(kernel::norm_from_square(square, &iterate.r));
    }

    /// Returns the predicted cost of building the preconditioner or, once it is built, of one
    /// conjugate gradient iteration.
    pub fn next_work(&self, problem: &Problem) -> Work {
        match &self.preconditioner {
            None => self.spec.build_work(problem),
            Some(preconditioner) => {
                problem.product_work() + preconditioner.apply_work() + problem.vector_work(5)
            }
        }
    }

    pub fn on_residual_replaced(&mut self) {
        self.rho_next = None;
    }

    pub fn restart(&mut self) {
        self.rate.restart();
        self.rho = None;
        self.rho_next = None;
    }

    /// Updates a Jacobi preconditioner, if one is in use, for the rows whose diagonal entry of `A`
    /// has changed.
    pub fn refresh_diagonal(&mut self, rows: Rows, dirty: &DirtyDiagonal) {
        self.preconditioner
            .iter_mut()
            .for_each(|preconditioner| preconditioner.refresh_diagonal(rows, dirty));
    }

    /// Returns whether the preconditioner has been built, so that conjugate gradients can iterate.
    pub fn is_ready(&self) -> bool {
        self.preconditioner.is_some()
    }

    /// Returns the predicted peak bytes of building a multigrid preconditioner, or 0 if it is
    /// already built or another kind is used.
    pub fn next_step_bytes(&self, problem: &Problem) -> u64 {
        if self.is_ready() { 0 } else { self.spec.peak_bytes(problem) }
    }

    pub fn memory_bytes(&self) -> u64 {
        let vectors = self.p.capacity() + self.q.capacity() + self.z.capacity();
        8 * vectors as u64 + self.preconditioner.as_ref().map_or(0, Preconditioner::memory_bytes)
    }
}

/// Computes `p = z + β p`, where `z(i)` yields entry `i` of `z`.
fn update_direction(p: &mut [f64], beta: f64, entries: usize, z: impl Fn(usize) -> f64 + Sync) {
    kernel::fold_chunks(p, entries, |start, part| {
        for (offset, p) in part.iter_mut().enumerate() {
            *p = z(start + offset) + beta * *p;
        }
        []
    });
}

/// Returns `Σ wᵢ rᵢ²`.
fn weighted_square(r: &[f64], weights: &[f64]) -> f64 {
    r.chunks(kernel::CHUNK)
        .zip(weights.chunks(kernel::CHUNK))
        .map(|(r, w)| chunk_sum(r.len(), |i| w[i] * r[i] * r[i]))
        .sum()
}
