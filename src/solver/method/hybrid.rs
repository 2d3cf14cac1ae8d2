//! `hybrid`: which methods to try on a system, in which order, and why. Owns the choice; the engine
//! carries it out and moves on to the next candidate when one stalls, breaks down or is too dear.

use crate::analysis::{Analysis, Asymmetry, Definiteness, Diagonal, Verdict};
use crate::bounds::{self, SearchLimits};
use crate::direct::SymmetryClass;
use crate::method::graph_shape::{self, Diameter};
use crate::method::method_label;
use crate::sparse::system::Rows;
use crate::types::decimal::Decimal;
use crate::types::options::{MethodName, Options, PreconditionerName};
use crate::types::outcome::MethodError;

/// One method to try.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Candidate {
    pub method: MethodName,
    pub preconditioner: PreconditionerName,
    /// For people.
    pub reason: String,
    /// What a factorisation may assume.
    pub symmetry_class: SymmetryClass,
    /// `direct`, or a method with multigrid, gives way to the next candidate when it would take more
    /// operations than this.
    pub max_flops: f64,
}

impl Candidate {
    /// Whether its set-up is more than a pass over the diagonal.
    pub fn has_long_setup(&self) -> bool {
        match (self.method, self.preconditioner) {
            (MethodName::Direct | MethodName::Hybrid, _) => true,
            (_, PreconditionerName::Ilu | PreconditionerName::Amg) => true,
            (_, PreconditionerName::None | PreconditionerName::Jacobi) => false,
        }
    }
}

/// From this dominance on, an iteration gains so much that no factorisation competes.
const STRONG_DOMINANCE_GAP: f64 = 0.02;

/// Up to this order a factorisation costs less than the bookkeeping of an iteration is worth.
const MAX_ALWAYS_DIRECT_ORDER: usize = 200;

/// Operations that a factorisation does in the time an iteration takes for one: blocks stay in cache
/// and fill the vector units, a sparse product waits for memory.
const DENSE_SPEEDUP: f64 = 12.0;

/// The least that a factorisation is allowed, about a tenth of a second.
const MIN_DIRECT_FLOPS_BUDGET: f64 = 5e8;

/// Below this order a factorisation takes milliseconds, and multigrid saves none.
const MIN_MULTIGRID_ORDER: usize = 2_000;

/// The entries of rows or of columns off the diagonal may outweigh it by this part of it, as costs that change
/// one by one make them, and multigrid is tried first all the same. Seen to do well up to a thousandth.
const MAX_DOMINANCE_DEFICIT: f64 = 1.0 / 64.0;

/// Operations a row that the factorisation of a narrow graph may take before multigrid is quicker.
const LOW_FILL_FLOPS_PER_ROW: f64 = 10_000.0;

/// What set-up and iterations with multigrid take, in products with `A`: an iteration that is foreseen to take more
/// gives way to it.
const MULTIGRID_PRODUCTS: f64 = 350.0;

/// Iterations with multigrid that are worth their time: what takes more had better be factorised, or
/// iterated with an incomplete factor.
const MAX_MULTIGRID_ITERATIONS: f64 = 200.0;

/// Products with `A` that may be spent on a proof that a matrix is of the wrong class.
const MAX_REFUTATION_PRODUCTS: u64 = 512;

/// The candidates for a system and its options, in the order in which they are tried. Never empty.
///
/// # Errors
/// A [`MethodError`] when the method that was asked for cannot work on this matrix.
pub(crate) fn candidates(
    analysis: &Analysis,
    rows: Rows,
    options: &Options,
) -> Result<Vec<Candidate>, MethodError> {
    if options.method == MethodName::Hybrid {
        let mut all = portfolio(analysis, rows);
        if let Some(requested) = options.preconditioner {
            prefer_preconditioner(&mut all, requested, analysis);
        }
        all.extend(last_resort(analysis));
        return Ok(all);
    }
    validate_method(analysis, rows, options)?;
    let method = options.method;
    let (preconditioner, reason) = match options.preconditioner {
        Some(requested) => (requested, "as asked".to_owned()),
        None => default_preconditioner(method, analysis),
    };
    Ok(vec![candidate(analysis, method, preconditioner, &reason, f64::INFINITY)])
}

