//! Singular systems. A row that follows from the others and an unknown that they leave open are pinned: an entry
//! is added there, so that the system has one solution, with that unknown at 0. What it then says is brought
//! back to the system that was given: a solution of moderate size where there is one, and what is missing where
//! there is none.
//!
//! With `A' = A + σ e_q e_pᵀ` and `wᵀ A = 0`, `A' x = b` gives `σ w_q x_p = wᵀ b`: where `b` is in balance,
//! `x_p = 0` and `A x = b`; else `σ x_p` is what row `q` lacks, and all other rows are solved.

mod idle;
mod inconsistency;

use std::collections::BTreeMap;

use crate::analysis::matching::missing_places;
use crate::analysis::{Analysis, StructuralRank};
use crate::cold::Engine;
use crate::direct::Pin;
use crate::direct::stoppable::{LeftOff, unless_unwanted};
use crate::method::{Method, hybrid};
use crate::sparse::floating::{self, ClosedClass};
use crate::sparse::system::{CsrMatrix, LinearSystem, Rows};
use crate::sparse::{kernel, solved};
use crate::types::options::{MethodName, PreconditionerName};
use crate::types::outcome::{Preparation, Step, StopReason, Work};
use crate::types::undetermined::{Freedom, LISTED_MAX, Undetermined};

/// Dependences that a factor is asked for; a matrix that has more is refused.
const FOUND_MAX: usize = 64;

/// Directions that are worked out, each by a solve.
const DIRECTIONS_MAX: usize = 16;

/// Where every diagonal outweighs the rest of its row by this part of it, nothing is singular.
const DOMINANT: f64 = 1e-10;

/// Of what is allowed, this part is for the rows of pins, and as much for the others.
const ROOM: f64 = 0.5;

/// What is left in the row of a pin is what does not balance where it is so many times what the other rows could add
/// to it.
const CLEAR: f64 = 100.0;

/// No method comes closer than this part of a tolerance that double precision can meet.
const CLOSEST: f64 = 1e-5;

/// What rounding makes of a sum, in parts of the sum of magnitudes.
const ROUNDING: f64 = 64.0 * f64::EPSILON;

/// Parts that are told of in a sentence.
const TOLD_MAX: usize = 5;

/// Parts that are listed of a singular system, unbalanced ones first.
const PARTS_MAX: usize = 100;

/// Unknowns that move by less than this part of the most that one does are not named.
const NOTED: f64 = 1e-9;

/// The system that was given, while another is worked on.
#[derive(Debug)]
pub(super) struct Held {
    pub given: LinearSystem,
    pub analysis: Analysis,
    pins: Vec<(Pin, Free)>,
    /// What they keep from moving, once that was asked.
    directions: Option<Directions>,
}

/// `z` with `A z = 0` and `z = 1` at its pin, by the column of that.
type Directions = BTreeMap<usize, Vec<f64>>;

/// What was pinned, once the given system is back, and the analysis of the pinned matrix: the factor is of that.
#[derive(Debug)]
pub(super) struct Released {
    analysis: Analysis,
    pins: Vec<(Pin, Free)>,
    directions: Directions,
    /// Whether some rows are left unsolved without a proof that no `x` solves them.
    is_imbalance_unproven: bool,
}

/// A system to work on, and the given one where that is another.
pub(super) struct Worked {
    pub system: LinearSystem,
    pub analysis: Analysis,
    pub held: Option<Box<Held>>,
}

/// What a pin keeps from moving.
#[derive(Debug, Clone, PartialEq)]
enum Free {
    /// The same constant for all.
    Together(Vec<u32>),
    Alone,
    /// A direction that the places of the entries leave open.
    Missing,
    /// One that a factorisation has found.
    Found,
}

impl Free {
    /// Whether nobody knows yet that this unknown is open.
    fn is_guess(&self) -> bool {
        matches!(self, Self::Missing | Self::Found)
    }
}

