//! Singular systems. A pin is an entry added at a dependent row and an undetermined unknown, so
//! that the system has a unique solution with that unknown at 0. The result is then mapped back to
//! the original system: a solution of moderate norm if the system is consistent, and the imbalance
//! of `b` if it is not.
//!
//! With `A' = A + σ e_q e_pᵀ` and `wᵀ A = 0`, `A' x = b` gives `σ w_q x_p = wᵀ b`. If `b` is
//! consistent, `x_p = 0` and `A x = b`. Otherwise `σ x_p` is the residual of row `q`, and all other
//! rows are solved.

mod inconsistency;
mod redundant_pins;

use std::collections::BTreeMap;

use crate::analysis::matching::missing_entries;
use crate::analysis::{Analysis, StructuralRank};
use crate::cold::ColdSolve;
use crate::direct::Pin;
use crate::direct::cancellable::{Cancelled, run_cancellable};
use crate::method::{Method, hybrid};
use crate::sparse::floating::{self, ClosedClassSearch};
use crate::sparse::system::{CsrMatrix, LinearSystem, Rows};
use crate::sparse::{convergence, kernel};
use crate::types::options::{MethodName, PreconditionerName};
use crate::types::outcome::{Preparation, Step, StopReason, Work};
use crate::types::undetermined::{Freedom, MAX_LISTED_UNKNOWNS, Undetermined};

/// Maximum number of unknowns that factorizations may pin (fix at 0) to make a singular matrix
/// solvable. A matrix that needs more is reported as singular.
const MAX_NUMERICAL_PINS: usize = 64;

/// Maximum number of null vectors to compute. Each costs one solve.
const MAX_NULL_VECTORS: usize = 16;

/// Relative row dominance margin above which the matrix is certainly nonsingular.
const MIN_NONSINGULAR_GAP: f64 = 1e-10;

/// Fraction of the residual threshold allotted to the pinned rows of a singular system. The same
/// fraction is allotted to all other rows together.
const PIN_TOLERANCE_FRACTION: f64 = 0.5;

/// In a singular system, the residual of a dependent (pinned) row indicates that `b` is
/// inconsistent if it is at least this multiple of what the errors of the other rows could
/// contribute.
const IMBALANCE_MARGIN: f64 = 100.0;

/// The convergence threshold is tightened no further once `threshold_factor` is below this value.
/// No method gets further below a tolerance that is attainable in double precision.
const MIN_THRESHOLD_FACTOR: f64 = 1e-5;

/// Rounding error of a sum, relative to the sum of the magnitudes of its terms.
const ROUNDING_TOLERANCE: f64 = 64.0 * f64::EPSILON;

/// Maximum number of undetermined components or pinned unknowns that a message about a singular
/// system spells out.
const MAX_DESCRIBED_COMPONENTS: usize = 5;

/// Maximum number of undetermined components (groups of unknowns without a unique value) reported
/// for a singular system. Those on which `b` is inconsistent take priority.
const MAX_LISTED_COMPONENTS: usize = 100;

/// Entries of a null vector below this fraction of its largest entry are excluded from its support.
const SUPPORT_THRESHOLD: f64 = 1e-9;

/// The original singular system and its pins (entries added to `A` to make it nonsingular),
/// retained while the pinned system is solved.
#[derive(Debug)]
pub(super) struct PinnedSystem {
    pub original: LinearSystem,
    pub analysis: Analysis,
    pins: Vec<(Pin, PinKind)>,
    /// The null vectors of the singular `A`, by pinned unknown, if an earlier solve with the same
    /// matrix has computed them.
    null_vectors: Option<NullVectors>,
}

/// Null vectors `z` with `A z = 0`, keyed by the pinned column, at which `z` is 1.
type NullVectors = BTreeMap<usize, Vec<f64>>;

