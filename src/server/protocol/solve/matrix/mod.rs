//! Matrices in JSON.
//!
//! The storage format is inferred from the arrays that are present, regardless of `format`. The
//! arrays are validated later, during assembly; this module records their JSON pointers so that
//! those errors can be located in the request.

mod values;

use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Value, json};
use values::{ArrayOr, DenseRows, Values};
use weir_solver::advanced::{MatrixArrays, SystemError, SystemField};

use crate::json::FieldError;
use crate::json::schema::non_null;
use crate::parse::{Findings, Numbers};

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
    arrays: &'static str,
    /// JSON pointer to the matrix's values in the request, for error messages.
    values: &'static str,
    /// Row length, if the values were given as an array of dense rows.
    nested_cols: Option<usize>,
    vector: &'static str,
}

impl MatrixPointers {
    /// Returns the pointers for a system whose matrix and vector were uploaded as separate files.
    pub(crate) fn for_files() -> Self {
        Self { arrays: "matrix", values: "matrix", nested_cols: None, vector: "vector" }
    }

    fn for_json(values: &'static str, nested_cols: Option<usize>) -> Self {
        Self { arrays: "/matrix/data", values, nested_cols, vector: "/vector" }
    }

    /// Converts an assembly error into a field error that points into the request.
    pub fn locate(&self, error: SystemError) -> FieldError {
        let SystemError { field, index, expected, found } = error;
        let field_pointer = match field {
            SystemField::Rows | SystemField::Cols => format!("/matrix/{}", field.as_str()),
            SystemField::Values => self.values.to_owned(),
            SystemField::RowIndices
            | SystemField::ColIndices
            | SystemField::RowPointers
            | SystemField::ColPointers => format!("{}/{}", self.arrays, field.as_str()),
            SystemField::B => self.vector.to_owned(),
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

/// A dense vector of finite numbers.
#[derive(Debug, Deserialize, JsonSchema)]
pub struct Vector(pub Numbers<f64>);

/// The square matrix `A`: arrays in CSR, CSC or coordinate form, or dense rows.
#[derive(Debug, Deserialize, JsonSchema)]
#[schemars(example = Self::example())]
pub struct Matrix(ArrayOr<DenseRows, Box<MatrixObject>>);

/// A matrix given by its dimensions and the arrays in `data`. The names of the arrays determine the
/// storage format; `format` and `nnz` are only checked against them.
#[derive(Debug, Deserialize, JsonSchema)]
#[schemars(deny_unknown_fields)]
struct MatrixObject {
    #[schemars(transform = non_null)]
    rows: Option<u32>,
    #[schemars(transform = non_null)]
    cols: Option<u32>,
    nnz: Option<u64>,
    /// The storage format: `csr`, `csc`, `coo` or `dense`. It must match the arrays, except that
    /// `csr` with the arrays of CSC is read as CSC, with a warning.
    format: Option<String>,
    data: ArrayOr<Values, DataArrays>,
}

/// `values` with `col_indices` and `row_pointers` (CSR), with `row_indices` and `col_pointers`
/// (CSC), with `row_indices` and `col_indices` (coordinates), or alone (dense). Indices may be in
/// any order; duplicates are summed.
#[derive(Debug, Deserialize, JsonSchema)]
#[schemars(rename = "MatrixArrays", deny_unknown_fields)]
struct DataArrays {
    values: Values,
    /// Zero-based row index of each value.
    #[schemars(transform = non_null)]
    row_indices: Option<Numbers<u32>>,
    /// Zero-based column index of each value.
    #[schemars(transform = non_null)]
    col_indices: Option<Numbers<u32>>,
    /// Offset in `values` at which each row starts, followed by the total number of values.
    #[schemars(transform = non_null)]
    row_pointers: Option<Numbers<u32>>,
    /// Offset in `values` at which each column starts, followed by the total number of values.
    #[schemars(transform = non_null)]
    col_pointers: Option<Numbers<u32>>,
}

impl Matrix {
    pub fn example() -> Value {
        let data = json!({
            "values": [2, -1, -1, 2, -1, -1, 2],
            "row_indices": [0, 1, 0, 1, 2, 1, 2],
            "col_pointers": [0, 2, 5, 7],
        });
        json!({ "rows": 3, "cols": 3, "format": "csc", "data": data })
    }

    /// Infers the storage format of the field `matrix`, and checks its dimensions.
    pub fn validate(self, findings: &mut Findings) -> Option<MatrixRequest> {
        match self.0 {
            ArrayOr::Array(rows) => Some(from_rows(rows, "/matrix", findings)),
            ArrayOr::Object(object) => object.validate(findings),
        }
    }
}

impl MatrixObject {
    fn validate(self, findings: &mut Findings) -> Option<MatrixRequest> {
        let mut matrix = match self.data {
            ArrayOr::Array(values) => {
                DataArrays::without_indices(values).infer_format("/matrix/data", findings)?
            }
            ArrayOr::Object(data) => data.infer_format("/matrix/data/values", findings)?,
        };

        let is_nested = matrix.pointers.nested_cols.is_some();
        let dimensions = [
            ("/matrix/rows", self.rows, &mut matrix.rows),
            ("/matrix/cols", self.cols, &mut matrix.cols),
        ];
        for (pointer, declared, actual) in dimensions {
            match declared.map(|declared| declared as usize) {
                Some(declared) if is_nested && declared != *actual => {
                    let expected = format!("{actual} (to match the dense rows)");
                    findings.reject(pointer, expected, declared.to_string());
                }
                Some(declared) => *actual = declared,
                None if is_nested => {}
                None => findings.reject(pointer, "the number of rows or columns", "nothing"),
            }
        }

        if let Some(declared) = self.format {
            matrix.check_format(&declared, findings);
        }
        if let Some(declared) = self.nnz {
            matrix.check_nnz(declared, findings);
        }
        Some(matrix)
    }
}

impl DataArrays {
    fn without_indices(values: Values) -> Self {
        Self {
            values,
            row_indices: None,
            col_indices: None,
            row_pointers: None,
            col_pointers: None,
        }
    }

    /// Returns the matrix with these arrays. `pointer` locates `values`. Its dimensions are 0,
    /// unless dense rows determine them.
    fn infer_format(self, pointer: &'static str, findings: &mut Findings) -> Option<MatrixRequest> {
        let given = self.describe_given();
        let arrays = match self {
            Self {
                values,
                row_indices: None,
                col_indices: None,
                row_pointers: None,
                col_pointers: None,
            } => match values {
                Values::Rows(rows) => return Some(from_rows(rows, pointer, findings)),
                Values::Flat(values) => MatrixArrays::Dense { values },
            },
            Self {
                values: Values::Flat(values),
                row_indices: Some(Numbers(row_indices)),
                col_indices: None,
                row_pointers: None,
                col_pointers: Some(Numbers(col_pointers)),
            } => MatrixArrays::CompressedColumns { col_pointers, row_indices, values },
            Self {
                values: Values::Flat(values),
                row_indices: None,
                col_indices: Some(Numbers(col_indices)),
                row_pointers: Some(Numbers(row_pointers)),
                col_pointers: None,
            } => MatrixArrays::CompressedRows { row_pointers, col_indices, values },
            Self {
                values: Values::Flat(values),
                row_indices: Some(Numbers(row_indices)),
                col_indices: Some(Numbers(col_indices)),
                row_pointers: None,
                col_pointers: None,
            } => MatrixArrays::Coordinates { row_indices, col_indices, values },
            _ => {
                findings.reject("/matrix/data", EXPECTED_ARRAYS, given.join(" and "));
                return None;
            }
        };

        let pointers = MatrixPointers::for_json(pointer, None);
        Some(MatrixRequest { rows: 0, cols: 0, arrays, pointers })
    }

    /// Names the parts that are present and determine the format, for an error message.
    fn describe_given(&self) -> Vec<&'static str> {
        let parts = [
            ("`row_indices`", self.row_indices.is_some()),
            ("`col_indices`", self.col_indices.is_some()),
            ("`row_pointers`", self.row_pointers.is_some()),
            ("`col_pointers`", self.col_pointers.is_some()),
            ("dense rows", matches!(self.values, Values::Rows(_))),
        ];
        parts.into_iter().filter(|(_, is_given)| *is_given).map(|(name, _)| name).collect()
    }
}

fn from_rows(dense: DenseRows, pointer: &'static str, findings: &mut Findings) -> MatrixRequest {
    let DenseRows { cols, ragged_rows, row_pointers, mut col_indices, mut values } = dense;
    for (row, length) in ragged_rows {
        let expected = format!("length {cols} (the length of the first row)");
        findings.reject(&format!("{pointer}/{row}"), expected, format!("length {length}"));
    }
    col_indices.shrink_to_fit();
    values.shrink_to_fit();
    MatrixRequest {
        rows: row_pointers.len() - 1,
        cols,
        arrays: MatrixArrays::CompressedRows { row_pointers, col_indices, values },
        pointers: MatrixPointers::for_json(pointer, Some(cols)),
    }
}

impl MatrixRequest {
    fn check_format(&self, declared: &str, findings: &mut Findings) {
        let (format, description) = match (&self.arrays, self.pointers.nested_cols) {
            (MatrixArrays::CompressedRows { .. }, None) => ("csr", "compressed rows (CSR)"),
            (MatrixArrays::CompressedColumns { .. }, _) => ("csc", "compressed columns (CSC)"),
            (MatrixArrays::Coordinates { .. }, _) => ("coo", "coordinates (COO)"),
            (MatrixArrays::CompressedRows { .. } | MatrixArrays::Dense { .. }, _) => {
                ("dense", "dense values in row-major order")
            }
        };
        if declared.eq_ignore_ascii_case(format) {
            return;
        }
        // The specification's requests have this mismatch. Any other one, such as `csc` over dense
        // values, can mean that the client has the transpose in mind.
        if format == "csc" && declared.eq_ignore_ascii_case("csr") {
            let detail = format!(
                "`{declared}` does not match the arrays; the matrix was read as {description}, \
                 based on the array names"
            );
            findings.warn("/matrix/format", detail);
        } else {
            let expected = format!("`{format}`, because the arrays are {description}");
            findings.reject("/matrix/format", expected, format!("`{declared:.20}`"));
        }
    }

    fn check_nnz(&self, declared: u64, findings: &mut Findings) {
        let (stored, nonzeros) = match &self.arrays {
            MatrixArrays::CompressedRows { values, .. } => {
                // Dense rows were stored without their zeros.
                let dense = self.pointers.nested_cols.map(|cols| self.rows.saturating_mul(cols));
                (dense.unwrap_or(values.len()), values.len())
            }
            MatrixArrays::CompressedColumns { values, .. }
            | MatrixArrays::Coordinates { values, .. } => (values.len(), values.len()),
            MatrixArrays::Dense { values } => {
                (values.len(), values.iter().filter(|&&value| value != 0.0).count())
            }
        };
        if declared != stored as u64 && declared != nonzeros as u64 {
            let expected = format!("{stored} (the length of `values`)");
            findings.reject("/matrix/nnz", expected, declared.to_string());
        }
    }
}
