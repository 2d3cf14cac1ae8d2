//! The witness that is held, with what is known of its smallest row and of the rounding of the last
//! measurement. Owns how both are kept under changes in O(1), and when a pass over `A` is worth its cost.

use crate::bounds::Witness;
use crate::live::system::slack::slack;
use crate::live::system::{EntryChange, LiveSystem};

/// Up to this order the bound is always taken over all rows.
const EXACT_ORDER_MAX: usize = 1 << 15;

/// Rounding of a measurement that is at most this part of the bound is not looked at more closely.
const ROUNDING_PART: f64 = 1.0 / 64.0;

/// Bounds are rounded up by this, which is more than the few operations behind them round.
pub(super) const UP: f64 = 1.0 + 16.0 * f64::EPSILON;

/// The witness with what is known of its smallest row.
#[derive(Debug)]
pub(super) struct Held {
    witness: Witness,
    v_least: f64,
    /// At most `minᵢ wᵢ` and `minᵢ wᵢ / vᵢ`.
    w_least: f64,
    margin_least: f64,
    /// Whether the least may have risen since.
    is_loose: bool,
    /// At least `maxᵢ Σⱼ |aᵢⱼ| vⱼ / wᵢ`, where it is known for `A` as it is.
    products_most: Option<f64>,
    /// What rounding of the last measurement can come to.
    rounding: Option<Rounding>,
}

/// At least `maxᵢ sᵢ / wᵢ`, `sᵢ` being the rounding of the measurement that this is of.
#[derive(Debug, Clone, Copy)]
struct Rounding {
    measurement: u64,
    quotient: f64,
    /// By a pass over `A`, so that none would find less.
    is_close: bool,
}

impl Held {
    pub fn of(witness: Witness) -> Self {
        let mut held = Self {
            v_least: witness.v().iter().copied().fold(f64::INFINITY, f64::min),
            witness,
            w_least: 0.0,
            margin_least: 0.0,
            is_loose: true,
            products_most: None,
            rounding: None,
        };
        held.find_least();
        held
    }

    fn find_least(&mut self) {
        let (v, w) = (self.witness.v(), self.witness.w());
        self.w_least = w.iter().copied().fold(f64::INFINITY, f64::min);
        self.margin_least = v.iter().zip(w).map(|(v, w)| w / v).fold(f64::INFINITY, f64::min);
        self.is_loose = false;
    }

    pub fn entry_changed(&mut self, change: &EntryChange) {
        let before = self.witness.w()[change.row];
        self.witness.entry_changed(change.row, change.col, change.old, change.new);
        let after = self.witness.w()[change.row];
        self.is_loose |= after > before && before <= self.w_least;
        self.w_least = self.w_least.min(after);
        self.margin_least = self.margin_least.min(after / self.witness.v()[change.row]);
        self.products_most = None;
        if after < before {
            // The row's quotient grows, if it was the largest: by this much.
            self.rounding = self.rounding.filter(|_| after > 0.0).map(|rounding| Rounding {
                quotient: rounding.quotient * (before / after) * UP,
                ..rounding
            });
        }
    }

    pub fn witness(&self) -> &Witness {
        &self.witness
    }

    /// At most `minᵢ wᵢ / vᵢ`. O(1), O(n) after a row sank and rose again.
    pub fn margin(&mut self) -> f64 {
        if self.margin_least <= 0.0 {
            self.find_least();
        }
        self.margin_least
    }

    /// At least `maxᵢ |b − A x|ᵢ / wᵢ`, of a witness that holds; `row_max` is at least every `|rᵢ|` as kept.
    /// O(n), and a product where the residual is measured.
    pub fn quotient(&mut self, live: &mut LiveSystem, row_max: f64) -> f64 {
        if self.is_loose {
            self.find_least();
        }
        // What is measured now may be larger by what the kept one had drifted.
        let row_max = row_max + live.drift();
        if self.rounding_of(live).is_none() && !live.is_fresh() {
            live.measure();
        }
        let mut kept = self.kept(live, row_max);
        let measurements = live.measurements();
        let rounding = self.rounding_beside(kept, live);
        if live.measurements() != measurements {
            kept = self.kept(live, row_max);
        }
        let underflow = if row_max > 0.0 { f64::MIN_POSITIVE } else { 0.0 };
        (kept + live.drift() / self.w_least + rounding + underflow) * UP
    }