/// The pins (entries added to make a singular `A` nonsingular) of a finished solve and the analysis
/// of the pinned matrix, retained so that its factorization can be reused for another `b`.
#[derive(Debug)]
pub(super) struct ReleasedPins {
    analysis: Analysis,
    pins: Vec<(Pin, PinKind)>,
    null_vectors: NullVectors,
    /// Whether some rows are unsolved without a proof that the system is inconsistent.
    is_imbalance_unproven: bool,
}

/// The system that the method actually solves, with its analysis. If entries (pins) were added to
/// make it nonsingular, also holds the original system.
pub(super) struct WorkingSystem {
    pub system: LinearSystem,
    pub analysis: Analysis,
    pub pinned: Option<Box<PinnedSystem>>,
}

/// Why an unknown of a singular system was pinned (fixed at 0): it is in a floating component, is
/// isolated, or a rank deficiency was found in the pattern or by a factorization.
#[derive(Debug, Clone, PartialEq)]
enum PinKind {
    /// A floating component: any constant can be added to all of these unknowns.
    Floating(Vec<u32>),
    Isolated,
    /// A rank deficiency of the sparsity pattern.
    Structural,
    /// A rank deficiency found by a factorization.
    Numerical,
}

impl PinKind {
    /// Returns whether fixing this unknown at 0 to remove a singularity is only a guess, because
    /// the unknown is not yet known to be undetermined.
    fn is_tentative(&self) -> bool {
        matches!(self, Self::Structural | Self::Numerical)
    }
}

/// Returns the system to solve. If the sparsity pattern or zero row sums show that it is singular,
/// adds entries (pins) that fix undetermined unknowns at 0.
pub(super) fn pin_if_singular(original: LinearSystem, analysis: Analysis) -> WorkingSystem {
    let may_be_singular = analysis.row_dominance.min_relative_gap <= MIN_NONSINGULAR_GAP;
    let pins = if may_be_singular { structural_pins(original.rows(), &analysis) } else { vec![] };
    let pinned = PinnedSystem { original, analysis, pins, null_vectors: None };
    let system = match pinned.pins.is_empty() {
        true => None,
        false => add_pins(&pinned.original, &pinned.pins),
    };
    match system {
        Some(system) => {
            let analysis = Analysis::new(&system);
            WorkingSystem { system, analysis, pinned: Some(Box::new(pinned)) }
        }
        None => WorkingSystem { system: pinned.original, analysis: pinned.analysis, pinned: None },
    }
}

/// Returns the system to solve for a new `b`, adding the same entries (pins) that made the singular
/// `A` nonsingular in the previous solve.
pub(super) fn reapply_pins(
    original: LinearSystem,
    analysis: Analysis,
    released: Option<Box<ReleasedPins>>,
) -> WorkingSystem {
    let Some(released) = released else {
        return WorkingSystem { system: original, analysis, pinned: None };
    };
    let ReleasedPins { analysis: pinned_analysis, pins, null_vectors, .. } = *released;
    let system = add_pins(&original, &pins).expect("the same pins were added successfully before");
    let pinned = PinnedSystem { original, analysis, pins, null_vectors: Some(null_vectors) };
    WorkingSystem { system, analysis: pinned_analysis, pinned: Some(Box::new(pinned)) }
}