/// The system to work on: with pins where the places of its entries, or rows that add up to 0, show that it is
/// singular.
pub(super) fn of(given: LinearSystem, analysis: Analysis) -> Worked {
    let may_be_singular = analysis.row_dominance.min_relative_gap <= DOMINANT;
    let pins = if may_be_singular { apparent(given.rows(), &analysis) } else { vec![] };
    let held = Held { given, analysis, pins, directions: None };
    let system = match held.pins.is_empty() {
        true => None,
        false => pinned(&held.given, &held.pins),
    };
    match system {
        Some(system) => {
            let analysis = Analysis::of(&system);
            Worked { system, analysis, held: Some(Box::new(held)) }
        }
        None => Worked { system: held.given, analysis: held.analysis, held: None },
    }
}

/// The same as for an earlier `b`, with what was pinned then.
pub(super) fn again(
    given: LinearSystem,
    analysis: Analysis,
    released: Option<Box<Released>>,
) -> Worked {
    let Some(released) = released else { return Worked { system: given, analysis, held: None } };
    let Released { analysis: of_system, pins, directions, .. } = *released;
    let system = pinned(&given, &pins).expect("the same entries were added before");
    let held = Held { given, analysis, pins, directions: Some(directions) };
    Worked { system, analysis: of_system, held: Some(Box::new(held)) }
}

fn apparent(rows: Rows, analysis: &Analysis) -> Vec<(Pin, Free)> {
    let floating = floating::parts(rows, analysis.components.count == 1);
    // In others nobody knows which row follows from the rest before they are factorised.
    let is_told = |part: &Vec<u32>| {
        analysis.symmetry.values || part.iter().all(|row| floating::is_balance(rows, *row as usize))
    };
    let mut search = ClosedClass::default();
    let floating = floating.into_iter().filter(is_told).map(|part| {
        let at = match (analysis.symmetry.values, analysis.symmetry.pattern) {
            // Any row follows from the others: where most comes together.
            (true, _) => {
                let size = |at: &&u32| rows.diagonal(**at as usize).unwrap_or(0.0).abs();
                *part.iter().max_by(|a, b| size(a).total_cmp(&size(b))).expect("it has unknowns")
            }
            (false, true) => floating::most_visited(rows, part[0]),
            (false, false) => floating::downstream(rows, search.row(rows, part[0])),
        };
        let at = at as usize;
        (Pin { row: at, col: at }, Free::Together(part))
    });
    let missing = match analysis.structure.rank {
        StructuralRank::Deficient { .. } => missing_places(rows),
        StructuralRank::Full | StructuralRank::AtLeast { .. } => vec![],
    };
    let empty = empty_columns(rows, !missing.is_empty());
    let missing = missing.into_iter().map(|(row, col)| {
        let is_alone = empty[col] && rows.row(row).1.iter().all(|value| *value == 0.0);
        let free = if is_alone { Free::Alone } else { Free::Missing };
        (Pin { row, col }, free)
    });
    floating.chain(missing).collect()
}

fn empty_columns(rows: Rows, is_wanted: bool) -> Vec<bool> {
    let mut empty = vec![true; if is_wanted { rows.count() } else { 0 }];
    if is_wanted {
        let held = rows.indices.iter().zip(rows.values).filter(|(_, value)| **value != 0.0);
        held.for_each(|(&col, _)| empty[col as usize] = false);
    }
    empty
}

/// The system with an entry added for each pin, as large as its row; none where that exceeds the largest f64. O(nnz).
fn pinned(system: &LinearSystem, pins: &[(Pin, Free)]) -> Option<LinearSystem> {
    let (n, rows) = (system.order(), system.rows());
    let largest = kernel::max_abs(rows.values);
    let mut added = sprs::TriMatI::<f64, u32>::new((n, n));
    for (Pin { row, col }, _) in pins {
        let size = match solved::row_norm(rows, *row) {
            0.0 if largest == 0.0 => 1.0,
            0.0 => largest,
            norm => norm,
        };
        added.add_triplet(*row, *col, size.copysign(rows.value_at(*row, *col as u32)));
    }
    let added: CsrMatrix = added.to_csr();
    let matrix: CsrMatrix = system.matrix() + &added;
    LinearSystem::new(matrix, system.rhs().to_vec()).ok()
}

