//! Validation of a matrix's input arrays, before anything is allocated for it.

use crate::sparse::csr::{MatrixArrays, SystemError, SystemField};
use crate::sparse::kernel;

/// Maximum amount by which the row count of COO input may exceed its entry count. Without this
/// limit, a tiny input could claim a huge size and cause a huge allocation.
pub(crate) const MAX_EMPTY_ROWS: usize = 1_000_000;

/// Validates the arrays of a square matrix and returns the first error of each kind for each field.
/// If there are none, conversion can fail only because a sum of duplicates overflows.
///
/// O(nnz) time. Allocation does not depend on the size of the input.
pub fn matrix_errors(rows: usize, cols: usize, arrays: &MatrixArrays) -> Vec<SystemError> {
    use SystemField as M;
    let mut errors = shape_errors(rows, cols);

    match arrays {
        MatrixArrays::CompressedRows { row_pointers, col_indices, values } => {
            let shape = CompressedShape { major_dim: rows, minor_dim: cols, major_name: "row" };
            shape.check(M::RowPointers, row_pointers, M::ColIndices, col_indices, &mut errors);
            check_lengths(M::ColIndices, col_indices.len(), values.len(), &mut errors);
            check_values(M::Values, values, &mut errors);
        }
        MatrixArrays::CompressedColumns { col_pointers, row_indices, values } => {
            let shape = CompressedShape { major_dim: cols, minor_dim: rows, major_name: "column" };
            shape.check(M::ColPointers, col_pointers, M::RowIndices, row_indices, &mut errors);
            check_lengths(M::RowIndices, row_indices.len(), values.len(), &mut errors);
            check_values(M::Values, values, &mut errors);
        }
        MatrixArrays::Coordinates { row_indices, col_indices, values } => {
            check_range(M::RowIndices, row_indices, rows, &mut errors);
            check_lengths(M::RowIndices, row_indices.len(), values.len(), &mut errors);
            check_range(M::ColIndices, col_indices, cols, &mut errors);
            check_lengths(M::ColIndices, col_indices.len(), values.len(), &mut errors);
            check_values(M::Values, values, &mut errors);
            if errors.is_empty() && rows > values.len() + MAX_EMPTY_ROWS {
                errors.push(SystemError::new(
                    M::Rows,
                    format!("at most {} rows", values.len() + MAX_EMPTY_ROWS),
                    format!("{rows} rows with {} entries", values.len()),
                ));
            }
        }
        MatrixArrays::Dense { values } => {
            match rows.checked_mul(cols) {
                Some(expected) if expected == values.len() => {}
                expected => errors.push(SystemError::new(
                    M::Values,
                    match expected {
                        Some(count) => format!("{rows} × {cols} = {count} values"),
                        None => format!("{rows} × {cols} values (too many to store densely)"),
                    },
                    format!("{} values", values.len()),
                )),
            }
            check_values(M::Values, values, &mut errors);
        }
    }
    errors
}

/// Returns the errors in the dimensions: the matrix must be square, nonempty and indexable with
/// `u32`.
pub(crate) fn shape_errors(rows: usize, cols: usize) -> Vec<SystemError> {
    let mut errors = vec![];
    for (field, count, noun) in
        [(SystemField::Rows, rows, "rows"), (SystemField::Cols, cols, "columns")]
    {
        if count == 0 {
            errors.push(SystemError::new(field, format!("1 or more {noun}"), "0".to_owned()));
        } else if count > u32::MAX as usize {
            let expected = format!("at most {} {noun}", u32::MAX);
            errors.push(SystemError::new(field, expected, count.to_string()));
        }
    }
    if rows != cols {
        let expected = format!("{rows} (the matrix must be square)");
        errors.push(SystemError::new(SystemField::Cols, expected, cols.to_string()));
    }
    errors
}

/// The dimensions against which CSR or CSC arrays are checked: `major_dim` rows (or columns), each
/// with indices below `minor_dim`.
struct CompressedShape {
    major_dim: usize,
    minor_dim: usize,
    major_name: &'static str,
}

impl CompressedShape {
    fn check(
        &self,
        pointer_field: SystemField,
        pointers: &[u32],
        index_field: SystemField,
        indices: &[u32],
        errors: &mut Vec<SystemError>,
    ) {
        self.check_pointers(pointer_field, pointers, indices.len(), errors);
        check_range(index_field, indices, self.minor_dim, errors);
    }

    fn check_pointers(
        &self,
        field: SystemField,
        pointers: &[u32],
        entries: usize,
        errors: &mut Vec<SystemError>,
    ) {
        if pointers.len() != self.major_dim.saturating_add(1) {
            errors.push(SystemError::new(
                field,
                format!(
                    "{} pointers (the number of {}s plus 1)",
                    self.major_dim.saturating_add(1),
                    self.major_name
                ),
                format!("{} pointers", pointers.len()),
            ));
        }

        if let Some(&first) = pointers.first()
            && first != 0
        {
            errors.push(SystemError::at(field, 0, "0".to_owned(), first.to_string()));
        }

        if let Some(position) = pointers.windows(2).position(|pair| pair[0] > pair[1]) {
            errors.push(SystemError::at(
                field,
                position + 1,
                format!("at least {} (pointers must not decrease)", pointers[position]),
                pointers[position + 1].to_string(),
            ));
        }

        if let Some(&last) = pointers.last()
            && last as usize != entries
        {
            errors.push(SystemError::at(
                field,
                pointers.len() - 1,
                format!("{entries} (the number of entries)"),
                last.to_string(),
            ));
        }
    }
}

fn check_lengths(field: SystemField, indices: usize, values: usize, errors: &mut Vec<SystemError>) {
    if indices != values {
        let expected = format!("length {values} (one index per value)");
        errors.push(SystemError::new(field, expected, format!("length {indices}")));
    }
}

fn check_range(field: SystemField, indices: &[u32], bound: usize, errors: &mut Vec<SystemError>) {
    if let Some(position) = find(indices, |index| index as usize >= bound) {
        let expected = format!("an index less than {bound}");
        errors.push(SystemError::at(field, position, expected, indices[position].to_string()));
    }
}

/// Checks that all values are finite and that their count fits in `u32`.
pub(crate) fn check_values(field: SystemField, values: &[f64], errors: &mut Vec<SystemError>) {
    if values.len() > u32::MAX as usize {
        let expected = format!("at most {} values", u32::MAX);
        errors.push(SystemError::new(field, expected, format!("{} values", values.len())));
    }
    if let Some(position) = find(values, |value| !value.is_finite()) {
        let expected = "a finite number".to_owned();
        errors.push(SystemError::at(field, position, expected, values[position].to_string()));
    }
}

/// Returns the position of the first invalid item. Unlike a search, the test for any is vectorized.
fn find<T: Copy>(items: &[T], is_invalid: impl Fn(T) -> bool) -> Option<usize> {
    let has_any = kernel::vectorized(
        #[inline(always)]
        || items.iter().fold(false, |any, &item| any | is_invalid(item)),
    );
    if !has_any {
        return None;
    }
    items.iter().position(|&item| is_invalid(item))
}