fn structural_pins(rows: Rows, analysis: &Analysis) -> Vec<(Pin, PinKind)> {
    let floating = floating::components(rows, analysis.components.count == 1);
    // In other components, the dependent row is unknown until the matrix is factorized.
    let has_known_dependency = |component: &Vec<u32>| {
        analysis.symmetry.values
            || component.iter().all(|row| floating::is_balance_equation(rows, *row as usize))
    };
    let mut search = ClosedClassSearch::default();
    let floating = floating.into_iter().filter(has_known_dependency).map(|component| {
        let index = match (analysis.symmetry.values, analysis.symmetry.pattern) {
            // Any row depends on the others, so pin the one with the largest diagonal entry.
            (true, _) => {
                let magnitude = |index: &&u32| rows.diagonal(**index as usize).unwrap_or(0.0).abs();
                *component
                    .iter()
                    .max_by(|a, b| magnitude(a).total_cmp(&magnitude(b)))
                    .expect("a component is never empty")
            }
            (false, true) => floating::most_probable_state(rows, component[0]),
            (false, false) => {
                floating::follow_fastest_transitions(rows, search.row(rows, component[0]))
            }
        };
        let index = index as usize;
        (Pin { row: index, col: index }, PinKind::Floating(component))
    });
    let missing = match analysis.structure.rank {
        StructuralRank::Deficient { .. } => missing_entries(rows),
        StructuralRank::Full | StructuralRank::AtLeast { .. } => vec![],
    };
    let empty = empty_columns(rows, !missing.is_empty());
    let missing = missing.into_iter().map(|(row, col)| {
        let is_isolated = empty[col] && rows.row(row).1.iter().all(|value| *value == 0.0);
        let kind = if is_isolated { PinKind::Isolated } else { PinKind::Structural };
        (Pin { row, col }, kind)
    });
    floating.chain(missing).collect()
}

fn empty_columns(rows: Rows, is_needed: bool) -> Vec<bool> {
    let mut empty = vec![true; if is_needed { rows.count() } else { 0 }];
    if is_needed {
        let nonzeros = rows.indices.iter().zip(rows.values).filter(|(_, value)| **value != 0.0);
        nonzeros.for_each(|(&col, _)| empty[col as usize] = false);
    }
    empty
}

/// Returns the system with an entry added for each pin, as large as the norm of its row, or `None`
/// on overflow. O(nnz).
fn add_pins(system: &LinearSystem, pins: &[(Pin, PinKind)]) -> Option<LinearSystem> {
    let (n, rows) = (system.order(), system.rows());
    let largest = kernel::max_abs(rows.values);
    let mut added = sprs::TriMatI::<f64, u32>::new((n, n));
    for (Pin { row, col }, _) in pins {
        let magnitude = match convergence::row_norm(rows, *row) {
            0.0 if largest == 0.0 => 1.0,
            0.0 => largest,
            norm => norm,
        };
        added.add_triplet(*row, *col, magnitude.copysign(rows.value_at(*row, *col as u32)));
    }
    let added: CsrMatrix = added.to_csr();
    let matrix: CsrMatrix = system.matrix() + &added;
    LinearSystem::new(matrix, system.rhs().to_vec()).ok()
}

impl ColdSolve {
    /// Returns `A` and `b` as the caller gave them, without any entries (pins) added to make `A`
    /// nonsingular.
    pub fn system(&self) -> &LinearSystem {
        self.pinned.as_ref().map_or(&self.system, |pinned| &pinned.original)
    }

    /// Consumes the solve and returns the caller's original `A` and `b` (see
    /// [`system`](Self::system)) without copying.
    pub fn into_system(self) -> LinearSystem {
        self.pinned.map_or(self.system, |pinned| pinned.original)
    }

    pub fn analysis(&self) -> &Analysis {
        self.pinned.as_ref().map_or(&self.analysis, |pinned| &pinned.analysis)
    }

    /// Returns the undetermined components of a singular system. Empty until the solve has ended.
    pub fn undetermined(&self) -> &[Undetermined] {
        &self.undetermined
    }

    /// Returns [`StopReason::Inconsistent`] if `b` is unbalanced on any undetermined component.
    pub(super) fn inconsistency(&self) -> Option<StopReason> {
        let unbalanced = || self.undetermined.iter().filter(|component| !component.is_balanced());
        let join = |descriptions: Vec<String>| descriptions.join("; ");
        let evidence = join(
            unbalanced().take(MAX_DESCRIBED_COMPONENTS).map(Undetermined::to_string).collect(),
        );
        let hint =
            join(unbalanced().take(MAX_DESCRIBED_COMPONENTS).map(Undetermined::hint).collect());
        let omitted = unbalanced().count().saturating_sub(MAX_DESCRIBED_COMPONENTS);
        let omitted = if omitted > 0 { omitted + self.undetermined_omitted } else { 0 };
        let evidence = if omitted > 0 {
            format!("singular system: {evidence}; further components omitted: {omitted}")
        } else {
            format!("singular system: {evidence}")
        };
        unbalanced().next().map(|_| StopReason::Inconsistent { evidence, hint })
    }

