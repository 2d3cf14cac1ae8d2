//! Tests of system assembly: all input formats of a matrix give the same system, and validation
//! errors identify the field and the index.

use proptest::prelude::*;

use crate::advanced::{LinearSystem, MatrixArrays, SystemError, SystemField};

/// A matrix as entries without duplicates, sorted by row and column.
#[derive(Debug, Clone)]
struct Entries {
    n: usize,
    entries: Vec<(u32, u32, f64)>,
}

/// The three arrays of the coordinate format.
struct Coordinates {
    row_indices: Vec<u32>,
    col_indices: Vec<u32>,
    values: Vec<f64>,
}

impl Coordinates {
    fn new(triplets: &[(u32, u32, f64)]) -> Self {
        Self {
            row_indices: triplets.iter().map(|&(row, ..)| row).collect(),
            col_indices: triplets.iter().map(|&(_, col, _)| col).collect(),
            values: triplets.iter().map(|&(.., value)| value).collect(),
        }
    }
}

/// The three arrays of the CSR or CSC format.
struct Compressed {
    pointers: Vec<u32>,
    indices: Vec<u32>,
    values: Vec<f64>,
}

impl Entries {
    fn pointers(&self, lines: impl Iterator<Item = u32>) -> Vec<u32> {
        let mut pointers = vec![0; self.n + 1];
        lines.for_each(|line| pointers[line as usize + 1] += 1);
        (0..self.n).for_each(|line| pointers[line + 1] += pointers[line]);
        pointers
    }

    fn to_csr(&self) -> MatrixArrays {
        let Coordinates { row_indices, col_indices, values } = Coordinates::new(&self.entries);
        let row_pointers = self.pointers(row_indices.into_iter());
        MatrixArrays::CompressedRows { row_pointers, col_indices, values }
    }

    fn to_csc(&self) -> MatrixArrays {
        let mut sorted = self.entries.clone();
        sorted.sort_by_key(|&(row, col, _)| (col, row));
        let Coordinates { row_indices, col_indices, values } = Coordinates::new(&sorted);
        let col_pointers = self.pointers(col_indices.into_iter());
        MatrixArrays::CompressedColumns { col_pointers, row_indices, values }
    }

    /// Returns the entries in coordinate format, shuffled. Every third entry, at an offset given by
    /// `halved`, is split into two exact halves.
    fn to_coo(&self, seed: usize, halved: usize) -> MatrixArrays {
        let mut triplets: Vec<(u32, u32, f64)> = vec![];
        for (index, &(row, col, value)) in self.entries.iter().enumerate() {
            if (index + halved).is_multiple_of(3) {
                triplets.extend([(row, col, value / 2.0), (row, col, value / 2.0)]);
            } else {
                triplets.push((row, col, value));
            }
        }
        let count = triplets.len();
        for index in 0..count {
            triplets.swap(index, (index * 7 + seed) % count);
        }
        let Coordinates { row_indices, col_indices, values } = Coordinates::new(&triplets);
        MatrixArrays::Coordinates { row_indices, col_indices, values }
    }

    /// Shuffles the entries within each row (CSR) or column (CSC). Every third entry, at an offset
    /// given by `halved`, is split into two exact halves.
    fn unsorted(&self, arrays: MatrixArrays, seed: usize, halved: usize) -> MatrixArrays {
        let mix = |pointers: Vec<u32>, indices: Vec<u32>, values: Vec<f64>| {
            let mut new_pointers = vec![0];
            let mut new_indices = vec![];
            let mut new_values = vec![];
            for pair in pointers.windows(2) {
                let mut line = vec![];
                for index in pair[0] as usize..pair[1] as usize {
                    if (index + halved).is_multiple_of(3) {
                        line.extend([(indices[index], values[index] / 2.0); 2]);
                    } else {
                        line.push((indices[index], values[index]));
                    }
                }
                let count = line.len();
                for index in 0..count {
                    line.swap(index, (index * 5 + seed) % count);
                }
                new_indices.extend(line.iter().map(|&(index, _)| index));
                new_values.extend(line.iter().map(|&(_, value)| value));
                new_pointers.push(new_indices.len() as u32);
            }
            Compressed { pointers: new_pointers, indices: new_indices, values: new_values }
        };
        match arrays {
            MatrixArrays::CompressedRows { row_pointers, col_indices, values } => {
                let Compressed { pointers: row_pointers, indices: col_indices, values } =
                    mix(row_pointers, col_indices, values);
                MatrixArrays::CompressedRows { row_pointers, col_indices, values }
            }
            MatrixArrays::CompressedColumns { col_pointers, row_indices, values } => {
                let Compressed { pointers: col_pointers, indices: row_indices, values } =
                    mix(col_pointers, row_indices, values);
                MatrixArrays::CompressedColumns { col_pointers, row_indices, values }
            }
            other => other,
        }
    }