/// The larger of both relative dominance margins.
fn dominance_gap(analysis: &Analysis) -> f64 {
    analysis.row_dominance.min_relative_gap.max(analysis.column_dominance.min_relative_gap)
}

fn symmetry_class(analysis: &Analysis) -> SymmetryClass {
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

pub(crate) fn candidate(
    analysis: &Analysis,
    method: MethodName,
    preconditioner: PreconditionerName,
    reason: &str,
    max_flops: f64,
) -> Candidate {
    let symmetry_class = symmetry_class(analysis);
    let name = method_label(method, preconditioner);
    Candidate {
        method,
        preconditioner,
        reason: format!("{name}: {reason}"),
        symmetry_class,
        max_flops,
    }
}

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
        candidate(analysis, method, preconditioner, reason, max_flops)
    };
    let (none, jacobi) = (PreconditionerName::None, PreconditionerName::Jacobi);
    let (direct_budget, unlimited) = (max_direct_flops(analysis), f64::INFINITY);
    let multigrid = multigrid_reason(analysis);
    let trial_budget = 2.0 * MULTIGRID_PRODUCTS * analysis.nonzeros as f64;
    let class = if is_strongly_dominant {
        ProblemClass::StronglyDominant
    } else {
        ProblemClass::classify(analysis, rows)
    };
    let mut list = vec![];
    match class {
        ProblemClass::StronglyDominant => {
            let reason = format!(
                "strictly diagonally dominant with a relative margin of {gap:.3}, so few iterations suffice"
            );
            list.push(add(
                krylov,
                jacobi,
                &reason,
                if multigrid.is_some() { trial_budget } else { unlimited },
            ));
        }
        ProblemClass::SmallDiameter => {
            let reason = "every unknown is few steps from all others, so few iterations suffice and a factorisation would fill in";
            list.push(add(krylov, ilu, reason, unlimited));
        }
        ProblemClass::LowFill => {
            let max_flops = LOW_FILL_FLOPS_PER_ROW * analysis.order as f64;
            list.push(add(MethodName::Direct, none, &direct_reason(analysis), max_flops));
        }
        ProblemClass::MediumDiameter => {
            let reason = "no unknown is far from the others, so few iterations may suffice";
            list.push(add(krylov, jacobi, reason, trial_budget));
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
        list.push(add(MethodName::Cg, ilu, "symmetric with a positive diagonal", unlimited));
    }
    list.push(add(
        MethodName::Bicgstab,
        ilu,
        "a general matrix of which nothing else is known",
        unlimited,
    ));
    list.push(add(MethodName::Gmres, ilu, "its residual never grows", unlimited));
    list.push(add(MethodName::Direct, none, "what is left is to factorise at any cost", unlimited));
    list
}

/// What a short look at a matrix promises.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ProblemClass {
    /// Few iterations, because the diagonal dominates.
    StronglyDominant,
    /// Few iterations, because all unknowns are close to each other.
    SmallDiameter,
    /// A factorisation that hardly fills in.
    LowFill,
    /// Perhaps few iterations.
    MediumDiameter,
    /// Nothing.
    Other,
}

