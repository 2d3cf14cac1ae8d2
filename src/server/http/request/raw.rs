//! Decompressed request bodies before parsing, and upper bounds on the memory that parsing needs.
//!
//! The bounds are known before a body is parsed, so that its memory can be reserved first. Each counts
//! something that is cheap to find, such as lines, commas or the sizes in a header, and multiplies it by
//! the memory that one such item can take.

use weir_formats::matrix_file;
use weir_formats::numpy::{self, DeclaredSize};
use weir_formats::table::{MAX_ROW_BYTES, count_line_ends};
use weir_protocol::costs::{MAX_EDITS, MAX_INVALID_UPDATES, ReportBody, UpdateBody};
use weir_protocol::json::MAX_ERRORS;
use weir_protocol::parse::{
    BYTES_PER_NUMBER, Json, count_byte, decoded_bytes, decoded_field_bytes,
};
use weir_protocol::problem::Problem;
use weir_protocol::queries::what_if::{MAX_MALFORMED_CASES, WhatIfBody};
use weir_protocol::socket::read_solve;
use weir_protocol::solve::edge_table::{NetworkParts, is_injection_table};
use weir_protocol::solve::options::RequestOptions;
use weir_protocol::solve::{SolveBody, SolveRequest};
use weir_solver::CsrMatrix;

/// Memory per line of a matrix file. In a symmetric matrix, a line becomes two COO entries (16
/// bytes each) and then two CSR entries (12 bytes each). The analysis runs after the COO entries
/// are freed. Harwell-Boeing files have many entries per line, so their declared entry count is
/// used instead.
const BYTES_PER_MATRIX_LINE: u64 = 56;
/// Bytes of decoded memory to reserve per line of a Matrix Market vector: one `f64`.
const BYTES_PER_VECTOR_LINE: u64 = 8;
/// Memory per line of a vector in a table: its value in a growing vector, and its sorted position.
const BYTES_PER_TABLE_VALUE: u64 = 48;
/// Memory per byte of a vector in a table: a growing copy of the file, and its text.
const BYTES_PER_VECTOR_BYTE: u64 = 6;
/// Memory per byte of the longest possible row of a table. Each byte can end a cell, whose position is
/// stored in a growing vector, for the header and for the current row.
const BYTES_PER_ROW_BYTE: u64 = 48;
/// Memory per byte of a table that is not ASCII. Decoding can triple the text, and so can the
/// normalization of a name.
const BYTES_PER_NON_ASCII_TABLE_BYTE: u64 = 64;
/// Memory per byte of a table in ASCII. A name is stored as written, in two normalized forms, and twice
/// as a label.
const BYTES_PER_ASCII_TABLE_BYTE: u64 = 8;
/// Memory per line of an edge table, apart from the text of its node names. A line adds an edge,
/// four COO and four CSR entries, and up to two nodes, each stored in a list and in an index.
/// Measured: 450 bytes in a grid, and 730 if every line adds two nodes.
const BYTES_PER_EDGE: u64 = 1_024;
/// Memory per node of a system of edges. Measured: 220 bytes.
const BYTES_PER_NODE: u64 = 256;
/// Memory per matrix entry of a NumPy file, in addition to that for its numbers. A single number in
/// DIA or BSR format becomes a COO entry, and then a CSR entry.
const BYTES_PER_NUMPY_ENTRY: u64 = 32;
/// Memory per number of an update in a NumPy archive. An edit has at least two.
const BYTES_PER_UPDATE_NUMBER: u64 = 64;
/// Memory per label in a NumPy archive, apart from its text.
const BYTES_PER_NUMPY_LABEL: u64 = 256;
/// Memory per error or warning that is reported for an item of an array.
pub(crate) const BYTES_PER_ERROR: u64 = 512;
/// Memory per byte of the text that names are read from in a NumPy archive.
const BYTES_PER_NAME_BYTE: u64 = 4;

/// Memory for a JSON text as a tree of values: per item of an array or field of an object, per array or
/// object, per string, and per byte of the text.
const TREE_BYTES_PER_ITEM: u64 = 256;
const TREE_BYTES_PER_CONTAINER: u64 = 1_024;
const TREE_BYTES_PER_STRING: u64 = 192;
const TREE_BYTES_PER_TEXT_BYTE: u64 = 3;

