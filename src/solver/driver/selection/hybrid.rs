//! Method selection: which methods `hybrid` tries on a system, in which order, and why. Also
//! validates explicitly requested methods. The solve moves on to the next candidate when one
//! stalls, breaks down or is too expensive.

use super::graph_shape::{self, Diameter, MAX_BFS_DEPTH};
use super::{Candidate, method_label};
use crate::analysis::{Analysis, Asymmetry, Definiteness, Diagonal, Verdict};
use crate::driver::estimate::MAX_SUSPECT_ORDER;
use crate::driver::scaling_search::{self, SearchLimits};
use crate::sparse::convergence::ROW_ROUNDING;
use crate::sparse::csr::Rows;
use crate::system::{Profile, STRONG_DOMINANCE_GAP};
use crate::types::decimal::Decimal;
use crate::types::options::{MethodName, Options, PreconditionerName};
use crate::types::outcome::MethodError;

/// Largest order for which a factorization is always tried first, because it costs less than the
/// overhead of iterating.
const MAX_ALWAYS_DIRECT_ORDER: usize = 200;

/// Flop rate of a factorization relative to an iterative method. Dense blocks stay in cache and
/// vectorize, whereas a sparse product is memory-bound.
const DENSE_SPEEDUP: f64 = 12.0;

/// Lower bound on the flops that a factorization is allowed before an iterative method is
/// preferred: about 0.1 s.
const MIN_DIRECT_FLOPS_BUDGET: f64 = 5e8;

/// Smallest order for which multigrid is considered. Smaller systems are factorized in
/// milliseconds.
const MIN_MULTIGRID_ORDER: usize = 2_000;

/// Largest relative violation of row or column diagonal dominance for which multigrid is still a
/// candidate. Updates to single entries cause such violations. Multigrid was observed to work well
/// up to 10⁻³.
const MAX_DOMINANCE_DEFICIT: f64 = 1.0 / 64.0;

/// Flop budget per row for factorizing a low-fill graph. Beyond it, multigrid is faster.
const LOW_FILL_FLOPS_PER_ROW: f64 = 10_000.0;

/// Typical cost of a multigrid solve, including setup, in matrix-vector products. A simpler
/// iteration that is predicted to cost more switches to multigrid.
const MULTIGRID_PRODUCTS: f64 = 350.0;

/// Iteration budget with multigrid. Beyond it, a complete or incomplete factorization is a better
/// choice.
const MAX_MULTIGRID_ITERATIONS: f64 = 200.0;

/// Largest breadth-first search depth for which CG with SSOR is faster than multigrid: grids of
/// about 64³ or 100² unknowns.
const MAX_SSOR_DEPTH: usize = 160;

/// Relative margin of dominance below which CG is faster than Gauss-Seidel.
const MAX_CG_GAP: f64 = 0.25;

/// Number of matrix-vector products that may be spent on proving that a matrix is not an H-matrix.
const MAX_REFUTATION_PRODUCTS: u64 = 512;

/// Returns the combinations of method and preconditioner for solving a system, in the order in
/// which they are tried. The list is never empty.
///
/// # Errors
/// Returns a [`MethodError`] if the requested method cannot work on this matrix.
pub(crate) fn candidates(
    analysis: &Analysis,
    rows: Rows,
    options: &Options,
) -> Result<Vec<Candidate>, MethodError> {
    if options.method == MethodName::Hybrid {
        let mut all = portfolio(analysis, rows);
        all.retain(|it| !it.is_single || allows_single(rows, options));
        if let Some(requested) = options.preconditioner {
            prefer_preconditioner(&mut all, requested, analysis);
        }
        all.extend(last_resort(analysis));
        return Ok(all);
    }
    validate_method(analysis, rows, options)?;
    let method = options.method;
    let (preconditioner, reason) = match options.preconditioner {
        // Scaling the rows by the diagonal does not change the iterates of these methods.
        Some(PreconditionerName::Jacobi)
            if matches!(method, MethodName::Jacobi | MethodName::GaussSeidel) =>
        {
            let reason = "as requested; the Jacobi preconditioner is part of the method";
            (PreconditionerName::None, reason.to_owned())
        }
        Some(requested) => (requested, "as requested".to_owned()),
        None => default_preconditioner(method, analysis),
    };
    Ok(vec![Candidate::new(method, preconditioner, &reason, f64::INFINITY)])
}

