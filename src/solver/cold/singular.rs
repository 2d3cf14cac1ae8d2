//! Singular systems. A row that follows from the others and an unknown that they leave open are pinned: an entry
//! is added there, so that the system has one solution, with that unknown at 0. What it then says is brought
//! back to the system that was given: a solution of moderate size where there is one, and what is missing where
//! there is none.
//!
//! With `A' = A + σ e_q e_pᵀ` and `wᵀ A = 0`, `A' x = b` gives `σ w_q x_p = wᵀ b`: where `b` is in balance,
//! `x_p = 0` and `A x = b`; else `σ x_p` is what row `q` lacks, and all other rows are solved.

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

/// Dependences that a factor is asked for; a matrix that has more is refused.
const MAX_NUMERICAL_PINS: usize = 64;

/// Directions that are worked out, each by a solve.
const MAX_NULL_VECTORS: usize = 16;

/// Where every diagonal outweighs the rest of its row by this part of it, nothing is singular.
const MIN_NONSINGULAR_GAP: f64 = 1e-10;

/// Of what is allowed, this part is for the rows of pins, and as much for the others.
const PIN_TOLERANCE_FRACTION: f64 = 0.5;

/// What is left in the row of a pin is what does not balance where it is so many times what the other rows could add
/// to it.
const IMBALANCE_MARGIN: f64 = 100.0;

/// No method comes closer than this part of a tolerance that double precision can meet.
const MIN_THRESHOLD_FACTOR: f64 = 1e-5;

/// What rounding makes of a sum, in parts of the sum of magnitudes.
const ROUNDING_TOLERANCE: f64 = 64.0 * f64::EPSILON;

/// Parts that are told of in a sentence.
const MAX_DESCRIBED_COMPONENTS: usize = 5;

/// Parts that are listed of a singular system, unbalanced ones first.
const MAX_LISTED_COMPONENTS: usize = 100;

/// Unknowns that move by less than this part of the most that one does are not named.
const SUPPORT_THRESHOLD: f64 = 1e-9;

/// The system that was given, while another is worked on.
#[derive(Debug)]
pub(super) struct PinnedSystem {
    pub original: LinearSystem,
    pub analysis: Analysis,
    pins: Vec<(Pin, PinKind)>,
    /// What they keep from moving, once that was asked.
    null_vectors: Option<NullVectors>,
}

/// `z` with `A z = 0` and `z = 1` at its pin, by the column of that.
type NullVectors = BTreeMap<usize, Vec<f64>>;

/// What was pinned, once the given system is back, and the analysis of the pinned matrix: the factor is of that.
#[derive(Debug)]
pub(super) struct ReleasedPins {
    analysis: Analysis,
    pins: Vec<(Pin, PinKind)>,
    null_vectors: NullVectors,
    /// Whether some rows are left unsolved without a proof that no `x` solves them.
    is_imbalance_unproven: bool,
}

/// A system to work on, and the given one where that is another.
pub(super) struct WorkingSystem {
    pub system: LinearSystem,
    pub analysis: Analysis,
    pub pinned: Option<Box<PinnedSystem>>,
}

/// What a pin keeps from moving.
#[derive(Debug, Clone, PartialEq)]
enum PinKind {
    /// The same constant for all.
    Floating(Vec<u32>),
    Isolated,
    /// A direction that the places of the entries leave open.
    Structural,
    /// One that a factorisation has found.
    Numerical,
}

impl PinKind {
    /// Whether nobody knows yet that this unknown is open.
    fn is_tentative(&self) -> bool {
        matches!(self, Self::Structural | Self::Numerical)
    }
}

/// The system to work on: with pins where the places of its entries, or rows that add up to 0, show that it is
/// singular.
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

/// The same as for an earlier `b`, with what was pinned then.
pub(super) fn reapply_pins(
    original: LinearSystem,
    analysis: Analysis,
    released: Option<Box<ReleasedPins>>,
) -> WorkingSystem {
    let Some(released) = released else {
        return WorkingSystem { system: original, analysis, pinned: None };
    };
    let ReleasedPins { analysis: pinned_analysis, pins, null_vectors, .. } = *released;
    let system = add_pins(&original, &pins).expect("the same entries were added before");
    let pinned = PinnedSystem { original, analysis, pins, null_vectors: Some(null_vectors) };
    WorkingSystem { system, analysis: pinned_analysis, pinned: Some(Box::new(pinned)) }
}

