//! A sparse matrix as `scipy.sparse.save_npz` writes it, in any of SciPy's formats that it takes.

use weir_solver::advanced::MatrixArrays;

use super::array::{Array, indices_of, numbers_of, offsets_of};
use super::{Archive, NumpyError};
use crate::matrix_market::{MarketMatrix, ReadLimits};

const INSTEAD: &str = "`scipy.sparse.save_npz` writes what is needed";

/// Reads the matrix of an archive.
pub fn read(archive: &Archive<'_>, limits: ReadLimits) -> Result<MarketMatrix, NumpyError> {
    let format = required(archive, "format")?.into_text()?;
    let shape = required(archive, "shape")?;
    let &[rows, cols] = &indices_of(shape)?[..] else {
        return Err(required(archive, "shape")?.wrong_shape("rows and columns"));
    };
    let (rows, cols) = (rows as usize, cols as usize);
    let data = required(archive, "data")?;
    limits.check(rows, cols, data.len())?;
    let arrays = match format.as_str() {
        "csr" => MatrixArrays::CompressedRows {
            row_pointers: indices(archive, "indptr")?,
            col_indices: indices(archive, "indices")?,
            values: numbers_of(data)?,
        },
        "csc" => MatrixArrays::CompressedColumns {
            col_pointers: indices(archive, "indptr")?,
            row_indices: indices(archive, "indices")?,
            values: numbers_of(data)?,
        },
        "coo" => coordinates(archive, data)?,
        "dia" => diagonals(archive, data, rows, cols)?,
        "bsr" => blocks(archive, data, rows)?,
        other => {
            return Err(NumpyError::Unsupported {
                array: "format".to_owned(),
                found: format!("`{}`", other.chars().take(20).collect::<String>()),
                instead: "save the matrix as `A.tocsr()`",
            });
        }
    };
    Ok(MarketMatrix { rows, cols, arrays, rhs: None })
}

fn required(archive: &Archive<'_>, name: &'static str) -> Result<Array<'static>, NumpyError> {
    archive.array(name)?.ok_or_else(|| {
        let names: Vec<&str> = archive.names().collect();
        let instead = match names.len() {
            0 => INSTEAD.to_owned(),
            _ => format!("it has `{}`; {INSTEAD}", names.join("`, `")),
        };
        NumpyError::Missing { array: name, instead }
    })
}

fn indices(archive: &Archive<'_>, name: &'static str) -> Result<Vec<u32>, NumpyError> {
    indices_of(required(archive, name)?)
}

/// `row` and `col`; newer versions may write both as `coords`, 2 by entries.
fn coordinates(archive: &Archive<'_>, data: Array<'_>) -> Result<MatrixArrays, NumpyError> {
    let values = numbers_of(data)?;
    let (row_indices, col_indices) = match archive.array("coords")? {
        None => (indices(archive, "row")?, indices(archive, "col")?),
        Some(both) => {
            if both.shape() != [2, values.len()] {
                return Err(both.wrong_shape(&format!("2 by {} indices", values.len())));
            }
            let places = indices_of(both)?;
            let (rows, cols) = places.split_at(values.len());
            (rows.to_vec(), cols.to_vec())
        }
    };
    Ok(MatrixArrays::Coordinates { row_indices, col_indices, values })
}

/// Row `k` of the data holds the diagonal `offsets[k]`: its entry in column `j` stands there at `j`.
fn diagonals(
    archive: &Archive<'_>,
    data: Array<'_>,
    rows: usize,
    cols: usize,
) -> Result<MatrixArrays, NumpyError> {
    let offsets = offsets_of(&required(archive, "offsets")?)?;
    let &[count, length] = data.shape() else {
        return Err(data.wrong_shape("one row for each diagonal"));
    };
    if count != offsets.len() {
        return Err(data.wrong_shape(&format!("{} diagonals, as `offsets` has", offsets.len())));
    }
    let mut sorted = offsets.clone();
    sorted.sort_unstable();
    if let Some(twice) = sorted.windows(2).find(|pair| pair[0] == pair[1]) {
        return Err(NumpyError::Shape {
            array: "offsets".to_owned(),
            expected: "each diagonal once".to_owned(),
            found: format!("{} twice", twice[0]),
        });
    }
    let stored = numbers_of(data)?;
    let (mut row_indices, mut col_indices, mut values) = (vec![], vec![], vec![]);
    for (diagonal, offset) in offsets.into_iter().enumerate() {
        for col in 0..length.min(cols) {
            let value = stored[diagonal * length + col];
            let row = (col as i64).checked_sub(offset).and_then(|row| usize::try_from(row).ok());
            if let Some(row) = row.filter(|&row| row < rows && value != 0.0) {
                row_indices.push(row as u32);
                col_indices.push(col as u32);
                values.push(value);
            }
        }
    }
    Ok(MatrixArrays::Coordinates { row_indices, col_indices, values })
}

/// Compressed rows of dense blocks, all of one size.
fn blocks(archive: &Archive<'_>, data: Array<'_>, rows: usize) -> Result<MatrixArrays, NumpyError> {
    let (pointers, places) = (indices(archive, "indptr")?, indices(archive, "indices")?);
    let &[count, height, width] = data.shape() else {
        return Err(data.wrong_shape("blocks by rows by columns"));
    };
    let covers = (pointers.len().saturating_sub(1)).checked_mul(height) == Some(rows)
        && pointers.first() == Some(&0)
        && pointers.last().is_some_and(|&last| last as usize == count)
        && pointers.is_sorted();
    if !covers || places.len() != count {
        return Err(data.wrong_shape("blocks for all rows, as many as `indptr` and `indices` say"));
    }
    let stored = numbers_of(data)?;
    let (mut row_indices, mut col_indices) = (vec![], vec![]);
    let too_large = |found: usize| NumpyError::TooLarge {
        quantity: "rows or columns",
        found: found as u64,
        limit: u64::from(u32::MAX),
    };
    for (block_row, ends) in pointers.windows(2).enumerate() {
        for &block_col in &places[ends[0] as usize..ends[1] as usize] {
            for row in block_row * height..(block_row + 1) * height {
                for col in block_col as usize * width..(block_col as usize + 1) * width {
                    row_indices.push(u32::try_from(row).map_err(|_| too_large(row))?);
                    col_indices.push(u32::try_from(col).map_err(|_| too_large(col))?);
                }
            }
        }
    }
    Ok(MatrixArrays::Coordinates { row_indices, col_indices, values: stored })
}
