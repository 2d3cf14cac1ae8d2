//! Parsing of matrices in JSON.
//!
//! The storage format is inferred from the arrays that are present, regardless of `format`. The
//! arrays are validated later, during assembly; this module records their JSON pointers so that
//! those errors can be located in the request.

use weir_solver::advanced::{MatrixArrays, SystemError, SystemField};

use crate::protocol::fields::reject_unknown_field;
use crate::protocol::json::{FieldError, FieldErrors, JsonReader, SyntaxError, ValueKind};
use crate::protocol::warning::Warning;

const FORMATS: [&str; 4] = ["csr", "csc", "coo", "dense"];
pub(super) const MATRIX_FIELDS: [&str; 5] = ["rows", "cols", "nnz", "data", "format"];
pub(super) const ARRAY_FIELDS: [&str; 5] =
    ["values", "row_indices", "col_indices", "row_pointers", "col_pointers"];
const EXPECTED_ARRAYS: &str = "`values` with `row_indices` and `col_pointers` (CSC), with `col_indices` and `row_pointers` \
     (CSR) or with `row_indices` and `col_indices` (COO), or dense rows";

/// The parsed arrays of a matrix, and their locations in the request.
#[derive(Debug, Clone, PartialEq)]
pub struct MatrixRequest {
    pub rows: usize,
    pub cols: usize,
    pub arrays: MatrixArrays,
    pub pointers: MatrixPointers,
}

/// JSON pointers to the parts of a system in a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MatrixPointers {
    /// JSON pointer to the request's object that holds the matrix's index and value arrays, for
    /// error messages.
    arrays: String,
    /// JSON pointer to the matrix's values in the request, for error messages.
    values: String,
    /// Row length, if the values were given as an array of dense rows.
    nested_cols: Option<usize>,
    vector: String,
}

impl MatrixPointers {
    /// Returns the pointers for a system whose matrix and vector were uploaded as separate files.
    pub fn for_files() -> Self {
        Self {
            arrays: "matrix".to_owned(),
            values: "matrix".to_owned(),
            nested_cols: None,
            vector: "vector".to_owned(),
        }
    }

    /// Converts an assembly error into a field error that points into the request.
    pub fn locate(&self, error: SystemError) -> FieldError {
        let SystemError { field, index, expected, found } = error;
        let field_pointer = match field {
            SystemField::Rows | SystemField::Cols => format!("/matrix/{}", field.as_str()),
            SystemField::Values => self.values.clone(),
            SystemField::RowIndices
            | SystemField::ColIndices
            | SystemField::RowPointers
            | SystemField::ColPointers => format!("{}/{}", self.arrays, field.as_str()),
            SystemField::B => self.vector.clone(),
        };
        let pointer = match (index, self.nested_cols) {
            (None, _) => field_pointer,
            (Some(index), Some(cols)) if field == SystemField::Values => {
                format!("{field_pointer}/{}/{}", index / cols.max(1), index % cols.max(1))
            }
            (Some(index), _) => format!("{field_pointer}/{index}"),
        };
        FieldError { pointer, expected, found }
    }
}

/// Reads the value of `matrix`: a matrix object, or an array of dense rows. Returns `None` if the
/// recorded errors leave nothing to assemble.
pub fn read_matrix(
    reader: &mut JsonReader<'_>,
    warnings: &mut Vec<Warning>,
) -> Result<Option<MatrixRequest>, SyntaxError> {
    let mut fields = Fields::default();
    if reader.peek()? == ValueKind::Array {
        if reader.peek_first_item()? != Some(ValueKind::Array) {
            reader.type_mismatch("a matrix object or a non-empty array of rows")?;
            return Ok(None);
        }
        fields.read_dense(reader)?;
    } else {
        let is_object = reader.object("a matrix object or an array of rows", |reader, name| {
            fields.read(reader, name)
        })?;
        if !is_object {
            return Ok(None);
        }
    }
    Ok(fields.resolve(reader, warnings))
}

