//! Sparse factorisation, on faer: LLᵀ, LDLᵀ and LU. How good its solutions are is `refinement`'s, whether the
//! matrix is singular `dependence`'s.
//!
//! A symmetric matrix with a positive diagonal is tried as LLᵀ; a non-positive pivot proves that it is
//! not positive definite, and LDLᵀ on the same symbolic factor follows. LDLᵀ does not pivot, so when
//! refinement shows that it is not accurate, LU with partial pivoting takes over. Factorisations run on
//! one thread: faer's parallel products split by thread count, which would change the last bits.

mod condition;
mod dependence;
mod factor;
pub(crate) mod fill;
pub(crate) mod null_space;
mod refinement;
pub(crate) mod separator;
pub(crate) mod stoppable;
pub(crate) mod stretching;
pub mod updatable;

use std::sync::Arc;

use faer::dyn_stack::{MemBuffer, MemStack, StackReq};
use faer::linalg::cholesky::ldlt::factor::LdltRegularization;
use faer::linalg::cholesky::llt::factor::LltRegularization;
use faer::perm::PermRef;
use faer::sparse::linalg::cholesky::{
    CholeskySymbolicParams, SymbolicCholesky, SymmetricOrdering, factorize_symbolic_cholesky,
};
use faer::sparse::linalg::lu::{LuSymbolicParams, NumericLu, SymbolicLu, factorize_symbolic_lu};
use faer::sparse::{SparseColMatRef, SymbolicSparseColMatRef};
use faer::{Par, Side};

use crate::direct::fill::Fill;
use crate::direct::stoppable::{Stoppable, unless_unwanted};
use crate::sparse::iterate::{Advance, Iterate, Problem};
use crate::sparse::system::{CsrMatrix, Rows};
use crate::sparse::{assembly, kernel, residual};
use crate::types::outcome::{Preparation, StopReason, Work};

pub(crate) use condition::inverse_norm;
pub(crate) use dependence::Pin;
use dependence::{Dependence, Question};
use factor::Factor;
use refinement::Refinement;

/// What the analysis knows about the matrix that decides the factorisation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Shape {
    /// Symmetric with a positive diagonal: may be positive definite.
    SymmetricPositiveDiagonal,
    Symmetric,
    General,
}

/// `A = L Lᵀ`, `L D Lᵀ` or `L U` with a fill-reducing ordering, then `x ← x + A⁻¹ r` until `x` is as good as
/// the factor can make it.
///
/// Each solve counts as one iteration and measures `r`. Set-up takes two steps or more: symbolic (which
/// predicts fill and refuses what does not fit), numeric, and another numeric one for each fall-back.
///
/// # Errors
/// [`StopReason::OutOfMemoryBudget`] before anything large is allocated, [`StopReason::Singular`] when
/// a change of its entries within their rounding makes `A` singular ([`take_pins`](Self::take_pins) then tells
/// how to go on), [`StopReason::PrecisionLimit`] when no `x` in 64 bits meets the tolerance.
#[derive(Debug)]
pub(crate) struct Direct {
    shape: Shape,
    max_memory_bytes: u64,
    /// Refuse to factorise above this; infinite when nothing else is left to try.
    flops_max: f64,
    phase: Phase,
    refinement: Refinement,
    /// Whether `x` is its own, and no longer the guess.
    has_solved: bool,
    shaking: Shaking,
    /// By which part of itself some `x` changes when the entries of `A` are rounded; none before the factor was asked.
    worst_sensitivity: Option<f64>,
    pins: Option<Vec<Pin>>,
    is_symmetric: bool,
    is_taken_as_regular: bool,
    /// Of the pattern that was ordered.
    ordered: u64,
    /// Entries have changed since they were factorised.
    is_worn: bool,
}