/// Returns how diagonally dominant the matrix is: the smallest relative margin of the diagonal over
/// all rows, or over all columns, whichever is larger.
fn dominance_gap(analysis: &Analysis) -> f64 {
    analysis.row_dominance.min_relative_gap.max(analysis.column_dominance.min_relative_gap)
}

/// The factorization and the Krylov method that a matrix may admit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SymmetryClass {
    /// Symmetric with a positive diagonal, and therefore possibly positive definite.
    SymmetricPositiveDiagonal,
    Symmetric,
    General,
}

pub(super) fn symmetry_class(analysis: &Analysis) -> SymmetryClass {
    match &analysis.definiteness {
        Definiteness::NotSymmetric => SymmetryClass::General,
        Definiteness::Positive => SymmetryClass::SymmetricPositiveDiagonal,
        Definiteness::Negative
        | Definiteness::RefutedByDiagonal { .. }
        | Definiteness::RefutedByMinor { .. } => SymmetryClass::Symmetric,
        Definiteness::Unknown if analysis.diagonal.smallest > 0.0 => {
            SymmetryClass::SymmetricPositiveDiagonal
        }
        Definiteness::Unknown => SymmetryClass::Symmetric,
    }
}

/// Returns the methods and preconditioners that automatic selection (`hybrid`) tries on this
/// matrix, in order. The list ignores any requested preconditioner and excludes [`last_resort`].
fn portfolio(analysis: &Analysis, rows: Rows) -> Vec<Candidate> {
    let gap = dominance_gap(analysis);
    let is_strongly_dominant =
        gap >= STRONG_DOMINANCE_GAP && analysis.order > MAX_ALWAYS_DIRECT_ORDER;
    let spd_possible = symmetry_class(analysis) == SymmetryClass::SymmetricPositiveDiagonal;
    let krylov = if spd_possible { MethodName::Cg } else { MethodName::Bicgstab };
    let ilu = if analysis.diagonal.first_zero.is_none() {
        PreconditionerName::Ilu
    } else {
        PreconditionerName::None
    };
    let add = |method, preconditioner, reason: &str, max_flops| {
        Candidate::new(method, preconditioner, reason, max_flops)
    };
    let (none, jacobi) = (PreconditionerName::None, PreconditionerName::Jacobi);
    let (direct_budget, unlimited) =
        (max_direct_flops(analysis.order, analysis.nonzeros), f64::INFINITY);
    let multigrid = multigrid_reason(analysis).or_else(|| {
        let reason = "the matrix resembles a Laplacian with some positive off-diagonal entries, so \
             multigrid is expected to be fastest";
        (spd_possible && resembles_laplacian(rows)).then(|| reason.to_owned())
    });

    let class = if is_strongly_dominant {
        ProblemClass::StronglyDominant
    } else {
        ProblemClass::classify(analysis, rows)
    };
    let mut list = vec![];
    match class {
        ProblemClass::StronglyDominant => {
            let trial = multigrid.as_ref().map_or(unlimited, |_| trial_budget(analysis.nonzeros));
            list.push(dominant_candidate(gap, symmetry_class(analysis)));
            list.push(add(krylov, jacobi, &dominance_reason(gap), trial));
        }
        ProblemClass::SmallDiameter => {
            let reason = "the matrix graph has a small diameter, so few iterations are needed and a \
                 factorization would cause heavy fill-in";
            list.extend(suits_ssor(analysis).then(|| Candidate::single(krylov, reason)));
            list.push(add(krylov, ilu, reason, unlimited));
        }
        ProblemClass::LowFill => {
            let max_flops = LOW_FILL_FLOPS_PER_ROW * analysis.order as f64;
            list.push(add(MethodName::Direct, none, &direct_reason(analysis), max_flops));
        }
        ProblemClass::MediumDiameter => {
            let reason =
                "the matrix graph has a moderate diameter, so few iterations may be enough";
            list.push(match suits_ssor(analysis) {
                true => Candidate::single(krylov, reason),
                false => add(krylov, jacobi, reason, trial_budget(analysis.nonzeros)),
            });
        }
        ProblemClass::Other => {}
    }
    if let Some(reason) = multigrid.filter(|_| class != ProblemClass::SmallDiameter) {
        let max_flops = MAX_MULTIGRID_ITERATIONS * 20.0 * analysis.nonzeros as f64;
        list.push(add(krylov, PreconditionerName::Amg, &reason, max_flops));
    }
    if !matches!(
        class,
        ProblemClass::StronglyDominant | ProblemClass::SmallDiameter | ProblemClass::LowFill
    ) {
        list.push(add(MethodName::Direct, none, &direct_reason(analysis), direct_budget));
    }
    if !is_strongly_dominant && spd_possible {
        list.push(add(
            MethodName::Cg,
            ilu,
            "the matrix is symmetric with a positive diagonal",
            unlimited,
        ));
    }
    list.push(add(
        MethodName::Bicgstab,
        ilu,
        "a general-purpose method that requires neither symmetry nor definiteness",
        unlimited,
    ));
    list.push(add(
        MethodName::Gmres,
        ilu,
        "a robust fallback whose residual norm never increases",
        unlimited,
    ));
    list.push(add(
        MethodName::Direct,
        none,
        "the iterative methods did not succeed, so the matrix is factorized regardless of cost",
        unlimited,
    ));
    list
}