/// The unparsed contents of a solve request.
#[derive(Debug)]
pub enum RawRequest {
    /// A JSON body, with the options from the query string.
    Json(Vec<u8>, RequestOptions),
    /// A WebSocket message, with the server's default options.
    Message(String, RequestOptions),
    /// A matrix file, and any files with `b` and the initial guess.
    Files {
        matrix: Vec<u8>,
        vector: Option<Vec<u8>>,
        initial_guess: Option<Vec<u8>>,
        options: RequestOptions,
    },
    /// A table of edges, with the parts that accompany it.
    Network(NetworkParts, RequestOptions),
}

impl RawRequest {
    /// Returns an upper bound on the memory for the decoded arrays, in bytes. It counts items
    /// rather than input bytes, because the shortest tokens expand the most. Takes time linear in
    /// the input size.
    pub(crate) fn max_decoded_bytes(&self) -> u64 {
        match self {
            Self::Json(text, _) => estimate_system_bytes(text),
            Self::Message(text, _) => estimate_system_bytes(text.as_bytes()),
            Self::Files { matrix, vector, initial_guess, .. } => {
                estimate_file_bytes(matrix, vector.as_deref())
                    + estimate_vector_bytes(initial_guess.as_deref())
            }
            Self::Network(NetworkParts { edges, inject, .. }, _) => {
                let tables = inject.iter().filter(|part| is_injection_table(part));
                tables.chain([edges]).map(|table| estimate_table_bytes(table)).sum()
            }
        }
    }

    /// Parses the request and frees its text.
    ///
    /// # Errors
    /// Returns a problem that lists every error found.
    pub fn decode(self) -> Result<SolveRequest, Problem> {
        match self {
            Self::Json(text, options) => SolveRequest::from_json_with_options(options, &text),
            Self::Message(text, options) => read_solve(&text, options),
            Self::Files { matrix, vector, initial_guess, options } => {
                let request = SolveRequest::from_files(&matrix, vector.as_deref(), options)?;
                match initial_guess {
                    Some(file) => request.with_initial_guess(&file),
                    None => Ok(request),
                }
            }
            Self::Network(parts, options) => SolveRequest::from_network(&parts, options),
        }
    }
}

/// Returns an upper bound on the memory for a decoded JSON solve request, in bytes.
pub fn estimate_system_bytes(text: &[u8]) -> u64 {
    let bytes_by_field = decoded_field_bytes::<SolveBody>(text);

    // In a system of edges, each entry of `vector` also becomes a node.
    let has_edges = bytes_by_field.contains_key("edges");
    let vector_len = bytes_by_field.get("vector").map_or(0, |bytes| bytes / BYTES_PER_NUMBER);
    let node_count = if has_edges { vector_len } else { 0 };
    bytes_by_field.values().sum::<u64>() + BYTES_PER_NODE * node_count
}

/// Returns an upper bound on the memory for a decoded update, report or array of them, in bytes.
pub(crate) fn estimate_update_bytes(text: &[u8]) -> u64 {
    if !Json::new(text).is_array() {
        return decoded_bytes::<UpdateBody>(text).max(decoded_bytes::<ReportBody>(text));
    }

    let updates = decoded_bytes::<Vec<UpdateBody>>(text);
    let reports = decoded_bytes::<Vec<ReportBody>>(text);
    updates.max(reports) + estimate_error_bytes(text, MAX_INVALID_UPDATES)
}

/// Returns an upper bound on the memory for a decoded what-if request, in bytes.
pub(crate) fn estimate_what_if_bytes(text: &[u8]) -> u64 {
    // The text of each case is copied before it is parsed.
    let copy = text.len() as u64;
    copy + decoded_bytes::<WhatIfBody>(text) + estimate_error_bytes(text, MAX_MALFORMED_CASES)
}

/// Returns an upper bound on the memory for the errors in a JSON array of objects, in bytes. The array
/// may have `max_invalid` invalid objects, each of which stores up to [`MAX_ERRORS`] errors.
fn estimate_error_bytes(text: &[u8], max_invalid: usize) -> u64 {
    let max_invalid_objects = count_byte(text, b'{').min(max_invalid as u64 + 1);
    let max_errors = max_json_items(text).min(MAX_ERRORS as u64 * max_invalid_objects);
    BYTES_PER_ERROR * max_errors
}