#[derive(Debug)]
enum Phase {
    Unordered,
    Symmetric {
        symbolic: Arc<SymbolicCholesky<u32>>,
        fill: Fill,
        kind: Symmetric,
    },
    /// With the columns, where they were made for the ordering.
    General {
        matrix: Option<CsrMatrix>,
        symbolic: Arc<SymbolicLu<u32>>,
        fill: Fill,
    },
    Factored(Factor),
}

/// Entries are moved a little before they are factorised, to find out in which ways the matrix is singular.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Shaking {
    Never,
    Now,
    /// It is not, as far as that told.
    Done,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Symmetric {
    Llt,
    Ldlt,
}

impl Direct {
    pub fn new(shape: Shape, max_memory_bytes: u64, flops_max: f64) -> Self {
        Self {
            shape,
            max_memory_bytes,
            flops_max,
            phase: Phase::Unordered,
            refinement: Refinement::BEGIN,
            has_solved: false,
            shaking: Shaking::Never,
            worst_sensitivity: None,
            pins: None,
            is_symmetric: shape != Shape::General,
            is_taken_as_regular: false,
            ordered: 0,
            is_worn: false,
        }
    }

    /// The same method for other numbers in the same pattern: its ordering stays. None where there is none to keep.
    pub fn renewed(&self) -> Option<Self> {
        let phase = match &self.phase {
            Phase::Factored(Factor::Symmetric { symbolic, kind, fill, .. }) => {
                Phase::Symmetric { symbolic: Arc::clone(symbolic), fill: *fill, kind: *kind }
            }
            Phase::Factored(Factor::General { symbolic, fill, .. }) => {
                Phase::General { matrix: None, symbolic: Arc::clone(symbolic), fill: *fill }
            }
            Phase::Unordered | Phase::Symmetric { .. } | Phase::General { .. } => return None,
        };
        let fresh = Self::new(self.shape, self.max_memory_bytes, self.flops_max);
        Some(Self { phase, ordered: self.ordered, is_symmetric: self.is_symmetric, ..fresh })
    }

    /// An entry changed, so that what the factor cannot do tells nothing about the matrix.
    pub fn entry_changed(&mut self) {
        self.is_worn = true;
    }

    /// See [`Method::step`](super::Method::step).
    pub fn step(&mut self, problem: &Problem, iterate: &mut Iterate) -> Advance {
        match std::mem::replace(&mut self.phase, Phase::Unordered) {
            Phase::Unordered => self.order(problem),
            Phase::Symmetric { .. } | Phase::General { .. } if self.ordered != digest(problem) => {
                self.order(problem)
            }
            Phase::Symmetric { symbolic, fill, kind } => {
                self.factor_symmetric(problem, symbolic, fill, kind)
            }
            Phase::General { matrix, symbolic, fill } => {
                let matrix = matrix.unwrap_or_else(|| {
                    let stretched = stretching::without_dense_rows(problem.rows);
                    columns(stretched.as_ref().map_or(problem.rows, Rows::of))
                });
                self.factor_general(problem, &matrix, symbolic, fill)
            }
            Phase::Factored(factor) if self.is_shaken() => self.find_dependence(problem, factor),
            Phase::Factored(factor) => self.refine(problem, iterate, factor),
        }
    }

    fn order(&mut self, problem: &Problem) -> Advance {
        self.ordered = digest(problem);
        let is_ordered = self.shape != Shape::General && fill::is_empty(problem.rows);
        if !is_ordered && let Some(objection) = self.objection(problem.rows) {
            return objection;
        }
        // `Identity` would take entries below the diagonal for a second half of the matrix.
        let given: Vec<u32> =
            if is_ordered { (0..problem.order() as u32).collect() } else { vec![] };
        let order = match is_ordered {
            true => SymmetricOrdering::Custom(PermRef::new_checked(&given, &given, given.len())),
            false => SymmetricOrdering::Amd,
        };
        match self.shape {
            Shape::General => self.order_general(problem),
            Shape::Symmetric => self.order_symmetric(problem, order, Symmetric::Ldlt),
            Shape::SymmetricPositiveDiagonal => {
                self.order_symmetric(problem, order, Symmetric::Llt)
            }
        }
    }