    /// Returns whether rows are left unsolved although the system was not proven inconsistent.
    pub(super) fn is_imbalance_unproven(&self) -> bool {
        self.released_pins.as_ref().is_some_and(|released| released.is_imbalance_unproven)
    }

    /// Adds entries (pins) to `A` that fix at 0 the unknowns that a factorization found
    /// undetermined, and restarts the solve. Returns `None` if there are none, or if no more can be
    /// added.
    pub(super) fn pin_and_restart(&mut self, pins: Vec<Pin>, work: Work) -> Option<Step> {
        let pinned = self.pinned.get_or_insert_with(|| {
            let (original, analysis) = (self.system.clone(), self.analysis.clone());
            Box::new(PinnedSystem { original, analysis, pins: vec![], null_vectors: None })
        });
        if pins.is_empty() || pinned.numerical_pins().count() >= MAX_NUMERICAL_PINS {
            return None;
        }
        pinned.pins.extend(pins.into_iter().map(|pin| (pin, PinKind::Numerical)));
        let system = add_pins(&pinned.original, &pinned.pins)?;
        let step = pinned_step(pinned, work);
        self.replace_system(system);
        Some(step)
    }

    /// Returns whether each pinned row is clearly either solved or unbalanced. If the iteration
    /// error in the other rows could still explain its residual, tightens the threshold and returns
    /// `false`. O(n).
    pub(super) fn is_consistency_decided(&mut self) -> bool {
        let is_direct = matches!(self.method, Method::Direct(_));
        let Some(pinned) = self.pinned.as_ref().filter(|_| !is_direct && self.scaled.is_none())
        else {
            return true;
        };
        let (rows, rhs, x) = (pinned.original.rows(), pinned.original.rhs(), &self.iterate.x);
        let (x_norm, tolerance) = (kernel::max_abs(x), self.choice.options.tolerance);
        let iteration_error = (x.len() as f64).sqrt() * self.iterate.norm;
        let threshold = self.residual_threshold();
        let threshold_per_pin = threshold / (pinned.pins.len() as f64).sqrt();
        let is_undecided = |(pin, _): &(Pin, PinKind)| {
            let product: f64 = rows.entries(pin.row).map(|(col, a)| a * x[col as usize]).sum();
            let residual = (rhs[pin.row] - product).abs();
            let norm = convergence::row_norm(rows, pin.row);
            let limit = convergence::row_limit(norm, rhs[pin.row].abs(), x_norm, tolerance);
            // Without symmetry, errors in the other rows contribute to the pinned row with unknown
            // weights.
            let may_be_iteration_error =
                !pinned.analysis.symmetry.values || residual < IMBALANCE_MARGIN * iteration_error;
            residual > PIN_TOLERANCE_FRACTION * limit.min(threshold_per_pin)
                && may_be_iteration_error
        };
        let has_margin = self.iterate.norm <= PIN_TOLERANCE_FRACTION * threshold;
        if (has_margin && !pinned.pins.iter().any(is_undecided))
            || self.threshold_factor < MIN_THRESHOLD_FACTOR
        {
            return true;
        }
        self.threshold_factor *= if has_margin { 0.1 } else { PIN_TOLERANCE_FRACTION };
        false
    }

    /// Replaces the working system and restarts from zero with the direct method.
    fn replace_system(&mut self, system: LinearSystem) {
        self.analysis = Analysis::new(&system);
        self.system = system;
        self.scaled = self.scaling.apply(self.system.rows(), self.system.rhs());
        let reason = "the matrix is singular, so it is solved by factorization";
        let none = PreconditionerName::None;
        self.choice.candidate =
            hybrid::candidate(&self.analysis, MethodName::Direct, none, reason, f64::INFINITY);
        let others = hybrid::candidates(&self.analysis, self.system.rows(), &self.choice.options);
        self.choice.candidates = others.unwrap_or_default().into();
        self.choice.candidates.retain(|other| other.method != MethodName::Direct);
        self.invalidate_setup();
        self.method = self.fresh_method();
        self.best = None;
        self.threshold_factor = 1.0;
        self.row_limits.clear();
        self.reset_to_zero();
        self.monitor.measured_norm = self.iterate.norm;
        self.save_best();
        self.reset_stall_detector();
    }