/// A quick classification of the matrix that determines which method is tried first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ProblemClass {
    /// The matrix is strongly diagonally dominant, so simple methods need few iterations.
    StronglyDominant,
    /// The matrix graph has a small diameter, so a Krylov method with SSOR or ILU needs few
    /// iterations and is tried first.
    SmallDiameter,
    /// Factorizing the matrix causes little fill-in, so the direct solver is tried first.
    LowFill,
    /// The matrix graph has a moderate diameter, so few iterations may be enough: a
    /// Krylov method with SSOR or Jacobi is tried first, on a budget.
    MediumDiameter,
    /// The matrix has no structure that favors a particular method, so multigrid is tried first if
    /// it suits, and otherwise a factorization.
    Other,
}

impl ProblemClass {
    fn classify(analysis: &Analysis, rows: Rows) -> Self {
        if analysis.order <= MAX_ALWAYS_DIRECT_ORDER || analysis.diagonal.first_zero.is_some() {
            return Self::Other;
        }
        let is_benign = analysis.is_nonsingular() || multigrid_reason(analysis).is_some();
        let has_heavy_fill = || {
            Diameter::small_diameter_factor_flops(analysis.order)
                > max_direct_flops(analysis.order, analysis.nonzeros)
        };
        let max_depth = if suits_ssor(analysis) { MAX_SSOR_DEPTH } else { MAX_BFS_DEPTH };
        match Diameter::estimate(rows, max_depth) {
            Diameter::Small if is_benign || has_heavy_fill() => Self::SmallDiameter,
            _ if !is_benign => Self::Other,
            _ if analysis.order >= MIN_MULTIGRID_ORDER && graph_shape::has_low_fill(rows) => {
                Self::LowFill
            }
            Diameter::Small | Diameter::Medium => Self::MediumDiameter,
            Diameter::Large => Self::Other,
        }
    }
}

/// Returns the reason for using multigrid, or `None` if it does not suit the matrix. It suits a
/// large Z-matrix with a positive diagonal that is at least weakly dominant, or nearly so, because
/// the slowly converging error modes are then smooth.
fn multigrid_reason(analysis: &Analysis) -> Option<String> {
    if analysis.order < MIN_MULTIGRID_ORDER
        || !analysis.signs.z_matrix
        || analysis.diagonal.smallest <= 0.0
    {
        return None;
    }
    let description = match analysis.h_matrix {
        Some(proof) if proof.is_stable() => "an M-matrix with little diagonal dominance",
        Some(_) => return None,
        None if dominance_gap(analysis) >= -MAX_DOMINANCE_DEFICIT => {
            "probably an M-matrix (its rows or columns are nearly diagonally dominant)"
        }
        None => return None,
    };
    Some(format!("the matrix is {description}, so multigrid is expected to be fastest"))
}

