//! [`DirectEngine`]: the factor, the changes of `A` that it has not seen yet, and solves with it.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::direct::{
    Block, EntryChange, Factor, FactorCost, FactorError, FactorOptions, Refinement,
    RefinementWorkspace, estimated_error, front_solve_work,
};
use crate::driver::attempt::Attempt;
use crate::driver::settings::Settings;
use crate::planner::{Costs, Plan};
use crate::sparse::size::MatrixSize;
use crate::sparse::{huge_pages, kernel};
use crate::system::{Edits, ResidualVerdict, Scope, System};
use crate::types::orientation::Orientation;
use crate::types::outcome::Work;

/// The result of an update is refined if its estimated relative error is larger than this.
const MAX_UNREFINED_ERROR: f64 = 1e-6;

/// A solve follows the paths of the edited rows if they are at most `1 / SPARSE_DIVISOR` of all rows,
/// and [`MIN_SPARSE_ROWS`] more.
const SPARSE_DIVISOR: usize = 128;
const MIN_SPARSE_ROWS: usize = 4;

/// Changes are logged until they exceed `1 / LOG_DIVISOR` of the entries of `A`, and [`MIN_LOG_LEN`] more.
const LOG_DIVISOR: usize = 8;
const MIN_LOG_LEN: usize = 64;

/// A solution is discarded unless all its entries are below this magnitude.
const MAX_SOLUTION: f64 = f64::MAX / 4.0;

/// The condition of an outdated factor is used while it implies at most a tenfold growth of `‖A⁻¹‖`.
const MIN_MARGIN: f64 = 0.1;

#[derive(Debug, Clone, Default)]
pub(in crate::driver) struct DirectEngine {
    /// `None` before the first setup step, and while one runs in the background.
    factor: Option<Arc<Factor>>,
    /// The old values of the entries that have changed since `factor` saw `A`, by row and column. `None`
    /// if the factor must be computed again.
    log: Option<BTreeMap<(u32, u32), f64>>,
    /// The best prediction so far, for the time without an ordered factor.
    prediction: Option<FactorCost>,
    /// The estimated work of a substitution in the largest front alone.
    front_work: Option<f64>,
    /// Whether the prediction has been compared with the largest front.
    has_checked_front: bool,
    /// The work that a factor would have saved, less the work spent on one.
    credit: f64,
    /// The work of a refactorization when all of `A` was first replaced.
    first_factorization: Option<f64>,
    last_solve: LastSolve,
}

/// What the solve on the current rung has done.
#[derive(Debug, Clone, Default)]
struct LastSolve {
    is_from_zero: bool,
    refinement: Option<Refinement>,
}

impl DirectEngine {
    /// Returns the factor if it is ready, whether or not `A` has changed since.
    pub(crate) fn ready_factor(&self) -> Option<&Arc<Factor>> {
        self.factor.as_ref().filter(|factor| factor.is_ready())
    }

    /// Returns the factor if it belongs to the matrix of the version that is being solved.
    pub(crate) fn current_factor(&self) -> Option<&Arc<Factor>> {
        self.ready_factor().filter(|_| !self.has_missed_changes())
    }

    /// Returns whether `A` has changed since the factor last saw it.
    pub(crate) fn has_missed_changes(&self) -> bool {
        self.log.as_ref().is_none_or(|log| !log.is_empty())
    }

    /// Returns whether the cost of the factor is known from its ordering.
    pub(crate) fn is_ordered(&self) -> bool {
        self.factor.as_ref().is_some_and(|factor| factor.solve_work().is_some())
    }

    pub(crate) fn is_updated(&self) -> bool {
        self.factor.as_ref().is_some_and(|factor| factor.is_updated())
    }

    pub(crate) fn has_best_pivots(&self) -> bool {
        self.factor.as_ref().is_some_and(|factor| factor.has_best_pivots())
    }

    /// Returns the refinement of the solve on the current rung, if there was one.
    pub(crate) fn refinement(&self) -> Option<Refinement> {
        self.last_solve.refinement
    }

    /// Returns whether the solve on the current rung has started from `x = 0`.
    pub(crate) fn is_from_zero(&self) -> bool {
        self.last_solve.is_from_zero
    }

    /// Forgets the last solve, because another rung or version begins.
    pub(crate) fn begin_rung(&mut self) {
        self.last_solve = LastSolve::default();
    }

