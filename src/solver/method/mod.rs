//! The methods, each a struct with one `step()`, behind one closed enum. Owns the dispatch; the engine
//! decides when to stop, `hybrid` which method to take.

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

/// The method in force with its vectors and factors.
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
    /// The method a candidate names. O(1): vectors are allocated by the first step.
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

    /// This method before another set-up, with what it can keep of this one: a factorisation keeps its ordering.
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

    /// An entry of `A` is another than when this was set up.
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

    /// Tells a factorization not to look for a null space.
    pub fn assume_nonsingular(&mut self) {
        if let Self::Direct(method) = self {
            method.assume_nonsingular();
        }
    }

    /// One set-up or one iteration.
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

    /// What the next [`step`](Self::step) is expected to cost.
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

    /// Follows changes of the diagonal, where it is all that the set-up knows of `A`. O(changes).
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

    /// Whether the next [`step`](Self::step) is an iteration and no set-up.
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

    /// Whether `iterate.x` lags behind the tracked norm (GMRES inside a cycle).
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

    /// Where the matrix has to be changed to be no longer singular, after that was found out.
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

    /// Whether another step makes `x` better at next to no cost, whatever tolerance is met.
    pub fn is_refining(&self) -> bool {
        matches!(self, Self::Direct(method) if method.is_refining())
    }

    /// Whether a factorization has refined `x` to its last digits.
    pub fn is_fully_refined(&self) -> bool {
        matches!(self, Self::Direct(method) if method.has_converged())
    }

    /// Brings `x` and `r` up to date where the method holds them back.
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

    /// The current `x` where the method [holds it back](Self::has_deferred_solution).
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

    /// The work of [`form_solution`](Self::form_solution).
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

    /// `r` was measured afresh for the same `x`; conjugate directions stay.
    pub fn on_residual_replaced(&mut self) {
        match self {
            Self::Cg(method) => method.on_residual_replaced(),
            Self::Bicgstab(method) => method.on_residual_replaced(),
            Self::Gmres(method) => method.restart(),
            Self::Jacobi(_) | Self::GaussSeidel(_) | Self::Direct(_) => {}
        }
    }

    /// `x` or the claim about it was wrong: start again from `(x, r)`, keeping the set-up.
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

    /// Iterations without a new best residual after which the method counts as stalled.
    pub fn stall_window(&self, order: usize) -> u64 {
        match self {
            Self::Jacobi(_) | Self::GaussSeidel(_) => 200,
            // The residual norm of CG may wander for about √κ iterations before it falls.
            Self::Cg(_) => (order as u64).clamp(100, 2_000),
            Self::Bicgstab(_) => 300,
            // A cycle may make no progress before its last step, so two whole cycles are watched.
            Self::Gmres(method) => 2 * method.restart_len() + 50,
            Self::Direct(_) => 3,
        }
    }

    /// What a factorisation or a hierarchy that is next takes at its peak beyond
    /// [`memory_bytes`](Self::memory_bytes).
    pub fn next_step_bytes(&self, problem: &Problem) -> u64 {
        match self {
            Self::Direct(method) => method.next_step_bytes(problem),
            Self::Cg(method) => method.next_step_bytes(problem),
            Self::Bicgstab(method) => method.next_step_bytes(problem),
            Self::Gmres(method) => method.next_step_bytes(problem),
            Self::Jacobi(_) | Self::GaussSeidel(_) => 0,
        }
    }

    /// Bytes of the method's own vectors and factors.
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

/// Names that [`PreconditionerName::None`] and the others have in reasons.
pub(crate) fn method_label(method: MethodName, preconditioner: PreconditionerName) -> String {
    match preconditioner {
        PreconditionerName::None => method.to_string(),
        PreconditionerName::Jacobi | PreconditionerName::Ilu | PreconditionerName::Amg => {
            format!("{method} with {preconditioner}")
        }
    }
}
