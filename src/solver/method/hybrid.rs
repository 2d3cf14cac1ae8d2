//! `hybrid`: which methods to try on a system, in which order, and why. Owns the choice; the engine
//! carries it out and moves on to the next candidate when one stalls, breaks down or is too dear.

use crate::analysis::{Analysis, Asymmetry, Definiteness, Diagonal, Verdict};
use crate::bounds::{self, SearchLimits};
use crate::direct::Shape;
use crate::method::neighbourhood::{self, Extent};
use crate::method::with_preconditioner;
use crate::sparse::system::Rows;
use crate::types::options::{MethodName, Options, PreconditionerName};
use crate::types::outcome::Refusal;

/// One method to try.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Candidate {
    pub method: MethodName,
    pub preconditioner: PreconditionerName,
    /// For people.
    pub reason: String,
    /// What a factorisation may assume.
    pub shape: Shape,
    /// `direct`, or a method with multigrid, gives way to the next candidate when it would take more
    /// operations than this.
    pub flops_max: f64,
}

impl Candidate {
    /// Whether its set-up is more than a pass over the diagonal.
    pub fn has_long_set_up(&self) -> bool {
        match (self.method, self.preconditioner) {
            (MethodName::Direct | MethodName::Hybrid, _) => true,
            (_, PreconditionerName::Ilu | PreconditionerName::Amg) => true,
            (_, PreconditionerName::None | PreconditionerName::Jacobi) => false,
        }
    }
}

/// From this dominance on, an iteration gains so much that no factorisation competes.
const COMFORTABLE_GAP: f64 = 0.02;

/// Up to this order a factorisation costs less than the bookkeeping of an iteration is worth.
const ALWAYS_DIRECT_ORDER_MAX: usize = 200;

/// Operations that a factorisation does in the time an iteration takes for one: blocks stay in cache
/// and fill the vector units, a sparse product waits for memory.
const DENSE_ADVANTAGE: f64 = 12.0;

/// The least that a factorisation is allowed, about a tenth of a second.
const DIRECT_FLOPS_FREE: f64 = 5e8;

/// Below this order a factorisation takes milliseconds, and multigrid saves none.
const MULTIGRID_ORDER_MIN: usize = 2_000;

/// The entries of rows or of columns off the diagonal may outweigh it by this part of it, as costs that change
/// one by one make them, and multigrid is tried first all the same. Seen to do well up to a thousandth.
const SHORTFALL_MAX: f64 = 1.0 / 64.0;

/// Operations a row that the factorisation of a narrow graph may take before multigrid is quicker.
const NARROW_FLOPS_PER_ROW: f64 = 10_000.0;

/// What set-up and iterations with multigrid take, in products with `A`: an iteration that is foreseen to take more
/// gives way to it.
const MULTIGRID_PRODUCTS: f64 = 350.0;

/// Iterations with multigrid that are worth their time: what takes more had better be factorised, or
/// iterated with an incomplete factor.
const MULTIGRID_ITERATIONS_MAX: f64 = 200.0;

/// Products with `A` that may be spent on a proof that a matrix is of the wrong class.
const REFUTING_PRODUCTS_MAX: u64 = 512;

/// The candidates for a system and its options, in the order in which they are tried. Never empty.
///
/// # Errors
/// A [`Refusal`] when the method that was asked for cannot work on this matrix.
pub(crate) fn candidates(
    analysis: &Analysis,
    rows: Rows,
    options: &Options,
) -> Result<Vec<Candidate>, Refusal> {
    if options.method == MethodName::Hybrid {
        let mut all = portfolio(analysis, rows);
        if let Some(asked) = options.preconditioner {
            prefer(&mut all, asked, analysis);
        }
        all.extend(fallback(analysis));
        return Ok(all);
    }
    refuse(analysis, rows, options)?;
    let method = options.method;
    let (preconditioner, reason) = match options.preconditioner {
        Some(asked) => (asked, "as asked".to_owned()),
        None => suitable_preconditioner(method, analysis),
    };
    Ok(vec![candidate(analysis, method, preconditioner, &reason, f64::INFINITY)])
}

/// The larger of both relative dominance margins.
fn gap(analysis: &Analysis) -> f64 {
    analysis.row_dominance.min_relative_gap.max(analysis.column_dominance.min_relative_gap)
}