impl Engine {
    /// The system as it was given.
    pub fn system(&self) -> &LinearSystem {
        self.held.as_ref().map_or(&self.system, |held| &held.given)
    }

    /// Gives up the solve, and leaves its [`system`](Self::system) without a copy.
    pub fn into_system(self) -> LinearSystem {
        self.held.map_or(self.system, |held| held.given)
    }

    pub fn analysis(&self) -> &Analysis {
        self.held.as_ref().map_or(&self.analysis, |held| &held.analysis)
    }

    /// What the matrix leaves open, known when the solve has ended.
    pub fn undetermined(&self) -> &[Undetermined] {
        &self.undetermined
    }

    /// Why no `x` solves the system that was given, where its singular parts say so.
    pub(super) fn inconsistency(&self) -> Option<StopReason> {
        let lacking = || self.undetermined.iter().filter(|part| !part.is_balanced());
        let told = |parts: Vec<String>| parts.join("; ");
        let evidence = told(lacking().take(TOLD_MAX).map(Undetermined::to_string).collect());
        let hint = told(lacking().take(TOLD_MAX).map(Undetermined::hint).collect());
        let more = lacking().count().saturating_sub(TOLD_MAX);
        let more = if more > 0 { more + self.undetermined_omitted } else { 0 };
        let evidence =
            if more > 0 { format!("{evidence}; and {more} more parts") } else { evidence };
        lacking().next().map(|_| StopReason::Inconsistent { evidence, hint })
    }

    /// Whether rows are left unsolved although the system was not shown to be inconsistent.
    pub(super) fn is_imbalance_unproven(&self) -> bool {
        self.released.as_ref().is_some_and(|released| released.is_imbalance_unproven)
    }

    /// Pins what a factorisation has found to depend on the rest, and begins anew.
    pub(super) fn pin(&mut self, pins: Vec<Pin>, work: Work) -> Option<Step> {
        let held = self.held.get_or_insert_with(|| {
            let (given, analysis) = (self.system.clone(), self.analysis.clone());
            Box::new(Held { given, analysis, pins: vec![], directions: None })
        });
        if pins.is_empty() || held.found().count() >= FOUND_MAX {
            return None;
        }
        held.pins.extend(pins.into_iter().map(|pin| (pin, Free::Found)));
        let system = pinned(&held.given, &held.pins)?;
        let step = held_at_0(held, work);
        self.work_on(system);
        Some(step)
    }

    /// Whether it shows what the rows of the pins come to: they are solved, or their part does not balance. Where what
    /// an iterative method has left in the other rows could still explain it, the method has to come closer. O(n).
    pub(super) fn has_decided_balance(&mut self) -> bool {
        let is_direct = matches!(self.method, Method::Direct(_));
        let Some(held) = self.held.as_ref().filter(|_| !is_direct && self.scaled.is_none()) else {
            return true;
        };
        let (rows, rhs, x) = (held.given.rows(), held.given.rhs(), &self.iterate.x);
        let (x_max, tolerance) = (kernel::max_abs(x), self.choice.options.tolerance);
        let unfinished = (x.len() as f64).sqrt() * self.iterate.norm;
        let threshold = self.residual_threshold();
        let share = threshold / (held.pins.len() as f64).sqrt();
        let is_open = |(pin, _): &(Pin, Free)| {
            let product: f64 = rows.entries(pin.row).map(|(col, a)| a * x[col as usize]).sum();
            let left = (rhs[pin.row] - product).abs();
            let norm = solved::row_norm(rows, pin.row);
            let limit = solved::row_limit(norm, rhs[pin.row].abs(), x_max, tolerance);
            // Without symmetry, the other rows count in the row of a pin with weights that are not known.
            let may_be_unfinished = !held.analysis.symmetry.values || left < CLEAR * unfinished;
            left > ROOM * limit.min(share) && may_be_unfinished
        };
        let has_room = self.iterate.norm <= ROOM * threshold;
        if (has_room && !held.pins.iter().any(is_open)) || self.closeness < CLOSEST {
            return true;
        }
        self.closeness *= if has_room { 0.1 } else { ROOM };
        false
    }