    fn to_dense(&self) -> MatrixArrays {
        let mut values = vec![0.0; self.n * self.n];
        for &(row, col, value) in &self.entries {
            values[row as usize * self.n + col as usize] = value;
        }
        MatrixArrays::Dense { values }
    }
}

fn entries() -> impl Strategy<Value = Entries> {
    (1usize..12).prop_flat_map(|n| {
        let position = (0..n as u32, 0..n as u32);
        let value = (-1e6..1e6f64).prop_filter("stored", |value| value.abs() > 1e-9);
        proptest::collection::btree_map(position, value, 1..40).prop_map(move |entries| Entries {
            n,
            entries: entries.into_iter().map(|((row, col), value)| (row, col, value)).collect(),
        })
    })
}

fn assembly_errors(n: usize, arrays: MatrixArrays) -> Vec<SystemError> {
    LinearSystem::assemble(n, n, arrays, vec![0.0; n]).expect_err("the arrays are invalid")
}

proptest! {
    #[test]
    fn all_formats_give_same_system(matrix in entries(), seed in 0usize..50, halved in 0usize..3) {
        let n = matrix.n;
        let b: Vec<f64> = (0..n).map(|row| row as f64).collect();
        let expected = LinearSystem::assemble(n, n, matrix.to_csr(), b.clone()).unwrap();
        for arrays in [
            matrix.to_csc(),
            matrix.unsorted(matrix.to_csr(), seed, halved),
            matrix.unsorted(matrix.to_csc(), seed, halved),
            matrix.to_coo(seed, halved),
            matrix.to_dense(),
        ] {
            let found = LinearSystem::assemble(n, n, arrays, b.clone()).unwrap();
            prop_assert_eq!(&found, &expected);
        }
        let round_trips = matrix.entries.iter().map(|&(row, col, value)| {
            expected.matrix().get(row as usize, col as usize).copied() == Some(value)
        });
        prop_assert!(round_trips.into_iter().all(|is_equal| is_equal));
        let twice = LinearSystem::new(expected.rows().transposed(), b).unwrap().rows().transposed();
        prop_assert_eq!(&twice, expected.matrix());
    }

    #[test]
    fn errors_report_field_and_index(matrix in entries(), index in 0usize..40, kind in 0usize..5) {
        let n = matrix.n;
        let count = matrix.entries.len();
        let index = index % count;
        let MatrixArrays::CompressedRows { mut row_pointers, mut col_indices, mut values } =
            matrix.to_csr()
        else {
            unreachable!("`to_csr` returns compressed rows")
        };
        let (expected_field, expected_index) = match kind {
            0 => {
                values[index] = f64::NAN;
                (SystemField::Values, Some(index))
            }
            1 => {
                values[index] = f64::NEG_INFINITY;
                (SystemField::Values, Some(index))
            }
            2 => {
                col_indices[index] = n as u32;
                (SystemField::ColIndices, Some(index))
            }
            3 => {
                row_pointers[n] += 1;
                (SystemField::RowPointers, Some(n))
            }
            _ => {
                row_pointers.push(count as u32);
                (SystemField::RowPointers, None)
            }
        };

        let arrays = MatrixArrays::CompressedRows { row_pointers, col_indices, values };
        let errors = assembly_errors(n, arrays);
        prop_assert!(errors.iter().any(|error| error.index == expected_index), "{errors:?}");
        prop_assert!(errors.iter().all(|error| error.field == expected_field), "{errors:?}");
    }
}