/// Returns an upper bound on the number of array items in a JSON text.
pub(crate) fn max_json_items(text: &[u8]) -> u64 {
    1 + count_byte(text, b',')
}

/// Returns an upper bound on the memory for a decoded matrix file and vector file, in bytes.
pub fn estimate_file_bytes(matrix: &[u8], vector: Option<&[u8]>) -> u64 {
    estimate_matrix_bytes(matrix).saturating_add(estimate_vector_bytes(vector))
}

fn estimate_matrix_bytes(file: &[u8]) -> u64 {
    if let Some(entries) = numpy::declared_entries(file) {
        let entry_bytes = BYTES_PER_NUMPY_ENTRY.saturating_mul(entries);
        return entry_bytes.saturating_add(estimate_numpy_bytes(file));
    }

    // Only a Harwell-Boeing file declares its entries here. The other formats have one per line.
    let entries = matrix_file::declared_entries(file).unwrap_or_else(|| count_lines(file));
    BYTES_PER_MATRIX_LINE * entries
}

fn count_lines(file: &[u8]) -> u64 {
    1 + count_byte(file, b'\n')
}

/// Returns an upper bound on the memory that a solver needs for the excess of rows over entries, in
/// bytes. A file can declare such empty rows without any data, so its own estimate does not cover them.
pub(crate) fn estimate_empty_row_bytes(matrix: &CsrMatrix) -> u64 {
    BYTES_PER_NODE * matrix.rows().saturating_sub(matrix.nnz()) as u64
}

/// Returns an upper bound on the memory for converting all arrays of a NumPy file, in bytes.
pub(crate) fn estimate_numpy_bytes(file: &[u8]) -> u64 {
    let size = DeclaredSize::of(file).unwrap_or_default();
    estimate_array_bytes(file, size, BYTES_PER_NUMBER)
}

/// Returns an upper bound on the memory for a decoded update in a NumPy archive, in bytes.
pub(crate) fn estimate_npz_update_bytes(archive: &[u8]) -> u64 {
    let mut size = DeclaredSize::of(archive).unwrap_or_default();

    // Arrays beyond the limit on edits are not decompressed. An edit of `A` has three elements.
    let max_elements = 3 * MAX_EDITS as u64;
    size.numbers = size.numbers.min(max_elements);
    size.strings = size.strings.min(max_elements);
    estimate_array_bytes(archive, size, BYTES_PER_UPDATE_NUMBER)
}

/// Returns an upper bound on the memory for the arrays of a NumPy `file` that declares this `size`.
fn estimate_array_bytes(file: &[u8], size: DeclaredSize, bytes_per_number: u64) -> u64 {
    // The buffer for a decompressed array grows by doubling. A reader may also copy the file.
    let buffers = size.bytes.saturating_mul(2).saturating_add(file.len() as u64);
    let numbers = size.numbers.saturating_mul(bytes_per_number);
    let labels = size.strings.saturating_mul(BYTES_PER_NUMPY_LABEL);
    let text = size.string_bytes.saturating_mul(BYTES_PER_NAME_BYTE);
    [buffers, numbers, labels, text].into_iter().fold(0, u64::saturating_add)
}

/// Returns an upper bound on the memory for a decoded table of edges or injections, in bytes.
pub fn estimate_table_bytes(table: &[u8]) -> u64 {
    let non_ascii = table.iter().filter(|byte| !byte.is_ascii()).count() as u64;
    BYTES_PER_EDGE * (1 + count_line_ends(table) as u64)
        + BYTES_PER_ASCII_TABLE_BYTE * (table.len() as u64 - non_ascii)
        + BYTES_PER_NON_ASCII_TABLE_BYTE * non_ascii
        + estimate_row_bytes(table)
}

fn estimate_row_bytes(table: &[u8]) -> u64 {
    BYTES_PER_ROW_BYTE * table.len().min(MAX_ROW_BYTES) as u64
}

/// Returns an upper bound on the memory for a JSON text as a tree of values, which the MCP SDK
/// copies while it parses a message.
pub fn estimate_tree_bytes(text: &[u8]) -> u64 {
    let containers = count_byte(text, b'[') + count_byte(text, b'{');
    let strings = count_byte(text, b'"') / 2;
    TREE_BYTES_PER_ITEM * max_json_items(text)
        + TREE_BYTES_PER_CONTAINER * containers
        + TREE_BYTES_PER_STRING * strings
        + TREE_BYTES_PER_TEXT_BYTE * text.len() as u64
}

