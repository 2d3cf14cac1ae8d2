//! What-if cases and sensitivities on systems that are given by a matrix.

use super::*;
use crate::tests::oracle::system_from_dense;

/// Returns a nonsymmetric matrix with badly scaled rows. Without a diagonal it needs pivoting.
fn random_matrix(random: &mut TestRng, n: usize, shift: usize) -> Vec<Vec<f64>> {
    let row = |row: usize| {
        let mut values = Vec::from_iter((0..n).map(|_| random.number() * random.below(2) as f64));
        values[row] = 0.0;
        values[(row + shift) % n] = 4.0;
        let scale = 1e3_f64.powf(random.number());
        values.into_iter().map(|value| scale * value).collect()
    };
    (0..n).map(row).collect()
}

fn snapshot(a: &Vec<Vec<f64>>, b: &[f64], outputs: Vec<Output>) -> WhatIf {
    let network = Network::new(NetworkDefinition { order: b.len(), outputs, ..Default::default() });
    let (a, b) = system_from_dense(a, b.to_vec()).into_parts();
    WhatIf::new(a, b, network.ok(), &Options::default(), &CancelToken::new()).unwrap()
}

#[test]
fn case_equals_the_exact_solution_of_the_changed_system() {
    for seed in 0..200 {
        let random = &mut TestRng::seeded(seed);
        let n = 6;
        let mut a = random_matrix(random, n, seed as usize % 2);
        let mut b = Vec::from_iter(a.iter().map(|row| row.iter().sum::<f64>() * random.number()));
        let what_if = snapshot(&a, &b, vec![]);
        let mut case = Update::new();
        let before = exact::solution(&a.concat(), &b).unwrap();
        for _ in 0..=random.below(5) {
            let row = random.below(n);
            let col = random.below(n);
            let change = b[row] * random.number();
            a[row][col] += change;
            b[col] *= 2.0;
            case.add_entry(row, col, change).set_b(col, b[col]);
        }
        let result = evaluate(&what_if, &[case], &Report::LargestMoves(n)).remove(0);
        let x = exact::solution(&a.concat(), &b).unwrap();
        assert!(result.method != CaseMethod::FromScratch && result.values.len() == n);
        for output in &result.values {
            exact::assert_within(
                &exact::error(&x[number(&output.name)], output.value.unwrap()),
                output.error_bound,
                seed,
            );
            assert!(
                output.error_bound < 1e-6
                    && (output.base.unwrap() - before[number(&output.name)].to_f64()).abs() < 1e-12
            );
        }
        assert!(
            result
                .values
                .is_sorted_by_key(|output| -(output.value.unwrap() - output.base.unwrap()).abs())
        );
    }
}

#[test]
fn bound_covers_a_case_that_changes_an_entry_by_orders_of_magnitude() {
    let mut a = vec![vec![1.0, 1.0], vec![0.3, 0.0]];
    let b = [1000.0, 0.001];
    let what_if = snapshot(&a, &b, vec![]);
    for value in [1e-6, 1e3, 1e6, 1e9] {
        a[0][0] = value;
        let case = Update::new().set_entry(0, 0, value).clone();
        let x = exact::solution(&a.concat(), &b).unwrap();
        for output in evaluate(&what_if, &[case], &Report::LargestMoves(2)).remove(0).values {
            exact::assert_within(
                &exact::error(&x[number(&output.name)], output.value.unwrap()),
                output.error_bound,
                value,
            );
        }
    }
}

#[test]
fn repeating_a_large_output_is_rejected() {
    let terms = vec![(0.into(), 1.0); 1 << 10];
    let limits = Limits::default();
    let what_if = snapshot(
        &vec![vec![1.0]],
        &[1.0],
        vec![Output { name: "y".into(), terms, offset: 0.0, limits }],
    );
    let read = |count| what_if.base(&OutputSelection::Listed(vec!["y".into(); count]));
    assert!(read(2).is_ok() && read(1025).is_err());
}

#[test]
fn case_that_makes_the_matrix_singular_is_an_error_in_its_place() {
    let what_if = snapshot(&vec![vec![0.3, 0.7], vec![0.6, 0.1]], &[1.0, 1.0], vec![]);
    let cases = [
        Update::new().set_entry(1, 1, 1.4).clone(),
        Update::new(),
        Update::new().set_entry(2, 0, 1.0).clone(),
    ];
    let results = what_if.evaluate(&cases, &Report::Limits, &CancelToken::new()).unwrap();
    let codes = Vec::from_iter(
        results.iter().map(|result| result.as_ref().err().map(|error| error.kind().code())),
    );
    assert_eq!(codes, [Some("singular"), None, Some("invalid_update")]);
}

#[test]
fn cases_are_iterated_if_no_factor_fits_in_memory() {
    let (a, b) = gallery::poisson_3d(14, 1).unwrap().into_parts();
    let options = Options { max_memory_bytes: 1_500_000, ..Options::default() };
    let case = [Update::new().add_entry(7, 7, 3.0).clone()];
    let report = Report::Entries(vec![7.into()]);
    let evaluate_with = |options: Options| {
        let what_if =
            WhatIf::new(a.clone(), b.clone(), None, &options, &CancelToken::new()).unwrap();
        (what_if.is_iterative(), evaluate(&what_if, &case, &report).remove(0).values.remove(0))
    };
    let (is_iterative, iterated) = evaluate_with(options);
    let (is_default_iterative, factorized) = evaluate_with(Options::default());
    assert!(is_iterative && !is_default_iterative && iterated.error_bound < 1e-6);
    let difference = iterated.value.unwrap() - factorized.value.unwrap();
    assert!(difference.abs() <= iterated.error_bound + factorized.error_bound);
}

#[test]
fn sensitivities_to_entries_match_finite_differences() {
    let a = vec![vec![4.0, 1.0, 0.0], vec![-2.0, 5.0, 1.0], vec![0.5, 0.0, 3.0]];
    let b = [1.0, 2.0, 3.0];
    let terms = vec![(0.into(), 2.0), (2.into(), -1.0)];
    let output = Output { name: "y".into(), terms, offset: 1.0, limits: Limits::default() };
    let found =
        snapshot(&a, &b, vec![output]).sensitivities(&"y".into(), 5, &CancelToken::new()).unwrap();
    let y = |a: &[Vec<f64>]| {
        let x = exact::solution(&a.concat(), &b).unwrap();
        2.0 * x[0].to_f64() - x[2].to_f64() + 1.0
    };
    assert!((found.output.value.unwrap() - y(&a)).abs() < 1e-14 && found.entries.len() == 5);
    for EntrySensitivity { row, col, derivative } in found.entries {
        let mut changed = a.clone();
        changed[number(&row)][number(&col)] += 1e-7;
        assert!(((y(&changed) - y(&a)) / 1e-7 - derivative).abs() < 1e-6);
    }
}