    /// What a quick look at a large graph has against ordering it. Minimum degree takes minutes on graphs without
    /// separators, only to predict more than fits. Every ordering meets a dense block there.
    fn objection(&self, rows: Rows) -> Option<Advance> {
        if rows.count() < separator::ORDER_MIN {
            return None;
        }
        let width_max = (3.0 * self.flops_max / separator::FRONTS).cbrt();
        let width = |enough| separator::quick_front(rows, enough) as f64;
        if self.flops_max.is_finite() && width(width_max as usize) > width_max {
            let sentence = "a factorisation would take too many operations".to_owned();
            return Some(Advance::Unaffordable(sentence));
        }
        let entry_bytes = match self.shape {
            Shape::General => 8,
            Shape::Symmetric | Shape::SymmetricPositiveDiagonal => 4,
        };
        let enough = (self.max_memory_bytes / entry_bytes).isqrt() as usize;
        if width_max <= enough as f64 {
            return None;
        }
        let needed_bytes = (separator::front(rows, enough) as u64).pow(2) * entry_bytes;
        (needed_bytes > self.max_memory_bytes).then(|| self.too_large(needed_bytes))
    }

    fn order_symmetric(
        &mut self,
        problem: &Problem,
        order: SymmetricOrdering<'_, u32>,
        kind: Symmetric,
    ) -> Advance {
        let symbolic = match factorize_symbolic_cholesky(
            pattern(problem.rows),
            Side::Upper,
            order,
            CholeskySymbolicParams::default(),
        ) {
            Ok(symbolic) => symbolic,
            Err(_) => return self.too_large(u64::MAX),
        };
        let scratch = symmetric_scratch(&symbolic, kind);
        let fill = Fill::of_cholesky(&symbolic, scratch.size_bytes() as u64);
        let name = kind.name();
        let advance = self.admit(problem, fill, name);
        self.phase = Phase::Symmetric { symbolic: Arc::new(symbolic), fill, kind };
        advance
    }

    fn order_general(&mut self, problem: &Problem) -> Advance {
        let stretched = stretching::without_dense_rows(problem.rows);
        let rows = stretched.as_ref().map_or(problem.rows, Rows::of);
        let n = rows.count();
        let matrix = columns(rows);
        let columns = pattern(Rows::of(&matrix));
        let Ok(symbolic) = factorize_symbolic_lu(columns, LuSymbolicParams::default()) else {
            return self.too_large(u64::MAX);
        };
        let fill = Fill::of_lu(pattern(rows), columns, symbolic.col_perm(), n);
        let advance = self.admit(problem, fill, "LU");
        self.phase = Phase::General { matrix: Some(matrix), symbolic: Arc::new(symbolic), fill };
        advance
    }

    /// Compares the prediction with the budgets.
    fn admit(&mut self, problem: &Problem, fill: Fill, name: &str) -> Advance {
        if fill.peak_bytes > self.max_memory_bytes {
            return self.too_large(fill.peak_bytes);
        }
        let (entries, flops) = (fill.entries, fill.flops);
        if flops > self.flops_max {
            let sentence = format!(
                "{name} would take {flops:.1e} operations and {entries:.1e} entries of fill"
            );
            return Advance::Unaffordable(sentence);
        }
        let description =
            format!("ordering for {name}: at most {entries:.0} entries, {flops:.2e} operations");
        Advance::Prepared(Preparation { description, work: ordering_work(problem) })
    }

    fn too_large(&self, needed_bytes: u64) -> Advance {
        let limit_bytes = self.max_memory_bytes;
        Advance::Failed(StopReason::OutOfMemoryBudget { needed_bytes, limit_bytes })
    }

