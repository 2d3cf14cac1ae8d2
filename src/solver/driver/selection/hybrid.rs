//! The iterative methods that `hybrid` tries: those that apply to the matrix, the cheapest first.

use super::Portfolio;
use super::candidate::Candidate;
use super::class::{MatrixClass, SymmetryClass};
use super::prediction::{self, Shape};
use crate::analysis::{self, Analysis, Definiteness};
use crate::iterative::preconditioner::amg;
use crate::sparse::convergence::ROW_ROUNDING;
use crate::sparse::csr::Rows;
use crate::sparse::size::MatrixSize;
use crate::system::{Profile, STRONG_DOMINANCE_GAP};
use crate::types::decimal::Decimal;
use crate::types::options::{MethodName, Options, PreconditionerName};

/// Largest order for which a factorization costs less than the overhead of any iteration.
const MAX_ALWAYS_DIRECT_ORDER: usize = 200;

/// Smallest order for which multigrid is a candidate. Below it, the coarsest level is most of the setup.
const MIN_MULTIGRID_ORDER: usize = 2_000;

/// Largest relative violation of diagonal dominance for which multigrid is a candidate for a nonsymmetric
/// matrix. Updates to single entries cause such violations. It was observed to work well up to 10⁻³.
const MAX_DOMINANCE_DEFICIT: f64 = 1.0 / 64.0;

/// Relative margin of dominance below which CG is faster than Gauss-Seidel.
const MAX_CG_GAP: f64 = 0.25;

/// Returns the methods for the analyzed matrix `rows`.
pub(super) fn portfolio(analysis: &Analysis, rows: Rows, options: &Options) -> Portfolio {
    let class = MatrixClass::new(analysis);
    let size = MatrixSize::from(rows);
    let is_weakly_dominant = class.is_dominant && dominance_gap(analysis) < STRONG_DOMINANCE_GAP;
    let shape = is_weakly_dominant.then(|| Shape::new(rows));

    let mut candidates = if size.order > MAX_ALWAYS_DIRECT_ORDER {
        specialized_methods(analysis, rows, class, shape)
    } else {
        vec![]
    };
    candidates.retain(|candidate| !candidate.is_single || allows_single(rows, options));
    // The sort is stable, so it keeps the order of preference among equal costs.
    candidates.sort_by(|a, b| a.work.total_cmp(&b.work));
    candidates.extend(general_methods(size, class));

    if let Some(requested) = options.preconditioner {
        use_preconditioner(&mut candidates, requested, class);
    }
    if class.is_dominant {
        // It is slow, but needs almost no memory.
        let reason = "diagonal dominance guarantees convergence";
        let none = PreconditionerName::None;
        candidates.push(Candidate::new(MethodName::GaussSeidel, none, reason, f64::INFINITY));
    }

    Portfolio {
        factor_cost: shape.and_then(Shape::factor_cost),
        candidates: candidates.into(),
        is_partial: false,
        class,
        direct_reason: direct_reason(analysis, class),
    }
}

/// Returns only the first method for a strongly dominant matrix, which needs no analysis. Returns `None`
/// for another matrix, or for options that call for the full list.
pub(super) fn for_dominant(profile: Profile, rows: Rows, options: &Options) -> Option<Portfolio> {
    if !allows_single(rows, options)
        || !profile.is_strongly_dominant()
        || rows.count() <= MAX_ALWAYS_DIRECT_ORDER
    {
        return None;
    }

    let symmetry = if !analysis::is_symmetric(rows) {
        SymmetryClass::General
    } else if profile.has_positive_diagonal {
        SymmetryClass::SymmetricPositiveDiagonal
    } else {
        SymmetryClass::Symmetric
    };
    let class = MatrixClass::strictly_dominant(symmetry);
    Some(Portfolio {
        candidates: [relaxation(profile.dominance_gap, rows.into(), class)].into(),
        is_partial: true,
        class,
        direct_reason: "a factorization is predicted to cost less than iterating".to_owned(),
        factor_cost: None,
    })
}

