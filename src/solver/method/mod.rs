//! The solution methods, each a struct with a `step` function, and the `Method` enum that
//! dispatches to them. The caller decides when to stop, and `hybrid` selects the method.

mod bicgstab;
mod cg;
pub(crate) mod choice;
mod gauss_seidel;
mod gmres;
pub(crate) mod graph_shape;
pub(crate) mod hybrid;
mod jacobi;
pub(crate) mod monitor;
mod rate;
pub(crate) mod setup;
pub(crate) mod snapshot;
pub(crate) mod stall;

use crate::direct::{DirectSolver, Pin, SymmetryClass};
use crate::preconditioner::amg::Symmetry;
use crate::preconditioner::{DirtyDiagonal, PreconditionerSpec};
use crate::sparse::iterate::{Iterate, MethodStep, Problem};
use crate::sparse::system::Rows;
use crate::types::options::{MethodName, Options, PreconditionerName};
use crate::types::outcome::Work;

use self::bicgstab::Bicgstab;
use self::cg::Cg;
use self::gauss_seidel::GaussSeidel;
use self::gmres::Gmres;
use self::hybrid::Candidate;
use self::jacobi::Jacobi;

/// A solution method with its work vectors and its preconditioner or factorization.
#[derive(Debug)]
pub(crate) enum Method {
    Jacobi(Jacobi),
    GaussSeidel(GaussSeidel),
    Cg(Cg),
    Bicgstab(Bicgstab),
    Gmres(Gmres),
    Direct(Box<DirectSolver>),
}

impl Method {
    /// Creates the iterative or direct solver that `candidate` names. O(1): the first step
    /// allocates the vectors.
    pub fn new(candidate: &Candidate, options: &Options) -> Self {
        let spec = preconditioner_spec(candidate);
        match candidate.method {
            MethodName::Jacobi => Self::Jacobi(Jacobi::new(hybrid::damping(options))),
            MethodName::GaussSeidel => {
                Self::GaussSeidel(GaussSeidel::new(hybrid::damping(options), options.sweep))
            }
            MethodName::Cg => Self::Cg(Cg::new(spec, candidate.max_flops)),
            MethodName::Bicgstab => Self::Bicgstab(Bicgstab::new(spec, candidate.max_flops)),
            MethodName::Gmres => {
                Self::Gmres(Gmres::new(spec, options.restart, options.max_memory_bytes))
            }
            MethodName::Direct | MethodName::Hybrid => Self::Direct(Box::new(DirectSolver::new(
                candidate.symmetry_class,
                options.max_memory_bytes,
                candidate.max_flops,
            ))),
        }
    }

    /// Returns a new direct solver that reuses this one's fill-reducing ordering but is not yet
    /// factorized. Returns `None` unless this is a direct solver that has completed a
    /// factorization.
    pub fn reuse_ordering(&self) -> Option<Self> {
        match self {
            Self::Direct(method) => {
                method.reuse_ordering().map(|direct| Self::Direct(Box::new(direct)))
            }
            Self::Jacobi(_)
            | Self::GaussSeidel(_)
            | Self::Cg(_)
            | Self::Bicgstab(_)
            | Self::Gmres(_) => None,
        }
    }

    /// Tells a direct solver that an entry of `A` has changed since the factorization. Does nothing
    /// for other methods.
    pub fn mark_stale(&mut self) {
        match self {
            Self::Direct(method) => method.mark_stale(),
            Self::Jacobi(_)
            | Self::GaussSeidel(_)
            | Self::Cg(_)
            | Self::Bicgstab(_)
            | Self::Gmres(_) => {}
        }
    }

    /// Tells a direct solver not to search for a null space.
    pub fn assume_nonsingular(&mut self) {
        if let Self::Direct(method) = self {
            method.assume_nonsingular();
        }
    }

    /// Advances the solve: builds the next part of the preconditioner or factorization if it is
    /// incomplete, and otherwise runs one iteration on `x`.
    pub fn step(&mut self, problem: &Problem, iterate: &mut Iterate) -> MethodStep {
        match self {
            Self::Jacobi(method) => method.step(problem, iterate),
            Self::GaussSeidel(method) => method.step(problem, iterate),
            Self::Cg(method) => method.step(problem, iterate),
            Self::Bicgstab(method) => method.step(problem, iterate),
            Self::Gmres(method) => method.step(problem, iterate),
            Self::Direct(method) => method.step(problem, iterate),
        }
    }

