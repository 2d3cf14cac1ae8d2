//! A scaling vector with cached bounds on its minima and on the rounding error of the last residual
//! measurement. The bounds are maintained in O(1) per update, and tightened by a pass over `A` only
//! when that is worth its cost.
//!
//! In this module, `v` is the scaling vector, `w = ⟨A⟩ v` holds the diagonal dominance of each row
//! after scaling by `v`, and `sᵢ` bounds the rounding error of measuring the residual of row `i`.

use crate::bounds::ScalingVector;
use crate::live::system::slack::slack;
use crate::live::system::{EntryChange, LiveSystem};

/// Up to this many unknowns, the error bound uses every row's own residual. Larger systems use only
/// a bound on the largest residual.
const MAX_EXACT_ORDER: usize = 1 << 15;

/// A rounding bound of at most this fraction of the error bound is not tightened further.
const NEGLIGIBLE_ROUNDING: f64 = 1.0 / 64.0;

/// The factor by which bounds are rounded up. It exceeds the rounding error of the few operations
/// that compute them.
pub(super) const ROUND_UP: f64 = 1.0 + 16.0 * f64::EPSILON;

/// The scaling vector that proves `A` an H-matrix, with cached minima and rounding bounds that make
/// the error bound of `x` cheap to compute under updates.
#[derive(Debug)]
pub(super) struct TrackedScaling {
    scaling: ScalingVector,
    min_v: f64,
    /// Lower bounds on `minᵢ wᵢ` and `minᵢ wᵢ / vᵢ`, where `wᵢ` is the diagonal dominance of row
    /// `i` after scaling `A` by `v`.
    min_w: f64,
    min_margin: f64,
    /// Whether an update may have raised the smallest scaled diagonal dominance `minᵢ wᵢ`, so that
    /// recomputing `min_w` could tighten the error bound.
    is_loose: bool,
    /// An upper bound on `maxᵢ Σⱼ |aᵢⱼ| vⱼ / wᵢ`, the ratio of a row's magnitude to its diagonal
    /// dominance after scaling by `v`, if known for the current `A`.
    max_product_ratio: Option<f64>,
    /// The bound on the rounding error of the last residual measurement.
    rounding: Option<RoundingBound>,
}

/// An upper bound on `maxᵢ sᵢ / wᵢ`, where `sᵢ` bounds the rounding error of row `i` in one
/// residual measurement.
#[derive(Debug, Clone, Copy)]
struct RoundingBound {
    measurement: u64,
    quotient: f64,
    /// Whether the bound on the residual's rounding error comes from a pass over `A`, so that
    /// another pass would not improve it.
    is_tight: bool,
}

impl TrackedScaling {
    pub fn new(scaling: ScalingVector) -> Self {
        let mut tracked = Self {
            min_v: scaling.v().iter().copied().fold(f64::INFINITY, f64::min),
            scaling,
            min_w: 0.0,
            min_margin: 0.0,
            is_loose: true,
            max_product_ratio: None,
            rounding: None,
        };
        tracked.recompute_minima();
        tracked
    }

    fn recompute_minima(&mut self) {
        let (v, w) = (self.scaling.v(), self.scaling.w());
        self.min_w = w.iter().copied().fold(f64::INFINITY, f64::min);
        self.min_margin = v.iter().zip(w).map(|(v, w)| w / v).fold(f64::INFINITY, f64::min);
        self.is_loose = false;
    }

    pub fn entry_changed(&mut self, change: &EntryChange) {
        let before = self.scaling.w()[change.row];
        self.scaling.update_entry(change.row, change.col, change.old, change.new);
        let after = self.scaling.w()[change.row];
        self.is_loose |= after > before && before <= self.min_w;
        self.min_w = self.min_w.min(after);
        self.min_margin = self.min_margin.min(after / self.scaling.v()[change.row]);
        self.max_product_ratio = None;
        if after < before {
            // The row's quotient grows by `before / after`, and it may have been the largest.
            self.rounding = self.rounding.filter(|_| after > 0.0).map(|rounding| RoundingBound {
                quotient: rounding.quotient * (before / after) * ROUND_UP,
                ..rounding
            });
        }
    }

