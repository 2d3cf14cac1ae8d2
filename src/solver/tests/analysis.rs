//! Tests of the matrix analysis, against dense implementations of the definitions and on real power
//! grids.

use proptest::prelude::*;

use crate::advanced::analysis::{
    Analysis, Definiteness, DominanceKind, Entry, StructuralRank, Verdict,
};
use crate::advanced::{LinearSystem, MatrixArrays, Outcome};
use crate::analysis::SYMMETRY_ROUNDING;
use crate::tests::support::{power_grid, solve, system_from_dense};
use crate::{MethodName, Options};

type Dense = Vec<Vec<f64>>;

fn analyze(dense: &Dense) -> Analysis {
    let n = dense.len();
    let arrays = MatrixArrays::Dense { values: dense.concat() };
    Analysis::new(&LinearSystem::assemble(n, n, arrays, vec![0.0; n]).unwrap())
}

fn transposed(dense: &Dense) -> Dense {
    let n = dense.len();
    (0..n).map(|i| (0..n).map(|j| dense[j][i]).collect()).collect()
}

/// Returns the dominance gap `|a_ii| − Σ_{j≠i} |a_ij|` of each row. Exact for small integers.
fn gaps(dense: &Dense) -> Vec<f64> {
    let off_diagonal = |i: usize| -> f64 {
        dense[i].iter().enumerate().filter(|(j, _)| *j != i).map(|(_, a)| a.abs()).sum()
    };
    (0..dense.len()).map(|i| dense[i][i].abs() - off_diagonal(i)).collect()
}

/// Returns the transitive closure of the matrix graph, by Warshall's algorithm.
fn reachable(dense: &Dense) -> Vec<Vec<bool>> {
    let n = dense.len();
    let mut reach: Vec<Vec<bool>> =
        (0..n).map(|i| (0..n).map(|j| i == j || dense[i][j] != 0.0).collect()).collect();
    for through in 0..n {
        for from in 0..n {
            for to in 0..n {
                reach[from][to] |= reach[from][through] && reach[through][to];
            }
        }
    }
    reach
}

fn expected_dominance(dense: &Dense) -> DominanceKind {
    let gaps = gaps(dense);
    let reach = reachable(dense);
    let n = dense.len();
    let reaches_strict = |i: usize| (0..n).any(|j| reach[i][j] && gaps[j] > 0.0);
    if gaps.iter().any(|gap| *gap < 0.0) {
        DominanceKind::None
    } else if gaps.iter().all(|gap| *gap > 0.0) {
        DominanceKind::Strict
    } else if !(0..n).all(reaches_strict) {
        DominanceKind::Weak
    } else if reach.iter().flatten().all(|reached| *reached) {
        DominanceKind::Irreducible
    } else {
        DominanceKind::WeaklyChained
    }
}

/// Returns the inverse by Gauss-Jordan elimination with partial pivoting, or `None` if the matrix
/// is singular.
fn inverse(dense: &Dense) -> Option<Dense> {
    let n = dense.len();
    let mut work: Dense = (0..n)
        .map(|i| {
            let unit = (0..n).map(|j| f64::from(u8::from(i == j)));
            dense[i].iter().copied().chain(unit).collect()
        })
        .collect();
    for col in 0..n {
        let pivot = (col..n).max_by(|i, j| work[*i][col].abs().total_cmp(&work[*j][col].abs()))?;
        if work[pivot][col].abs() < 1e-10 {
            return None;
        }
        work.swap(col, pivot);
        let pivot_row: Vec<f64> = work[col].iter().map(|a| a / work[col][col]).collect();
        for row in (0..n).filter(|row| *row != col) {
            let factor = work[row][col];
            work[row].iter_mut().zip(&pivot_row).for_each(|(a, p)| *a -= factor * p);
        }
        work[col] = pivot_row;
    }
    Some(work.into_iter().map(|row| row[n..].to_vec()).collect())
}

/// Returns whether `dense` is an H-matrix, by the definition: its comparison matrix has a
/// nonnegative inverse.
fn is_h_matrix(dense: &Dense) -> bool {
    let n = dense.len();
    let entry = |i: usize, j: usize| if i == j { dense[i][j].abs() } else { -dense[i][j].abs() };
    let comparison: Dense = (0..n).map(|i| (0..n).map(|j| entry(i, j)).collect()).collect();
    inverse(&comparison).is_some_and(|inverse| inverse.iter().flatten().all(|a| *a > -1e-9))
}

