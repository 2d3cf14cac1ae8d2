//! Removes redundant tentative pins. A nearly singular matrix can receive more pins than its
//! nullity.

use faer::Mat;

use super::{
    MAX_NUMERICAL_PINS, PinKind, PinnedSystem, add_pins, cancelled_step, nonsingular_step,
    pinned_step,
};
use crate::cold::ColdSolve;
use crate::direct::cancellable::run_cancellable;
use crate::direct::{Pin, null_space};
use crate::method::Method;
use crate::sparse::system::Rows;
use crate::sparse::{kernel, residual};
use crate::types::outcome::Step;

/// The capacitance matrix of the tentative pins, and the solves that it was built from. The pinned
/// matrix is `A' = A + P S Qᵀ`, where `P` and `Q` select the rows and columns of the pins, and the
/// diagonal matrix `S` holds their values.
struct Capacitance {
    /// The small capacitance matrix `C = I − S Qᵀ A'⁻¹ P`, with one row and column per pin (an
    /// entry added to `A` to give the nonsingular `A'`). Its nullity is the number of these pins
    /// that are needed.
    matrix: Mat<f64>,
    /// For each pin (an entry added to `A` to give the nonsingular `A'`), the solution of
    /// `A' y = e_row`. These are the columns of `A'⁻¹ P`; `left_solves` holds those of `A'⁻ᵀ Q S`.
    right_solves: Vec<Vec<f64>>,
    left_solves: Vec<Vec<f64>>,
}

impl ColdSolve {
    /// Restarts with fewer pins if there are more than the nullity of the original matrix. Costs
    /// two solves per tentative pin.
    ///
    /// `P` and `Q` select the rows and columns of the pins and the diagonal matrix `S` holds their
    /// values, so that `A' = A + P S Qᵀ` is nonsingular. `A` has the same nullity as the small
    /// matrix `C = I − S Qᵀ A'⁻¹ P` (Sylvester's determinant identity). The null space of `C`
    /// determines which rows and columns to pin.
    pub(crate) fn drop_redundant_pins(&mut self) -> Option<Step> {
        let tentative = self.tentative_pins();
        let pinned = self.pinned.as_ref().filter(|_| !tentative.is_empty())?;
        let work = self.release_pins_work();
        let Ok(essential) =
            run_cancellable(&self.cancel, || self.essential_pins(pinned, &tentative))
        else {
            return Some(cancelled_step());
        };
        let essential = essential.filter(|essential| essential.len() < tentative.len())?;
        self.assumes_nonsingular = true;
        let pinned = self.pinned.as_mut()?;
        pinned.pins.retain(|(_, kind)| !kind.is_tentative());
        let pins = essential
            .iter()
            .map(|(row, col)| Pin { row: tentative[*row].row, col: tentative[*col].col });
        pinned.pins.extend(pins.map(|pin| (pin, PinKind::Numerical)));
        let system = add_pins(&pinned.original, &pinned.pins)?;
        let step =
            if pinned.pins.is_empty() { nonsingular_step(work) } else { pinned_step(pinned, work) };
        self.replace_system(system);
        Some(step)
    }

    /// Returns the pins (entries added to make `A` nonsingular) that were guessed and may be
    /// redundant, or none if they are too many or checking them does not fit in memory.
    pub(crate) fn tentative_pins(&self) -> Vec<Pin> {
        let Some(pinned) = self.pinned.as_ref().filter(|_| !self.assumes_nonsingular) else {
            return vec![];
        };
        let tentative = pinned.pins.iter().filter(|(_, kind)| kind.is_tentative());
        let tentative: Vec<Pin> = tentative.map(|(pin, _)| *pin).collect();
        let fits_in_memory =
            self.pin_check_bytes(&tentative) <= self.choice.options.max_memory_bytes;
        if tentative.len() <= MAX_NUMERICAL_PINS && fits_in_memory { tentative } else { vec![] }
    }

    pub(crate) fn pin_check_bytes(&self, pins: &[Pin]) -> u64 {
        (2 * size_of::<f64>() * pins.len() * self.iterate.x.len()) as u64
    }

    /// Determines which of the guessed pins (entries added to `A`) are needed to make it
    /// nonsingular. Returns the row and column of each, both as indices into `tentative`.
    fn essential_pins(
        &self,
        pinned: &PinnedSystem,
        tentative: &[Pin],
    ) -> Option<Vec<(usize, usize)>> {
        let Capacitance { matrix, right_solves, left_solves } =
            self.capacitance(pinned, tentative)?;
        let sum = |coefficients: &[f64], vectors: &[Vec<f64>]| {
            let mut sum = vec![0.0; self.iterate.x.len()];
            let coefficients = coefficients.iter().zip(vectors);
            coefficients.for_each(|(coefficient, vector)| {
                kernel::add_scaled(&mut sum, *coefficient, vector)
            });
            sum
        };
        let rows = pinned.original.rows();
        let backward_error =
            |z: &[f64]| residual::distance_to_singular(rows, &sum(z, &right_solves));
        let bilinear_error = |w: &[f64], z: &[f64]| {
            residual::bilinear_backward_error(rows, &sum(w, &left_solves), &sum(z, &right_solves))
        };
        let is_symmetric = pinned.analysis.symmetry.values;
        Some(null_space::find_dense_pins(&matrix, is_symmetric, backward_error, bilinear_error))
    }

    fn capacitance(&self, pinned: &PinnedSystem, pins: &[Pin]) -> Option<Capacitance> {
        let Method::Direct(direct) = &self.method else { return None };
        let problem = self.problem();
        let added = |pin: &Pin| {
            let col = pin.col as u32;
            let pinned_value = self.system.rows().value_at(pin.row, col);
            let original_value = pinned.original.rows().value_at(pin.row, col);
            (1.0 - original_value / pinned_value) * problem.rows.value_at(pin.row, col)
        };
        let transposed = self.system.transposed();
        let unit = |index: usize, value: f64| {
            let mut unit = vec![0.0; problem.order()];
            unit[index] = value;
            unit
        };
        let finite = |x: &Vec<f64>| x.iter().all(|x| x.is_finite());
        let right_solves =
            |pin: &Pin| direct.solve_for(&problem, &unit(pin.row, 1.0)).filter(finite);
        let right_solves: Vec<Vec<f64>> = pins.iter().map(right_solves).collect::<Option<_>>()?;
        let left_solves = |pin: &Pin| {
            let rhs = unit(pin.col, added(pin));
            direct
                .solve_transposed_for(&problem, Rows::from_matrix(&transposed), &rhs)
                .filter(finite)
        };
        let left_solves: Vec<Vec<f64>> = pins.iter().map(left_solves).collect::<Option<_>>()?;
        let matrix = Mat::from_fn(pins.len(), pins.len(), |row, col| {
            f64::from(row == col) - added(&pins[row]) * right_solves[col][pins[row].col]
        });
        Some(Capacitance { matrix, right_solves, left_solves })
    }
}
