//! One row looked at afresh, from what is stored and from nothing that was kept about it: whether its
//! residual is small, whether the one that is kept is true, and whether the row is what was accepted.
//!
//! An altered `x` shows in the rows that it enters, until the next measurement. An altered value of `A` or `b` shows
//! for good, and so does a change that was accepted but not stored.

use crate::live::system::LiveSystem;
use crate::live::system::slack::slack;
use crate::types::probe::{RowProbe, probe_row};

/// A kept residual is based on a measurement that may have rounded by as much as one of now; both may have
/// been taken with another `x`, and the bound of a row is exact to a factor.
const SLACK_FACTOR: f64 = 4.0;

impl LiveSystem {
    /// Looks at a row. O(its entries); nothing changes.
    pub fn probe(&self, row: usize) -> RowProbe {
        let entries = self.matrix.row(row).map(|(col, value)| (value, self.x(col as usize)));
        let probe = probe_row(row, self.rhs[row], entries);
        let allowed = self.drift() + SLACK_FACTOR * slack(probe.entries, probe.magnitude);
        RowProbe {
            // Not so where one of them is no number.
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

    /// Thousands of changes of every size, new entries and deletions, with relaxation in between.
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
                // Small beside the diagonal, so that it stays dominant.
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
        // A measurement makes it what it is: an x that is off by a little more, and says so.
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

    /// `1 − C(n − m, k) / C(n, k)` for `m` rows that show it, `k` rows drawn out of `n`.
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
            // Five standard deviations of as many draws.
            let tolerance = 5.0 * (expected * (1.0 - expected) / 4_000.0).sqrt();
            assert!(
                (found - expected).abs() <= tolerance,
                "{rows} rows: {found}, by formula {expected}"
            );
        }
    }
}