/// Returns whether a Cholesky factorization of `dense` succeeds.
fn is_positive_definite(dense: &Dense) -> bool {
    let n = dense.len();
    let mut factor = vec![vec![0.0; n]; n];
    for i in 0..n {
        for j in 0..=i {
            let sum: f64 = (0..j).map(|k| factor[i][k] * factor[j][k]).sum();
            if i == j {
                let pivot = dense[i][i] - sum;
                if pivot <= 1e-12 {
                    return false;
                }
                factor[i][i] = pivot.sqrt();
            } else {
                factor[i][j] = (dense[i][j] - sum) / factor[j][j];
            }
        }
    }
    true
}

/// Returns the error of Jacobi or forward Gauss-Seidel on `A x = 0` after 3,000 iterations,
/// starting from all ones.
fn stationary_error(dense: &Dense, method: MethodName) -> f64 {
    let n = dense.len();
    let mut x = vec![1.0; n];
    for _ in 0..3_000 {
        let before = x.clone();
        for i in 0..n {
            let source = if method == MethodName::Jacobi { &before } else { &x };
            let off_diagonal: f64 =
                (0..n).filter(|j| *j != i).map(|j| dense[i][j] * source[j]).sum();
            x[i] = -off_diagonal / dense[i][i];
        }
    }
    x.iter().fold(0.0, |worst: f64, a| worst.max(a.abs()))
}

/// Returns the number of connected components, and the size of the largest.
fn components(dense: &Dense) -> (usize, usize) {
    let n = dense.len();
    let both: Dense =
        (0..n).map(|i| (0..n).map(|j| dense[i][j].abs() + dense[j][i].abs()).collect()).collect();
    let reach = reachable(&both);
    let sizes: Vec<usize> = reach.iter().map(|row| row.iter().filter(|r| **r).count()).collect();
    let count = (0..n).filter(|i| (0..*i).all(|j| !reach[*i][j])).count();
    (count, sizes.into_iter().max().unwrap())
}

fn has_symmetric_pattern(dense: &Dense) -> bool {
    let n = dense.len();
    (0..n).all(|i| (0..n).all(|j| (dense[i][j] != 0.0) == (dense[j][i] != 0.0)))
}

fn lower_bandwidth(dense: &Dense) -> usize {
    let n = dense.len();
    let distance = |i: usize, j: usize| if dense[i][j] != 0.0 { i.saturating_sub(j) } else { 0 };
    (0..n).flat_map(|i| (0..n).map(move |j| distance(i, j))).max().unwrap()
}

fn count_empty_rows(dense: &Dense) -> usize {
    dense.iter().filter(|row| row.iter().all(|a| *a == 0.0)).count()
}

