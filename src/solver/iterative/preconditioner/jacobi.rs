//! The inverse diagonal of `A`, used by the Jacobi preconditioner and by the methods `jacobi` and
//! `gauss_seidel`.

use crate::sparse::csr::Rows;
use crate::sparse::{huge_pages, kernel};

/// Returns `1 / aᵢᵢ` for every row. The diagonal must have no zeros.
pub(crate) fn inverse_diagonal(rows: Rows) -> Vec<f64> {
    let mut inverse = huge_pages::zeros(rows.count());
    refresh_diagonal(&mut inverse, 1.0, rows);
    inverse
}

/// Recomputes `inverse[i] = scale / aᵢᵢ`. The diagonal must have no zeros.
pub(crate) fn refresh_diagonal(inverse: &mut [f64], scale: f64, rows: Rows) {
    for (row, inverse) in inverse.iter_mut().enumerate() {
        *inverse =
            scale / rows.diagonal(row).expect("method validation rejects a missing diagonal");
    }
}

/// Applies the Jacobi preconditioner: `z = D⁻¹ r`, where `inverse` holds the reciprocals of the
/// diagonal `D`.
pub(super) fn apply(inverse: &[f64], r: &[f64], z: &mut [f64]) {
    assert!(r.len() == inverse.len());
    let entries = z.len();
    kernel::fold_chunks(z, entries, |start, part| {
        let range = start..start + part.len();
        for ((out, inverse), r) in part.iter_mut().zip(&inverse[range.clone()]).zip(&r[range]) {
            *out = inverse * r;
        }
        []
    });
}