impl ProblemClass {
    fn classify(analysis: &Analysis, rows: Rows) -> Self {
        if analysis.order <= MAX_ALWAYS_DIRECT_ORDER || analysis.diagonal.first_zero.is_some() {
            return Self::Other;
        }
        let is_benign = analysis.is_nonsingular() || multigrid_reason(analysis).is_some();
        let has_heavy_fill =
            || Diameter::small_diameter_factor_flops(analysis.order) > max_direct_flops(analysis);
        match Diameter::estimate(rows) {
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

/// Why multigrid, where it is made for the matrix: nothing positive off a positive diagonal, which dominates
/// at least weakly or but for a little, so that what varies little is what converges slowly.
fn multigrid_reason(analysis: &Analysis) -> Option<String> {
    if analysis.order < MIN_MULTIGRID_ORDER
        || !analysis.signs.z_matrix
        || analysis.diagonal.smallest <= 0.0
    {
        return None;
    }
    let description = match analysis.h_matrix {
        Some(proof) if proof.is_stable() => "an M-matrix that is hardly dominant",
        Some(_) => return None,
        None if dominance_gap(analysis) >= -MAX_DOMINANCE_DEFICIT => {
            "likely an M-matrix, because its rows or columns are dominant but for a little"
        }
        None => return None,
    };
    Some(format!(
        "{description}, on a graph too wide to factorise quickly, so multigrid needs fewest operations"
    ))
}

/// What converges for certain, however slowly: it comes last, where no factor fits in memory.
fn last_resort(analysis: &Analysis) -> Option<Candidate> {
    analysis.stable_h_matrix_proof().map(|_| {
        candidate(
            analysis,
            MethodName::GaussSeidel,
            PreconditionerName::None,
            "a dominant diagonal makes it converge for certain",
            f64::INFINITY,
        )
    })
}

/// The damping in force. What `hybrid` chooses by itself runs undamped: that is what its certainty is
/// proven for.
pub(crate) fn damping(options: &Options) -> f64 {
    if options.method == MethodName::Hybrid { 1.0 } else { options.damping }
}

fn direct_reason(analysis: &Analysis) -> String {
    let n = analysis.order;
    if n <= MAX_ALWAYS_DIRECT_ORDER {
        return format!("{n} unknowns are factorised at once");
    }
    let description = match (symmetry_class(analysis), &analysis.definiteness) {
        (SymmetryClass::SymmetricPositiveDiagonal, _) => {
            "symmetric with a positive diagonal".to_owned()
        }
        (SymmetryClass::Symmetric, Definiteness::RefutedByDiagonal { row, value }) => {
            format!("symmetric but indefinite, because diagonal entry {row} is {}", Decimal(*value))
        }
        (SymmetryClass::Symmetric, Definiteness::RefutedByMinor { entry, .. }) => format!(
            "symmetric but indefinite, because entry ({}, {}) outweighs its diagonals",
            entry.row, entry.col
        ),
        (SymmetryClass::Symmetric, _) => "symmetric with a negative diagonal".to_owned(),
        (SymmetryClass::General, _) => {
            "not symmetric and without a comfortable dominance margin".to_owned()
        }
    };
    let factorization = match symmetry_class(analysis) {
        SymmetryClass::SymmetricPositiveDiagonal => "LLᵀ",
        SymmetryClass::Symmetric => "LDLᵀ",
        SymmetryClass::General => "LU",
    };
    format!("{description}, so {factorization} is tried unless its predicted fill is too large")
}

/// What a factorisation may cost before an iterative method is tried first: about what √n iterations
/// with an incomplete factor take, which is the count of two-dimensional grids.
pub(crate) fn max_direct_flops(analysis: &Analysis) -> f64 {
    let iterations = (analysis.order as f64).sqrt();
    let iteration_flops = 8.0 * analysis.nonzeros as f64;
    (DENSE_SPEEDUP * iterations * iteration_flops).max(MIN_DIRECT_FLOPS_BUDGET)
}

/// What a factorization may cost after an iterative method has stalled: as much time as the default limit of iterations.
pub(crate) fn max_fallback_flops(analysis: &Analysis) -> f64 {
    let iterations = Options::default().max_iterations as f64;
    let iteration_flops = 8.0 * analysis.nonzeros as f64;
    (DENSE_SPEEDUP * iterations * iteration_flops).max(max_direct_flops(analysis))
}

/// Moves the candidates that take the preconditioner asked for to the front, with it.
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
        candidate.reason = format!("{name}: the preconditioner was asked for");
    }
    if needs_diagonal {
        all.sort_by_key(|candidate| candidate.method == MethodName::Direct);
    }
}

/// What suits a method that was asked for without a preconditioner.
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
        PreconditionerName::None => "as asked",
        PreconditionerName::Jacobi => "strict dominance makes the diagonal a good preconditioner",
        PreconditionerName::Ilu => "without strict dominance the diagonal alone helps little",
        PreconditionerName::Amg => "as asked",
    };
    (name, reason.to_owned())
}