    fn factor_symmetric(
        &mut self,
        problem: &Problem,
        symbolic: Arc<SymbolicCholesky<u32>>,
        fill: Fill,
        kind: Symmetric,
    ) -> Advance {
        let mut values = vec![0.0; symbolic.len_val()];
        let numbers = Stoppable::of(problem.rows.values);
        let matrix = SparseColMatRef::new(pattern(problem.rows), numbers);
        let mut memory = MemBuffer::new(symmetric_scratch(&symbolic, kind));
        let stack = MemStack::new(&mut memory);
        let (side, par) = (Side::Upper, Par::Seq);
        let numbers = Stoppable::of_mut(&mut values);
        let done = unless_unwanted(problem.unwanted, || match kind {
            Symmetric::Llt => {
                let regular = LltRegularization::default();
                let params = Default::default();
                symbolic
                    .factorize_numeric_llt(numbers, matrix, side, regular, par, stack, params)
                    .map(drop)
                    .map_err(|_| "LLᵀ met a pivot that is not positive: A is not positive definite")
            }
            Symmetric::Ldlt => {
                let regular = LdltRegularization::default();
                let params = Default::default();
                symbolic
                    .factorize_numeric_ldlt(numbers, matrix, side, regular, par, stack, params)
                    .map(drop)
                    .map_err(|_| "LDLᵀ met a vanishing pivot")
            }
        });
        let Ok(done) = done else { return self.leave_off() };
        let work = fill.numeric_work();
        match (done, kind) {
            (Ok(()), _) => {
                let mut description = format!("{}, {:.0} entries", kind.name(), fill.entries);
                if kind == Symmetric::Ldlt {
                    let negative = fill::negative_pivots(&symbolic, &values);
                    description += &format!(", {negative} negative eigenvalues");
                }
                let factor = Factor::Symmetric { symbolic, values, kind, fill };
                if kind == Symmetric::Ldlt && !condition::is_backward_stable(problem, &factor) {
                    return self.fall_back_to_lu("LDLᵀ met a pivot that is too small", work);
                }
                self.phase = Phase::Factored(factor);
                Advance::Prepared(Preparation { description, work })
            }
            (Err(seen), Symmetric::Llt) => {
                self.phase = Phase::Symmetric { symbolic, fill, kind: Symmetric::Ldlt };
                let description = format!("{seen}; LDLᵀ follows");
                Advance::Prepared(Preparation { description, work })
            }
            (Err(seen), Symmetric::Ldlt) => self.fall_back_to_lu(seen, work),
        }
    }

    /// Nobody wants the result: what was built is gone, and a further step would begin anew.
    fn leave_off(&mut self) -> Advance {
        self.phase = Phase::Unordered;
        let description = "the factorisation was left off, nobody wants it any more".to_owned();
        Advance::Prepared(Preparation { description, work: Work::default() })
    }

    fn fall_back_to_lu(&mut self, seen: &str, work: Work) -> Advance {
        self.shape = Shape::General;
        self.phase = Phase::Unordered;
        self.refinement = Refinement::BEGIN;
        let description = format!("{seen}; LU with partial pivoting follows");
        Advance::Prepared(Preparation { description, work })
    }

    fn factor_general(
        &mut self,
        problem: &Problem,
        matrix: &CsrMatrix,
        symbolic: Arc<SymbolicLu<u32>>,
        fill: Fill,
    ) -> Advance {
        let columns = Rows::of(matrix);
        let values = match self.shaking {
            Shaking::Now => dependence::shaken(columns.values),
            Shaking::Never | Shaking::Done => with_diagonal_pivots(columns),
        };
        let a = SparseColMatRef::new(pattern(columns), Stoppable::of(&values));
        let mut numeric = NumericLu::new();
        let request =
            symbolic.factorize_numeric_lu_scratch::<Stoppable>(Par::Seq, Default::default());
        let mut memory = MemBuffer::new(request);
        let stack = MemStack::new(&mut memory);
        let done = unless_unwanted(problem.unwanted, || {
            let params = Default::default();
            symbolic.factorize_numeric_lu(&mut numeric, a, Par::Seq, stack, params).map(drop)
        });
        let Ok(done) = done else { return self.leave_off() };
        match done {
            Ok(()) => {}
            Err(faer::sparse::linalg::LuError::SymbolicSingular { .. }) => {
                return self.shake(fill.numeric_work());
            }
            Err(faer::sparse::linalg::LuError::Generic(_)) => {
                return self.too_large(fill.peak_bytes);
            }
        }
        let description = format!("LU, at most {:.0} entries", fill.entries);
        self.phase =
            Phase::Factored(Factor::General { symbolic, numeric: Box::new(numeric), fill });
        Advance::Prepared(Preparation { description, work: fill.numeric_work() })
    }