    /// Returns the predicted work of the extra solves at the end of a singular solve: those that
    /// verify the pinned unknowns, and those that [`release_pins`](Self::release_pins) needs for
    /// null vectors.
    pub(super) fn release_pins_work(&self) -> Work {
        let Some(pinned) =
            self.pinned.as_ref().filter(|_| matches!(self.method, Method::Direct(_)))
        else {
            return Work::default();
        };
        let null_vector_count = Some(pinned.pins.len())
            .filter(|null_vector_count| *null_vector_count <= MAX_NULL_VECTORS)
            .unwrap_or(0);
        let solves = 2 * (self.tentative_pins().len() + null_vector_count);
        self.method.next_work(&self.problem()) * solves as u64
    }

    /// Restores the original system: removes the null-space components from `x`, recomputes the
    /// residual and records the undetermined components. Changes nothing if cancelled.
    pub(super) fn release_pins(&mut self) -> Result<(), Cancelled> {
        let Some(pinned) = self.pinned.take() else { return Ok(()) };
        let cancel = self.cancel_token();
        let result = run_cancellable(&cancel, || {
            // Prefer null vectors from the current factorization, which are more accurate.
            let mut null_vectors = self.null_vectors(&pinned);
            if null_vectors.is_empty() {
                null_vectors = pinned.null_vectors.clone().unwrap_or_default();
            }
            let imbalances = self.imbalances(&pinned, &null_vectors);
            (null_vectors, imbalances, self.dependent_rows(&pinned))
        });
        let (null_vectors, imbalances, dependent_rows) = match result {
            Ok(found) => found,
            Err(cancelled) => {
                self.pinned = Some(pinned);
                return Err(cancelled);
            }
        };
        let mut x = std::mem::take(&mut self.iterate.x);
        for (pin, kind) in &pinned.pins {
            match kind {
                PinKind::Floating(component) => {
                    let mean = component.iter().map(|&index| x[index as usize]).sum::<f64>()
                        / component.len() as f64;
                    component.iter().for_each(|&index| x[index as usize] -= mean);
                }
                PinKind::Isolated => x[pin.col] = 0.0,
                PinKind::Structural | PinKind::Numerical => {}
            }
        }
        for (col, z) in &null_vectors {
            let at_pin = x[*col];
            kernel::add_scaled(&mut x, -at_pin, z);
        }
        for z in orthonormalize(null_vectors.values()) {
            let projection = kernel::dot(&x, &z);
            kernel::add_scaled(&mut x, -projection, &z);
        }
        self.iterate.x = x;
        self.system = pinned.original;
        self.threshold_factor = 1.0;
        let analysis = std::mem::replace(&mut self.analysis, pinned.analysis);
        self.scaled = self.scaling.apply(self.system.rows(), self.system.rhs());
        self.measure_all_rows();
        let limits = self.compute_row_limits();
        let components = pinned.pins.iter().map(|(pin, kind)| {
            let residual = imbalances.get(&pin.row).copied().unwrap_or(self.iterate.r[pin.row]);
            let is_unsolved = residual.abs() > limits[pin.row].min(self.threshold());
            let excess = self.scaling.unscale_norm(residual.abs()).copysign(residual);
            let (freedom, mut unknowns) = match kind {
                PinKind::Floating(component) => (Freedom::Constant, component.clone()),
                PinKind::Isolated => (Freedom::Arbitrary, vec![pin.col as u32]),
                PinKind::Structural | PinKind::Numerical => match null_vectors.get(&pin.col) {
                    Some(z) => (classify_null_vector(self.system.rows(), z), support(z)),
                    None => (Freedom::Vector, vec![pin.col as u32]),
                },
            };
            let excess = if is_unsolved { excess } else { 0.0 };
            let count = unknowns.len();
            unknowns.truncate(MAX_LISTED_UNKNOWNS);
            let (row, col) = (pin.row as u32, pin.col as u32);
            Undetermined { freedom, unknowns, count, row, col, excess }
        });
        let mut components: Vec<Undetermined> = components.collect();
        let unbalanced = || components.iter().filter(|component| !component.is_balanced());
        let is_imbalance_unproven = unbalanced().next().is_some()
            && !unbalanced().any(|component| dependent_rows.contains(&(component.row as usize)));
        self.undetermined_omitted = components.len().saturating_sub(MAX_LISTED_COMPONENTS);
        if self.undetermined_omitted > 0 {
            components.sort_by_key(Undetermined::is_balanced);
        }
        components.truncate(MAX_LISTED_COMPONENTS);
        self.undetermined = components;
        self.released_pins = Some(Box::new(ReleasedPins {
            analysis,
            pins: pinned.pins,
            null_vectors,
            is_imbalance_unproven,
        }));
        Ok(())
    }