    /// `maxᵢ |rᵢ| / wᵢ` of the residual as kept. O(n).
    fn kept_exactly(&self, live: &LiveSystem) -> f64 {
        greatest_quotient(&live.nodes, self.witness.w(), |node| node.r) * UP
    }

    /// The same, by the largest alone where the system is large.
    fn kept(&self, live: &LiveSystem, row_max: f64) -> f64 {
        match live.order() <= EXACT_ORDER_MAX || !row_max.is_finite() {
            true => self.kept_exactly(live),
            false => row_max / self.w_least * UP,
        }
    }

    /// What is known of the rounding of the last measurement.
    fn rounding_of(&self, live: &LiveSystem) -> Option<Rounding> {
        self.rounding.filter(|rounding| rounding.measurement == live.measurements())
    }

    /// What rounding of the last measurement can come to: a guess from above where that is next to nothing
    /// beside `durable`, O(n) for a residual that is fresh; else with a pass over `A`, by which a residual that
    /// is not fresh is measured. Once for each measurement, then O(1).
    fn rounding_beside(&mut self, kept: f64, live: &mut LiveSystem) -> f64 {
        if self.rounding_of(live).is_none() && live.is_fresh() {
            let at_once = self.rounding_by_greatest(live);
            let quotient = match at_once <= ROUNDING_PART * kept {
                true => at_once,
                false => self.rounding_at_most(live),
            };
            let measurement = live.measurements();
            self.rounding = Some(Rounding { measurement, quotient, is_close: false });
        }
        let known = self.rounding_of(live);
        let is_enough = |known: &Rounding| known.is_close || known.quotient <= ROUNDING_PART * kept;
        match known.filter(is_enough) {
            Some(known) => known.quotient,
            None => {
                let slacks = live.measure_with_slacks();
                self.note_measurement(live.measurements(), &slacks)
            }
        }
    }

    /// At least `maxᵢ sᵢ / wᵢ` for a measurement of the `x` that is kept, without a look at `A`: a row's products
    /// sum up to at most `Σⱼ |aᵢⱼ| vⱼ` times `maxⱼ |xⱼ| / vⱼ`. O(n).
    fn rounding_at_most(&mut self, live: &LiveSystem) -> f64 {
        let (v, w) = (self.witness.v(), self.witness.w());
        let x_over_v = greatest_quotient(&live.nodes, v, |node| node.x);
        let b_over_w = greatest_quotient(live.rhs(), w, |b| *b);
        self.rounding_for(live, x_over_v, b_over_w)
    }

    /// The same, looser, by the greatest entries alone. O(1) for a residual that is fresh.
    fn rounding_by_greatest(&mut self, live: &LiveSystem) -> f64 {
        let x_over_v = live.x_max() / self.v_least * UP;
        self.rounding_for(live, x_over_v, live.rhs_most() / self.w_least * UP)
    }

    /// With at least `maxᵢ |xᵢ| / vᵢ` and `maxᵢ |bᵢ| / wᵢ`.
    fn rounding_for(&mut self, live: &LiveSystem, x_over_v: f64, b_over_w: f64) -> f64 {
        let size_over_w = (x_over_v * self.products_most(live) + b_over_w) * UP;
        let terms = live.max_row_entries;
        // What vanishes is no part of the size.
        (slack(terms, size_over_w) + slack(terms, 0.0) / self.w_least) * UP
    }

    /// At least `maxᵢ Σⱼ |aᵢⱼ| vⱼ / wᵢ`, as `wᵢ = 2 |aᵢᵢ| vᵢ − Σⱼ |aᵢⱼ| vⱼ`. O(n) after a change of `A`, else O(1).
    fn products_most(&mut self, live: &LiveSystem) -> f64 {
        let (v, w) = (self.witness.v(), self.witness.w());
        *self.products_most.get_or_insert_with(|| {
            let rows = live.nodes.iter().zip(v.iter().zip(w));
            let products = rows.map(|(node, (v, w))| 2.0 * node.diagonal_at_most() * v - w);
            greatest_quotient(&products.collect::<Vec<_>>(), w, |products| *products) * UP
        })
    }

    fn note_measurement(&mut self, measurement: u64, slacks: &[f64]) -> f64 {
        let quotient = greatest_quotient(slacks, self.witness.w(), |slack| *slack) * UP;
        self.rounding = Some(Rounding { measurement, quotient, is_close: true });
        quotient
    }
}