/// Returns an upper bound on the memory for a decoded vector file, in bytes.
pub fn estimate_vector_bytes(file: Option<&[u8]>) -> u64 {
    match file {
        Some(file) if numpy::is_numpy(file) => estimate_numpy_bytes(file),
        Some(file) if matrix_file::has_banner(file) => BYTES_PER_VECTOR_LINE * count_lines(file),
        Some(file) => {
            BYTES_PER_TABLE_VALUE * (1 + count_line_ends(file) as u64)
                + BYTES_PER_VECTOR_BYTE * file.len() as u64
                + estimate_row_bytes(file)
        }
        None => 0,
    }
}

#[cfg(test)]
mod tests {
    use weir_solver::advanced::MatrixArrays;

    use super::*;

    /// Returns the memory used by the arrays of `request` and the CSR matrix built from them.
    fn actual_bytes(request: &SolveRequest) -> usize {
        let vectors =
            8 * (request.vector.len() + request.initial_guess.as_ref().map_or(0, Vec::len));
        vectors
            + match &request.arrays {
                // Converted to CSR in place.
                MatrixArrays::Dense { values } => 12 * values.len(),
                MatrixArrays::CompressedRows { row_pointers, col_indices, values } => {
                    4 * (row_pointers.len() + col_indices.len()) + 8 * values.len()
                }
                MatrixArrays::CompressedColumns { col_pointers, row_indices, values } => {
                    4 * (col_pointers.len() + row_indices.len()) + 20 * values.len()
                }
                MatrixArrays::Coordinates { values, .. } => 28 * values.len(),
            }
    }

    /// Asserts that the estimate is an upper bound, and at most four times the actual memory.
    fn check(raw: RawRequest) {
        let estimate = raw.max_decoded_bytes();
        let actual = actual_bytes(&raw.decode().unwrap()) as u64;
        assert!(actual <= estimate, "used {actual} bytes, estimated {estimate}");
        assert!(estimate <= 4 * actual, "used {actual} bytes, estimated {estimate}");
    }

    #[test]
    fn estimate_covers_densest_inputs() {
        let ones = |count: usize| vec!["1"; count].join(",");
        let flat = ones(900);
        let vector = ones(30);
        let rows = vec![format!("[{}]", ones(30)); 30].join(",");
        for matrix in [
            format!("[{rows}]"),
            format!(r#"{{"rows": 30, "cols": 30, "data": {{"values": [{flat}]}}}}"#),
            format!(
                r#"{{"rows": 30, "cols": 30, "data":
                {{"values": [{flat}], "row_indices": [{flat}], "col_indices": [{flat}]}}}}"#
            ),
            format!(
                r#"{{"rows": 30, "cols": 30, "data":
                {{"values": [{flat}], "row_indices": [{flat}], "col_pointers": [{vector},1]}}}}"#
            ),
        ] {
            check(RawRequest::Json(
                format!(r#"{{"matrix": {matrix}, "vector": [{vector}]}}"#).into_bytes(),
                RequestOptions::default(),
            ));
        }

        let entries: String = (2..=300).map(|row| format!("{row} 1\n")).collect();
        let header = "%%MatrixMarket matrix coordinate pattern symmetric\n300 300 299\n";
        check(RawRequest::Files {
            matrix: format!("{header}{entries}").into_bytes(),
            vector: Some(b"1\n".repeat(300)),
            initial_guess: None,
            options: RequestOptions::default(),
        });

        // The strict lower triangle of a 9 × 9 matrix, at one byte per entry.
        let indices: String =
            (2..=9).flat_map(|from| from..=9).map(|row: u8| row.to_string()).collect();
        let header = "Title\n2 1 1 0\nPSA 9 9 36 0\n(10I3) (40I1)\n1 9 16 22 27 31 34 36 37 37\n";
        check(RawRequest::Files {
            matrix: format!("{header}{indices}\n").into_bytes(),
            vector: None,
            initial_guess: None,
            options: RequestOptions::default(),
        });
    }
}