    /// `x ← x + A⁻¹ r`, until that no longer makes `x` better.
    fn refine(&mut self, problem: &Problem, iterate: &mut Iterate, factor: Factor) -> Advance {
        if self.refinement.is_over {
            self.refinement = Refinement::BEGIN;
        }
        if self.refinement.is_at_start() && iterate.x.iter().any(|x| *x != 0.0) {
            // The rounding errors of an ordinary residual would look like a failure to converge.
            residual::measure_accurately(problem, iterate);
        }
        self.has_solved = true;
        let kept = iterate.clone();
        let correction = refinement::correct(|r| factor.solve(r), problem, iterate);
        self.refinement.follow(correction, kernel::max_abs(&iterate.x));
        let work = factor.solve_work() + problem.product_work() + problem.vector_work(3);
        let is_number = iterate.norm.is_finite();
        if !is_number || (self.refinement.is_astray() && iterate.norm > kept.norm) {
            *iterate = kept;
        }
        if is_number && !self.refinement.is_over {
            self.phase = Phase::Factored(factor);
            return Advance::Iterated(work);
        }
        if self.is_worn && !self.refinement.has_converged() {
            self.phase = Phase::Factored(factor);
            return Advance::Failed(StopReason::PrecisionLimit {
                residual_norm: iterate.norm,
                rounding_limit: residual::rounding_limit(problem, &iterate.x),
            });
        }
        if !self.refinement.has_converged() && matches!(factor, Factor::Symmetric { .. }) {
            return self.fall_back_to_lu("LDLᵀ without pivoting is not accurate enough", work);
        }
        if !is_number {
            return self.shake(work);
        }
        if self.worst_sensitivity.is_none() {
            match dependence::find(problem, &factor, self.question()) {
                Dependence::Found(pins) => return self.singular(pins),
                Dependence::Suspected => return self.shake(work),
                Dependence::None { sensitivity } => self.worst_sensitivity = Some(sensitivity),
            }
        }
        let size = kernel::max_abs(&iterate.x);
        self.refinement.doubt(self.worst_sensitivity.unwrap_or(0.0), size);
        if !self.refinement.is_over {
            self.phase = Phase::Factored(factor);
            return Advance::Iterated(work);
        }
        self.phase = Phase::Factored(factor);
        if iterate.norm <= problem.threshold {
            return Advance::Iterated(work);
        }
        Advance::Failed(StopReason::PrecisionLimit {
            residual_norm: iterate.norm,
            rounding_limit: residual::rounding_limit(problem, &iterate.x),
        })
    }

    /// A pivot vanished, or nearly so: what depends on what is found out with entries that are a little off. The factor
    /// of the matrix itself shows little but the direction of its smallest pivot.
    fn shake(&mut self, work: Work) -> Advance {
        if self.shaking != Shaking::Never {
            let evidence = "and a pivot of LU vanished".to_owned();
            return Advance::Failed(StopReason::Singular { evidence });
        }
        self.shaking = Shaking::Now;
        self.fall_back_to_lu(
            "the matrix looks singular, and entries are moved by 1e-8 to find out why",
            work,
        )
    }

