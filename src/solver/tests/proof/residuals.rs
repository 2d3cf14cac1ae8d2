//! The bounds that witnesses sign, against residuals in whole numbers.

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::exact::Exact;
use crate::advanced::{LinearSystem, MatrixArrays, Replica};

fn squares(values: impl IntoIterator<Item = Exact>) -> Exact {
    values.into_iter().fold(Exact::of(0.0), |sum, value| sum.minus(&value.times(&value))).abs()
}

#[test]
fn the_bounds_of_a_replica_hold_exactly_also_where_the_residual_is_all_rounding() {
    let mut draws = ChaCha8Rng::seed_from_u64(1);
    for case in 0..2_000 {
        let (order, exponents) = (1 + case % 7, [0..1, -12..12, -165..-150][case % 3].clone());
        let mut draw =
            |_| draws.random_range(-1.0..1.0) * 10f64.powi(draws.random_range(exponents.clone()));
        let [values, x]: [Vec<f64>; 2] =
            [order * order, order].map(|count| (0..count).map(&mut draw).collect());
        let rhs: Vec<f64> =
            values.chunks(order).map(|row| row.iter().zip(&x).map(|(a, x)| a * x).sum()).collect();
        let of_row = |(row, b): (&[f64], &f64)| {
            row.iter().zip(&x).fold(Exact::of(*b), |rest, (a, x)| {
                rest.minus(&Exact::of(*a).times(&Exact::of(*x)))
            })
        };
        let residual = squares(values.chunks(order).zip(&rhs).map(of_row));
        let scale = squares(rhs.iter().copied().map(Exact::of));
        let system =
            LinearSystem::assemble(order, order, MatrixArrays::Dense { values }, rhs).unwrap();
        let mut replica = Replica::from(system);
        let bounds = replica.residual_bounds(&x);
        let [norm, relative] =
            [bounds.norm, bounds.relative].map(|bound| squares([Exact::of(bound)]));
        assert!(!residual.is_above(&norm), "{case}");
        assert!(
            !scale.is_above(&Exact::of(0.0)) || !residual.is_above(&relative.times(&scale)),
            "{case}"
        );
        assert!(
            case % 3 > 0 || bounds.norm < 1.001 * residual.to_f64().sqrt() + 1e-28,
            "{case} is not tight"
        );
        assert_eq!(replica.residual_bounds(&vec![f64::NAN; order]).norm, f64::INFINITY);
    }
}