    /// Returns the costs of the factor beside that of an `iteration`, for a matrix of this `size`.
    pub(crate) fn costs(&self, size: MatrixSize, iteration: f64) -> Costs {
        let update = match (self.ready_factor(), &self.log) {
            (Some(_), Some(log)) => self.update_cost(size, log.len()),
            _ => f64::INFINITY,
        };
        Costs { iteration, credit: 0.0, update, factor: self.factor_cost(size) }
    }

    pub(crate) fn factor_cost(&self, size: MatrixSize) -> FactorCost {
        let known = self.factor.as_ref().and_then(|factor| factor.cost(size));
        known.or(self.prediction).unwrap_or_else(|| FactorCost::least(size))
    }

    /// Returns the work of applying `count` changed entries, or infinity if that is impossible. Without a
    /// factor, each is assumed to cost a pass over a vector, as on a planar graph.
    fn update_cost(&self, size: MatrixSize, count: usize) -> f64 {
        if count == 0 {
            return 0.0;
        }
        let Some(factor) = &self.factor else { return count as f64 * size.order as f64 };
        factor.update_work(count).map_or(f64::INFINITY, |work| work.nonzeros as f64)
    }

    /// Returns whether a solve needs a setup step first, because an update is impossible or more expensive.
    pub(crate) fn needs_setup(&self, size: MatrixSize) -> bool {
        self.costs(size, f64::INFINITY).plan() != Plan::Update
    }

    pub(crate) fn credit(&self) -> f64 {
        self.credit
    }

    /// Adds what a factor saves on a version with so many `edited_entries`, which costs an `iteration`
    /// without one. The credit never exceeds what the next factorization needs.
    pub(crate) fn earn_credit(&mut self, size: MatrixSize, iteration: f64, edited_entries: usize) {
        let cost = self.factor_cost(size);
        let upkeep = self.update_cost(size, edited_entries).min(cost.setup);
        let saving = (iteration - cost.solve - upkeep).max(0.0);
        self.credit = (self.credit + saving).min(cost.setup + cost.solve);
    }

    /// Checks once, when half of the first ordering is earned, whether a factor can be faster than an `iteration`
    /// at all. That of a random graph cannot, and its ordering would take as long as many updates.
    pub(crate) fn check_front(&mut self, system: &System, iteration: f64) {
        let size = system.size();
        let predicted = self.factor_cost(size);
        if self.has_checked_front || self.factor.is_some() || 2.0 * self.credit < predicted.setup {
            return;
        }

        self.has_checked_front = true;
        let front_work = self.estimate_front(system);
        if front_work > iteration {
            let solve = FactorCost::least(size).solve + front_work;
            self.prediction = Some(FactorCost { solve, ..predicted });
        }
    }

    /// Returns the work of a substitution in the largest front. The first call takes O(nnz).
    pub(crate) fn estimate_front(&mut self, system: &System) -> f64 {
        let graph = system.storage().compressed().rows().lists();
        *self.front_work.get_or_insert_with(|| front_solve_work(graph, system.size()))
    }

    pub(crate) fn spend_credit(&mut self, work: f64) {
        self.credit = (self.credit - work).max(0.0);
    }

    /// Replaces the prediction of the cost of a factor, unless a more pessimistic one is known.
    pub(crate) fn raise_prediction(&mut self, cost: FactorCost) {
        if self.prediction.is_none_or(|known| known.setup < cost.setup) {
            self.prediction = Some(cost);
        }
    }

    /// Returns the work of the next setup step.
    pub(crate) fn setup_work(&self, size: MatrixSize) -> Work {
        match &self.factor {
            Some(factor) => factor.next_work(size),
            None => Factor::default().next_work(size),
        }
    }

    /// Returns the memory that the next setup step needs in addition to the factor.
    pub(crate) fn setup_bytes(&self, order: usize) -> u64 {
        self.factor.as_ref().map_or(0, |factor| factor.next_step_bytes(order))
    }

    pub(crate) fn factor_bytes(&self) -> u64 {
        self.factor.as_ref().map_or(0, |factor| factor.memory_bytes())
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        self.factor_bytes() + 32 * self.log.as_ref().map_or(0, BTreeMap::len) as u64
    }

    /// Returns the work of a refactorization relative to that at the first call, if there is a factor.
    pub(crate) fn growth(&mut self, size: MatrixSize) -> Option<f64> {
        let work = self.ready_factor()?.cost(size)?.setup;
        Some(work / *self.first_factorization.get_or_insert(work))
    }