    fn find_dependence(&mut self, problem: &Problem, factor: Factor) -> Advance {
        let ask = || dependence::find(problem, &factor, self.question());
        let Ok(found) = unless_unwanted(problem.unwanted, ask) else { return self.leave_off() };
        if let Dependence::Found(pins) = found {
            return self.singular(pins);
        }
        (self.shaking, self.is_taken_as_regular) = (Shaking::Done, true);
        self.fall_back_to_lu("the matrix is not clearly singular", factor.solve_work())
    }

    fn is_shaken(&self) -> bool {
        self.shaking == Shaking::Now
    }

    fn question(&self) -> Question {
        Question {
            is_symmetric: self.is_symmetric,
            is_shaken: self.is_shaken(),
            is_decided: self.is_taken_as_regular,
        }
    }

    fn singular(&mut self, pins: Vec<Pin>) -> Advance {
        self.pins = Some(pins);
        let evidence = "and its rows are linearly dependent".to_owned();
        Advance::Failed(StopReason::Singular { evidence })
    }

    /// Where `A` has to be changed to be no longer singular, after it was found to be.
    pub fn take_pins(&mut self) -> Option<Vec<Pin>> {
        self.pins.take()
    }

    /// Estimates the relative change of `x` that rounding the entries of `A` and `b` can cause: the unit roundoff times
    /// Skeel's condition number. Costs about ten solves. Returns 0 at no cost if `A` is well conditioned.
    pub fn sensitivity(&self, problem: &Problem, x: &[f64]) -> f64 {
        let is_in_doubt = self.worst_sensitivity.is_some_and(|it| it >= dependence::SUSPICIOUS);
        match &self.phase {
            Phase::Factored(factor) if is_in_doubt => {
                f64::EPSILON / 2.0 * condition::skeel(problem, factor, x)
            }
            Phase::Factored(_)
            | Phase::Unordered
            | Phase::Symmetric { .. }
            | Phase::General { .. } => 0.0,
        }
    }

    /// Estimates `‖A⁻¹‖` with one solve: see [`inverse_norm`]. Returns 0 before there is a factor.
    pub fn inverse_norm(&self, order: usize) -> f64 {
        match &self.phase {
            Phase::Factored(factor) => inverse_norm(order, |r| factor.solve(r)),
            Phase::Unordered | Phase::Symmetric { .. } | Phase::General { .. } => 0.0,
        }
    }

    /// Takes `A` for regular, however near to a singular matrix it is.
    pub fn take_as_regular(&mut self) {
        self.is_taken_as_regular = true;
    }

    /// Whether another step makes `x` better, whatever tolerance is met.
    pub fn is_refining(&self) -> bool {
        self.has_solved && !self.refinement.is_over
    }

    /// Whether `x` is as good as the factor can make it.
    pub fn has_refined(&self) -> bool {
        self.has_solved && self.refinement.is_over
    }

    /// Whether refinement has converged, so that `x` is accurate to its last digits.
    pub fn has_converged(&self) -> bool {
        self.refinement.has_converged()
    }

    /// See [`Method::restart`](super::Method::restart).
    pub fn restart(&mut self) {
        self.refinement = Refinement::BEGIN;
    }

    /// What `‖x* − x‖∞` is estimated to be at most, where `x` is `size`; none where no digit is certain.
    pub fn error(&self, size: f64) -> Option<f64> {
        self.refinement.error(size)
    }

    /// `A⁻¹ b` for another `b`, as good as refinement makes it. None before there is a factor.
    pub fn solve_for(&self, problem: &Problem, rhs: &[f64]) -> Option<Vec<f64>> {
        let Phase::Factored(factor) = &self.phase else { return None };
        Some(refinement::solution(|r| factor.solve(r), problem, rhs))
    }

