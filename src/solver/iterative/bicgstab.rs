//! The biconjugate gradient stabilized method (BiCGStab) with right preconditioning.

use crate::iterative::preconditioner::Preconditioner;
use crate::sparse::huge_pages;
use crate::sparse::iterate::{Halt, Iterate, Problem};
use crate::sparse::kernel::{self, chunk_sum};
use crate::types::options::MethodName;
use crate::types::outcome::Work;

/// The method restarts when `|r̂ · r|` falls below this fraction of `‖r̂‖ ‖r‖`: the shadow residual
/// `r̂` is then numerically orthogonal to `r`.
const MIN_SHADOW_COSINE: f64 = 1e-14;

/// BiCGStab for general `A`.
///
/// One iteration costs two matrix-vector products, two preconditioner solves and six vector passes;
/// dot products are fused into the passes that write their operands. When the shadow residual `r̂`
/// becomes orthogonal to `r`, the method restarts with `r̂ = r`. A breakdown immediately after a
/// restart is fatal.
///
/// Source: van der Vorst, *SIAM J. Sci. Stat. Comput.* 13 (1992) 631; Saad, Algorithm 7.7.
#[derive(Debug, Clone)]
pub(crate) struct Bicgstab {
    shadow: Vec<f64>,
    shadow_norm: f64,
    p: Vec<f64>,
    /// `A M⁻¹ p`, for the preconditioner `M` and the search direction `p`.
    v: Vec<f64>,
    /// `A M⁻¹ s`, where `s = r − α v` is the residual after the first half of an iteration.
    t: Vec<f64>,
    /// The preconditioned search direction `M⁻¹ p` of BiCGStab; `s_hat` is likewise `M⁻¹ s`. Both
    /// are empty without a preconditioner.
    p_hat: Vec<f64>,
    s_hat: Vec<f64>,
    /// The scalars ρ, α and ω of the previous BiCGStab iteration; `None` if the next iteration
    /// restarts.
    previous: Option<Coefficients>,
    /// Whether the current iteration started by resetting the shadow residual `r̂` to the residual
    /// `r`.
    just_restarted: bool,
}

#[derive(Debug, Clone)]
struct Coefficients {
    rho: f64,
    alpha: f64,
    omega: f64,
    /// The dot product `r̂ · r` of BiCGStab's shadow residual and current residual, if the previous
    /// iteration already computed it.
    rho_next: Option<f64>,
}

impl Bicgstab {
    pub(crate) fn new(order: usize, preconditioner: &Preconditioner) -> Self {
        let is_plain = matches!(preconditioner, Preconditioner::Identity);
        let preconditioned_len = if is_plain { 0 } else { order };
        Self {
            shadow: huge_pages::zeros(order),
            shadow_norm: 0.0,
            p: huge_pages::zeros(order),
            v: huge_pages::zeros(order),
            t: huge_pages::zeros(order),
            p_hat: huge_pages::zeros(preconditioned_len),
            s_hat: huge_pages::zeros(preconditioned_len),
            previous: None,
            just_restarted: true,
        }
    }