/// Returns how diagonally dominant the matrix is: the smallest relative margin of the diagonal over
/// all rows, or over all columns, whichever is larger.
pub(super) fn dominance_gap(analysis: &Analysis) -> f64 {
    analysis.row_dominance.min_relative_gap.max(analysis.column_dominance.min_relative_gap)
}

/// Returns the methods whose convergence rests on a property of the matrix. It has a `shape` if it is
/// weakly dominant.
fn specialized_methods(
    analysis: &Analysis,
    rows: Rows,
    class: MatrixClass,
    shape: Option<Shape>,
) -> Vec<Candidate> {
    let size = MatrixSize::from(rows);
    let gap = dominance_gap(analysis);
    let krylov = if class.may_be_definite() { MethodName::Cg } else { MethodName::Bicgstab };
    let mut candidates = vec![];

    if gap >= STRONG_DOMINANCE_GAP {
        let work = prediction::relaxation(size);
        candidates.push(relaxation(gap, size, class));
        candidates.push(Candidate::new(
            krylov,
            PreconditionerName::Jacobi,
            &dominance_reason(gap),
            work,
        ));
    } else if let Some(shape) = shape {
        let reason = "the matrix is diagonally dominant, and the diameter of its graph predicts few \
                      iterations";
        if analysis.m_matrix && analysis.symmetry.holds_up_to_rounding() {
            candidates.push(Candidate::single(krylov, reason, shape.ssor()));
        }
        let work = shape.incomplete_factor();
        candidates.push(Candidate::new(krylov, PreconditionerName::Ilu, reason, work));
    }

    if suits_multigrid(analysis, rows, class) {
        let reason = "the matrix has a positive diagonal and mostly negative off-diagonal entries, so \
                      multigrid is predicted to be fastest";
        let work = shape.map_or(prediction::unverified_multigrid(size), Shape::multigrid);
        candidates.push(Candidate::new(krylov, PreconditionerName::Amg, reason, work));
    }
    candidates
}

/// Returns the Krylov methods that may work on any matrix of this `class`.
fn general_methods(size: MatrixSize, class: MatrixClass) -> Vec<Candidate> {
    let preconditioner =
        if class.has_full_diagonal { PreconditionerName::Ilu } else { PreconditionerName::None };
    let candidate = |method, reason| {
        Candidate::new(method, preconditioner, reason, prediction::general_krylov(size))
    };
    let mut candidates = vec![];
    if class.may_be_definite() {
        candidates
            .push(candidate(MethodName::Cg, "the matrix is symmetric with a positive diagonal"));
    }
    let reason = "a general-purpose method that requires neither symmetry nor definiteness";
    candidates.push(candidate(MethodName::Bicgstab, reason));
    candidates.push(candidate(
        MethodName::Gmres,
        "a robust fallback whose residual norm never increases",
    ));
    candidates
}

/// Returns whether constants are likely to be the slowest error modes, as multigrid assumes.
fn suits_multigrid(analysis: &Analysis, rows: Rows, class: MatrixClass) -> bool {
    let is_nearly_dominant = dominance_gap(analysis) >= -MAX_DOMINANCE_DEFICIT;
    analysis.order >= MIN_MULTIGRID_ORDER
        && analysis.diagonal.smallest > 0.0
        && (analysis.signs.z_matrix && is_nearly_dominant
            || class.may_be_definite() && amg::is_applicable(rows))
}

/// A diagonal matrix is excluded, because one step in double precision solves it exactly.
fn allows_single(rows: Rows, options: &Options) -> bool {
    rows.values().len() > rows.count()
        && options.method == MethodName::Hybrid
        && options.preconditioner.is_none()
        && options.tolerance > ROW_ROUNDING
}

/// Returns the method in single precision for a matrix that is strictly dominant by this `gap`.
fn relaxation(gap: f64, size: MatrixSize, class: MatrixClass) -> Candidate {
    let is_cg = class.may_be_definite() && gap < MAX_CG_GAP;
    let method = if is_cg { MethodName::Cg } else { MethodName::GaussSeidel };
    Candidate::single(method, &dominance_reason(gap), prediction::relaxation(size))
}

