//! Solutions that decay below the range of an `f64`.

use proptest::prelude::*;

use super::problem::Problem;
use crate::{Factorization, Matrix, Orientation, SolveOptions};

const ORDER: usize = 1_000;

proptest! {
    #[test]
    fn underflow_passes_the_check_at_any_scale_of_the_rows(
        scale_exponent in 0..60_i32,
        penalty_exponent in 0..40_i32,
        orientation in prop::sample::select(vec![Orientation::Normal, Orientation::Transposed]),
    ) {
        // A chain whose solution decays by a factor of about 10 at each step. Each link has a penalized wall.
        let scale = 10_f64.powi(scale_exponent);
        let mut triplets = vec![];
        let mut link = |first: usize, second: usize| {
            triplets.extend([(first, second, -0.1 * scale), (second, first, -0.1 * scale)]);
        };
        for node in 0..ORDER {
            link(node, ORDER + node);
            if node > 0 {
                link(node - 1, node);
            }
        }
        let wall = scale * 10_f64.powi(penalty_exponent);
        triplets.extend((0..ORDER).flat_map(|node| [(node, node, scale), (ORDER + node, ORDER + node, wall)]));

        let lu = Factorization::new(Matrix::from_triplets(2 * ORDER, triplets)).unwrap();
        let mut x = vec![0.0; 2 * ORDER];
        x[0] = scale;
        let options = SolveOptions { orientation, ..SolveOptions::default() };
        let report = lu.solve_in_place_with(&mut x, options).unwrap();

        prop_assert_eq!(x[ORDER - 1], 0.0);
        prop_assert_eq!(report.refinements, 0);
        prop_assert!(report.backward_error <= Some(1e-14));
    }
}

#[test]
fn solution_that_is_tiny_as_a_whole_is_still_refined() {
    // The first pivot costs eight digits.
    let values = [1.3e-9, 0.7, 0.9, 1.1].map(|value| 1e300 * value);
    let problem =
        Problem { n: 2, rows: vec![0, 0, 1, 1], cols: vec![0, 1, 0, 1], values: values.to_vec() };
    let b = [300.0, 1_700.0];

    let mut x = b;
    Factorization::new(problem.matrix()).unwrap().solve_in_place(&mut x).unwrap();
    assert!(problem.backward_error(Orientation::Normal, &b, &x) < 1e-13);
}