    pub(crate) fn step(
        &mut self,
        preconditioner: &mut Preconditioner,
        problem: &Problem,
        iterate: &mut Iterate,
    ) -> Result<(), Halt> {
        let rho = self.next_direction(preconditioner, iterate);
        let p_hat = match preconditioner {
            Preconditioner::Identity => &self.p,
            Preconditioner::Jacobi(_) => &self.p_hat,
            Preconditioner::Incomplete(_) | Preconditioner::Multigrid(_) => {
                preconditioner.apply(&self.p, &mut self.p_hat);
                &self.p_hat
            }
        };
        let alpha = rho / problem.product_dot(p_hat, &self.shadow, &mut self.v);
        if !alpha.is_finite() {
            return self.restart_after_breakdown(problem, "r̂ · A M⁻¹ p");
        }

        // From here on, `iterate.r` holds `s = r − α v`.
        let half_square = match preconditioner {
            Preconditioner::Jacobi(inverse) => {
                half_step(alpha, &self.v, inverse, &mut iterate.r, &mut self.s_hat)
            }
            Preconditioner::Identity
            | Preconditioner::Incomplete(_)
            | Preconditioner::Multigrid(_) => {
                kernel::add_scaled_square(&mut iterate.r, -alpha, &self.v)
            }
        };
        let half_norm = kernel::norm_from_square(half_square, &iterate.r);

        let s_hat = match preconditioner {
            Preconditioner::Identity => &iterate.r,
            Preconditioner::Jacobi(_) => &self.s_hat,
            Preconditioner::Incomplete(_) | Preconditioner::Multigrid(_) => {
                preconditioner.apply(&iterate.r, &mut self.s_hat);
                &self.s_hat
            }
        };
        let mut omega = 0.0;
        if half_norm > problem.threshold {
            let [s_t, t_t] = problem.product_two_dots(s_hat, &iterate.r, &mut self.t);
            omega = s_t / t_t;
        }

        if omega == 0.0 || !omega.is_finite() {
            kernel::add_scaled(&mut iterate.x, alpha, p_hat);
            iterate.track(half_norm);
            return if half_norm <= problem.threshold {
                Ok(())
            } else {
                self.restart_after_breakdown(problem, "s · A M⁻¹ s")
            };
        }

        let [square, rho_next] = self.finish_step(preconditioner, alpha, omega, iterate);
        iterate.track(kernel::norm_from_square(square, &iterate.r));
        self.previous = Some(Coefficients { rho, alpha, omega, rho_next: Some(rho_next) });
        Ok(())
    }

    /// Computes `p = r + β (p − ω v)`, fused with `M⁻¹ p` if `M` is diagonal, and returns
    /// `ρ = r̂ · r`. Restarts if the shadow residual is numerically orthogonal to `r`.
    fn next_direction(&mut self, preconditioner: &Preconditioner, iterate: &Iterate) -> f64 {
        let r = &iterate.r;
        let current_rho = self
            .previous
            .as_ref()
            .map(|previous| previous.rho_next.unwrap_or_else(|| kernel::dot(&self.shadow, r)));

        if let (Some(previous), Some(rho)) = (&self.previous, current_rho)
            && rho.abs() > MIN_SHADOW_COSINE * self.shadow_norm * iterate.norm
        {
            let beta = (rho / previous.rho) * (previous.alpha / previous.omega);
            let omega = previous.omega;
            let v = &self.v;
            let next = |p: f64, i: usize| r[i] + beta * (p - omega * v[i]);
            match preconditioner {
                Preconditioner::Jacobi(inverse) => {
                    update_scaled(&mut self.p, &mut self.p_hat, inverse, next);
                }
                Preconditioner::Identity
                | Preconditioner::Incomplete(_)
                | Preconditioner::Multigrid(_) => {
                    kernel::fold_chunks(&mut self.p, 3 * r.len(), |start, p| {
                        for (i, p) in (start..).zip(p) {
                            *p = next(*p, i);
                        }
                        []
                    });
                }
            }
            self.just_restarted = false;
            return rho;
        }

        self.shadow.copy_from_slice(r);
        match preconditioner {
            Preconditioner::Jacobi(inverse) => {
                update_scaled(&mut self.p, &mut self.p_hat, inverse, |_, i| r[i]);
            }
            Preconditioner::Identity
            | Preconditioner::Incomplete(_)
            | Preconditioner::Multigrid(_) => self.p.copy_from_slice(r),
        }
        self.shadow_norm = iterate.norm;
        self.just_restarted = true;
        kernel::dot(r, r)
    }

