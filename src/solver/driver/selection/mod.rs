//! The method in use for a system, and the candidates that take over if it fails.

pub(crate) mod graph_shape;
pub(crate) mod hybrid;

use std::collections::VecDeque;

use crate::analysis::{Analysis, Definiteness};
use crate::iterative::MethodSpec;
use crate::iterative::preconditioner::PreconditionerSpec;
use crate::iterative::preconditioner::amg::Symmetry;
use crate::sparse::csr::Rows;
use crate::system::Profile;
use crate::types::options::{MethodName, Options, PreconditionerName};
use crate::types::outcome::{MethodError, StopReason};

use hybrid::SymmetryClass;

/// The method and preconditioner chosen for a system, with the reasons.
#[derive(Debug, Clone, PartialEq)]
pub struct Selection {
    pub method: MethodName,
    pub preconditioner: PreconditionerName,
    /// Human-readable explanations of why the solution method and preconditioner were chosen, most
    /// important first.
    pub reasons: Vec<String>,
}

/// One way to solve a system: a method and a preconditioner, with the reason for trying them.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Candidate {
    pub method: MethodName,
    pub preconditioner: PreconditionerName,
    /// Whether the iterations run in single precision. Only `hybrid` selects that.
    pub is_single: bool,
    pub reason: String,
    /// The next candidate takes over if `direct`, `cg` or `bicgstab` is predicted to need more.
    pub max_flops: f64,
}

impl Candidate {
    pub fn new(
        method: MethodName,
        preconditioner: PreconditionerName,
        reason: &str,
        max_flops: f64,
    ) -> Self {
        let reason = format!("{}: {reason}", method_label(method, preconditioner));
        Self { method, preconditioner, is_single: false, reason, max_flops }
    }

    /// Returns `gauss_seidel`, or `cg` with `ssor`, in single precision.
    pub fn single(method: MethodName, reason: &str) -> Self {
        let is_cg = method == MethodName::Cg;
        let name = if is_cg { PreconditionerName::Ssor } else { PreconditionerName::None };
        Self { is_single: true, ..Self::new(method, name, reason, f64::INFINITY) }
    }

    pub fn direct(reason: &str, max_flops: f64) -> Self {
        Self::new(MethodName::Direct, PreconditionerName::None, reason, max_flops)
    }

    pub fn is_like(&self, other: &Self) -> bool {
        (self.method, self.preconditioner, self.is_single)
            == (other.method, other.preconditioner, other.is_single)
    }

    /// Returns whether the method is a plain stationary iteration.
    pub fn is_relaxation(&self) -> bool {
        !self.is_single && matches!(self.method, MethodName::Jacobi | MethodName::GaussSeidel)
    }

    /// Returns whether the setup builds an incomplete factorization or a multigrid hierarchy.
    pub fn has_long_setup(&self) -> bool {
        !self.is_single
            && !matches!(self.preconditioner, PreconditionerName::None | PreconditionerName::Jacobi)
    }
}

/// The properties of `A` that held when the method was selected.
#[derive(Debug, Clone, Copy)]
pub(crate) struct MatrixClass {
    symmetry: SymmetryClass,
    is_definite: bool,
    is_h_matrix: bool,
    /// Whether dominance rules out a tiny eigenvalue that an iteration would never detect.
    pub is_dominant: bool,
    pub is_nonsingular: bool,
    pub has_full_diagonal: bool,
}

impl MatrixClass {
    fn of_dominant(is_dominant: bool, symmetry: SymmetryClass) -> Self {
        Self {
            symmetry,
            is_definite: is_dominant && symmetry == SymmetryClass::SymmetricPositiveDiagonal,
            is_h_matrix: is_dominant,
            is_dominant,
            is_nonsingular: is_dominant,
            has_full_diagonal: is_dominant,
        }
    }
}

#[derive(Debug, Clone)]
pub(crate) struct MethodChoice {
    pub candidate: Candidate,
    /// The later candidates. `None` until a failure calls for the analysis that they need.
    pub fallbacks: Option<VecDeque<Candidate>>,
    pub class: MatrixClass,
    pub selection: Selection,
}