    /// Returns the imbalance of `b` by pinned row: `wᵀ b`, where `wᵀ A = 0` and `w` is 1 in that
    /// row. Unlike the residual, this is free of the rounding and iteration errors of `x`.
    ///
    /// Omits rows whose `w` cannot be computed, and all rows if the system is scaled or has too
    /// many pins.
    fn imbalances(
        &mut self,
        pinned: &PinnedSystem,
        null_vectors: &NullVectors,
    ) -> BTreeMap<usize, f64> {
        let rhs = pinned.original.rhs();
        if self.scaled.is_some() || pinned.pins.len() > MAX_NULL_VECTORS {
            return BTreeMap::new();
        }
        let is_symmetric = pinned.analysis.symmetry.values;
        let is_floating = |(_, kind): &(Pin, PinKind)| matches!(kind, PinKind::Floating(_));
        // In this case, the left null vector of each component is 1 on that component and 0
        // elsewhere.
        let all_floating = is_symmetric && pinned.pins.iter().all(is_floating);
        let transposed = if is_symmetric { None } else { Some(self.system.transposed()) };
        let (problem, method, _) = self.split_mut();
        let left_null_vector = |(pin, kind): &(Pin, PinKind)| -> Option<Vec<f64>> {
            if let (PinKind::Floating(component), true) = (kind, all_floating) {
                let mut w = vec![0.0; rhs.len()];
                component.iter().for_each(|&index| w[index as usize] = 1.0);
                return Some(w);
            }
            if is_symmetric && pin.row == pin.col {
                return null_vectors.get(&pin.col).cloned();
            }
            let (Method::Direct(direct), Some(transposed)) = (&*method, &transposed) else {
                return None;
            };
            let mut unit = vec![0.0; rhs.len()];
            unit[pin.col] = 1.0;
            direct.solve_transposed_for(&problem, Rows::from_matrix(transposed), &unit)
        };
        let found = pinned.pins.iter().filter_map(|entry| {
            let (w, row) = (left_null_vector(entry)?, entry.0.row);
            let excess = inconsistency::imbalance(&w, rhs) / w[row];
            excess.is_finite().then_some((row, excess))
        });
        found.collect()
    }