/// Returns whether a large matrix with a positive diagonal is like a Laplacian from quadratic
/// elements or obtuse triangles, judging by a sample of its rows. A smaller one would be factorized
/// for its error bound anyway.
///
/// The positive off-diagonal entries of such a row add up to 8% of the diagonal, against 70% in
/// elasticity. Its sum is negative only at a boundary, unlike that of a Helmholtz operator.
fn resembles_laplacian(rows: Rows) -> bool {
    let (mut count, mut positive_share, mut negative_sums) = (0.0, 0.0, 0.0);
    for row in (0..rows.count()).step_by(61) {
        let (values, diagonal) = (rows.row(row).1.iter(), rows.value_at(row, row as u32));
        count += 1.0;
        let share = values.clone().map(|it| it.max(0.0)).sum::<f64>() / diagonal - 1.0;
        if share > 0.5 {
            return false; // Multigrid converges slowly on a mesh with slivers.
        }
        positive_share += share;
        negative_sums += f64::from(values.sum::<f64>() < -1e-10 * diagonal);
    }
    rows.count() > MAX_SUSPECT_ORDER
        && positive_share < 0.25 * count
        && negative_sums < 0.1 * count
        && !graph_shape::has_low_fill(rows)
}

/// Returns Gauss-Seidel if it is guaranteed to converge, however slowly. It is tried last, for
/// example if no factorization fits in memory.
fn last_resort(analysis: &Analysis) -> Option<Candidate> {
    analysis.stable_h_matrix_proof().map(|_| {
        Candidate::new(
            MethodName::GaussSeidel,
            PreconditionerName::None,
            "diagonal dominance guarantees convergence",
            f64::INFINITY,
        )
    })
}