impl MethodChoice {
    /// Returns a choice that assumes nothing, for the time before the first selection.
    pub fn placeholder() -> Self {
        let class = MatrixClass::of_dominant(false, SymmetryClass::General);
        Self::starting_with(Candidate::direct("not selected yet", f64::INFINITY), None, class)
    }

    /// Selects the method for a strongly dominant matrix, without an analysis.
    pub fn for_dominant(profile: Profile, rows: Rows, options: &Options) -> Option<Self> {
        let (candidate, symmetry) = hybrid::for_dominant(profile, rows, options)?;
        Some(Self::starting_with(candidate, None, MatrixClass::of_dominant(true, symmetry)))
    }

    /// Selects the method from an analysis.
    ///
    /// # Errors
    /// Fails if the requested method cannot work on this matrix.
    pub fn new(analysis: &Analysis, rows: Rows, options: &Options) -> Result<Self, MethodError> {
        let mut candidates = VecDeque::from(hybrid::candidates(analysis, rows, options)?);
        let class = MatrixClass {
            symmetry: hybrid::symmetry_class(analysis),
            is_definite: analysis.definiteness == Definiteness::Positive,
            is_h_matrix: analysis.h_matrix.is_some(),
            is_dominant: analysis.stable_h_matrix_proof().is_some(),
            is_nonsingular: analysis.is_nonsingular(),
            has_full_diagonal: analysis.diagonal.first_zero.is_none(),
        };
        let first = candidates.pop_front().expect("the candidate list is never empty");
        Ok(Self::starting_with(first, Some(candidates), class))
    }

    fn starting_with(
        candidate: Candidate,
        fallbacks: Option<VecDeque<Candidate>>,
        class: MatrixClass,
    ) -> Self {
        let Candidate { method, preconditioner, ref reason, .. } = candidate;
        let selection = Selection { method, preconditioner, reasons: vec![reason.clone()] };
        Self { candidate, fallbacks, class, selection }
    }

    /// Skips to the candidate of `earlier` if it is still among them, because those before it have
    /// failed on a similar matrix. Returns whether its setup still applies.
    pub fn resume(&mut self, earlier: &Self) -> bool {
        let position =
            self.fallbacks.iter().flatten().position(|it| it.is_like(&earlier.candidate));
        if let (false, Some(position), Some(fallbacks)) =
            (self.candidate.is_like(&earlier.candidate), position, &mut self.fallbacks)
        {
            fallbacks.drain(..=position);
            (self.candidate, self.selection) =
                (earlier.candidate.clone(), earlier.selection.clone());
        }
        self.candidate.is_like(&earlier.candidate) && self.class.symmetry == earlier.class.symmetry
    }

    /// Describes the current candidate, which must be iterative.
    pub fn method_spec(&self, options: &Options) -> MethodSpec {
        let Candidate { method: name, preconditioner, is_single, max_flops, .. } = self.candidate;
        let symmetry = if self.is_symmetric() { Symmetry::Symmetric } else { Symmetry::General };
        let preconditioner = PreconditionerSpec { name: preconditioner, symmetry };
        // Methods chosen by `hybrid` run undamped, because their convergence guarantee assumes it.
        let damping = if options.method == MethodName::Hybrid { 1.0 } else { options.damping };
        MethodSpec {
            name,
            preconditioner,
            is_single,
            max_flops,
            damping,
            sweep: options.sweep,
            restart: options.restart,
        }
    }

    pub fn is_direct(&self) -> bool {
        self.candidate.method == MethodName::Direct
    }

    pub fn is_symmetric(&self) -> bool {
        self.class.symmetry != SymmetryClass::General
    }

    /// Returns whether the method is guaranteed to converge on this matrix, however slowly.
    pub fn is_guaranteed(&self, options: &Options) -> bool {
        let MatrixClass { is_definite, is_h_matrix, .. } = self.class;
        let is_contraction =
            is_h_matrix && (options.damping <= 1.0 || options.method == MethodName::Hybrid);
        match self.candidate.method {
            _ if self.candidate.is_single => false,
            MethodName::Jacobi => is_contraction,
            MethodName::GaussSeidel => is_definite || is_contraction,
            // With multigrid, convergence depends on the quality of the hierarchy.
            MethodName::Cg => {
                is_definite && self.candidate.preconditioner != PreconditionerName::Amg
            }
            MethodName::Bicgstab | MethodName::Gmres | MethodName::Direct | MethodName::Hybrid => {
                false
            }
        }
    }

