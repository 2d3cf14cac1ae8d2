//! Preconditioned conjugate gradients.

use crate::iterative::preconditioner::Preconditioner;
use crate::sparse::huge_pages;
use crate::sparse::iterate::{Halt, Iterate, Problem};
use crate::sparse::kernel::{self, chunk_sum};
use crate::types::decimal::Decimal;
use crate::types::options::MethodName;
use crate::types::outcome::{StopReason, Work};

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
#[derive(Debug, Clone)]
pub(crate) struct Cg {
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
    pub(crate) fn new(order: usize, preconditioner: &Preconditioner) -> Self {
        let stores_z =
            matches!(preconditioner, Preconditioner::Incomplete(_) | Preconditioner::Multigrid(_));
        let p = huge_pages::zeros(order);
        let q = huge_pages::zeros(order);
        let z = huge_pages::zeros(if stores_z { order } else { 0 });
        Self { p, q, z, rho: None, curvature: 0.0, rho_next: None }
    }

    pub(crate) fn step(
        &mut self,
        preconditioner: &mut Preconditioner,
        problem: &Problem,
        iterate: &mut Iterate,
    ) -> Result<(), Halt> {
        let rho = self.next_direction(preconditioner, iterate);
        let curvature = problem.product_dot(&self.p, &self.p, &mut self.q);
        let method = MethodName::Cg;
        let iteration = problem.iteration;
        if curvature <= 0.0 {
            let evidence = format!("pᵀ A p = {:.4}", Decimal(curvature));
            return Err(Halt::Failed(StopReason::Indefinite { method, iteration, evidence }));
        }
        let alpha = rho / curvature;
        if !alpha.is_finite() || alpha == 0.0 {
            return Err(Halt::breakdown(method, problem, "r · M⁻¹ r"));
        }
        self.update(alpha, preconditioner, iterate);
        self.rho = Some(rho);
        self.curvature = curvature;
        Ok(())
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

        let beta = match (self.rho, preconditioner.is_variable()) {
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

    /// Returns the cost of one iteration.
    pub(crate) fn work(preconditioner: &Preconditioner, problem: &Problem) -> Work {
        problem.product_work() + preconditioner.apply_work() + problem.vector_work(5)
    }

    pub(crate) fn on_residual_replaced(&mut self) {
        self.rho_next = None;
    }

    pub(crate) fn restart(&mut self) {
        self.rho = None;
        self.rho_next = None;
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        let vectors = self.p.capacity() + self.q.capacity() + self.z.capacity();
        8 * vectors as u64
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