    /// Computes `x += α M⁻¹ p + ω M⁻¹ s` and `r = s − ω t` in one pass. Returns `r · r` and
    /// `r̂ · r`.
    fn finish_step(
        &self,
        preconditioner: &Preconditioner,
        alpha: f64,
        omega: f64,
        iterate: &mut Iterate,
    ) -> [f64; 2] {
        let is_unpreconditioned = matches!(preconditioner, Preconditioner::Identity);
        let p_hat = if is_unpreconditioned { &self.p } else { &self.p_hat };
        let Self { s_hat, t, shadow, .. } = self;
        let entries = 3 * self.p.len();

        kernel::fold_chunks_pair(&mut iterate.x, &mut iterate.r, entries, |start, x, r| {
            let range = start..start + x.len();
            let p = &p_hat[range.clone()];
            let t = &t[range.clone()];
            let shadow = &shadow[range.clone()];
            if is_unpreconditioned {
                for i in 0..x.len() {
                    x[i] += alpha * p[i] + omega * r[i];
                    r[i] -= omega * t[i];
                }
            } else {
                let s_hat = &s_hat[range];
                for i in 0..x.len() {
                    x[i] += alpha * p[i] + omega * s_hat[i];
                    r[i] -= omega * t[i];
                }
            }

            let r = &*r;
            let square = chunk_sum(r.len(), |i| r[i] * r[i]);
            [square, chunk_sum(r.len(), |i| shadow[i] * r[i])]
        })
    }

    /// Makes the next iteration restart because the divisor `quantity` is zero. Fails if the method
    /// has just restarted.
    fn restart_after_breakdown(
        &mut self,
        problem: &Problem,
        quantity: &'static str,
    ) -> Result<(), Halt> {
        self.previous = None;
        let halt = || Halt::breakdown(MethodName::Bicgstab, problem, quantity);
        if self.just_restarted { Err(halt()) } else { Ok(()) }
    }

    /// Returns the cost of one iteration.
    pub(crate) fn work(preconditioner: &Preconditioner, problem: &Problem) -> Work {
        (problem.product_work() + preconditioner.apply_work()) * 2 + problem.vector_work(9)
    }

    pub(crate) fn on_residual_replaced(&mut self) {
        if let Some(previous) = &mut self.previous {
            previous.rho_next = None;
        }
    }

    pub(crate) fn restart(&mut self) {
        self.previous = None;
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        let vectors = [&self.shadow, &self.p, &self.v, &self.t, &self.p_hat, &self.s_hat];
        let entries: usize = vectors.iter().map(|vector| vector.capacity()).sum();
        8 * entries as u64
    }
}

/// Replaces each entry `i` of the search direction `p` with `next(p, i)`, and computes `p̂ = M⁻¹ p`
/// for the diagonal preconditioner `M` in the same pass.
#[inline(always)]
fn update_scaled(
    p: &mut [f64],
    p_hat: &mut [f64],
    inverse: &[f64],
    next: impl Fn(f64, usize) -> f64 + Sync,
) {
    let entries = 4 * p.len();
    kernel::fold_chunks_pair(p, p_hat, entries, |start, p, p_hat| {
        let inverse = &inverse[start..start + p.len()];
        for (offset, ((p, p_hat), inverse)) in p.iter_mut().zip(p_hat).zip(inverse).enumerate() {
            *p = next(*p, start + offset);
            *p_hat = inverse * *p;
        }
        []
    });
}

/// Overwrites `r` with `s = r − α v` and computes `ŝ = M⁻¹ s` for diagonal `M`, in one pass.
/// Returns `s · s`.
fn half_step(alpha: f64, v: &[f64], inverse: &[f64], r: &mut [f64], s_hat: &mut [f64]) -> f64 {
    let entries = 4 * r.len();
    let [square] = kernel::fold_chunks_pair(r, s_hat, entries, |start, r, s_hat| {
        let range = start..start + r.len();
        let v = &v[range.clone()];
        let inverse = &inverse[range];
        for i in 0..r.len() {
            r[i] -= alpha * v[i];
            s_hat[i] = inverse[i] * r[i];
        }
        let r = &*r;
        [chunk_sum(r.len(), |i| r[i] * r[i])]
    });
    square
}