    /// Begins anew with another matrix, from zero, by factorising it.
    fn work_on(&mut self, system: LinearSystem) {
        self.analysis = Analysis::of(&system);
        self.system = system;
        self.scaled = self.scaling.apply(self.system.rows(), self.system.rhs());
        let reason = "a singular matrix is factorised";
        let none = PreconditionerName::None;
        self.choice.candidate =
            hybrid::candidate(&self.analysis, MethodName::Direct, none, reason, f64::INFINITY);
        let others = hybrid::candidates(&self.analysis, self.system.rows(), &self.choice.options);
        self.choice.candidates = others.unwrap_or_default().into();
        self.choice.candidates.retain(|other| other.method != MethodName::Direct);
        self.forget_set_up();
        self.method = self.fresh_method();
        self.best = None;
        self.closeness = 1.0;
        self.row_limits.clear();
        self.reset_to_zero();
        self.monitor.measured_norm = self.iterate.norm;
        self.keep_best();
        self.begin_watch();
    }

    /// What it takes to judge the pins and to [`let_go`](Self::let_go): solves with the factor.
    pub(super) fn work_to_let_go(&self) -> Work {
        let Some(held) = self.held.as_ref().filter(|_| matches!(self.method, Method::Direct(_)))
        else {
            return Work::default();
        };
        let told = Some(held.pins.len()).filter(|told| *told <= DIRECTIONS_MAX).unwrap_or(0);
        let solves = 2 * (self.pins_in_doubt().len() + told);
        self.method.next_work(&self.problem()) * solves as u64
    }