    /// Logs the edits of entries, which are written already, of a matrix with `nonzeros` entries.
    pub(crate) fn record_edits(&mut self, edits: &Edits, nonzeros: usize) {
        if let Some(log) = &mut self.log {
            for edit in &edits.entries {
                let position = (edit.position.row as u32, edit.position.col as u32);
                log.entry(position).or_insert(edit.current);
            }
        }
        self.log.take_if(|log| log.len() > MIN_LOG_LEN + nonzeros / LOG_DIVISOR);
    }

    /// Requires a refactorization before the next solve. The ordering is reused.
    pub(crate) fn invalidate(&mut self) {
        self.log = None;
    }

    pub(crate) fn require_pivoting(&mut self) {
        if let Some(factor) = &mut self.factor {
            Arc::make_mut(factor).require_pivoting();
        }
    }

    pub(crate) fn discard_factor(&mut self) {
        self.factor = None;
        self.log = None;
        self.credit = 0.0;
    }

    /// Takes the factor, or a new one, for its next setup step. Changes of `A` are logged from now on.
    pub(crate) fn take_factor(&mut self, options: FactorOptions, size: MatrixSize) -> Arc<Factor> {
        self.prediction = Some(self.factor_cost(size));
        let mut factor = self.factor.take().unwrap_or_default();
        let unshared = Arc::make_mut(&mut factor);
        unshared.options = options;
        if self.has_missed_changes() {
            unshared.invalidate();
        }
        self.log = Some(BTreeMap::new());
        factor
    }

    /// Takes the factor back after a setup step. If that has failed with `error`, only what it has shown
    /// about the cost is kept.
    pub(crate) fn return_factor(&mut self, factor: Arc<Factor>, error: Option<&FactorError>) {
        match error {
            None | Some(FactorError::Cancelled) => {
                self.factor = Some(factor);
                return;
            }
            Some(FactorError::TooExpensive(cost)) => self.prediction = Some(*cost),
            Some(FactorError::OutOfMemory { .. }) => {
                self.prediction = Some(FactorCost::UNAVAILABLE)
            }
            Some(FactorError::Singular(_)) => {}
        }
        self.log = None;
    }

    /// Applies the logged changes of `A` to the factor, unless it [needs a setup](Self::needs_setup).
    /// Returns the factor if it now belongs to `A`.
    pub(crate) fn update(&mut self, system: &mut System) -> Option<Arc<Factor>> {
        if self.needs_setup(system.size()) {
            return None;
        }
        let rows = system.rows();
        let change = |((row, col), old): ((u32, u32), f64)| {
            let difference = rows.value_at(row as usize, col) - old;
            (difference != 0.0).then_some(EntryChange { row, col, difference })
        };
        let log = std::mem::take(self.log.as_mut()?);
        let changes = Vec::from_iter(log.into_iter().filter_map(change));
        if !changes.is_empty() {
            Arc::make_mut(self.factor.as_mut()?).update(&changes, rows);
        }
        self.ready_factor().cloned()
    }

    /// Solves with the current `factor`, and refines unless the result is accurate already. If `x` was
    /// backward stable before some rows were `edited`, only their effect is solved for. Returns the
    /// number of substitutions.
    pub(crate) fn solve(
        &mut self,
        factor: &Factor,
        system: &mut System,
        attempt: &mut Attempt,
        settings: &Settings,
        edited: Option<&[u32]>,
    ) -> u64 {
        let requirements = attempt.requirements;
        let order = system.order();
        if requirements.is_routine(order) {
            system.build_slices();
        }

        let needs_full_precision = requirements.is_first || requirements.goal.aim < 1.0;
        let may_reuse_x = attempt.rung().may_reuse_x();
        let edited = edited
            .filter(|rows| may_reuse_x && rows.len() <= MIN_SPARSE_ROWS + order / SPARSE_DIVISOR);
        let keeps_guess = needs_full_precision
            && may_reuse_x
            && has_good_guess(system, requirements.goal.tolerance);
        let mut refinement =
            if keeps_guess { Refinement::INITIAL } else { substitute(factor, system, edited) };
        self.last_solve =
            LastSolve { is_from_zero: !keeps_guess && edited.is_none(), refinement: None };

        let may_skip_refinement =
            !needs_full_precision && !requirements.goal.is_near_floor && !refinement.is_done;
        let is_accurate = may_skip_refinement
            && has_small_error(factor, system)
            && system.judge(&requirements.goal, Scope::Global) == ResidualVerdict::Solved;
        if !is_accurate && system.storage().b().iter().any(|b| *b != 0.0) {
            let left = attempt.iterations.left(settings.options.max_iterations);
            let max_steps =
                u32::try_from(left).unwrap_or(u32::MAX).saturating_sub(refinement.count);
            let (stored, x) = system.split_mut();
            let block = Block {
                matrix: stored.rows().into(),
                orientation: Orientation::Normal,
                b: [stored.b()],
            };
            let refinements = std::array::from_mut(&mut refinement);
            let workspace = &mut RefinementWorkspace::default();
            factor.refine(block, x.as_chunks_mut().0, refinements, max_steps, workspace);
            self.last_solve.refinement = Some(refinement);
        }

        let is_cut_short = self.refinement().is_some_and(|refinement| !refinement.is_done);
        attempt.end = Some(if is_cut_short { Err(settings.iteration_limit()) } else { Ok(()) });
        attempt.iterations.add(refinement.count.into());
        refinement.count.into()
    }