    pub fn scaling(&self) -> &ScalingVector {
        &self.scaling
    }

    /// Returns a lower bound on `minᵢ wᵢ / vᵢ`: how much diagonal dominance any row can lose before
    /// the H-matrix proof fails. O(1), or O(n) after a violated row became valid again.
    pub fn margin(&mut self) -> f64 {
        if self.min_margin <= 0.0 {
            self.recompute_minima();
        }
        self.min_margin
    }

    /// Returns an upper bound on `maxᵢ |b − A x|ᵢ / wᵢ`. The scaling vector must be valid, and
    /// `max_residual` must bound every tracked `|rᵢ|`. O(n), plus a matrix-vector product if the
    /// residual has to be measured.
    pub fn quotient(&mut self, live: &mut LiveSystem, max_residual: f64) -> f64 {
        if self.is_loose {
            self.recompute_minima();
        }
        // A measured residual may exceed the tracked one by the drift.
        let max_residual = max_residual + live.drift();
        if self.cached_rounding(live).is_none() && !live.is_fresh() {
            live.measure();
        }
        let mut tracked_quotient = self.tracked_quotient(live, max_residual);
        let measurements = live.measurements();
        let rounding = self.rounding_bound(tracked_quotient, live);
        if live.measurements() != measurements {
            tracked_quotient = self.tracked_quotient(live, max_residual);
        }
        let underflow = if max_residual > 0.0 { f64::MIN_POSITIVE } else { 0.0 };
        (tracked_quotient + live.drift() / self.min_w + rounding + underflow) * ROUND_UP
    }

    /// Returns `maxᵢ |rᵢ| / wᵢ`, rounded up: the largest ratio of a row's tracked residual to its
    /// scaled diagonal dominance. O(n).
    fn exact_tracked_quotient(&self, live: &LiveSystem) -> f64 {
        max_quotient(&live.nodes, self.scaling.w(), |node| node.r) * ROUND_UP
    }

    /// Returns an upper bound on `maxᵢ |rᵢ| / wᵢ`, the largest ratio of a row's tracked residual to
    /// its scaled diagonal dominance. Large systems use only `max_residual`.
    fn tracked_quotient(&self, live: &LiveSystem, max_residual: f64) -> f64 {
        match live.order() <= MAX_EXACT_ORDER || !max_residual.is_finite() {
            true => self.exact_tracked_quotient(live),
            false => max_residual / self.min_w * ROUND_UP,
        }
    }

    /// Returns the cached rounding bound if it belongs to the last residual measurement.
    fn cached_rounding(&self, live: &LiveSystem) -> Option<RoundingBound> {
        self.rounding.filter(|rounding| rounding.measurement == live.measurements())
    }

    /// Returns an upper bound on `maxᵢ sᵢ / wᵢ`, where `sᵢ` bounds the rounding error of row `i` in
    /// the last residual measurement.
    ///
    /// If the residual is unchanged since that measurement, an O(n) overestimate is used as long as
    /// it is negligible compared with `tracked_quotient`. Otherwise the residual is measured in a
    /// pass over `A`. The result is cached until the next measurement.
    fn rounding_bound(&mut self, tracked_quotient: f64, live: &mut LiveSystem) -> f64 {
        if self.cached_rounding(live).is_none() && live.is_fresh() {
            let coarse = self.rounding_from_maxima(live);
            let quotient = match coarse <= NEGLIGIBLE_ROUNDING * tracked_quotient {
                true => coarse,
                false => self.rounding_from_vectors(live),
            };
            let measurement = live.measurements();
            self.rounding = Some(RoundingBound { measurement, quotient, is_tight: false });
        }
        let cached = self.cached_rounding(live);
        let is_enough = |cached: &RoundingBound| {
            cached.is_tight || cached.quotient <= NEGLIGIBLE_ROUNDING * tracked_quotient
        };
        match cached.filter(is_enough) {
            Some(cached) => cached.quotient,
            None => {
                let slacks = live.measure_with_slacks();
                self.record_measurement(live.measurements(), &slacks)
            }
        }
    }