    /// Returns the current method with ILU preconditioning. Jacobi and Gauss-Seidel take no
    /// preconditioner, so they are replaced by the Krylov method that suits the matrix.
    pub fn with_ilu(&self) -> Candidate {
        let method =
            match (self.candidate.is_relaxation() || self.candidate.is_single, self.class.symmetry)
            {
                (false, _) => self.candidate.method,
                (true, SymmetryClass::SymmetricPositiveDiagonal) => MethodName::Cg,
                (true, SymmetryClass::Symmetric | SymmetryClass::General) => MethodName::Bicgstab,
            };
        let reason = "drift correction switched to a stronger preconditioner";
        Candidate::new(method, PreconditionerName::Ilu, reason, f64::INFINITY)
    }

    /// Makes `next` the method and preconditioner in use, and puts its reason first among those
    /// reported for the choice.
    pub fn switch_to(&mut self, next: Candidate) {
        self.selection.method = next.method;
        self.selection.preconditioner = next.preconditioner;
        self.selection.reasons.retain(|reason| *reason != next.reason);
        self.selection.reasons.insert(0, next.reason.clone());
        self.candidate = next;
    }

    /// Dequeues the next fallback that differs from the method in use.
    pub fn pop_next(&mut self) -> Option<Candidate> {
        let fallbacks = self.fallbacks.as_mut()?;
        std::iter::from_fn(|| fallbacks.pop_front()).find(|next| !next.is_like(&self.candidate))
    }

    /// Adjusts the queue of fallback methods if the method in use failed because its preconditioner
    /// does not suit the matrix.
    ///
    /// If an incomplete factorization (ILU(0) or IC(0)) failed and was not explicitly requested,
    /// the same method is retried, and it and all other candidates that use that factorization
    /// switch to the Jacobi preconditioner. Otherwise, all candidates with the failed
    /// preconditioner are dropped.
    pub fn record_failure(&mut self, reason: &StopReason, options: &Options) {
        let Self { candidate: failed, fallbacks: Some(candidates), .. } = self else { return };
        if failed.method == MethodName::Direct {
            // Another factorization would fail in the same way.
            candidates.retain(|next| next.method != MethodName::Direct);
        }
        let StopReason::Unsuitable { preconditioner: unsuitable, .. } = reason else { return };
        let ilu = PreconditionerName::Ilu;
        if *unsuitable != ilu || options.preconditioner == Some(ilu) {
            candidates.retain(|next| next.preconditioner != *unsuitable);
            return;
        }
        candidates.push_front(failed.clone());
        // `cg` uses IC(0), which needs positive pivots, so its failure implies nothing about
        // ILU(0).
        let is_incomplete_cholesky = |candidate: &Candidate| candidate.method == MethodName::Cg;
        let uses_same_factor = |next: &&mut Candidate| {
            next.preconditioner == ilu
                && is_incomplete_cholesky(next) == is_incomplete_cholesky(failed)
        };
        for candidate in candidates.iter_mut().filter(uses_same_factor) {
            candidate.preconditioner = PreconditionerName::Jacobi;
            let name = method_label(candidate.method, candidate.preconditioner);
            candidate.reason = format!("{name}: ILU(0) is unsuitable for this matrix");
        }
    }
}

/// Returns the name used for a method and preconditioner in messages, such as `direct` or
/// `cg with ilu`.
fn method_label(method: MethodName, preconditioner: PreconditionerName) -> String {
    match preconditioner {
        PreconditionerName::None => method.to_string(),
        PreconditionerName::Jacobi
        | PreconditionerName::Ssor
        | PreconditionerName::Ilu
        | PreconditionerName::Amg => {
            format!("{method} with {preconditioner}")
        }
    }
}