    /// Returns an estimate of Skeel's condition number of `A`. If the factor belongs to `A − E`, then
    /// `‖A⁻¹‖ ≤ ‖(A − E)⁻¹‖ / (1 − ‖(A − E)⁻¹ E‖)`.
    pub(crate) fn condition(&self, system: &System) -> Option<f64> {
        let skeel = self.ready_factor()?.condition().skeel?;
        let storage = system.storage();
        let mut row_changes = BTreeMap::<u32, f64>::new();
        for (&(row, col), old) in self.log.as_ref()? {
            let norm: f64 = storage.row(row as usize).map(|(_, value)| value.abs()).sum();
            let value = storage.get(row as usize, col as usize).unwrap_or(0.0);
            *row_changes.entry(row).or_default() += (value - old).abs() / norm;
        }
        let margin = 1.0 - skeel * row_changes.into_values().fold(0.0, f64::max);
        (margin > MIN_MARGIN).then_some(skeel / margin)
    }
}

/// Returns whether `x` meets the `tolerance` already, so that it is only refined.
fn has_good_guess(system: &mut System, tolerance: f64) -> bool {
    let has_guess = kernel::max_abs(system.x()) > 0.0;
    if !has_guess {
        return false;
    }
    let measured = system.measure();
    measured.norm <= tolerance * measured.b_norm
}

/// Replaces `x` by `A⁻¹ b`, or adds the solution for the residuals of the `edited` rows to it. Returns
/// the start of its refinement.
fn substitute(factor: &Factor, system: &mut System, edited: Option<&[u32]>) -> Refinement {
    let mut step = huge_pages::with_capacity(system.order());
    match edited {
        Some(rows) => {
            step.resize(system.order(), 0.0);
            for &row in rows {
                step[row as usize] = system.r()[row as usize];
            }
            factor.solve_sparse(rows.iter().copied(), step.as_chunks_mut::<1>().0);
        }
        None => {
            step.extend_from_slice(system.storage().b());
            factor.solve(step.as_chunks_mut::<1>().0, Orientation::Normal);
        }
    }

    let size = kernel::max_abs(&step);
    let mut refinement = Refinement::after_solve(size);
    let is_usable = size < MAX_SOLUTION;
    if !is_usable {
        refinement.record(f64::NAN, 0.0);
    } else if edited.is_some() {
        kernel::add_scaled(system.x_mut(), 1.0, &step);
    } else {
        *system.x_mut() = step;
    }
    refinement
}

/// Returns whether `x` is backward stable, and its estimated error calls for no refinement.
fn has_small_error(factor: &Factor, system: &mut System) -> bool {
    let measured = system.measure();
    let skeel = factor.condition().skeel.unwrap_or(f64::INFINITY);
    let error = estimated_error(skeel, measured.scaled_max, measured.x_max);
    measured.is_backward_stable() && error <= MAX_UNREFINED_ERROR * measured.x_max
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn factor_of_any_size_is_bought_once_its_savings_have_paid_for_it(
            exponent in 5..16_i32,
            versions in 2..2_000_u32,
        ) {
            let size = MatrixSize { order: 10, nonzeros: 30 };
            let saving = 10_f64.powi(exponent);
            let solve = saving / 4.0;
            let iteration = solve + saving;

            let mut engine = DirectEngine::default();
            engine.raise_prediction(FactorCost { setup: f64::from(versions) * saving, solve });
            let plan = |engine: &DirectEngine| {
                Costs { credit: engine.credit(), ..engine.costs(size, iteration) }.plan()
            };

            for _ in 1..versions {
                prop_assert_eq!(plan(&engine), Plan::Iterate);
                engine.earn_credit(size, iteration, 0);
            }
            prop_assert_eq!(plan(&engine), Plan::Factorize);
        }
    }
}