fn dominance_reason(gap: f64) -> String {
    format!(
        "the matrix is strictly diagonally dominant (relative margin {gap:.3}), so few iterations are \
         needed"
    )
}

/// Gives all `candidates` the requested preconditioner and, unless that is `none`, tries them before a
/// factor. Does nothing if the preconditioner needs a nonzero diagonal and `A` lacks one.
fn use_preconditioner(
    candidates: &mut [Candidate],
    requested: PreconditionerName,
    class: MatrixClass,
) {
    let needs_diagonal = requested != PreconditionerName::None;
    if needs_diagonal && !class.has_full_diagonal {
        return;
    }
    for candidate in candidates {
        *candidate = candidate.with_preconditioner(requested, "uses the requested preconditioner");
        if needs_diagonal {
            candidate.work = 0.0;
        }
    }
}

fn direct_reason(analysis: &Analysis, class: MatrixClass) -> String {
    let n = analysis.order;
    if n <= MAX_ALWAYS_DIRECT_ORDER {
        return format!("the system is small (n = {n}), so a factorization is fastest");
    }

    let description = match (class.symmetry, &analysis.definiteness) {
        (SymmetryClass::SymmetricPositiveDiagonal, _) => {
            "the matrix is symmetric with a positive diagonal".to_owned()
        }
        (SymmetryClass::Symmetric, Definiteness::RefutedByDiagonal { row, value }) => {
            format!(
                "the matrix is symmetric but indefinite (diagonal entry {row} is {})",
                Decimal(*value)
            )
        }
        (SymmetryClass::Symmetric, Definiteness::RefutedByMinor { entry, .. }) => format!(
            "the matrix is symmetric but indefinite (entry ({}, {}) is too large relative to its \
             diagonal entries)",
            entry.row, entry.col
        ),
        (SymmetryClass::Symmetric, _) => {
            "the matrix is symmetric with a negative diagonal".to_owned()
        }
        (SymmetryClass::General, _) => {
            "the matrix is nonsymmetric and not strongly diagonally dominant".to_owned()
        }
    };

    let factorization = if class.is_symmetric() { "LDLᵀ" } else { "LU" };
    format!(
        "{description}, so an {factorization} factorization is tried unless its predicted fill-in \
         is too large"
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::driver::selection::Selector;
    use crate::gallery;
    use crate::sparse::csr::{LinearSystem, MatrixArrays};

    /// Returns the selector after all its methods but one have failed.
    fn last_choice(system: &LinearSystem, options: &Options) -> Selector {
        let mut selector = Selector::new();
        selector.adopt(portfolio(&Analysis::new(system), system.rows(), options));
        while selector.successor().is_some() {
            selector.advance(None, options);
        }
        selector
    }

    #[test]
    fn guaranteed_method_is_tried_last_and_undamped() {
        let system = gallery::diagonally_dominant(500, 2_500, 3).unwrap();
        for preconditioner in [None, Some(PreconditionerName::Ilu), Some(PreconditionerName::None)]
        {
            let options = Options { preconditioner, damping: 1.9, ..Options::default() };
            let selector = last_choice(&system, &options);
            let spec = selector.method_spec(&options);
            assert_eq!(spec.name, MethodName::GaussSeidel);
            assert_eq!(spec.preconditioner.name, PreconditionerName::None);
            assert_eq!(spec.damping, 1.0);
            assert!(selector.is_guaranteed(&options));
        }
    }

    #[test]
    fn no_relaxation_without_convergence_guarantee() {
        let values = vec![1.0, 0.0, 10.0, 1.0];
        let system =
            LinearSystem::assemble(2, 2, MatrixArrays::Dense { values }, vec![1.0; 2]).unwrap();
        let selector = last_choice(&system, &Options::default());
        assert_eq!(selector.iterative().unwrap().method, MethodName::Gmres);
    }
}