/// The greatest `|over(row)| / under` for positive `under`, up to rounding; infinite if one is not a number. In
/// lanes that the compiler can put side by side.
fn greatest_quotient<T>(rows: &[T], under: &[f64], over: impl Fn(&T) -> f64) -> f64 {
    const LANES: usize = 4;
    assert!(rows.len() == under.len());
    let (mut greatest, mut faults) = ([0.0_f64; LANES], [0.0; LANES]);
    let mut look = |lane: usize, row: &T, under: f64| {
        let quotient = (over(row) / under).abs();
        greatest[lane] = if quotient > greatest[lane] { quotient } else { greatest[lane] };
        // 0 but for what is not finite.
        faults[lane] += 0.0 * quotient;
    };
    let (whole, rest) = rows.as_chunks::<LANES>();
    let (under_whole, under_rest) = under.as_chunks::<LANES>();
    for (rows, under) in whole.iter().zip(under_whole) {
        (0..LANES).for_each(|lane| look(lane, &rows[lane], under[lane]));
    }
    rest.iter().zip(under_rest).for_each(|(row, under)| look(0, row, *under));
    match faults.iter().sum::<f64>() == 0.0 {
        true => greatest.into_iter().fold(0.0, f64::max),
        false => f64::INFINITY,
    }
}

#[cfg(test)]
mod tests {
    use std::f64::consts::PI;

    use super::*;
    use crate::gallery;
    use crate::types::update::{Change, Update};

    #[test]
    fn the_greatest_quotient_is_found_wherever_it_is_and_so_is_what_is_no_number() {
        for len in 1..12 {
            let under: Vec<f64> = (0..len).map(|row| 1.0 + row as f64).collect();
            for at in 0..len {
                let mut over = vec![0.5; len];
                over[at] = -7.0 * under[at];
                assert_eq!(greatest_quotient(&over, &under, |over| *over), 7.0, "{at} of {len}");
                for fault in [f64::NAN, f64::NEG_INFINITY] {
                    over[at] = fault;
                    let found = greatest_quotient(&over, &under, |over| *over);
                    assert_eq!(found, f64::INFINITY, "{fault} at {at} of {len}");
                }
            }
        }
    }

    #[test]
    fn rounding_that_is_bounded_without_a_look_at_the_matrix_covers_that_of_every_row() {
        let wave = |at: usize| (PI * (at + 1) as f64 / 21.0).sin();
        let systems = [
            (gallery::diagonally_dominant(400, 2_000, 5), vec![1.0; 400]),
            (
                gallery::poisson_2d(20, 5),
                (0..400).map(|at| wave(at / 20) * wave(at % 20)).collect(),
            ),
        ];
        for (system, v) in systems {
            let system = system.expect("the size is in range");
            let mut held = Held::of(Witness::prove(system.rows(), v).expect("an H-matrix"));
            let x: Vec<f64> = (0..400).map(|row| ((row % 9) as f64 - 4.0) * 1e3).collect();
            let threshold = 1e-8;
            let mut live = LiveSystem::new(system, &x, threshold, 10_000).unwrap();
            let slacks = live.measure_with_slacks();
            let bound = held.rounding_at_most(&live);
            let by_rows = held.note_measurement(live.measurements(), &slacks);
            assert!(by_rows <= bound && bound <= 1e4 * by_rows, "{by_rows:e} and {bound:e}");
            let at_once = held.rounding_by_greatest(&live);
            assert!(bound <= at_once && at_once <= 1e4 * bound, "{bound:e} and {at_once:e}");

            // A row that has next to nothing left of its witness is moved the most by what its rounding does.
            let (row, left) = (7, 1e-6 * held.witness().w()[7]);
            let by = (held.witness().w()[row] - left) / held.witness().v()[0];
            let mut delta = Update::default();
            delta.edit_entry(row, 0, Change::Set(live.matrix().value(row, 0).abs() + by), None);
            let applied = live.apply(&delta).unwrap();
            held.entry_changed(&applied.entries[0]);
            assert!(held.witness().holds());
            let slacks = live.measure_with_slacks();
            let bound = held.rounding_at_most(&live);
            let by_rows = held.note_measurement(live.measurements(), &slacks);
            assert!(by_rows <= bound, "{by_rows:e} and {bound:e} after a change");
            assert!(bound <= held.rounding_by_greatest(&live), "after a change");
        }
    }
}