#[derive(Default)]
struct Fields {
    rows: Option<u64>,
    cols: Option<u64>,
    nnz: Option<u64>,
    format: Option<String>,
    values: Option<Values>,
    row_indices: Option<Vec<u32>>,
    col_indices: Option<Vec<u32>>,
    row_pointers: Option<Vec<u32>>,
    col_pointers: Option<Vec<u32>>,
    /// Whether a field had the wrong type. Suppresses follow-on errors about missing fields.
    has_type_error: bool,
}

/// A matrix's values as the client sent them: one flat array of numbers, or an array of dense rows.
enum Values {
    Flat {
        list: Vec<f64>,
        pointer: String,
    },
    /// An array of dense rows. `cols` is the length of the first.
    Rows {
        dense: DenseRows,
        pointer: String,
        cols: usize,
    },
}

/// Dense rows, converted to CSR during parsing so that zeros take no memory.
#[derive(Default)]
struct DenseRows {
    /// End offset of each row in `values`.
    ends: Vec<u32>,
    col_indices: Vec<u32>,
    values: Vec<f64>,
}

impl DenseRows {
    /// Parses one dense matrix row from JSON, stores its nonzeros, and returns its length,
    /// including zeros.
    fn read_row(&mut self, reader: &mut JsonReader<'_>) -> Result<Option<usize>, SyntaxError> {
        let Self { ends, col_indices, values } = self;
        let count = reader.nonzeros(|col, value| {
            // Saturating is safe: such a column exceeds the maximum order, so the matrix is
            // rejected.
            col_indices.push(u32::try_from(col).unwrap_or(u32::MAX));
            values.push(value);
        })?;
        match u32::try_from(values.len()) {
            Ok(end) => ends.push(end),
            Err(_) => reader.push_error("at most 4294967295 nonzeros", "more"),
        }
        Ok(count)
    }

    /// Reserves capacity for a full `cols` × `cols` matrix, limited to what `bytes_left` of input
    /// can hold. Regrowth would leave behind as much memory as the final vector uses, whereas
    /// untouched capacity is never committed.
    fn reserve_square(&mut self, cols: usize, bytes_left: usize) {
        let entries = cols.saturating_mul(cols).min(self.values.len() + bytes_left / 2);
        self.values.reserve_exact(entries.saturating_sub(self.values.len()));
        self.col_indices.reserve_exact(entries.saturating_sub(self.col_indices.len()));
    }

    fn into_arrays(mut self) -> MatrixArrays {
        self.ends.insert(0, 0);
        let Self { ends, mut col_indices, mut values } = self;
        col_indices.shrink_to_fit();
        values.shrink_to_fit();
        MatrixArrays::CompressedRows { row_pointers: ends, col_indices, values }
    }
}

impl Fields {
    fn read(&mut self, reader: &mut JsonReader<'_>, name: &str) -> Result<(), SyntaxError> {
        const DIMENSION_RANGE: std::ops::RangeInclusive<u64> = 0..=u32::MAX as u64;
        match name {
            "rows" => self.rows = reader.integer(DIMENSION_RANGE)?,
            "cols" => self.cols = reader.integer(DIMENSION_RANGE)?,
            "nnz" if reader.null()? => {}
            "nnz" => self.nnz = reader.integer(0..=u64::MAX)?,
            "format" if reader.null()? => {}
            "format" => self.format = reader.string("a format name")?.map(|text| text.into_owned()),
            "data" if reader.peek()? == ValueKind::Array => self.read_dense(reader)?,
            "data" => {
                let is_object = reader.object(
                    "an object with the matrix arrays, or an array of values",
                    |reader, name| self.read_array(reader, name),
                )?;
                self.has_type_error |= !is_object;
            }
            _ => reject_unknown_field(reader, name, &MATRIX_FIELDS)?,
        }
        self.has_type_error |= matches!(name, "rows" if self.rows.is_none());
        self.has_type_error |= matches!(name, "cols" if self.cols.is_none());
        Ok(())
    }

