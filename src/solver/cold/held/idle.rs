//! How many of the pins that were guessed hold something: near to singular matrices there may be too many.

use faer::Mat;

use super::{FOUND_MAX, Free, Held, held_at_0, left_off, pinned, taken_as_regular};
use crate::cold::Engine;
use crate::direct::stoppable::unless_unwanted;
use crate::direct::{Pin, null_space};
use crate::method::Method;
use crate::sparse::system::Rows;
use crate::sparse::{kernel, residual};
use crate::types::outcome::Step;

/// What guessed pins hold together.
struct Openings {
    /// `C`.
    left: Mat<f64>,
    /// The columns of `A'⁻¹ P`, and of `A'⁻ᵀ Q S`.
    moved: Vec<Vec<f64>>,
    moved_back: Vec<Vec<f64>>,
}

impl Engine {
    /// Begins anew with as many pins as there are ways in which the given matrix is singular, where more were guessed.
    /// Two solves for each of them.
    ///
    /// `P` and `Q` hold the rows and columns of the pins, so that `A' = A + P S Qᵀ` is regular. `A` is singular in as
    /// many ways as the small matrix `C = I − S Qᵀ A'⁻¹ P` (Sylvester's determinant identity). What `C` leaves open tells
    /// which rows and columns to pin.
    pub(crate) fn drop_idle_pins(&mut self) -> Option<Step> {
        let guessed = self.pins_in_doubt();
        let held = self.held.as_ref().filter(|_| !guessed.is_empty())?;
        let work = self.work_to_let_go();
        let Ok(found) = unless_unwanted(&self.unwanted, || self.openings_left(held, &guessed))
        else {
            return Some(left_off());
        };
        let found = found.filter(|found| found.len() < guessed.len())?;
        self.is_taken_as_regular = true;
        let held = self.held.as_mut()?;
        held.pins.retain(|(_, free)| !free.is_guess());
        let pins =
            found.iter().map(|(row, col)| Pin { row: guessed[*row].row, col: guessed[*col].col });
        held.pins.extend(pins.map(|pin| (pin, Free::Found)));
        let system = pinned(&held.given, &held.pins)?;
        let step =
            if held.pins.is_empty() { taken_as_regular(work) } else { held_at_0(held, work) };
        self.work_on(system);
        Some(step)
    }

    /// Those that were guessed, as long as there is memory to judge them.
    pub(crate) fn pins_in_doubt(&self) -> Vec<Pin> {
        let Some(held) = self.held.as_ref().filter(|_| !self.is_taken_as_regular) else {
            return vec![];
        };
        let guessed = held.pins.iter().filter(|(_, free)| free.is_guess());
        let guessed: Vec<Pin> = guessed.map(|(pin, _)| *pin).collect();
        let has_room = self.bytes_to_judge(&guessed) <= self.choice.options.max_memory_bytes;
        if guessed.len() <= FOUND_MAX && has_room { guessed } else { vec![] }
    }

    pub(crate) fn bytes_to_judge(&self, pins: &[Pin]) -> u64 {
        (2 * size_of::<f64>() * pins.len() * self.iterate.x.len()) as u64
    }

    /// Rows and columns, by their places among `guessed`, of the pins that hold something.
    fn openings_left(&self, held: &Held, guessed: &[Pin]) -> Option<Vec<(usize, usize)>> {
        let Openings { left, moved, moved_back } = self.openings(held, guessed)?;
        let sum = |parts: &[f64], vectors: &[Vec<f64>]| {
            let mut sum = vec![0.0; self.iterate.x.len()];
            let parts = parts.iter().zip(vectors);
            parts.for_each(|(part, vector)| kernel::add_scaled(&mut sum, *part, vector));
            sum
        };
        let rows = held.given.rows();
        let change = |z: &[f64]| residual::change_to_singular(rows, &sum(z, &moved));
        let change_between = |w: &[f64], z: &[f64]| {
            residual::change_between(rows, &sum(w, &moved_back), &sum(z, &moved))
        };
        let is_symmetric = held.analysis.symmetry.values;
        Some(null_space::dependences_left(&left, is_symmetric, change, change_between))
    }

    fn openings(&self, held: &Held, pins: &[Pin]) -> Option<Openings> {
        let Method::Direct(direct) = &self.method else { return None };
        let problem = self.problem();
        let added = |pin: &Pin| {
            let col = pin.col as u32;
            let with = self.system.rows().value_at(pin.row, col);
            let without = held.given.rows().value_at(pin.row, col);
            (1.0 - without / with) * problem.rows.value_at(pin.row, col)
        };
        let transposed = self.system.transposed();
        let unit = |at: usize, size: f64| {
            let mut unit = vec![0.0; problem.order()];
            unit[at] = size;
            unit
        };
        let finite = |x: &Vec<f64>| x.iter().all(|x| x.is_finite());
        let moved = |pin: &Pin| direct.solve_for(&problem, &unit(pin.row, 1.0)).filter(finite);
        let moved: Vec<Vec<f64>> = pins.iter().map(moved).collect::<Option<_>>()?;
        let moved_back = |pin: &Pin| {
            let at_col = unit(pin.col, added(pin));
            direct.solve_transposed_for(&problem, Rows::of(&transposed), &at_col).filter(finite)
        };
        let moved_back: Vec<Vec<f64>> = pins.iter().map(moved_back).collect::<Option<_>>()?;
        let left = Mat::from_fn(pins.len(), pins.len(), |row, col| {
            f64::from(row == col) - added(&pins[row]) * moved[col][pins[row].col]
        });
        Some(Openings { left, moved, moved_back })
    }
}