fn shape(analysis: &Analysis) -> Shape {
    match &analysis.definiteness {
        Definiteness::NotSymmetric => Shape::General,
        Definiteness::Positive => Shape::SymmetricPositiveDiagonal,
        Definiteness::Negative
        | Definiteness::RefutedByDiagonal { .. }
        | Definiteness::RefutedByMinor { .. } => Shape::Symmetric,
        Definiteness::Unknown if analysis.diagonal.smallest > 0.0 => {
            Shape::SymmetricPositiveDiagonal
        }
        Definiteness::Unknown => Shape::Symmetric,
    }
}

pub(crate) fn candidate(
    analysis: &Analysis,
    method: MethodName,
    preconditioner: PreconditionerName,
    reason: &str,
    flops_max: f64,
) -> Candidate {
    let shape = shape(analysis);
    let name = with_preconditioner(method, preconditioner);
    Candidate { method, preconditioner, reason: format!("{name}: {reason}"), shape, flops_max }
}

fn portfolio(analysis: &Analysis, rows: Rows) -> Vec<Candidate> {
    let gap = gap(analysis);
    let comfortable = gap >= COMFORTABLE_GAP && analysis.order > ALWAYS_DIRECT_ORDER_MAX;
    let spd_possible = shape(analysis) == Shape::SymmetricPositiveDiagonal;
    let krylov = if spd_possible { MethodName::Cg } else { MethodName::Bicgstab };
    let ilu = if analysis.diagonal.first_zero.is_none() {
        PreconditionerName::Ilu
    } else {
        PreconditionerName::None
    };
    let add = |method, preconditioner, reason: &str, flops_max| {
        candidate(analysis, method, preconditioner, reason, flops_max)
    };
    let (none, jacobi) = (PreconditionerName::None, PreconditionerName::Jacobi);
    let (free, any) = (direct_flops_max(analysis), f64::INFINITY);
    let multigrid = multigrid_reason(analysis);
    let passing = 2.0 * MULTIGRID_PRODUCTS * analysis.nonzeros as f64;
    let way = if comfortable { Way::Quick } else { Way::of(analysis, rows) };
    let mut list = vec![];
    match way {
        Way::Quick => {
            let reason = format!(
                "strictly diagonally dominant with a relative margin of {gap:.3}, so few iterations suffice"
            );
            list.push(add(
                krylov,
                jacobi,
                &reason,
                if multigrid.is_some() { passing } else { any },
            ));
        }
        Way::Short => {
            let reason = "every unknown is few steps from all others, so few iterations suffice and a factorisation would fill in";
            list.push(add(krylov, ilu, reason, any));
        }
        Way::Narrow => {
            let flops_max = NARROW_FLOPS_PER_ROW * analysis.order as f64;
            list.push(add(MethodName::Direct, none, &direct_reason(analysis), flops_max));
        }
        Way::Middle => {
            let reason = "no unknown is far from the others, so few iterations may suffice";
            list.push(add(krylov, jacobi, reason, passing));
        }
        Way::Long => {}
    }
    if let Some(reason) = multigrid.filter(|_| way != Way::Short) {
        let flops_max = MULTIGRID_ITERATIONS_MAX * 20.0 * analysis.nonzeros as f64;
        list.push(add(krylov, PreconditionerName::Amg, &reason, flops_max));
    }
    if !matches!(way, Way::Quick | Way::Short | Way::Narrow) {
        list.push(add(MethodName::Direct, none, &direct_reason(analysis), free));
    }
    if !comfortable && spd_possible {
        list.push(add(MethodName::Cg, ilu, "symmetric with a positive diagonal", any));
    }
    list.push(add(
        MethodName::Bicgstab,
        ilu,
        "a general matrix of which nothing else is known",
        any,
    ));
    list.push(add(MethodName::Gmres, ilu, "its residual never grows", any));
    list.push(add(MethodName::Direct, none, "what is left is to factorise at any cost", any));
    list
}

/// What a short look at a matrix promises.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Way {
    /// Few iterations, because the diagonal dominates.
    Quick,
    /// Few iterations, because all unknowns are close to each other.
    Short,
    /// A factorisation that hardly fills in.
    Narrow,
    /// Perhaps few iterations.
    Middle,
    /// Nothing.
    Long,
}