    /// Returns an upper bound on `maxᵢ sᵢ / wᵢ`, where `sᵢ` is the rounding error of measuring row
    /// `i` at the current `x`. Does not read `A`: the products of a row sum to at most
    /// `Σⱼ |aᵢⱼ| vⱼ` times `maxⱼ |xⱼ| / vⱼ`. O(n).
    fn rounding_from_vectors(&mut self, live: &LiveSystem) -> f64 {
        let (v, w) = (self.scaling.v(), self.scaling.w());
        let x_over_v = max_quotient(&live.nodes, v, |node| node.x);
        let b_over_w = max_quotient(live.rhs(), w, |b| *b);
        self.rounding_from_ratios(live, x_over_v, b_over_w)
    }

    /// Bounds the rounding error of a row's residual, relative to its scaled diagonal dominance,
    /// from only the largest entries of `x` and `b`. Looser than `rounding_from_vectors`, but O(1)
    /// if the residual is fresh.
    fn rounding_from_maxima(&mut self, live: &LiveSystem) -> f64 {
        let x_over_v = live.x_max() / self.min_v * ROUND_UP;
        self.rounding_from_ratios(live, x_over_v, live.rhs_max_bound() / self.min_w * ROUND_UP)
    }

    /// Bounds the rounding error of any row's residual, divided by its scaled diagonal dominance
    /// `wᵢ`, given upper bounds on `maxᵢ |xᵢ| / vᵢ` and `maxᵢ |bᵢ| / wᵢ`.
    fn rounding_from_ratios(&mut self, live: &LiveSystem, x_over_v: f64, b_over_w: f64) -> f64 {
        let size_over_w = (x_over_v * self.max_product_ratio(live) + b_over_w) * ROUND_UP;
        let terms = live.max_row_entries;
        // The second term covers underflow, which does not scale with the size of the row.
        (slack(terms, size_over_w) + slack(terms, 0.0) / self.min_w) * ROUND_UP
    }

    /// Returns an upper bound on `maxᵢ Σⱼ |aᵢⱼ| vⱼ / wᵢ`, using `wᵢ = 2 |aᵢᵢ| vᵢ − Σⱼ |aᵢⱼ| vⱼ`.
    /// O(n) after `A` has changed, otherwise O(1).
    fn max_product_ratio(&mut self, live: &LiveSystem) -> f64 {
        let (v, w) = (self.scaling.v(), self.scaling.w());
        *self.max_product_ratio.get_or_insert_with(|| {
            let rows = live.nodes.iter().zip(v.iter().zip(w));
            let products = rows.map(|(node, (v, w))| 2.0 * node.diagonal_bound() * v - w);
            max_quotient(&products.collect::<Vec<_>>(), w, |products| *products) * ROUND_UP
        })
    }

    fn record_measurement(&mut self, measurement: u64, slacks: &[f64]) -> f64 {
        let quotient = max_quotient(slacks, self.scaling.w(), |slack| *slack) * ROUND_UP;
        self.rounding = Some(RoundingBound { measurement, quotient, is_tight: true });
        quotient
    }
}