    /// Goes back to the system that was given: `x` of moderate size, measured there, and what it leaves open. Changes
    /// nothing where nobody wants that any more.
    pub(super) fn let_go(&mut self) -> Result<(), LeftOff> {
        let Some(held) = self.held.take() else { return Ok(()) };
        let unwanted = self.unwanted();
        let asked = unless_unwanted(&unwanted, || {
            // With a factor they are known more closely.
            let mut directions = self.directions(&held);
            if directions.is_empty() {
                directions = held.directions.clone().unwrap_or_default();
            }
            let excesses = self.excesses(&held, &directions);
            (directions, excesses, self.dependent_rows(&held))
        });
        let (directions, excesses, dependent_rows) = match asked {
            Ok(found) => found,
            Err(left_off) => {
                self.held = Some(held);
                return Err(left_off);
            }
        };
        let mut x = std::mem::take(&mut self.iterate.x);
        for (pin, free) in &held.pins {
            match free {
                Free::Together(part) => {
                    let mean =
                        part.iter().map(|&at| x[at as usize]).sum::<f64>() / part.len() as f64;
                    part.iter().for_each(|&at| x[at as usize] -= mean);
                }
                Free::Alone => x[pin.col] = 0.0,
                Free::Missing | Free::Found => {}
            }
        }
        for (col, z) in &directions {
            let at_pin = x[*col];
            kernel::add_scaled(&mut x, -at_pin, z);
        }
        for z in orthonormal(directions.values()) {
            let along = kernel::dot(&x, &z);
            kernel::add_scaled(&mut x, -along, &z);
        }
        self.iterate.x = x;
        self.system = held.given;
        self.closeness = 1.0;
        let analysis = std::mem::replace(&mut self.analysis, held.analysis);
        self.scaled = self.scaling.apply(self.system.rows(), self.system.rhs());
        self.measure_every_row();
        let limits = self.limits_of_rows();
        let parts = held.pins.iter().map(|(pin, free)| {
            let left = excesses.get(&pin.row).copied().unwrap_or(self.iterate.r[pin.row]);
            let is_left = left.abs() > limits[pin.row].min(self.threshold());
            let excess = self.scaling.unscale_norm(left.abs()).copysign(left);
            let (freedom, mut unknowns) = match free {
                Free::Together(part) => (Freedom::Constant, part.clone()),
                Free::Alone => (Freedom::Arbitrary, vec![pin.col as u32]),
                Free::Missing | Free::Found => match directions.get(&pin.col) {
                    Some(z) => (freedom_of(self.system.rows(), z), moving(z)),
                    None => (Freedom::Vector, vec![pin.col as u32]),
                },
            };
            let excess = if is_left { excess } else { 0.0 };
            let count = unknowns.len();
            unknowns.truncate(LISTED_MAX);
            let (row, col) = (pin.row as u32, pin.col as u32);
            Undetermined { freedom, unknowns, count, row, col, excess }
        });
        let mut parts: Vec<Undetermined> = parts.collect();
        let unbalanced = || parts.iter().filter(|part| !part.is_balanced());
        let is_imbalance_unproven = unbalanced().next().is_some()
            && !unbalanced().any(|part| dependent_rows.contains(&(part.row as usize)));
        self.undetermined_omitted = parts.len().saturating_sub(PARTS_MAX);
        if self.undetermined_omitted > 0 {
            parts.sort_by_key(Undetermined::is_balanced);
        }
        parts.truncate(PARTS_MAX);
        self.undetermined = parts;
        self.released = Some(Box::new(Released {
            analysis,
            pins: held.pins,
            directions,
            is_imbalance_unproven,
        }));
        Ok(())
    }

    /// What `b` has in the row of each pin beyond what the others leave for it: `wᵀ b` with `wᵀ A = 0` and `w = 1` at
    /// that row. Known to the last digits, where a residual has the rounding of `x` in it, or what an iterative method
    /// has left.
    fn excesses(&mut self, held: &Held, directions: &Directions) -> BTreeMap<usize, f64> {
        let rhs = held.given.rhs();
        if self.scaled.is_some() || held.pins.len() > DIRECTIONS_MAX {
            return BTreeMap::new();
        }
        let is_symmetric = held.analysis.symmetry.values;
        let is_apart = |(_, free): &(Pin, Free)| matches!(free, Free::Together(_));
        // Then each part has a `w` of its own, 1 in all of it.
        let are_apart = is_symmetric && held.pins.iter().all(is_apart);
        let transposed = if is_symmetric { None } else { Some(self.system.transposed()) };
        let (problem, method, _) = self.parts();
        let dependence = |(pin, free): &(Pin, Free)| -> Option<Vec<f64>> {
            if let (Free::Together(part), true) = (free, are_apart) {
                let mut w = vec![0.0; rhs.len()];
                part.iter().for_each(|&at| w[at as usize] = 1.0);
                return Some(w);
            }
            if is_symmetric && pin.row == pin.col {
                return directions.get(&pin.col).cloned();
            }
            let (Method::Direct(direct), Some(transposed)) = (&*method, &transposed) else {
                return None;
            };
            let mut at_col = vec![0.0; rhs.len()];
            at_col[pin.col] = 1.0;
            direct.solve_transposed_for(&problem, Rows::of(transposed), &at_col)
        };
        let found = held.pins.iter().filter_map(|pinned| {
            let (w, row) = (dependence(pinned)?, pinned.0.row);
            let excess = inconsistency::imbalance(&w, rhs) / w[row];
            excess.is_finite().then_some((row, excess))
        });
        found.collect()
    }