/// Generates a sparse matrix of small integers whose diagonal entries often equal the off-diagonal
/// row sums in magnitude.
fn small_matrix() -> impl Strategy<Value = Dense> {
    let cell = prop_oneof![4 => Just(0.0), 1 => Just(-1.0), 1 => Just(1.0), 1 => Just(-2.0)];
    let kind = (any::<bool>(), -1i32..3, any::<bool>());
    (1usize..7, proptest::collection::vec(cell, 36), kind, proptest::collection::vec(0i32..9, 6))
        .prop_map(|(n, cells, (symmetric, slack, negative), extra)| {
            let mut dense: Dense = (0..n).map(|i| cells[i * n..(i + 1) * n].to_vec()).collect();
            if symmetric {
                let transpose = transposed(&dense);
                for i in 0..n {
                    for j in 0..i {
                        dense[i][j] = transpose[i][j];
                    }
                }
            }
            for i in 0..n {
                dense[i][i] = 0.0;
                let off_diagonal: f64 = dense[i].iter().map(|a| a.abs()).sum();
                let margin = if extra[i] > 5 { f64::from(slack) } else { 0.0 };
                dense[i][i] = if negative && extra[i] == 0 {
                    -off_diagonal - margin
                } else {
                    off_diagonal + margin
                };
            }
            dense
        })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1500))]

    #[test]
    fn analysis_matches_dense_definitions(dense in small_matrix()) {
        let n = dense.len();
        let found = analyze(&dense);
        let transpose = transposed(&dense);
        prop_assert_eq!(found.row_dominance.kind, expected_dominance(&dense));
        prop_assert_eq!(found.column_dominance.kind, expected_dominance(&transpose));
        let smallest = gaps(&dense).into_iter().fold(f64::INFINITY, f64::min);
        prop_assert_eq!(found.row_dominance.min_gap, smallest);

        prop_assert_eq!(found.symmetry.values, dense == transpose);
        prop_assert_eq!(found.symmetry.pattern, has_symmetric_pattern(&dense));
        if let Some(first) = found.symmetry.first_asymmetry {
            prop_assert_eq!(first.value, dense[first.row][first.col]);
            prop_assert_eq!(first.mirrored, dense[first.col][first.row]);
        }

        prop_assert_eq!(found.bandwidth.lower, lower_bandwidth(&dense));
        prop_assert_eq!((found.components.count, found.components.largest), components(&dense));
        prop_assert_eq!(found.diagonal.first_zero, (0..n).find(|i| dense[*i][*i] == 0.0));
        prop_assert_eq!(found.diagonal.negatives, (0..n).filter(|i| dense[*i][*i] < 0.0).count());
        prop_assert_eq!(found.structure.empty_rows, count_empty_rows(&dense));
        prop_assert_eq!(found.structure.empty_columns, count_empty_rows(&transpose));
        let z_matrix = (0..n).all(|i| (0..n).all(|j| i == j || dense[i][j] <= 0.0));
        prop_assert_eq!(found.signs.z_matrix, z_matrix);
    }

    #[test]
    fn proven_properties_hold(dense in small_matrix()) {
        let found = analyze(&dense);
        if found.h_matrix.is_some() {
            prop_assert!(is_h_matrix(&dense), "{:?}", found.h_matrix);
        }
        if found.m_matrix {
            let inverse = inverse(&dense).unwrap();
            prop_assert!(inverse.iter().flatten().all(|a| *a > -1e-9));
        }

        let negated: Dense = dense.iter().map(|row| row.iter().map(|a| -a).collect()).collect();
        match found.definiteness {
            Definiteness::Positive => prop_assert!(is_positive_definite(&dense)),
            Definiteness::Negative => prop_assert!(is_positive_definite(&negated)),
            Definiteness::RefutedByDiagonal { .. } | Definiteness::RefutedByMinor { .. } => {
                prop_assert!(!is_positive_definite(&dense) && !is_positive_definite(&negated));
            }
            Definiteness::NotSymmetric => prop_assert!(dense != transposed(&dense)),
            Definiteness::Unknown => {}
        }

        if let StructuralRank::Deficient { .. } = found.structure.rank {
            prop_assert!(inverse(&dense).is_none());
        }
        if found.is_nonsingular() {
            prop_assert!(inverse(&dense).is_some());
        }

        for method in [MethodName::Jacobi, MethodName::GaussSeidel] {
            match found.suitability_for(method).verdict {
                Verdict::Certain => prop_assert!(stationary_error(&dense, method) < 0.5, "{method}"),
                Verdict::Impossible if found.diagonal.zeros == 0 && inverse(&dense).is_some() => {
                    // The initial error, or else rounding, has a component along the growing
                    // eigenvector.
                    let error = stationary_error(&dense, method);
                    let is_definite = is_positive_definite(&dense) || is_positive_definite(&negated);
                    prop_assert!(!is_definite, "{error}");
                }
                Verdict::Possible | Verdict::Impossible => {}
            }
        }
    }
}

/// Generates an order and triplets, including explicit zeros. Entries are often mirrored, sometimes
/// with a different value, and their sums are inexact in floating point.
fn sparse_matrix() -> impl Strategy<Value = (usize, Vec<(u32, u32, f64)>)> {
    let value =
        prop::sample::select(vec![0.0, 0.1, -0.1, 0.3, -0.7, 1.0, -1.0, 1.0 + f64::EPSILON]);
    let entry = (0u32..12, 0u32..12, value.clone(), value, 0u8..4);
    (1usize..13, prop::collection::vec(entry, 0..50)).prop_map(|(n, entries)| {
        let mut stored = std::collections::BTreeMap::new();
        for (row, col, value, other, kind) in entries {
            if row as usize >= n || col as usize >= n {
                continue;
            }
            stored.insert((row, col), value);
            match kind {
                0 | 1 => stored.insert((col, row), value),
                2 => stored.insert((col, row), other),
                _ => None,
            };
        }
        (n, stored.into_iter().map(|((row, col), value)| (row, col, value)).collect())
    })
}

