//! A body in plain text, before it is decoded: what it is, and how much its decoding may take.

use weir_formats::matrix_file::declared_entries;
use weir_formats::numpy;

use crate::protocol::options::RequestOptions;
use crate::protocol::problem::Problem;
use crate::protocol::solve::SolveRequest;

/// A JSON item takes at least two bytes of text, and becomes a value and its place in compressed rows
/// (8 and 4 bytes; the other forms have two or three items for an entry and need less for each). The
/// analysis may turn the places around (4 bytes). A row of a matrix brings an item of the vector, too,
/// whose reserve is what the analysis keeps of a row.
const BYTES_PER_ITEM: u64 = 16;
/// A line of a matrix file becomes two coordinate entries if the matrix is symmetric (16 bytes each),
/// and those become compressed rows (12 bytes each); the analysis comes when the entries are gone.
/// Lines of a Harwell-Boeing file hold many entries, but it says how many there are.
const BYTES_PER_MATRIX_LINE: u64 = 56;
/// A line of a vector file.
const BYTES_PER_VECTOR_LINE: u64 = 8;

/// The texts of a request.
#[derive(Debug)]
pub enum RawRequest {
    /// With options that came beside the text.
    Json(Vec<u8>, RequestOptions),
    Files {
        matrix: Vec<u8>,
        vector: Option<Vec<u8>>,
        options: RequestOptions,
    },
}

impl RawRequest {
    /// Most bytes that the arrays of this request take, whatever they are: from the number of items,
    /// not from the size, since the shortest tokens grow most. Linear in the texts.
    pub fn max_decoded_bytes(&self) -> u64 {
        match self {
            Self::Json(text, _) => estimate_json_bytes(text),
            Self::Files { matrix, vector, .. } => estimate_file_bytes(matrix, vector.as_deref()),
        }
    }

    /// Decodes the request; its text is gone when that is done.
    ///
    /// # Errors
    /// A problem that names every fault found.
    pub fn decode(self) -> Result<SolveRequest, Problem> {
        match self {
            Self::Json(text, options) => SolveRequest::from_json_with_options(options, &text),
            Self::Files { matrix, vector, options } => {
                SolveRequest::from_files(&matrix, vector.as_deref(), options)
            }
        }
    }
}

/// Most bytes that the arrays of a JSON text take.
pub(super) fn estimate_json_bytes(text: &[u8]) -> u64 {
    BYTES_PER_ITEM * max_json_items(text)
}

/// Most items of the arrays of a JSON text.
pub(crate) fn max_json_items(text: &[u8]) -> u64 {
    1 + count(text, b',')
}

/// Most bytes that the arrays of a matrix file and a vector file take.
pub(super) fn estimate_file_bytes(matrix: &[u8], vector: Option<&[u8]>) -> u64 {
    let vector_lines = vector.map_or(0, |vector| {
        numpy::declared_entries(vector).unwrap_or_else(|| 1 + count(vector, b'\n'))
    });
    let entries = match declared_entries(matrix) {
        Some(declared) => declared,
        None => 1 + count(matrix, b'\n'),
    };
    BYTES_PER_MATRIX_LINE * entries + BYTES_PER_VECTOR_LINE * vector_lines
}

fn count(text: &[u8], separator: u8) -> u64 {
    // Chunks whose count fits a byte are counted many bytes at a time.
    let chunks = text.chunks(255);
    chunks.map(|chunk| u64::from(chunk.iter().map(|&b| u8::from(b == separator)).sum::<u8>())).sum()
}

#[cfg(test)]
mod tests {
    use weir_solver::advanced::MatrixArrays;

    use super::*;

    /// What the arrays of a request take, and the compressed rows that they become.
    fn actual_bytes(request: &SolveRequest) -> usize {
        let vectors =
            8 * (request.vector.len() + request.initial_guess.as_ref().map_or(0, Vec::len));
        vectors
            + match &request.arrays {
                // Become compressed rows where they stand.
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

    fn check(raw: RawRequest) {
        let expected = raw.max_decoded_bytes();
        let actual = actual_bytes(&raw.decode().unwrap()) as u64;
        assert!(actual <= expected, "{actual} bytes taken, {expected} expected");
        assert!(expected <= 4 * actual, "{actual} bytes taken, {expected} expected");
    }

    #[test]
    fn estimate_covers_densest_inputs() {
        let ones = |count: usize| vec!["1"; count].join(",");
        let (flat, vector) = (ones(900), ones(30));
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
            options: RequestOptions::default(),
        });
        // All that stands below the diagonal of 9 by 9, an entry a byte.
        let indices: String =
            (2..=9).flat_map(|from| from..=9).map(|row: u8| row.to_string()).collect();
        let header = "Title\n2 1 1 0\nPSA 9 9 36 0\n(10I3) (40I1)\n1 9 16 22 27 31 34 36 37 37\n";
        check(RawRequest::Files {
            matrix: format!("{header}{indices}\n").into_bytes(),
            vector: None,
            options: RequestOptions::default(),
        });
    }

    #[test]
    fn separators_are_counted_across_chunks() {
        for size in [0, 1, 254, 255, 256, 1_000] {
            assert_eq!(count(&vec![b','; size], b','), size as u64);
            assert_eq!(count(&vec![b'.'; size], b','), 0);
        }
    }
}