impl Way {
    fn of(analysis: &Analysis, rows: Rows) -> Self {
        if analysis.order <= ALWAYS_DIRECT_ORDER_MAX || analysis.diagonal.first_zero.is_some() {
            return Self::Long;
        }
        let is_benign = analysis.nonsingular() || multigrid_reason(analysis).is_some();
        let is_wide = || Extent::flops_if_short(analysis.order) > direct_flops_max(analysis);
        match Extent::of(rows) {
            Extent::Short if is_benign || is_wide() => Self::Short,
            _ if !is_benign => Self::Long,
            _ if analysis.order >= MULTIGRID_ORDER_MIN && neighbourhood::is_narrow(rows) => {
                Self::Narrow
            }
            Extent::Short | Extent::Middle => Self::Middle,
            Extent::Long => Self::Long,
        }
    }
}

/// Why multigrid, where it is made for the matrix: nothing positive off a positive diagonal, which dominates
/// at least weakly or but for a little, so that what varies little is what converges slowly.
fn multigrid_reason(analysis: &Analysis) -> Option<String> {
    if analysis.order < MULTIGRID_ORDER_MIN
        || !analysis.signs.z_matrix
        || analysis.diagonal.smallest <= 0.0
    {
        return None;
    }
    let is = match analysis.h_matrix {
        Some(proof) if proof.bounds_growth() => "an M-matrix that is hardly dominant",
        Some(_) => return None,
        None if gap(analysis) >= -SHORTFALL_MAX => {
            "likely an M-matrix, because its rows or columns are dominant but for a little"
        }
        None => return None,
    };
    Some(format!(
        "{is}, on a graph too wide to factorise quickly, so multigrid needs fewest operations"
    ))
}