    fn read_array(&mut self, reader: &mut JsonReader<'_>, name: &str) -> Result<(), SyntaxError> {
        let slot = match name {
            "values" => return self.read_dense(reader),
            "row_indices" => &mut self.row_indices,
            "col_indices" => &mut self.col_indices,
            "row_pointers" => &mut self.row_pointers,
            "col_pointers" => &mut self.col_pointers,
            _ => return reject_unknown_field(reader, name, &ARRAY_FIELDS),
        };
        *slot = reader.indices()?;
        self.has_type_error |= slot.is_none();
        Ok(())
    }

    /// Parses a matrix's values from JSON: a flat array of numbers, or an array of rows of equal
    /// length.
    fn read_dense(&mut self, reader: &mut JsonReader<'_>) -> Result<(), SyntaxError> {
        let pointer = reader.pointer().to_owned();
        if reader.peek_first_item()? != Some(ValueKind::Array) {
            self.values = reader.numbers()?.map(|list| Values::Flat { list, pointer });
            self.has_type_error |= self.values.is_none();
            return Ok(());
        }
        let (mut dense, mut cols) = (DenseRows::default(), 0);
        reader.array("an array of rows", |reader, row| {
            let Some(count) = dense.read_row(reader)? else { return Ok(()) };
            if row == 0 {
                cols = count;
                dense.reserve_square(cols, reader.bytes_left());
            } else if count != cols {
                let expected = format!("length {cols} (the length of the first row)");
                reader.push_error(expected, format!("length {count}"));
            }
            Ok(())
        })?;
        self.values = Some(Values::Rows { dense, pointer, cols });
        Ok(())
    }

    fn resolve(
        mut self,
        reader: &mut JsonReader<'_>,
        warnings: &mut Vec<Warning>,
    ) -> Option<MatrixRequest> {
        let pointer = reader.pointer().to_owned();
        let report_missing = |errors: &mut FieldErrors, field: &str, expected: &str| {
            let pointer = format!("{pointer}/{field}");
            errors.push(FieldError { pointer, expected: expected.into(), found: "nothing".into() });
        };
        if let Some(Values::Rows { dense, cols, .. }) = &self.values {
            let (rows, cols) = (dense.ends.len(), *cols);
            self.check_nested_size(&pointer, rows, cols, &mut reader.errors);
        }
        if !self.has_type_error {
            for (field, value) in [("rows", self.rows), ("cols", self.cols)] {
                if value.is_none() {
                    report_missing(&mut reader.errors, field, "the number of rows or columns");
                }
            }
        }
        let (format, arrays, pointers) = self.take_arrays(&pointer, &mut reader.errors)?;
        self.check_format(&pointer, format, warnings);
        self.check_nnz(&pointer, &arrays, pointers.nested_cols, &mut reader.errors);
        let (rows, cols) = (self.rows? as usize, self.cols? as usize);
        Some(MatrixRequest { rows, cols, arrays, pointers })
    }

    /// Takes the dimensions from the dense rows, and checks that `rows` and `cols` agree if they
    /// were given.
    fn check_nested_size(
        &mut self,
        pointer: &str,
        rows: usize,
        cols: usize,
        errors: &mut FieldErrors,
    ) {
        let dimensions = [("rows", &mut self.rows, rows), ("cols", &mut self.cols, cols)];
        for (field, declared, actual) in dimensions {
            let actual = actual as u64;
            match *declared {
                Some(declared) if declared != actual => errors.push(FieldError {
                    pointer: format!("{pointer}/{field}"),
                    expected: format!("{actual} (to match the dense rows)"),
                    found: declared.to_string(),
                }),
                _ => *declared = Some(actual),
            }
        }
    }