    /// For pins that the factor has to tell of.
    fn directions(&mut self, held: &Held) -> Directions {
        let is_asked = |free: &Free| matches!(free, Free::Missing | Free::Found);
        let asked: Vec<Pin> =
            held.pins.iter().filter(|(_, free)| is_asked(free)).map(|(pin, _)| *pin).collect();
        if asked.len() > DIRECTIONS_MAX {
            return BTreeMap::new();
        }
        let (problem, method, _) = self.parts();
        let Method::Direct(direct) = method else { return BTreeMap::new() };
        let of_pin = |pin: Pin| {
            let mut rhs = vec![0.0; problem.order()];
            rhs[pin.row] = 1.0;
            let mut z = direct.solve_for(&problem, &rhs)?;
            let at_pin = z[pin.col];
            z.iter_mut().for_each(|z| *z /= at_pin);
            z.iter().all(|z| z.is_finite()).then_some((pin.col, z))
        };
        asked.into_iter().filter_map(of_pin).collect()
    }
}

/// Nothing has changed: the next step would begin this one anew.
pub(super) fn left_off() -> Step {
    let description =
        "what the matrix leaves open was left off, nobody wants it any more".to_owned();
    Step::Prepared(Preparation { description, work: Work::default() })
}

/// What is told when a matrix that looked singular is none.
fn taken_as_regular(work: Work) -> Step {
    let description = "the matrix is nearly singular, without a gap that tells in how many ways: it is taken as it is";
    Step::Prepared(Preparation { description: description.to_owned(), work })
}

fn held_at_0(held: &Held, work: Work) -> Step {
    let unknowns = held.pins.iter().take(TOLD_MAX).map(|(pin, _)| format!("x[{}]", pin.col));
    let unknowns = unknowns.collect::<Vec<_>>().join(", ");
    let ways = held.pins.len();
    let description =
        format!("the matrix is singular in {ways} ways: {unknowns} are held at 0 meanwhile");
    Step::Prepared(Preparation { description, work })
}

impl Held {
    /// Whether the pins are all there are.
    pub fn is_complete(&self) -> bool {
        self.directions.is_some()
    }

    fn found(&self) -> impl Iterator<Item = &Pin> {
        self.pins.iter().filter(|(_, free)| *free == Free::Found).map(|(pin, _)| pin)
    }
}

/// What a direction does to the unknowns that it moves.
fn freedom_of(rows: Rows, z: &[f64]) -> Freedom {
    let moved = moving(z);
    let is_constant = z.iter().all(|z| z.abs() < ROUNDING || (z - 1.0).abs() < NOTED);
    match moved[..] {
        [one] if (0..rows.count()).all(|row| rows.value_at(row, one) == 0.0) => Freedom::Arbitrary,
        _ if is_constant => Freedom::Constant,
        _ => Freedom::Vector,
    }
}

/// Unknowns that a direction moves.
fn moving(z: &[f64]) -> Vec<u32> {
    let noted = NOTED * kernel::max_abs(z);
    (0..).zip(z).filter(|(_, z)| z.abs() > noted).map(|(at, _)| at).collect()
}

/// A basis of the directions whose vectors are orthogonal and have length 1.
fn orthonormal<'a>(directions: impl Iterator<Item = &'a Vec<f64>>) -> Vec<Vec<f64>> {
    let mut basis: Vec<Vec<f64>> = vec![];
    for direction in directions {
        let mut z = direction.clone();
        for other in &basis {
            let along = kernel::dot(&z, other);
            kernel::add_scaled(&mut z, -along, other);
        }
        let norm = kernel::norm2(&z);
        if norm > NOTED * kernel::norm2(direction) {
            z.iter_mut().for_each(|z| *z /= norm);
            basis.push(z);
        }
    }
    basis
}
