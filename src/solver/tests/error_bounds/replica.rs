//! Checks the residual bounds that validators sign against residuals computed in exact arithmetic.

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::exact::Exact;
use crate::advanced::{LinearSystem, MatrixArrays, Replica};

fn sum_of_squares(values: impl IntoIterator<Item = Exact>) -> Exact {
    values
        .into_iter()
        .fold(Exact::from_f64(0.0), |sum, value| sum.minus(&value.times(&value)))
        .abs()
}

#[test]
fn residual_bounds_hold_even_at_rounding_level() {
    let mut rng = ChaCha8Rng::seed_from_u64(1);
    for case in 0..2_000 {
        let order = 1 + case % 7;
        let exponents = [0..1, -12..12, -165..-150][case % 3].clone();
        let mut sample =
            |_| rng.random_range(-1.0..1.0) * 10f64.powi(rng.random_range(exponents.clone()));
        let [values, x]: [Vec<f64>; 2] =
            [order * order, order].map(|count| (0..count).map(&mut sample).collect());
        let b: Vec<f64> =
            values.chunks(order).map(|row| row.iter().zip(&x).map(|(a, x)| a * x).sum()).collect();
        let row_residual = |(row, b): (&[f64], &f64)| {
            row.iter().zip(&x).fold(Exact::from_f64(*b), |residual, (a, x)| {
                residual.minus(&Exact::from_f64(*a).times(&Exact::from_f64(*x)))
            })
        };
        let residual = sum_of_squares(values.chunks(order).zip(&b).map(row_residual));
        let scale = sum_of_squares(b.iter().copied().map(Exact::from_f64));
        let system =
            LinearSystem::assemble(order, order, MatrixArrays::Dense { values }, b).unwrap();
        let mut replica = Replica::from(system);
        let bounds = replica.residual_bounds(&x);
        let [norm, relative] =
            [bounds.norm, bounds.relative].map(|bound| sum_of_squares([Exact::from_f64(bound)]));
        assert!(!residual.exceeds(&norm), "{case}");
        assert!(
            !scale.exceeds(&Exact::from_f64(0.0)) || !residual.exceeds(&relative.times(&scale)),
            "{case}"
        );
        assert!(
            case % 3 > 0 || bounds.norm < 1.001 * residual.to_f64().sqrt() + 1e-28,
            "case {case}: the bound is not tight"
        );
        assert_eq!(replica.residual_bounds(&vec![f64::NAN; order]).norm, f64::INFINITY);
    }
}
