//! Writes [`Assignments`] into the flat arrays of a system.

use super::csr::Rows;
use crate::types::assignments::Assignments;
use crate::types::update::MAX_VALUE;

/// Returns `b` after the assignments to it, or `None` if one of them is invalid. O(n).
pub(crate) fn onto_b(assignments: &Assignments, b: &[f64]) -> Option<Vec<f64>> {
    let mut b = b.to_vec();
    for &(row, value) in assignments.b() {
        assign(b.get_mut(row as usize)?, value)?;
    }
    Some(b)
}

/// Returns `values`, which belong to the pattern of `rows`, after the assignments to `A`. Returns
/// `None` if one of them is invalid or outside the pattern. O(nnz) if they are in row-major order.
pub(crate) fn onto_values(
    assignments: &Assignments,
    rows: Rows<'_>,
    values: &[f64],
) -> Option<Vec<f64>> {
    let mut values = values.to_vec();
    let mut slot = 0;
    for &(row, col, value) in assignments.entries() {
        let end = *rows.pointers().get(row as usize + 1)? as usize;
        let start = rows.pointers()[row as usize] as usize;
        if !(start..end).contains(&slot) || rows.indices()[slot] != col {
            slot = start + rows.indices()[start..end].binary_search(&col).ok()?;
        }
        assign(&mut values[slot], value)?;
        slot += 1;
    }
    Some(values)
}

/// Like an edit, this ignores a change of the sign of 0. Returns `None` if `value` is out of range.
fn assign(target: &mut f64, value: f64) -> Option<()> {
    if *target != value {
        *target = value;
    }
    (value.abs() <= MAX_VALUE).then_some(())
}