/// Refuses what cannot work.
fn validate_method(analysis: &Analysis, rows: Rows, options: &Options) -> Result<(), MethodError> {
    let method = options.method;
    let preconditioner = options.preconditioner.unwrap_or(PreconditionerName::None);
    let needs_diagonal = match method {
        MethodName::Jacobi | MethodName::GaussSeidel => true,
        MethodName::Cg | MethodName::Bicgstab | MethodName::Gmres => false,
        MethodName::Direct | MethodName::Hybrid => false,
    };
    let forbids_preconditioner = needs_diagonal || method == MethodName::Direct;
    if forbids_preconditioner && preconditioner != PreconditionerName::None {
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

/// Refuses Jacobi and Gauss-Seidel on a symmetric indefinite matrix. With a diagonal of one sign it is a
/// theorem that they do not converge (see [`Analysis::suitability_for`]); with both signs they do only on an
/// H-matrix as far as theorems go, so a proof that it is none is looked for. The search costs up to
/// [`MAX_REFUTATION_PRODUCTS`] products with `A`; where it proves nothing, the method may try.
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
        max_entries: MAX_REFUTATION_PRODUCTS * rows.values.len() as u64,
        max_memory_bytes: options.max_memory_bytes,
    };
    match bounds::find(rows, limits) {
        Err(error) if error.disproves_h_matrix() => wrong_class(format!(
            "symmetric and indefinite, entry ({row}, {row}) is {}, and {error}",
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
            let (cols, values) = rows.row(row);
            let value = cols.binary_search(&(row as u32)).map_or(0.0, |index| values[index]);
            Err(MethodError::NotPositiveDefinite { row, value, alternative })
        }
        None => Ok(()),
    }
}

/// Whether a method converges for this matrix for certain, however slowly.
pub(crate) fn is_convergence_guaranteed(
    analysis: &Analysis,
    candidate: &Candidate,
    options: &Options,
) -> bool {
    let definite = analysis.definiteness == Definiteness::Positive;
    match candidate.method {
        MethodName::Jacobi => analysis.h_matrix.is_some() && damping(options) <= 1.0,
        MethodName::GaussSeidel => {
            definite || (analysis.h_matrix.is_some() && damping(options) <= 1.0)
        }
        // Multigrid is only as good as its hierarchy.
        MethodName::Cg => definite && candidate.preconditioner != PreconditionerName::Amg,
        MethodName::Bicgstab | MethodName::Gmres | MethodName::Direct | MethodName::Hybrid => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cold::ColdSolve;
    use crate::gallery;
    use crate::sparse::system::{LinearSystem, MatrixArrays};
    use crate::types::outcome::{Outcome, Step};

    fn last_candidate(system: &LinearSystem, options: &Options) -> Candidate {
        let analysis = Analysis::new(system);
        candidates(&analysis, system.rows(), options).unwrap().pop().unwrap()
    }

    #[test]
    fn guaranteed_method_is_tried_last_and_undamped() {
        let system = gallery::diagonally_dominant(500, 2_500, 3).unwrap();
        for preconditioner in [None, Some(PreconditionerName::Ilu), Some(PreconditionerName::None)]
        {
            let options = Options { preconditioner, damping: 1.9, ..Options::default() };
            let found = last_candidate(&system, &options);
            assert_eq!(found.method, MethodName::GaussSeidel);
            assert_eq!(found.preconditioner, PreconditionerName::None);
            assert!(is_convergence_guaranteed(&Analysis::new(&system), &found, &options));
            assert_eq!(damping(&options), 1.0);
        }
    }

    fn first_candidate(system: &LinearSystem) -> (MethodName, PreconditionerName) {
        let analysis = Analysis::new(system);
        let all = candidates(&analysis, system.rows(), &Options::default()).unwrap();
        (all[0].method, all[0].preconditioner)
    }

    #[test]
    fn first_candidate_follows_graph_structure() {
        let multigrid = |method| (method, PreconditionerName::Amg);
        let jacobi = |method| (method, PreconditionerName::Jacobi);
        let check = |system: Result<LinearSystem, _>, expected| {
            assert_eq!(first_candidate(&system.unwrap()), expected);
        };
        check(gallery::poisson_2d(100, 1), multigrid(MethodName::Cg));
        check(gallery::poisson_3d(40, 1), multigrid(MethodName::Cg));
        check(gallery::convection_diffusion(100, 50.0, 1), multigrid(MethodName::Bicgstab));
        check(gallery::poisson_3d(20, 1), jacobi(MethodName::Cg));
        check(gallery::diagonally_dominant(20_000, 100_000, 3), jacobi(MethodName::Bicgstab));
        check(
            gallery::resistor_graph(10_000, 20_000, 1),
            (MethodName::Cg, PreconditionerName::Ilu),
        );
        // A chain.
        let chain = gallery::resistor_graph(10_000, 10_000, 1);
        check(chain, (MethodName::Direct, PreconditionerName::None));
    }

    #[test]
    fn slow_iteration_switches_to_multigrid() {
        let system = gallery::resistor_grid(57, 1).unwrap();
        let mut solve =
            ColdSolve::new(system.clone(), Analysis::new(&system), None, Options::default())
                .unwrap();
        assert_eq!(solve.selection().preconditioner, PreconditionerName::Jacobi);
        while !matches!(solve.step(), Step::Finished(_)) {}
        assert!(matches!(solve.outcome(), Some(Outcome::Converged { .. })));
        assert_eq!(solve.selection().preconditioner, PreconditionerName::Amg);
        assert!(solve.iteration() < 60, "{} iterations", solve.iteration());
    }

    #[test]
    fn slightly_perturbed_grid_still_uses_multigrid() {
        let (mut matrix, rhs) = gallery::poisson_2d(300, 1).unwrap().into_parts();
        for (row, mut entries) in matrix.outer_iterator_mut().enumerate().step_by(97) {
            let factor = if row % 2 == 0 { 1.001 } else { 0.999 };
            entries.iter_mut().take(1).for_each(|(_, value)| *value *= factor);
        }
        let mut solve = {
            let system = LinearSystem::new(matrix, rhs).unwrap();
            let analysis = Analysis::new(&system);
            assert!(analysis.h_matrix.is_none());
            ColdSolve::new(system, analysis, None, Options::default()).unwrap()
        };
        let mut steps = std::iter::repeat_with(|| solve.step()).take(60);
        let finished = steps.find_map(|step| match step {
            Step::Finished(outcome) => Some(outcome),
            _ => None,
        });
        assert!(matches!(finished, Some(Outcome::Converged { .. })), "{finished:?}");
        let selection = solve.selection();
        assert_eq!(selection.preconditioner, PreconditionerName::Amg);
    }

    #[test]
    fn no_last_resort_without_convergence_guarantee() {
        let values = vec![1.0, 0.0, 10.0, 1.0];
        let system =
            LinearSystem::assemble(2, 2, MatrixArrays::Dense { values }, vec![1.0; 2]).unwrap();
        assert_eq!(last_candidate(&system, &Options::default()).method, MethodName::Direct);
    }
}