    /// Returns the predicted cost, in entries accessed and flops, of the next [`step`](Self::step):
    /// building a preconditioner or factorization, or one iteration.
    pub fn next_work(&self, problem: &Problem) -> Work {
        match self {
            Self::Jacobi(method) => method.next_work(problem),
            Self::GaussSeidel(method) => method.next_work(problem),
            Self::Cg(method) => method.next_work(problem),
            Self::Bicgstab(method) => method.next_work(problem),
            Self::Gmres(method) => method.next_work(problem),
            Self::Direct(method) => method.next_work(problem),
        }
    }

    /// Updates the stored inverse diagonal, if the method has one, after changes to the diagonal of
    /// `A`. O(dirty rows).
    pub fn refresh_diagonal(&mut self, rows: Rows, dirty: &DirtyDiagonal) {
        match self {
            Self::Jacobi(method) => method.refresh_diagonal(rows, dirty),
            Self::GaussSeidel(method) => method.refresh_diagonal(rows, dirty),
            Self::Cg(method) => method.refresh_diagonal(rows, dirty),
            Self::Bicgstab(method) => method.refresh_diagonal(rows, dirty),
            Self::Gmres(method) => method.refresh_diagonal(rows, dirty),
            Self::Direct(_) => {}
        }
    }

    /// Returns whether the setup is complete, so that the next [`step`](Self::step) is an
    /// iteration.
    pub fn is_ready(&self) -> bool {
        match self {
            Self::Jacobi(method) => method.is_ready(),
            Self::GaussSeidel(method) => method.is_ready(),
            Self::Cg(method) => method.is_ready(),
            Self::Bicgstab(method) => method.is_ready(),
            Self::Gmres(method) => method.is_ready(),
            Self::Direct(method) => method.is_ready(),
        }
    }

    /// Returns whether `iterate.x` lags behind the tracked residual norm, as it does within a GMRES
    /// cycle.
    pub fn has_deferred_solution(&self) -> bool {
        match self {
            Self::Gmres(method) => method.has_deferred_solution(),
            Self::Jacobi(_)
            | Self::GaussSeidel(_)
            | Self::Cg(_)
            | Self::Bicgstab(_)
            | Self::Direct(_) => false,
        }
    }

    /// Takes the pins (positions at which to add an entry to `A`) that remove the null vectors
    /// found, if a factorization has found the matrix to be singular.
    pub fn take_pins(&mut self) -> Option<Vec<Pin>> {
        match self {
            Self::Direct(method) => method.take_pins(),
            Self::Jacobi(_)
            | Self::GaussSeidel(_)
            | Self::Cg(_)
            | Self::Bicgstab(_)
            | Self::Gmres(_) => None,
        }
    }

    /// Returns whether iterative refinement can still improve `x` cheaply, even if the tolerance is
    /// already met.
    pub fn is_refining(&self) -> bool {
        matches!(self, Self::Direct(method) if method.is_refining())
    }

    /// Returns whether the iterative refinement of a direct solve has reached full precision.
    pub fn is_fully_refined(&self) -> bool {
        matches!(self, Self::Direct(method) if method.has_converged())
    }

    /// Brings `x` and the residual `r` up to date by ending the current GMRES cycle, within which
    /// they lag behind. Does nothing for other methods.
    pub fn sync_iterate(&mut self, problem: &Problem, iterate: &mut Iterate) {
        match self {
            Self::Gmres(method) if method.has_deferred_solution() => {
                method.finish_cycle(problem, iterate)
            }
            Self::Gmres(_)
            | Self::Jacobi(_)
            | Self::GaussSeidel(_)
            | Self::Cg(_)
            | Self::Bicgstab(_)
            | Self::Direct(_) => {}
        }
    }

    /// Returns a copy of the current `x`, computing it if it is
    /// [deferred](Self::has_deferred_solution).
    pub fn form_solution(&mut self, iterate: &Iterate) -> Vec<f64> {
        match self {
            Self::Gmres(method) => method.form_solution(iterate),
            Self::Jacobi(_)
            | Self::GaussSeidel(_)
            | Self::Cg(_)
            | Self::Bicgstab(_)
            | Self::Direct(_) => iterate.x.clone(),
        }
    }

