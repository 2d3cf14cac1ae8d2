//! The dense solver of the oracles, which shares no code with the solver under test.

/// Solves the dense system `[A | b]` by Gaussian elimination with partial pivoting. Returns `None` on
/// a zero pivot.
pub(crate) fn solve_augmented(mut rows: Vec<Vec<f64>>) -> Option<Vec<f64>> {
    let n = rows.len();
    for k in 0..n {
        let pivot_index = (k..n).max_by(|&i, &j| rows[i][k].abs().total_cmp(&rows[j][k].abs()))?;
        rows.swap(k, pivot_index);
        let (done, remaining) = rows.split_at_mut(k + 1);
        let pivot_row = &done[k];
        if pivot_row[k] == 0.0 {
            return None;
        }
        for row in remaining {
            let factor = row[k] / pivot_row[k];
            for (entry, pivot_entry) in row[k..].iter_mut().zip(&pivot_row[k..]) {
                *entry -= factor * pivot_entry;
            }
        }
    }

    // Back substitution. Column `n` holds the right-hand side.
    let mut x = vec![0.0; n];
    for row in (0..n).rev() {
        let sum: f64 = (row + 1..n).map(|col| rows[row][col] * x[col]).sum();
        x[row] = (rows[row][n] - sum) / rows[row][row];
    }
    Some(x)
}
