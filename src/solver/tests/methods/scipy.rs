//! Solutions compared with those of SciPy.

use super::*;

/// Returns a weighted grid of width 20 in which every node is grounded by 0.001, with `shift` added
/// to the diagonal. For each `(offset, value)` in `bands`, `value` is added to that superdiagonal
/// (subdiagonal, if `offset` is negative).
fn reference_system(shift: f64, bands: &[(isize, f64)]) -> (Dense, Vec<f64>) {
    let n = 400;
    let mut dense = vec![vec![0.0; n]; n];
    for i in 0..n {
        for (distance, weight) in
            [(20, 1.0 + (i % 3) as f64 / 4.0), (1, 1.0 + (i % 5) as f64 / 8.0)]
        {
            if i + distance < n {
                dense[i][i + distance] = -weight;
                dense[i + distance][i] = -weight;
            }
        }
    }

    for (i, row) in dense.iter_mut().enumerate() {
        row[i] = 0.001 - row.iter().sum::<f64>() + shift;
    }
    for &(distance, value) in bands {
        for (i, row) in dense.iter_mut().enumerate() {
            if let Some(entry) = i.checked_add_signed(distance).and_then(|j| row.get_mut(j)) {
                *entry += value;
            }
        }
    }

    let b = (0..n).map(|i| ((37 * i) % 101) as f64 / 10.0 - 5.0).collect();
    (dense, b)
}

/// Compares entries 0, 199 and 399 and the norm of `x` with the values computed by SciPy 1.17.1:
/// ```python
/// import numpy as np, scipy.sparse as sp, scipy.sparse.linalg as sla
/// n = 400; i = np.arange(n); b = ((37 * i) % 101 - 50) / 10
/// S = sp.diags([-1.0 - (i[:-20] % 3) / 4, -1.0 - (i[:-1] % 5) / 8], [20, 1]); S = S + S.T
/// A = (S + sp.diags(0.001 - np.asarray(S.sum(axis=1)).ravel())).tocsc()
/// I = sp.identity(n)
/// for M in [A, A + sp.diags([0.9, -0.7], [7, -3], (n, n)) + 0.5 * I, A - 3 * I]:
///     x = sla.spsolve(M.tocsc(), b); print(x[[0, 199, 399]], np.linalg.norm(x))
/// ```
fn assert_matches_scipy(
    dense: &Dense,
    b: &[f64],
    methods: &[MethodName],
    entries: [f64; 3],
    x_norm: f64,
) {
    for &method in methods {
        let options = Options { tolerance: 1e-12, ..options_for(method) };
        let system = system_from_dense(dense, b.to_vec());
        let result = solve(system, None, options).unwrap();
        assert!(
            matches!(result.outcome, Outcome::Converged { .. }),
            "{method} {:?}",
            result.outcome
        );
        let norm = result.x.iter().map(|x| x * x).sum::<f64>().sqrt();
        let found = [result.x[0], result.x[199], result.x[399], norm];
        for (found, expected) in found.iter().zip(entries.into_iter().chain([x_norm])) {
            assert!(
                (found - expected).abs() <= 1e-7 * norm,
                "{method}: expected {expected}, found {found}"
            );
        }
    }
}

#[test]
fn grounded_grid_matches_scipy() {
    let methods = [Cg, Bicgstab, Gmres, Direct, Hybrid];
    let (dense, b) = reference_system(0.0, &[]);
    assert_matches_scipy(
        &dense,
        &b,
        &methods,
        [-15.071247306838693, -6.836625289265339, -10.232655627564643],
        184.02199316945735,
    );
}

#[test]
fn asymmetric_system_matches_scipy() {
    let (dense, b) = reference_system(0.5, &[(7, 0.9), (-3, -0.7)]);
    assert_matches_scipy(
        &dense,
        &b,
        &[Bicgstab, Gmres, Direct, Hybrid],
        [-3.4779133900793324, 1.5973319314678855, -0.9587505398870196],
        20.559520620672252,
    );
}

#[test]
fn indefinite_grid_matches_scipy() {
    let (dense, b) = reference_system(-3.0, &[]);
    assert_matches_scipy(
        &dense,
        &b,
        &[Direct, Hybrid],
        [-0.25384624524059474, -1.4331533528873295, 6.504640653182524],
        74.98281495293173,
    );
    let result = solve(system_from_dense(&dense, b.clone()), None, options_for(Direct)).unwrap();
    let reports_inertia = setups(&result.steps).any(|setup| setup.contains("100 negative"));
    assert!(reports_inertia, "{:?}", result.steps);
    let error = checked_outcome(&dense, &b, options_for(Cg)).unwrap_err();
    assert!(matches!(error, MethodError::NotPositiveDefinite { .. }), "{error:?}");
}