    /// `A⁻ᵀ b`, as good as refinement makes it; `transposed` is `Aᵀ`. None before there is a factor.
    pub fn solve_transposed_for(
        &self,
        problem: &Problem,
        transposed: Rows<'_>,
        rhs: &[f64],
    ) -> Option<Vec<f64>> {
        let Phase::Factored(factor) = &self.phase else { return None };
        let problem = Problem { rows: transposed, ..*problem };
        Some(refinement::solution(|r| factor.solve_transposed(r), &problem, rhs))
    }

    /// See [`Method::next_work`](super::Method::next_work).
    pub fn next_work(&self, problem: &Problem) -> Work {
        match &self.phase {
            Phase::Unordered => ordering_work(problem),
            Phase::Symmetric { fill, .. } | Phase::General { fill, .. } => fill.numeric_work(),
            Phase::Factored(factor) => {
                let solves = if self.is_shaken() { dependence::SOLVES } else { 1 };
                let solve = factor.solve_work() + problem.product_work() + problem.vector_work(3);
                solve * solves
            }
        }
    }

    /// What making the factor anew is expected to cost, for the same pattern.
    pub fn renewal_work(&self, problem: &Problem) -> Work {
        match &self.phase {
            Phase::Unordered => ordering_work(problem),
            Phase::Symmetric { fill, .. }
            | Phase::General { fill, .. }
            | Phase::Factored(Factor::Symmetric { fill, .. } | Factor::General { fill, .. }) => {
                fill.numeric_work()
            }
        }
    }

    /// What the next step takes at its peak beyond [`memory_bytes`](Self::memory_bytes), as predicted.
    pub fn next_step_bytes(&self, problem: &Problem) -> u64 {
        match &self.phase {
            Phase::Symmetric { fill, .. } | Phase::General { fill, .. } => {
                fill.peak_bytes - fill.symbolic_bytes
            }
            Phase::Factored(_) if self.is_shaken() => null_space::search_bytes(problem.order()),
            Phase::Unordered | Phase::Factored(_) => 0,
        }
    }

    /// See [`Method::is_set_up`](super::Method::is_set_up).
    pub fn is_set_up(&self) -> bool {
        matches!(self.phase, Phase::Factored(_))
    }

    pub fn memory_bytes(&self) -> u64 {
        match &self.phase {
            Phase::Unordered => 0,
            Phase::Symmetric { fill, .. } | Phase::General { fill, .. } => fill.symbolic_bytes,
            Phase::Factored(Factor::Symmetric { fill, .. } | Factor::General { fill, .. }) => {
                fill.symbolic_bytes + fill.factor_bytes
            }
        }
    }
}

impl Symmetric {
    fn name(self) -> &'static str {
        match self {
            Self::Llt => "LLᵀ",
            Self::Ldlt => "LDLᵀ",
        }
    }
}

fn symmetric_scratch(symbolic: &SymbolicCholesky<u32>, kind: Symmetric) -> StackReq {
    let par = Par::Seq;
    match kind {
        // LDLᵀ may follow, so the larger of both is asked for at once.
        Symmetric::Llt => StackReq::or(
            symbolic.factorize_numeric_llt_scratch::<Stoppable>(par, Default::default()),
            symbolic.factorize_numeric_ldlt_scratch::<Stoppable>(par, Default::default()),
        ),
        Symmetric::Ldlt => {
            symbolic.factorize_numeric_ldlt_scratch::<Stoppable>(par, Default::default())
        }
    }
}