    /// Computes from the factorization a vector `z` with `A z = 0` for each unknown that was
    /// tentatively pinned at 0. Returns none if there are too many pins or no factorization.
    fn null_vectors(&mut self, pinned: &PinnedSystem) -> NullVectors {
        let is_tentative =
            |kind: &PinKind| matches!(kind, PinKind::Structural | PinKind::Numerical);
        let tentative: Vec<Pin> = pinned
            .pins
            .iter()
            .filter(|(_, kind)| is_tentative(kind))
            .map(|(pin, _)| *pin)
            .collect();
        if tentative.len() > MAX_NULL_VECTORS {
            return BTreeMap::new();
        }
        let (problem, method, _) = self.split_mut();
        let Method::Direct(direct) = method else { return BTreeMap::new() };
        let null_vector = |pin: Pin| {
            let mut rhs = vec![0.0; problem.order()];
            rhs[pin.row] = 1.0;
            let mut z = direct.solve_for(&problem, &rhs)?;
            let at_pin = z[pin.col];
            z.iter_mut().for_each(|z| *z /= at_pin);
            z.iter().all(|z| z.is_finite()).then_some((pin.col, z))
        };
        tentative.into_iter().filter_map(null_vector).collect()
    }
}

/// Returns the step reported when the null-space analysis is cancelled. The state is unchanged, so
/// the next step repeats it.
pub(super) fn cancelled_step() -> Step {
    let description = "null-space analysis was cancelled".to_owned();
    Step::Prepared(Preparation { description, work: Work::default() })
}

/// Returns the progress report saying that a matrix that appeared singular has no clear rank
/// deficiency and is solved as nonsingular.
fn nonsingular_step(work: Work) -> Step {
    let description = "the matrix is nearly singular but has no clear rank deficiency, so it is treated as \
         nonsingular";
    Step::Prepared(Preparation { description: description.to_owned(), work })
}

fn pinned_step(pinned: &PinnedSystem, work: Work) -> Step {
    let unknowns =
        pinned.pins.iter().take(MAX_DESCRIBED_COMPONENTS).map(|(pin, _)| format!("x[{}]", pin.col));
    let unknowns = unknowns.collect::<Vec<_>>().join(", ");
    let nullity = pinned.pins.len();
    let description =
        format!("the matrix is singular (nullity {nullity}); temporarily fixing {unknowns} at 0");
    Step::Prepared(Preparation { description, work })
}

impl PinnedSystem {
    /// Returns whether the pins (entries added to a singular `A`) are known to remove its whole
    /// null space, because an earlier solve has finished with them.
    pub fn is_complete(&self) -> bool {
        self.null_vectors.is_some()
    }

    fn numerical_pins(&self) -> impl Iterator<Item = &Pin> {
        self.pins.iter().filter(|(_, kind)| *kind == PinKind::Numerical).map(|(pin, _)| pin)
    }
}

/// Classifies null vector `z` as a single free unknown, a constant shift or a general direction.
fn classify_null_vector(rows: Rows, z: &[f64]) -> Freedom {
    let nonzeros = support(z);
    let is_constant =
        z.iter().all(|z| z.abs() < ROUNDING_TOLERANCE || (z - 1.0).abs() < SUPPORT_THRESHOLD);
    match nonzeros[..] {
        [one] if (0..rows.count()).all(|row| rows.value_at(row, one) == 0.0) => Freedom::Arbitrary,
        _ if is_constant => Freedom::Constant,
        _ => Freedom::Vector,
    }
}

/// Returns the indices of the non-negligible entries of `z`.
fn support(z: &[f64]) -> Vec<u32> {
    let threshold = SUPPORT_THRESHOLD * kernel::max_abs(z);
    (0..).zip(z).filter(|(_, z)| z.abs() > threshold).map(|(index, _)| index).collect()
}

/// Returns an orthonormal basis for the span of `null_vectors`, by modified Gram-Schmidt.
fn orthonormalize<'a>(null_vectors: impl Iterator<Item = &'a Vec<f64>>) -> Vec<Vec<f64>> {
    let mut basis: Vec<Vec<f64>> = vec![];
    for vector in null_vectors {
        let mut z = vector.clone();
        for other in &basis {
            let projection = kernel::dot(&z, other);
            kernel::add_scaled(&mut z, -projection, other);
        }
        let norm = kernel::norm2(&z);
        if norm > SUPPORT_THRESHOLD * kernel::norm2(vector) {
            z.iter_mut().for_each(|z| *z /= norm);
            basis.push(z);
        }
    }
    basis
}