fn direct_reason(analysis: &Analysis) -> String {
    let n = analysis.order;
    if n <= MAX_ALWAYS_DIRECT_ORDER {
        return format!("the system is small (n = {n}), so a factorization is fastest");
    }
    let description = match (symmetry_class(analysis), &analysis.definiteness) {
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
    let factorization = match symmetry_class(analysis) {
        SymmetryClass::SymmetricPositiveDiagonal | SymmetryClass::Symmetric => "LDLᵀ",
        SymmetryClass::General => "LU",
    };
    format!(
        "{description}, so an {factorization} factorization is tried unless its predicted fill-in \
         is too large"
    )
}

/// Returns the flop budget of a factorization, above which an iterative method is tried first. It
/// corresponds to the time of √n ILU-preconditioned iterations, the typical count for 2D grids.
pub(crate) fn max_direct_flops(order: usize, nonzeros: usize) -> f64 {
    flops_of_iterations((order as f64).sqrt(), nonzeros)
}

/// Returns the operations of a factorization that takes as long as so many ILU-preconditioned
/// iterations.
pub(crate) fn flops_of_iterations(iterations: f64, nonzeros: usize) -> f64 {
    (DENSE_SPEEDUP * iterations * 8.0 * nonzeros as f64).max(MIN_DIRECT_FLOPS_BUDGET)
}

/// Returns the first candidate for a strongly dominant matrix, which needs no analysis, or `None`
/// for another matrix or for options that call for the full list.
pub(super) fn for_dominant(
    profile: Profile,
    rows: Rows,
    options: &Options,
) -> Option<(Candidate, SymmetryClass)> {
    if !allows_single(rows, options)
        || !profile.is_strongly_dominant()
        || rows.count() <= MAX_ALWAYS_DIRECT_ORDER
    {
        return None;
    }
    let class = match crate::analysis::is_symmetric(rows) {
        true if profile.has_positive_diagonal => SymmetryClass::SymmetricPositiveDiagonal,
        true => SymmetryClass::Symmetric,
        false => SymmetryClass::General,
    };
    Some((dominant_candidate(profile.dominance_gap, class), class))
}

/// A diagonal matrix is excluded, because one step in double precision solves it exactly.
fn allows_single(rows: Rows, options: &Options) -> bool {
    rows.values().len() > rows.count()
        && options.method == MethodName::Hybrid
        && options.preconditioner.is_none()
        && options.tolerance > ROW_ROUNDING
}

fn suits_ssor(analysis: &Analysis) -> bool {
    analysis.m_matrix && analysis.symmetry.holds_up_to_rounding()
}

fn dominant_candidate(gap: f64, class: SymmetryClass) -> Candidate {
    let is_cg = class == SymmetryClass::SymmetricPositiveDiagonal && gap < MAX_CG_GAP;
    Candidate::single(
        if is_cg { MethodName::Cg } else { MethodName::GaussSeidel },
        &dominance_reason(gap),
    )
}

fn dominance_reason(gap: f64) -> String {
    format!(
        "the matrix is strictly diagonally dominant (relative margin {gap:.3}), so few iterations are \
         needed"
    )
}

fn trial_budget(nonzeros: usize) -> f64 {
    2.0 * MULTIGRID_PRODUCTS * nonzeros as f64
}

/// Gives all iterative candidates the requested preconditioner and, unless that is `none`, moves
/// them to the front. Does nothing if the preconditioner needs a nonzero diagonal and `A` lacks
/// one.
fn prefer_preconditioner(
    all: &mut [Candidate],
    requested: PreconditionerName,
    analysis: &Analysis,
) {
    let needs_diagonal = requested != PreconditionerName::None;
    if needs_diagonal && analysis.diagonal.first_zero.is_some() {
        return;
    }
    for candidate in all.iter_mut().filter(|c| c.method != MethodName::Direct) {
        candidate.preconditioner = requested;
        let name = method_label(candidate.method, requested);
        candidate.reason = format!("{name}: uses the requested preconditioner");
    }
    if needs_diagonal {
        all.sort_by_key(|candidate| candidate.method == MethodName::Direct);
    }
}

/// Returns the default preconditioner for an explicitly requested method, and the reason for it.
fn default_preconditioner(method: MethodName, analysis: &Analysis) -> (PreconditionerName, String) {
    let name = match method {
        MethodName::Jacobi | MethodName::GaussSeidel | MethodName::Direct | MethodName::Hybrid => {
            PreconditionerName::None
        }
        MethodName::Cg | MethodName::Bicgstab | MethodName::Gmres => {
            if analysis.diagonal.first_zero.is_some() {
                PreconditionerName::None
            } else if dominance_gap(analysis) >= STRONG_DOMINANCE_GAP {
                PreconditionerName::Jacobi
            } else {
                PreconditionerName::Ilu
            }
        }
    };
    let reason = match name {
        PreconditionerName::None => "as requested",
        PreconditionerName::Jacobi => {
            "the matrix is strictly diagonally dominant, so its diagonal is a good preconditioner"
        }
        PreconditionerName::Ilu => {
            "the matrix is not strongly diagonally dominant, so its diagonal would be a poor \
             preconditioner"
        }
        PreconditionerName::Ssor | PreconditionerName::Amg => "as requested",
    };
    (name, reason.to_owned())
}

/// Rejects a requested method or preconditioner that cannot work on this matrix.
fn validate_method(analysis: &Analysis, rows: Rows, options: &Options) -> Result<(), MethodError> {
    let method = options.method;
    let preconditioner = options.preconditioner.unwrap_or(PreconditionerName::None);
    let needs_diagonal = match method {
        MethodName::Jacobi | MethodName::GaussSeidel => true,
        MethodName::Cg | MethodName::Bicgstab | MethodName::Gmres => false,
        MethodName::Direct | MethodName::Hybrid => false,
    };
    let is_supported = match preconditioner {
        PreconditionerName::None => true,
        PreconditionerName::Jacobi => method != MethodName::Direct,
        PreconditionerName::Ssor | PreconditionerName::Ilu | PreconditionerName::Amg => {
            !needs_diagonal && method != MethodName::Direct
        }
    };
    if !is_supported {
        return Err(MethodError::UnsupportedPreconditioner { method, preconditioner });
    }
    if method == MethodName::Cg {
        validate_cg(analysis, rows)?;
    }
    match analysis.diagonal.first_zero {
        Some(row) if needs_diagonal || preconditioner != PreconditionerName::None => {
            let method = method_label(method, preconditioner);
            Err(MethodError::ZeroDiagonal { method, row, alternative: MethodName::Hybrid })
        }
        Some(_) | None if needs_diagonal => validate_relaxation(analysis, rows, options),
        Some(_) | None => Ok(()),
    }
}

/// Rejects Jacobi and Gauss-Seidel for a symmetric indefinite matrix.
///
/// If all diagonal entries have the same sign, these methods provably do not converge (see
/// [`Analysis::suitability_for`]). With mixed signs, convergence is only guaranteed for an
/// H-matrix, so up to [`MAX_REFUTATION_PRODUCTS`] matrix-vector products are spent on proving that
/// `A` is not one. If that search is inconclusive, the method is allowed.
fn validate_relaxation(
    analysis: &Analysis,
    rows: Rows,
    options: &Options,
) -> Result<(), MethodError> {
    let method = options.method;
    let wrong_class = |evidence| {
        Err(MethodError::UnsuitableMatrix { method, evidence, alternative: MethodName::Hybrid })
    };
    let suitability = analysis.suitability_for(method);
    if suitability.verdict == Verdict::Impossible {
        return wrong_class(suitability.reason.clone());
    }
    let Definiteness::RefutedByDiagonal { row, value } = analysis.definiteness else {
        return Ok(());
    };
    let is_h_matrix = analysis.h_matrix.is_some();
    if is_h_matrix || !analysis.symmetry.values {
        return Ok(());
    }
    let limits = SearchLimits {
        max_entries: MAX_REFUTATION_PRODUCTS * rows.values().len() as u64,
        max_memory_bytes: options.max_memory_bytes,
    };
    match scaling_search::find(rows, limits) {
        Err(error) if error.disproves_h_matrix() => wrong_class(format!(
            "the matrix is symmetric indefinite (entry ({row}, {row}) is {}); {error}",
            Decimal(value)
        )),
        Ok(_) | Err(_) => Ok(()),
    }
}

fn validate_cg(analysis: &Analysis, rows: Rows) -> Result<(), MethodError> {
    let alternative = MethodName::Hybrid;
    if let Some(asymmetry) = analysis.symmetry.first_asymmetry
        && !analysis.symmetry.holds_up_to_rounding()
    {
        let Asymmetry { row, col, value, mirrored } = asymmetry;
        return Err(MethodError::NotSymmetric { row, col, value, mirrored, alternative });
    }
    let Diagonal { first_zero, first_negative, .. } = analysis.diagonal;
    match first_zero.into_iter().chain(first_negative).min() {
        Some(row) => {
            let value = rows.value_at(row, row as u32);
            Err(MethodError::NotPositiveDefinite { row, value, alternative })
        }
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::driver::selection::MethodChoice;
    use crate::gallery;
    use crate::sparse::csr::{LinearSystem, MatrixArrays};

    fn last_choice(system: &LinearSystem, options: &Options) -> MethodChoice {
        let mut choice = MethodChoice::new(&Analysis::new(system), system.rows(), options).unwrap();
        let last = choice.fallbacks.as_mut().unwrap().pop_back().unwrap();
        choice.switch_to(last);
        choice
    }

    #[test]
    fn guaranteed_method_is_tried_last_and_undamped() {
        let system = gallery::diagonally_dominant(500, 2_500, 3).unwrap();
        for preconditioner in [None, Some(PreconditionerName::Ilu), Some(PreconditionerName::None)]
        {
            let options = Options { preconditioner, damping: 1.9, ..Options::default() };
            let choice = last_choice(&system, &options);
            assert_eq!(choice.candidate.method, MethodName::GaussSeidel);
            assert_eq!(choice.candidate.preconditioner, PreconditionerName::None);
            assert!(choice.is_guaranteed(&options));
            assert_eq!(choice.method_spec(&options).damping, 1.0);
        }
    }

    #[test]
    fn no_last_resort_without_convergence_guarantee() {
        let values = vec![1.0, 0.0, 10.0, 1.0];
        let system =
            LinearSystem::assemble(2, 2, MatrixArrays::Dense { values }, vec![1.0; 2]).unwrap();
        assert!(last_choice(&system, &Options::default()).is_direct());
    }
}
