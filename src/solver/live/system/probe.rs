//! Row probes: recompute one row from `A`, `b` and `x` to check that its residual is small, that
//! the tracked residual agrees, and that the row matches its checksum.
//!
//! A corrupted entry of `x` is detectable in the rows that use it, until the next measurement. A
//! corrupted value of `A` or `b` stays detectable, as does an update that was accepted but not
//! stored.

use crate::live::system::LiveSystem;
use crate::live::system::slack::slack;
use crate::types::probe::{RowProbe, probe_row};

/// The allowed difference between the tracked and the probed residual, as a multiple of the row's
/// rounding bound. Both have rounding errors, they may have been computed for different `x`, and
/// the bound is accurate only to a constant factor.
const SLACK_FACTOR: f64 = 4.0;

impl LiveSystem {
    /// Recomputes one row's residual, and checks that it agrees with the tracked one and that the
    /// row matches its checksum. Changes nothing. O(entries of the row).
    pub fn probe(&self, row: usize) -> RowProbe {
        let entries = self.matrix.row(row).map(|(col, value)| (value, self.x(col as usize)));
        let probe = probe_row(row, self.rhs[row], entries);
        let allowed = self.drift() + SLACK_FACTOR * slack(probe.entries, probe.magnitude);
        RowProbe {
            // False if either residual is NaN.
            is_tracked: (self.residual(row) - probe.residual).abs() <= allowed,
            is_intact: self.is_intact(row),
            ..probe
        }
    }
}

#[cfg(test)]
mod tests {
    use rand::{RngExt, SeedableRng};
    use rand_chacha::ChaCha8Rng;

    use super::*;
    use crate::gallery;
    use crate::live::relax::relaxation_proof::{ProofBasis, RelaxationProof};
    use crate::types::update::{Change, Update};

    const ORDER: usize = 2_000;

    fn live_system() -> LiveSystem {
        let system = gallery::diagonally_dominant(ORDER, 10_000, 3).unwrap();
        LiveSystem::new(system, &[0.0; ORDER], 1e-9, 50_000).unwrap()
    }

    fn faulty_rows(system: &LiveSystem) -> Vec<usize> {
        let probes = (0..system.order()).map(|row| system.probe(row));
        probes.filter(|probe| !(probe.is_tracked && probe.is_intact)).map(|p| p.row).collect()
    }

    fn settle(system: &mut LiveSystem) {
        let basis = ProofBasis::HMatrix { margin: 1e-3 };
        let proof = RelaxationProof::new(basis, system.matrix().version()).unwrap();
        system.relax(&proof, 1 << 40).unwrap();
    }

    /// Applies thousands of updates of all sizes, including insertions and deletions, with
    /// relaxation in between.
    #[test]
    fn valid_updates_cause_no_false_positives() {
        let mut system = live_system();
        let mut rng = ChaCha8Rng::seed_from_u64(5);
        for round in 0..40 {
            for _ in 0..100 {
                let (row, col) = (rng.random_range(0..ORDER), rng.random_range(0..ORDER));
                let mut update = Update::default();
                let size = 10f64.powi(rng.random_range(-9..9));
                update.edit_rhs(row, Change::Set(size * (rng.random::<f64>() - 0.5)), None);
                // Small enough to preserve diagonal dominance.
                let value = if rng.random() { 1e-4 * rng.random::<f64>() } else { 0.0 };
                if row != col {
                    update.edit_entry(row, col, Change::Set(value), None);
                }
                system.apply(&update).unwrap();
            }
            if round % 2 == 0 {
                settle(&mut system);
            }
            if round % 10 == 0 {
                system.merge();
            }
            assert_eq!(faulty_rows(&system), [0; 0], "round {round}");
        }
    }

    #[test]
    fn corrupted_x_is_detected_in_every_dependent_row() {
        let mut system = live_system();
        settle(&mut system);
        let mut rows: Vec<usize> =
            system.matrix().column(700).map(|(row, _)| row as usize).collect();
        system.nodes[700].x += 1e-6;
        rows.sort_unstable();
        assert_eq!(faulty_rows(&system), rows);
        // After a measurement the residual is consistent again, and simply shows that `x` is less
        // accurate.
        system.measure();
        assert_eq!(faulty_rows(&system), [0; 0]);
        assert!(!system.is_settled());
    }

    #[test]
    fn corrupted_matrix_is_detected_after_measurement() {
        for factor in [f64::EPSILON, 1e-3, -2.0] {
            let mut system = live_system();
            let (col, value) = system.matrix().row(31).nth(1).unwrap();
            let (slot, _) = system.matrix.locate(31, col as usize);
            system.matrix.set(31, col as usize, slot, value * (1.0 + factor));
            system.measure();
            settle(&mut system);
            assert_eq!(faulty_rows(&system), [31]);
        }
    }

    #[test]
    fn lost_update_is_detected() {
        let mut system = live_system();
        let (old, row) = (system.rhs()[8], 8);
        let mut update = Update::default();
        update.edit_rhs(row, Change::Set(old + 1.0), None);
        system.apply(&update).unwrap();
        system.rhs[row] = old;
        system.measure();
        settle(&mut system);
        assert_eq!(faulty_rows(&system), [row]);
    }

    /// The detection probability is `1 − C(n − m, k) / C(n, k)` if `m` of `n` rows are faulty and
    /// `k` are sampled.
    #[test]
    fn detection_rate_matches_hypergeometric_formula() {
        let mut system = live_system();
        settle(&mut system);
        system.nodes[700].x += 1e-6;
        let (slot, value) = system.matrix.locate(31, 31);
        system.matrix.set(31, 31, slot, value * (1.0 + 1e-9));
        let faulty = faulty_rows(&system).len();
        let mut rng = ChaCha8Rng::seed_from_u64(8);
        for rows in [20, 100, 400] {
            let detected = (0..4_000).filter(|_| {
                let sample = rand::seq::index::sample(&mut rng, ORDER, rows);
                let mut probe = sample.iter().map(|row| system.probe(row));
                probe.any(|probe| !(probe.is_tracked && probe.is_intact))
            });
            let found = detected.count() as f64 / 4_000.0;
            let missed = (0..faulty).map(|j| (ORDER - rows - j) as f64 / (ORDER - j) as f64);
            let expected = 1.0 - missed.product::<f64>();
            // Five standard deviations for 4,000 trials.
            let tolerance = 5.0 * (expected * (1.0 - expected) / 4_000.0).sqrt();
            assert!(
                (found - expected).abs() <= tolerance,
                "{rows} rows: expected a detection rate of {expected}, found {found}"
            );
        }
    }
}