fn analyze_triplets(n: usize, stored: impl Iterator<Item = (u32, u32, f64)>) -> Analysis {
    let mut row_indices = vec![];
    let mut col_indices = vec![];
    let mut values = vec![];
    for (row, col, value) in stored {
        row_indices.push(row);
        col_indices.push(col);
        values.push(value);
    }
    let arrays = MatrixArrays::Coordinates { row_indices, col_indices, values };
    Analysis::new(&LinearSystem::assemble(n, n, arrays, vec![0.0; n]).unwrap())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(3000))]

    #[test]
    fn symmetry_matches_pairwise_comparison((n, stored) in sparse_matrix()) {
        let found = analyze_triplets(n, stored.iter().copied()).symmetry;
        let entry = |row: u32, col: u32| {
            stored.iter().find(|&&(i, j, _)| (i, j) == (row, col)).map(|&(.., value)| value)
        };

        let mut is_pattern_symmetric = true;
        let mut largest = 0.0_f64;
        let mut first = None;
        let diagonal = |row: u32| entry(row, row).unwrap_or(0.0).abs().sqrt();
        let mut is_rounding = true;
        for row in 0..n as u32 {
            for col in 0..n as u32 {
                is_pattern_symmetric &= entry(row, col).is_some() == entry(col, row).is_some();
                let value = entry(row, col).unwrap_or(0.0);
                let mirrored = entry(col, row).unwrap_or(0.0);
                if value != mirrored {
                    let scale = value.abs().max(mirrored.abs());
                    let difference = (value / scale - mirrored / scale).abs();
                    largest = largest.max(difference);
                    let scaled_difference = difference * (scale / (diagonal(row) * diagonal(col)));
                    is_rounding &= difference.min(scaled_difference) <= SYMMETRY_ROUNDING;
                    first = first.or(Some((row as usize, col as usize, value, mirrored)));
                }
            }
        }

        prop_assert_eq!((found.pattern, found.values), (is_pattern_symmetric, first.is_none()));
        prop_assert_eq!(found.holds_up_to_rounding(), is_rounding);
        let reported = found.max_relative_difference;
        prop_assert!(
            reported == largest || (is_rounding && reported < largest),
            "expected {largest:e}, found {reported:e}"
        );
        let reported_first = found
            .first_asymmetry
            .map(|entry| (entry.row, entry.col, entry.value, entry.mirrored));
        prop_assert_eq!(reported_first, first);
    }

    /// Row sums and column sums are computed by different code, which must give bit-identical
    /// results.
    #[test]
    fn column_stats_match_row_stats_of_transpose((n, stored) in sparse_matrix()) {
        let found = analyze_triplets(n, stored.iter().copied());
        let transpose = analyze_triplets(n, stored.iter().map(|&(row, col, value)| (col, row, value)));
        prop_assert_eq!(&found.column_dominance, &transpose.row_dominance);
        prop_assert_eq!(&found.row_dominance, &transpose.column_dominance);
        prop_assert_eq!(found.max_column_entries, transpose.max_row_entries);
        prop_assert_eq!(found.norm_one, transpose.norm_infinity);
        prop_assert_eq!(found.symmetric_part_gap, transpose.symmetric_part_gap);
        prop_assert_eq!(found.structure.empty_columns, transpose.structure.empty_rows);
        prop_assert_eq!(found.structure.first_empty_column, transpose.structure.first_empty_row);
        prop_assert_eq!(found.components, transpose.components);
        prop_assert_eq!(found.signs.positive_off_diagonals, transpose.signs.positive_off_diagonals);

        let first_positive = stored
            .iter()
            .find(|(row, col, value)| row != col && *value > 0.0)
            .map(|&(row, col, value)| Entry { row: row as usize, col: col as usize, value });
        prop_assert_eq!(found.signs.first_positive, first_positive);
    }
}

/// Models a truss stiffness matrix in which terms cancel exactly in one triangle but leave a
/// rounding error in the other.
#[test]
fn cancellation_error_is_not_asymmetry() {
    let dense = vec![vec![2.0, 0.0, -1.0], vec![1e-16, 3.0, 1.0], vec![-1.0, 1.0, 4.0]];
    let system = system_from_dense(&dense, vec![1.0; 3]);
    let found = Analysis::new(&system).symmetry;
    assert!(!found.values && found.holds_up_to_rounding(), "{found:?}");
    let options = Options { method: MethodName::Cg, ..Options::default() };
    assert!(matches!(solve(system, None, options).unwrap().outcome, Outcome::Converged { .. }));
}