/// What converges for certain, however slowly: it comes last, where no factor fits in memory.
fn fallback(analysis: &Analysis) -> Option<Candidate> {
    analysis.h_matrix_without_growth().map(|_| {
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
    if n <= ALWAYS_DIRECT_ORDER_MAX {
        return format!("{n} unknowns are factorised at once");
    }
    let found = match (shape(analysis), &analysis.definiteness) {
        (Shape::SymmetricPositiveDiagonal, _) => "symmetric with a positive diagonal".to_owned(),
        (Shape::Symmetric, Definiteness::RefutedByDiagonal { row, value }) => {
            format!("symmetric but indefinite, because diagonal entry {row} is {value}")
        }
        (Shape::Symmetric, Definiteness::RefutedByMinor { entry, .. }) => format!(
            "symmetric but indefinite, because entry ({}, {}) outweighs its diagonals",
            entry.row, entry.col
        ),
        (Shape::Symmetric, _) => "symmetric with a negative diagonal".to_owned(),
        (Shape::General, _) => {
            "not symmetric and without a comfortable dominance margin".to_owned()
        }
    };
    let factorisation = match shape(analysis) {
        Shape::SymmetricPositiveDiagonal => "LLᵀ",
        Shape::Symmetric => "LDLᵀ",
        Shape::General => "LU",
    };
    format!("{found}, so {factorisation} is tried unless its predicted fill is too large")
}

/// What a factorisation may cost before an iterative method is tried first: about what √n iterations
/// with an incomplete factor take, which is the count of two-dimensional grids.
pub(crate) fn direct_flops_max(analysis: &Analysis) -> f64 {
    let iterations = (analysis.order as f64).sqrt();
    let iteration_flops = 8.0 * analysis.nonzeros as f64;
    (DENSE_ADVANTAGE * iterations * iteration_flops).max(DIRECT_FLOPS_FREE)
}

/// What a factorization may cost after an iterative method has stalled: as much time as the default limit of iterations.
pub(crate) fn fallback_flops_max(analysis: &Analysis) -> f64 {
    let iterations = Options::default().max_iterations as f64;
    let iteration_flops = 8.0 * analysis.nonzeros as f64;
    (DENSE_ADVANTAGE * iterations * iteration_flops).max(direct_flops_max(analysis))
}

/// Moves the candidates that take the preconditioner asked for to the front, with it.
fn prefer(all: &mut [Candidate], asked: PreconditionerName, analysis: &Analysis) {
    let divides = asked != PreconditionerName::None;
    if divides && analysis.diagonal.first_zero.is_some() {
        return;
    }
    for candidate in all.iter_mut().filter(|c| c.method != MethodName::Direct) {
        candidate.preconditioner = asked;
        let name = with_preconditioner(candidate.method, asked);
        candidate.reason = format!("{name}: the preconditioner was asked for");
    }
    if divides {
        all.sort_by_key(|candidate| candidate.method == MethodName::Direct);
    }
}

/// What suits a method that was asked for without a preconditioner.
fn suitable_preconditioner(
    method: MethodName,
    analysis: &Analysis,
) -> (PreconditionerName, String) {
    let name = match method {
        MethodName::Jacobi | MethodName::GaussSeidel | MethodName::Direct | MethodName::Hybrid => {
            PreconditionerName::None
        }
        MethodName::Cg | MethodName::Bicgstab | MethodName::Gmres => {
            if analysis.diagonal.first_zero.is_some() {
                PreconditionerName::None
            } else if gap(analysis) >= COMFORTABLE_GAP {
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
fn refuse(analysis: &Analysis, rows: Rows, options: &Options) -> Result<(), Refusal> {
    let method = options.method;
    let preconditioner = options.preconditioner.unwrap_or(PreconditionerName::None);
    let divides = match method {
        MethodName::Jacobi | MethodName::GaussSeidel => true,
        MethodName::Cg | MethodName::Bicgstab | MethodName::Gmres => false,
        MethodName::Direct | MethodName::Hybrid => false,
    };
    let takes_none = divides || method == MethodName::Direct;
    if takes_none && preconditioner != PreconditionerName::None {
        return Err(Refusal::UselessPreconditioner { method, preconditioner });
    }
    if method == MethodName::Cg {
        refuse_cg(analysis, rows)?;
    }
    match analysis.diagonal.first_zero {
        Some(row) if divides || preconditioner != PreconditionerName::None => {
            let method = with_preconditioner(method, preconditioner);
            Err(Refusal::ZeroDiagonal { method, row, instead: MethodName::Hybrid })
        }
        Some(_) | None if divides => refuse_relaxation(analysis, rows, options),
        Some(_) | None => Ok(()),
    }
}

/// Refuses Jacobi and Gauss-Seidel on a symmetric indefinite matrix. With a diagonal of one sign it is a
/// theorem that they do not converge (see [`Analysis::prospect`]); with both signs they do only on an
/// H-matrix as far as theorems go, so a proof that it is none is looked for. The search costs up to
/// [`REFUTING_PRODUCTS_MAX`] products with `A`; where it proves nothing, the method may try.
fn refuse_relaxation(analysis: &Analysis, rows: Rows, options: &Options) -> Result<(), Refusal> {
    let method = options.method;
    let refusal =
        |evidence| Err(Refusal::WrongClass { method, evidence, instead: MethodName::Hybrid });
    let prospect = analysis.prospect(method);
    if prospect.verdict == Verdict::Impossible {
        return refusal(prospect.reason.clone());
    }
    let Definiteness::RefutedByDiagonal { row, value } = analysis.definiteness else {
        return Ok(());
    };
    let is_h_matrix = analysis.h_matrix.is_some();
    if is_h_matrix || !analysis.symmetry.values {
        return Ok(());
    }
    let limits = SearchLimits {
        entries_max: REFUTING_PRODUCTS_MAX * rows.values.len() as u64,
        max_memory_bytes: options.max_memory_bytes,
    };
    match bounds::find(rows, limits) {
        Err(fault) if fault.refutes() => refusal(format!(
            "symmetric and indefinite, entry ({row}, {row}) is {value}, and {fault}"
        )),
        Ok(_) | Err(_) => Ok(()),
    }
}

fn refuse_cg(analysis: &Analysis, rows: Rows) -> Result<(), Refusal> {
    let instead = MethodName::Hybrid;
    if let Some(found) = analysis.symmetry.first_asymmetry
        && !analysis.symmetry.up_to_rounding()
    {
        let Asymmetry { row, col, value, mirrored } = found;
        return Err(Refusal::NotSymmetric { row, col, value, mirrored, instead });
    }
    let Diagonal { first_zero, first_negative, .. } = analysis.diagonal;
    match first_zero.into_iter().chain(first_negative).min() {
        Some(row) => {
            let (cols, values) = rows.row(row);
            let value = cols.binary_search(&(row as u32)).map_or(0.0, |at| values[at]);
            Err(Refusal::NotPositiveDefinite { row, value, instead })
        }
        None => Ok(()),
    }
}

/// Whether a method converges for this matrix for certain, however slowly.
pub(crate) fn certain(analysis: &Analysis, candidate: &Candidate, options: &Options) -> bool {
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
    use crate::cold::Engine;
    use crate::gallery;
    use crate::sparse::system::{LinearSystem, MatrixArrays};
    use crate::types::outcome::{Outcome, Step};

    fn last(system: &LinearSystem, options: &Options) -> Candidate {
        let analysis = Analysis::of(system);
        candidates(&analysis, system.rows(), options).unwrap().pop().unwrap()
    }

    #[test]
    fn what_converges_for_certain_is_tried_last_and_undamped() {
        let system = gallery::diagonally_dominant(500, 2_500, 3).unwrap();
        for preconditioner in [None, Some(PreconditionerName::Ilu), Some(PreconditionerName::None)]
        {
            let options = Options { preconditioner, damping: 1.9, ..Options::default() };
            let found = last(&system, &options);
            assert_eq!(found.method, MethodName::GaussSeidel);
            assert_eq!(found.preconditioner, PreconditionerName::None);
            assert!(certain(&Analysis::of(&system), &found, &options));
            assert_eq!(damping(&options), 1.0);
        }
    }

    fn first(system: &LinearSystem) -> (MethodName, PreconditionerName) {
        let analysis = Analysis::of(system);
        let all = candidates(&analysis, system.rows(), &Options::default()).unwrap();
        (all[0].method, all[0].preconditioner)
    }

    #[test]
    fn what_comes_first_is_what_the_graph_promises() {
        let multigrid = |method| (method, PreconditionerName::Amg);
        let jacobi = |method| (method, PreconditionerName::Jacobi);
        let check = |system: Result<LinearSystem, _>, expected| {
            assert_eq!(first(&system.unwrap()), expected);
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
    fn an_iteration_that_is_slow_after_all_gives_way_to_multigrid() {
        let system = gallery::resistor_grid(57, 1).unwrap();
        let mut engine =
            Engine::new(system.clone(), Analysis::of(&system), None, Options::default()).unwrap();
        assert_eq!(engine.selection().preconditioner, PreconditionerName::Jacobi);
        while !matches!(engine.step(), Step::Finished(_)) {}
        assert!(matches!(engine.outcome(), Some(Outcome::Converged { .. })));
        assert_eq!(engine.selection().preconditioner, PreconditionerName::Amg);
        assert!(engine.iteration() < 60, "{} iterations", engine.iteration());
    }

    #[test]
    fn a_grid_whose_costs_have_moved_a_little_is_still_for_multigrid() {
        let (mut matrix, rhs) = gallery::poisson_2d(300, 1).unwrap().into_parts();
        for (row, mut entries) in matrix.outer_iterator_mut().enumerate().step_by(97) {
            let factor = if row % 2 == 0 { 1.001 } else { 0.999 };
            entries.iter_mut().take(1).for_each(|(_, value)| *value *= factor);
        }
        let mut engine = {
            let system = LinearSystem::new(matrix, rhs).unwrap();
            let analysis = Analysis::of(&system);
            assert!(analysis.h_matrix.is_none());
            Engine::new(system, analysis, None, Options::default()).unwrap()
        };
        let mut steps = std::iter::repeat_with(|| engine.step()).take(60);
        let finished = steps.find_map(|step| match step {
            Step::Finished(outcome) => Some(outcome),
            _ => None,
        });
        assert!(matches!(finished, Some(Outcome::Converged { .. })), "{finished:?}");
        let selection = engine.selection();
        assert_eq!(selection.preconditioner, PreconditionerName::Amg);
    }

    #[test]
    fn nothing_is_fallen_back_on_where_nothing_is_certain() {
        let values = vec![1.0, 0.0, 10.0, 1.0];
        let system =
            LinearSystem::assemble(2, 2, MatrixArrays::Dense { values }, vec![1.0; 2]).unwrap();
        assert_eq!(last(&system, &Options::default()).method, MethodName::Direct);
    }
}