/// The rows as the columns of `Aᵀ`, which for a symmetric matrix are those of `A`.
pub(crate) fn pattern(rows: Rows<'_>) -> SymbolicSparseColMatRef<'_, u32> {
    let n = rows.count();
    SymbolicSparseColMatRef::new_checked(n, n, rows.pointers, None, rows.indices)
}

/// The matrix by columns.
fn columns(rows: Rows<'_>) -> CsrMatrix {
    let Rows { pointers, indices, values, .. } = rows;
    let n = rows.count();
    assembly::transposed(n, pointers, indices, values).into_matrix(n, n)
}

/// Returns the values of a matrix, with a diagonal entry that only just dominates its column enlarged by one ε.
///
/// Partial pivoting then prefers the diagonal in a tie, as SuperLU does. On an M-matrix that avoids all cancellation, so
/// tiny entries of `x` keep their relative accuracy. Refinement removes the perturbation.
fn with_diagonal_pivots(columns: Rows<'_>) -> Vec<f64> {
    const TIE: f64 = 1e-9;
    let mut values = columns.values.to_vec();
    for col in 0..columns.count() {
        let (rows, entries) = columns.row(col);
        let Ok(at) = rows.binary_search(&(col as u32)) else { continue };
        let (diagonal, all) = (entries[at].abs(), entries.iter().map(|it| it.abs()).sum::<f64>());
        if (2.0 * diagonal - all).abs() <= TIE * diagonal {
            values[columns.pointers[col] as usize + at] *= 1.0 + f64::EPSILON;
        }
    }
    values
}

/// Tells a pattern from others. O(nnz), much less than an ordering takes.
fn digest(problem: &Problem) -> u64 {
    let Rows { pointers, indices, .. } = problem.rows;
    let places = pointers.iter().chain(indices);
    places.fold(indices.len() as u64, |sum, &place| {
        (sum.rotate_left(5) ^ u64::from(place)).wrapping_mul(0x9E37_79B9_7F4A_7C15)
    })
}

/// Minimum degree touches every entry some tens of times.
fn ordering_work(problem: &Problem) -> Work {
    let nonzeros = 40 * problem.rows.values.len() as u64;
    Work { nonzeros, flops: nonzeros }
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::gallery;
    use crate::sparse::system::LinearSystem;
    use crate::types::cancel::CancelToken;

    /// Sets up and solves; returns what was prepared.
    fn solve(direct: &mut Direct, system: &LinearSystem) -> Vec<String> {
        let unwanted = CancelToken::new();
        let rhs = system.rhs();
        let problem = Problem::new(system.rows(), rhs, &unwanted);
        let norm = kernel::norm2(rhs);
        let problem = Problem { threshold: 1e-12 * norm, ..problem };
        let x = vec![0.0; rhs.len()];
        let mut iterate = Iterate { x, r: rhs.to_vec(), norm, is_true: true };
        let mut prepared = vec![];
        while !direct.has_refined() {
            match direct.step(&problem, &mut iterate) {
                Advance::Prepared(preparation) => prepared.push(preparation.description),
                Advance::Iterated(_) => {}
                other => panic!("{other:?}"),
            }
        }
        let mut product = vec![0.0; rhs.len()];
        problem.product(&iterate.x, &mut product);
        let error = product.iter().zip(rhs).map(|(found, right)| (found - right).abs());
        assert!(error.fold(0.0, f64::max) < 1e-12 * norm);
        prepared
    }

    #[test]
    fn other_numbers_in_the_same_pattern_need_no_other_ordering() {
        let poisson = gallery::poisson_2d(12, 1).unwrap();
        let heat = gallery::heat_step(12, 1.0, 1).unwrap();
        let random = gallery::diagonally_dominant(144, 700, 3).unwrap();
        for (shape, first, same_pattern, other) in [
            (
                Shape::SymmetricPositiveDiagonal,
                &poisson,
                &heat,
                &gallery::poisson_2d(9, 1).unwrap(),
            ),
            (Shape::General, &poisson, &heat, &random),
        ] {
            let mut direct = Direct::new(shape, u64::MAX, f64::INFINITY);
            assert_eq!(solve(&mut direct, first).len(), 2);
            let mut renewed = direct.renewed().unwrap();
            assert_eq!(solve(&mut renewed, same_pattern).len(), 1);
            let mut renewed = direct.renewed().unwrap();
            assert_eq!(solve(&mut renewed, other).len(), 2);
        }
    }
}