#[test]
fn bundled_grids_match_their_readme() {
    for (name, order, nonzeros, negatives) in [
        ("ieee118", 117, 463, 0),
        ("case300", 299, 1_115, 1),
        ("case1354pegase", 1_353, 4_763, 0),
        ("case2869pegase", 2_868, 10_794, 0),
        ("case6470rte", 6_469, 22_597, 89),
        ("case6515rte", 6_514, 22_714, 89),
        ("case9241pegase", 9_240, 37_644, 15),
    ] {
        let found = Analysis::new(&power_grid(name));
        assert_eq!((found.order, found.nonzeros), (order, nonzeros), "{name}");
        assert!(found.symmetry.pattern && found.symmetry.values, "{name}");
        assert_eq!(found.diagonal.negatives, negatives, "{name}");
        assert_eq!(found.components.count, 1, "{name}");
    }
}

#[test]
fn indefinite_grid_is_unsuitable_for_cg() {
    let found = Analysis::new(&power_grid("case9241pegase"));
    let cg = found.suitability_for(MethodName::Cg);
    assert_eq!(cg.verdict, Verdict::Impossible);
    assert!(cg.reason.contains("is -"), "{}", cg.reason);
    assert_eq!(found.suitability_for(MethodName::Direct).verdict, Verdict::Possible);
    assert_eq!(found.suitability_for(MethodName::Jacobi).verdict, Verdict::Possible);
}

/// Returns the Laplacian of a ring with chords, with conductance `ground` from node 0 to ground.
///
/// The resistances have three decimals, so the conductances and their sums on the diagonal are
/// inexact in floating point.
fn network(resistances: &[u16], chords: &[(usize, usize)], ground: f64) -> Dense {
    let n = resistances.len() - chords.len();
    let ring = (0..n).map(|node| (node, (node + 1) % n));
    let ends = ring.chain(chords.iter().map(|&(from, offset)| {
        let from = from % n;
        (from, (from + 1 + offset % (n - 1)) % n)
    }));
    let mut dense = vec![vec![0.0; n]; n];
    dense[0][0] = ground;
    for ((from, to), &resistance) in ends.zip(resistances) {
        let conductance = 1e3 / f64::from(resistance);
        for (row, col) in [(from, to), (to, from)] {
            dense[row][col] -= conductance;
            dense[row][row] += conductance;
        }
    }
    dense
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1000))]

    #[test]
    fn laplacian_is_proven_nonsingular_only_if_grounded(
        resistances in prop::collection::vec(1u16..5_000, 13..40),
        chords in prop::collection::vec((0usize..40, 0usize..40), 0..10),
        exponent in -6i32..4,
    ) {
        let floating = analyze(&network(&resistances, &chords, 0.0));
        prop_assert_eq!(floating.row_dominance.kind, DominanceKind::Weak);
        prop_assert!(!floating.is_nonsingular() && !floating.m_matrix);
        prop_assert_eq!(&floating.definiteness, &Definiteness::Unknown);
        prop_assert!(floating.suitability.iter().all(|found| found.verdict == Verdict::Possible));

        let grounded = analyze(&network(&resistances, &chords, 10f64.powi(exponent)));
        prop_assert_eq!(grounded.row_dominance.kind, DominanceKind::Irreducible);
        prop_assert!(grounded.is_nonsingular() && grounded.m_matrix);
        prop_assert_eq!(&grounded.definiteness, &Definiteness::Positive);
        for method in [MethodName::GaussSeidel, MethodName::Cg, MethodName::Direct] {
            prop_assert_eq!(grounded.suitability_for(method).verdict, Verdict::Certain);
        }
    }
}

#[test]
fn dominance_check_tolerates_rounded_diagonal() {
    let found = Analysis::new(&power_grid("ieee118"));
    let dominance = &found.row_dominance;
    assert_eq!((dominance.kind, dominance.violated_lines), (DominanceKind::Irreducible, 0));
    assert!(dominance.rounding_lines > 0);
    assert_eq!(found.suitability_for(MethodName::Cg).verdict, Verdict::Certain);
}

#[test]
fn real_dominance_violations_are_not_attributed_to_rounding() {
    let found = Analysis::new(&power_grid("case9241pegase"));
    let dominance = &found.row_dominance;
    assert_eq!((dominance.kind, dominance.violated_lines), (DominanceKind::None, 25));
    let first = dominance.first_violation.unwrap();
    assert!(first.diagonal.abs() < 0.9 * first.off_diagonal_sum, "{first:?}");
}