    /// Returns the cost of computing the current `x` with [`form_solution`](Self::form_solution),
    /// which is zero except for GMRES.
    pub fn form_solution_work(&self, problem: &Problem) -> Work {
        match self {
            Self::Gmres(method) => method.form_solution_work(problem),
            Self::Jacobi(_)
            | Self::GaussSeidel(_)
            | Self::Cg(_)
            | Self::Bicgstab(_)
            | Self::Direct(_) => Work::default(),
        }
    }

    /// Notifies the method that `r` was replaced by the true residual of the same `x`. CG and
    /// BiCGStab retain their search directions.
    pub fn on_residual_replaced(&mut self) {
        match self {
            Self::Cg(method) => method.on_residual_replaced(),
            Self::Bicgstab(method) => method.on_residual_replaced(),
            Self::Gmres(method) => method.restart(),
            Self::Jacobi(_) | Self::GaussSeidel(_) | Self::Direct(_) => {}
        }
    }

    /// Restarts the iteration from the current `x` and `r`, retaining the setup.
    pub fn restart(&mut self) {
        match self {
            Self::Cg(method) => method.restart(),
            Self::Bicgstab(method) => method.restart(),
            Self::Gmres(method) => method.restart(),
            Self::GaussSeidel(method) => method.restart(),
            Self::Direct(method) => method.restart(),
            Self::Jacobi(_) => {}
        }
    }

    /// Returns the length, in iterations, of the window over which the method's progress is checked
    /// for stagnation.
    pub fn stall_window(&self, order: usize) -> u64 {
        match self {
            Self::Jacobi(_) | Self::GaussSeidel(_) => 200,
            // The residual norm of CG can oscillate for about √κ iterations before it decreases.
            Self::Cg(_) => (order as u64).clamp(100, 2_000),
            Self::Bicgstab(_) => 300,
            // A cycle may make no progress before its last step, so the window covers two full
            // cycles.
            Self::Gmres(method) => 2 * method.restart_len() + 50,
            Self::Direct(_) => 3,
        }
    }

    /// Returns the peak memory, in addition to [`memory_bytes`](Self::memory_bytes), that the next
    /// step needs if it builds a factorization or a multigrid hierarchy.
    pub fn next_step_bytes(&self, problem: &Problem) -> u64 {
        match self {
            Self::Direct(method) => method.next_step_bytes(problem),
            Self::Cg(method) => method.next_step_bytes(problem),
            Self::Bicgstab(method) => method.next_step_bytes(problem),
            Self::Gmres(method) => method.next_step_bytes(problem),
            Self::Jacobi(_) | Self::GaussSeidel(_) => 0,
        }
    }

    /// Returns the bytes used by the method's own vectors and factors.
    pub fn memory_bytes(&self) -> u64 {
        match self {
            Self::Jacobi(method) => method.memory_bytes(),
            Self::GaussSeidel(method) => method.memory_bytes(),
            Self::Cg(method) => method.memory_bytes(),
            Self::Bicgstab(method) => method.memory_bytes(),
            Self::Gmres(method) => method.memory_bytes(),
            Self::Direct(method) => method.memory_bytes(),
        }
    }
}

fn preconditioner_spec(candidate: &Candidate) -> PreconditionerSpec {
    let symmetry = match candidate.symmetry_class {
        SymmetryClass::SymmetricPositiveDiagonal | SymmetryClass::Symmetric => Symmetry::Symmetric,
        SymmetryClass::General => Symmetry::General,
    };
    PreconditionerSpec { name: candidate.preconditioner, symmetry }
}

/// Returns the name used for a method and preconditioner in messages, such as `direct` or
/// `cg with ilu`.
pub(crate) fn method_label(method: MethodName, preconditioner: PreconditionerName) -> String {
    match preconditioner {
        PreconditionerName::None => method.to_string(),
        PreconditionerName::Jacobi | PreconditionerName::Ilu | PreconditionerName::Amg => {
            format!("{method} with {preconditioner}")
        }
    }
}