/// Returns the largest `|numerator(row)| / denominator` up to rounding, or infinity if any quotient
/// is not finite. Denominators must be positive. Uses independent lanes so that the compiler can
/// vectorize the loop.
fn max_quotient<T>(rows: &[T], denominators: &[f64], numerator: impl Fn(&T) -> f64) -> f64 {
    const LANES: usize = 4;
    assert!(rows.len() == denominators.len());
    let (mut max, mut non_finite) = ([0.0_f64; LANES], [0.0; LANES]);
    let mut accumulate = |lane: usize, row: &T, denominators: f64| {
        let quotient = (numerator(row) / denominators).abs();
        max[lane] = if quotient > max[lane] { quotient } else { max[lane] };
        // Stays 0 unless a quotient is NaN or infinite.
        non_finite[lane] += 0.0 * quotient;
    };
    let (chunks, rest) = rows.as_chunks::<LANES>();
    let (denominator_chunks, denominator_rest) = denominators.as_chunks::<LANES>();
    for (rows, denominators) in chunks.iter().zip(denominator_chunks) {
        (0..LANES).for_each(|lane| accumulate(lane, &rows[lane], denominators[lane]));
    }
    rest.iter()
        .zip(denominator_rest)
        .for_each(|(row, denominators)| accumulate(0, row, *denominators));
    match non_finite.iter().sum::<f64>() == 0.0 {
        true => max.into_iter().fold(0.0, f64::max),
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
    fn max_quotient_finds_maximum_and_non_finite_at_any_index() {
        for len in 1..12 {
            let denominators: Vec<f64> = (0..len).map(|row| 1.0 + row as f64).collect();
            for index in 0..len {
                let mut numerator = vec![0.5; len];
                numerator[index] = -7.0 * denominators[index];
                assert_eq!(
                    max_quotient(&numerator, &denominators, |numerator| *numerator),
                    7.0,
                    "{index} of {len}"
                );
                for value in [f64::NAN, f64::NEG_INFINITY] {
                    numerator[index] = value;
                    let found = max_quotient(&numerator, &denominators, |numerator| *numerator);
                    assert_eq!(found, f64::INFINITY, "{value} at {index} of {len}");
                }
            }
        }
    }

    #[test]
    fn matrix_free_rounding_bound_covers_every_row() {
        let wave = |index: usize| (PI * (index + 1) as f64 / 21.0).sin();
        let systems = [
            (gallery::diagonally_dominant(400, 2_000, 5), vec![1.0; 400]),
            (
                gallery::poisson_2d(20, 5),
                (0..400).map(|index| wave(index / 20) * wave(index % 20)).collect(),
            ),
        ];
        for (system, v) in systems {
            let system = system.expect("the size is in range");
            let mut tracked = TrackedScaling::new(
                ScalingVector::verify(system.rows(), v).expect("the matrix is an H-matrix"),
            );
            let x: Vec<f64> = (0..400).map(|row| ((row % 9) as f64 - 4.0) * 1e3).collect();
            let threshold = 1e-8;
            let mut live = LiveSystem::new(system, &x, threshold, 10_000).unwrap();
            let slacks = live.measure_with_slacks();
            let bound = tracked.rounding_from_vectors(&live);
            let by_rows = tracked.record_measurement(live.measurements(), &slacks);
            assert!(
                by_rows <= bound && bound <= 1e4 * by_rows,
                "by rows: {by_rows:e}, from vectors: {bound:e}"
            );
            let coarse = tracked.rounding_from_maxima(&live);
            assert!(
                bound <= coarse && coarse <= 1e4 * bound,
                "from vectors: {bound:e}, from maxima: {coarse:e}"
            );

            // Rounding matters most in a row whose `w` has shrunk almost to zero.
            let (row, margin) = (7, 1e-6 * tracked.scaling().w()[7]);
            let increment = (tracked.scaling().w()[row] - margin) / tracked.scaling().v()[0];
            let mut update = Update::default();
            update.edit_entry(
                row,
                0,
                Change::Set(live.matrix().value(row, 0).abs() + increment),
                None,
            );
            let applied = live.apply(&update).unwrap();
            tracked.entry_changed(&applied.entries[0]);
            assert!(tracked.scaling().is_valid());
            let slacks = live.measure_with_slacks();
            let bound = tracked.rounding_from_vectors(&live);
            let by_rows = tracked.record_measurement(live.measurements(), &slacks);
            assert!(
                by_rows <= bound,
                "after an update, by rows: {by_rows:e}, from vectors: {bound:e}"
            );
            assert!(bound <= tracked.rounding_from_maxima(&live), "after an update");
        }
    }
}