fn structural_pins(rows: Rows, analysis: &Analysis) -> Vec<(Pin, PinKind)> {
    let floating = floating::components(rows, analysis.components.count == 1);
    // In others nobody knows which row follows from the rest before they are factorised.
    let has_known_dependency = |component: &Vec<u32>| {
        analysis.symmetry.values
            || component.iter().all(|row| floating::is_balance_equation(rows, *row as usize))
    };
    let mut search = ClosedClassSearch::default();
    let floating = floating.into_iter().filter(has_known_dependency).map(|component| {
        let index = match (analysis.symmetry.values, analysis.symmetry.pattern) {
            // Any row follows from the others: where most comes together.
            (true, _) => {
                let magnitude = |index: &&u32| rows.diagonal(**index as usize).unwrap_or(0.0).abs();
                *component
                    .iter()
                    .max_by(|a, b| magnitude(a).total_cmp(&magnitude(b)))
                    .expect("it has unknowns")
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

/// The system with an entry added for each pin, as large as its row; none where that exceeds the largest f64. O(nnz).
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
    /// The system as it was given.
    pub fn system(&self) -> &LinearSystem {
        self.pinned.as_ref().map_or(&self.system, |pinned| &pinned.original)
    }

    /// Gives up the solve, and leaves its [`system`](Self::system) without a copy.
    pub fn into_system(self) -> LinearSystem {
        self.pinned.map_or(self.system, |pinned| pinned.original)
    }

    pub fn analysis(&self) -> &Analysis {
        self.pinned.as_ref().map_or(&self.analysis, |pinned| &pinned.analysis)
    }

    /// What the matrix leaves open, known when the solve has ended.
    pub fn undetermined(&self) -> &[Undetermined] {
        &self.undetermined
    }

    /// Why no `x` solves the system that was given, where its singular parts say so.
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
        let evidence =
            if omitted > 0 { format!("{evidence}; and {omitted} more parts") } else { evidence };
        unbalanced().next().map(|_| StopReason::Inconsistent { evidence, hint })
    }

    /// Whether rows are left unsolved although the system was not shown to be inconsistent.
    pub(super) fn is_imbalance_unproven(&self) -> bool {
        self.released_pins.as_ref().is_some_and(|released| released.is_imbalance_unproven)
    }

    /// Pins what a factorisation has found to depend on the rest, and begins anew.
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

    /// Whether it shows what the rows of the pins come to: they are solved, or their part does not balance. Where what
    /// an iterative method has left in the other rows could still explain it, the method has to come closer. O(n).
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
            // Without symmetry, the other rows count in the row of a pin with weights that are not known.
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

    /// Begins anew with another matrix, from zero, by factorising it.
    fn replace_system(&mut self, system: LinearSystem) {
        self.analysis = Analysis::new(&system);
        self.system = system;
        self.scaled = self.scaling.apply(self.system.rows(), self.system.rhs());
        let reason = "a singular matrix is factorised";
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

    /// What it takes to judge the pins and to [`release_pins`](Self::release_pins): solves with the factor.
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

    /// Goes back to the system that was given: `x` of moderate size, measured there, and what it leaves open. Changes
    /// nothing where nobody wants that any more.
    pub(super) fn release_pins(&mut self) -> Result<(), Cancelled> {
        let Some(pinned) = self.pinned.take() else { return Ok(()) };
        let cancel = self.cancel_token();
        let result = run_cancellable(&cancel, || {
            // With a factor they are known more closely.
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

    /// What `b` has in the row of each pin beyond what the others leave for it: `wᵀ b` with `wᵀ A = 0` and `w = 1` at
    /// that row. Known to the last digits, where a residual has the rounding of `x` in it, or what an iterative method
    /// has left.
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
        // Then each part has a `w` of its own, 1 in all of it.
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

    /// For pins that the factor has to tell of.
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

/// Nothing has changed: the next step would begin this one anew.
pub(super) fn cancelled_step() -> Step {
    let description =
        "what the matrix leaves open was left off, nobody wants it any more".to_owned();
    Step::Prepared(Preparation { description, work: Work::default() })
}

/// What is told when a matrix that looked singular is none.
fn nonsingular_step(work: Work) -> Step {
    let description = "the matrix is nearly singular, without a gap that tells in how many ways: it is taken as it is";
    Step::Prepared(Preparation { description: description.to_owned(), work })
}

fn pinned_step(pinned: &PinnedSystem, work: Work) -> Step {
    let unknowns =
        pinned.pins.iter().take(MAX_DESCRIBED_COMPONENTS).map(|(pin, _)| format!("x[{}]", pin.col));
    let unknowns = unknowns.collect::<Vec<_>>().join(", ");
    let nullity = pinned.pins.len();
    let description =
        format!("the matrix is singular in {nullity} ways: {unknowns} are held at 0 meanwhile");
    Step::Prepared(Preparation { description, work })
}

impl PinnedSystem {
    /// Whether the pins are all there are.
    pub fn is_complete(&self) -> bool {
        self.null_vectors.is_some()
    }

    fn numerical_pins(&self) -> impl Iterator<Item = &Pin> {
        self.pins.iter().filter(|(_, kind)| *kind == PinKind::Numerical).map(|(pin, _)| pin)
    }
}

/// What a direction does to the unknowns that it moves.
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

/// Unknowns that a direction moves.
fn support(z: &[f64]) -> Vec<u32> {
    let threshold = SUPPORT_THRESHOLD * kernel::max_abs(z);
    (0..).zip(z).filter(|(_, z)| z.abs() > threshold).map(|(index, _)| index).collect()
}

/// A basis of the directions whose vectors are orthogonal and have length 1.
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