    /// Infers the storage format from the arrays that are present, and moves them out.
    fn take_arrays(
        &mut self,
        pointer: &str,
        errors: &mut FieldErrors,
    ) -> Option<(&'static str, MatrixArrays, MatrixPointers)> {
        let names: Vec<String> = [
            ("row_indices", self.row_indices.is_some()),
            ("col_indices", self.col_indices.is_some()),
            ("row_pointers", self.row_pointers.is_some()),
            ("col_pointers", self.col_pointers.is_some()),
        ]
        .iter()
        .filter(|(_, given)| *given)
        .map(|(name, _)| format!("`{name}`"))
        .collect();
        if self.has_type_error {
            return None;
        }
        let Some(values) = self.values.take() else {
            errors.push(FieldError {
                pointer: format!("{pointer}/data/values"),
                expected: EXPECTED_ARRAYS.into(),
                found: "no `values`".into(),
            });
            return None;
        };
        let pointers = |values, nested_cols| MatrixPointers {
            arrays: format!("{pointer}/data"),
            values,
            nested_cols,
            vector: "/vector".to_owned(),
        };
        let (values, values_pointer) = match values {
            Values::Flat { list, pointer } => (list, pointer),
            Values::Rows { dense, pointer, cols } if names.is_empty() => {
                return Some(("dense", dense.into_arrays(), pointers(pointer, Some(cols))));
            }
            Values::Rows { .. } => {
                errors.push(FieldError {
                    pointer: format!("{pointer}/data"),
                    expected: EXPECTED_ARRAYS.into(),
                    found: format!("{} and dense rows", names.join(" and ")),
                });
                return None;
            }
        };
        let (format, arrays) = match (
            self.row_indices.take(),
            self.col_indices.take(),
            self.row_pointers.take(),
            self.col_pointers.take(),
        ) {
            (None, None, None, None) => ("dense", MatrixArrays::Dense { values }),
            (Some(row_indices), None, None, Some(col_pointers)) => {
                ("csc", MatrixArrays::CompressedColumns { col_pointers, row_indices, values })
            }
            (None, Some(col_indices), Some(row_pointers), None) => {
                ("csr", MatrixArrays::CompressedRows { row_pointers, col_indices, values })
            }
            (Some(row_indices), Some(col_indices), None, None) => {
                ("coo", MatrixArrays::Coordinates { row_indices, col_indices, values })
            }
            _ => {
                errors.push(FieldError {
                    pointer: format!("{pointer}/data"),
                    expected: EXPECTED_ARRAYS.into(),
                    found: names.join(" and "),
                });
                return None;
            }
        };
        Some((format, arrays, pointers(values_pointer, None)))
    }

    fn check_format(&self, pointer: &str, found: &str, warnings: &mut Vec<Warning>) {
        let Some(declared) = &self.format else { return };
        if declared.eq_ignore_ascii_case(found) {
            return;
        }
        let shown: String = declared.chars().take(20).collect();
        let known = FORMATS.iter().any(|format| declared.eq_ignore_ascii_case(format));
        let reason = if known { "does not match the arrays" } else { "is not a known format" };
        let detail = format!(
            "`{shown}` {reason}; the matrix was read as {}, based on the array names",
            describe_format(found)
        );
        warnings.push(Warning { pointer: format!("{pointer}/format"), detail });
    }

    fn check_nnz(
        &self,
        pointer: &str,
        arrays: &MatrixArrays,
        nested_cols: Option<usize>,
        errors: &mut FieldErrors,
    ) {
        let Some(declared) = self.nnz else { return };
        let (stored, nonzeros) = match arrays {
            MatrixArrays::CompressedRows { values, row_pointers, .. } => {
                // Dense rows were stored without their zeros.
                let dense = nested_cols.map(|cols| (row_pointers.len() - 1).saturating_mul(cols));
                (dense.unwrap_or(values.len()), values.len())
            }
            MatrixArrays::CompressedColumns { values, .. }
            | MatrixArrays::Coordinates { values, .. } => (values.len(), values.len()),
            MatrixArrays::Dense { values } => {
                (values.len(), values.iter().filter(|&&value| value != 0.0).count())
            }
        };
        if declared != stored as u64 && declared != nonzeros as u64 {
            errors.push(FieldError {
                pointer: format!("{pointer}/nnz"),
                expected: format!("{stored} (the length of `values`)"),
                found: declared.to_string(),
            });
        }
    }
}

fn describe_format(format: &str) -> &'static str {
    match format {
        "csr" => "compressed rows (CSR)",
        "csc" => "compressed columns (CSC)",
        "coo" => "coordinates (COO)",
        _ => "dense values in row-major order",
    }
}
