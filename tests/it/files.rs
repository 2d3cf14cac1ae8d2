//! Tests of the CLI's input files: formats, compression, pipes and error messages. The Matrix
//! Market reader has its own detailed tests in `weir_formats`.

use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use proptest::prelude::*;
use tempfile::TempDir;
use weir_formats::matrix_market::{RawMatrix, ReadLimits, read_b, read_matrix, write_matrix};
use weir_solver::CsrMatrix;
use weir_solver::advanced::{MatrixArrays, assemble};

/// Returns the path of a file in `tests/it/cases/`.
pub(crate) fn case_path(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/it/cases").join(name)
}

pub(crate) fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

/// Runs `weir` with `input` on its standard input.
fn weir(arguments: &[&str], input: &[u8]) -> Output {
    let mut process = Command::new(env!("CARGO_BIN_EXE_weir"))
        .args(arguments)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("Cargo builds the binary for integration tests");
    // The process may exit without reading its input.
    let _ = process.stdin.take().expect("stdin is piped").write_all(input);
    process.wait_with_output().unwrap()
}

/// Asserts that `weir solve … -o -` succeeds and writes the `expected` solution.
fn assert_solved(arguments: &[&str], input: &[u8], expected: &[f64]) {
    let output = weir(&[&["solve", "-o", "-"], arguments].concat(), input);
    assert_eq!(output.status.code(), Some(0), "{arguments:?}: {output:?}");
    let x = read_b(&output.stdout[..], expected.len()).unwrap();
    let is_close = x.iter().zip(expected).all(|(found, expected)| (found - expected).abs() < 1e-7);
    assert!(is_close, "{arguments:?}: {x:?}");
}

fn assert_rejected(arguments: &[&str], cause: &str) {
    let output = weir(&[&["solve"], arguments].concat(), b"");
    let error = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(2), "{arguments:?}: {error}");
    assert!(error.contains(cause), "{arguments:?}: {error}");
}

#[test]
fn fortran_exponents_and_harwell_boeing_files_are_supported() {
    assert_solved(&[case_path("fortran-exponent.mtx").to_str().unwrap()], b"", &[1.0, 4.0]);
    // Three springs in series, [2 -1 0; -1 2 -1; 0 -1 2], with unit loads.
    assert_solved(&[case_path("harwell-boeing.mtx").to_str().unwrap()], b"", &[1.5, 2.0, 1.5]);
}

#[test]
fn header_mismatches_report_their_cause() {
    assert_rejected(
        &[case_path("pattern-with-values.mtx").to_str().unwrap()],
        "expected no value in a `pattern` file, found `4`",
    );
    assert_rejected(
        &[case_path("two-sizes.mtx").to_str().unwrap()],
        "three sizes (rows, columns, entries) in a `coordinate` file, found `3 2`",
    );
}

/// A file that is passed by mistake, as the matrix or as `b`, may hold secrets.
#[test]
fn errors_quote_nothing_from_a_file_of_unknown_format() {
    let matrix = concat!(env!("CARGO_MANIFEST_DIR"), "/scenarios/systems/case300.mtx");
    let directory = TempDir::new().unwrap();
    for name in [".env", "keys.csv"] {
        let path = directory.path().join(name);
        fs::write(&path, "TOKEN=secret\nmore\n").unwrap();
        let path = path.to_str().unwrap();

        for arguments in [vec!["solve", path], vec!["solve", matrix, path]] {
            let output = weir(&arguments, b"");
            let error = String::from_utf8_lossy(&output.stderr);
            assert_eq!(output.status.code(), Some(2), "{arguments:?}: {error}");
            assert!(!error.contains("secret"), "{arguments:?}: {error}");
        }
    }
}

const MATRIX_3X3: &str = "%%MatrixMarket matrix coordinate real symmetric
3 3 5\n1 1 2\n2 1 -1\n2 2 2\n3 2 -1\n3 3 2\n";
const B_3X3: &str = "1\n2\n3\n";
const X_3X3: [f64; 3] = [2.5, 4.0, 3.5];

#[test]
fn gzipped_files_are_found_and_decompressed() {
    for (matrix, b) in
        [("a.mtx.gz", "a_b.mtx.gz"), ("a.mtx.gz", "a_b.mtx"), ("a.mtx", "a_b.mtx.gz")]
    {
        let directory = TempDir::new().unwrap();
        let write = |name: &str, text: &str| {
            let path = directory.path().join(name);
            let is_gzip = name.ends_with(".gz");
            let bytes = if is_gzip { gzip(text.as_bytes()) } else { text.as_bytes().to_vec() };
            fs::write(&path, bytes).unwrap();
            path.to_str().unwrap().to_owned()
        };
        write(b, B_3X3);
        assert_solved(&[&write(matrix, MATRIX_3X3)], b"", &X_3X3);
    }
}

#[test]
fn dash_reads_stdin_at_most_once() {
    let directory = TempDir::new().unwrap();
    let b = directory.path().join("b.txt");
    fs::write(&b, B_3X3).unwrap();
    let b = b.to_str().unwrap();
    assert_solved(&["-", b], MATRIX_3X3.as_bytes(), &X_3X3);
    assert_solved(&["-", b], &gzip(MATRIX_3X3.as_bytes()), &X_3X3);
    // The right-hand side defaults to all ones.
    assert_solved(&["-"], MATRIX_3X3.as_bytes(), &[1.5, 2.0, 1.5]);
    assert_rejected(&["-", "-"], "standard input can be read only once");
    assert_rejected(&["-", "--entries", "0", "-"], "standard input can be read only once");
    let analysis = weir(&["analyze", "-"], &gzip(MATRIX_3X3.as_bytes()));
    assert!(
        String::from_utf8_lossy(&analysis.stdout).contains("3 by 3, 7 nonzeros"),
        "{analysis:?}"
    );
}

#[test]
fn truncated_gzip_file_is_rejected() {
    let directory = TempDir::new().unwrap();
    let path = directory.path().join("a.mtx.gz");
    let compressed = gzip(MATRIX_3X3.as_bytes());
    fs::write(&path, &compressed[..compressed.len() / 2]).unwrap();
    assert_rejected(&[path.to_str().unwrap()], "a.mtx.gz: cannot read line ");
}

fn parse(text: &str) -> RawMatrix {
    read_matrix(text.as_bytes(), ReadLimits::default())
        .unwrap_or_else(|error| panic!("{error}:\n{text}"))
}

fn parse_csr(text: &str) -> CsrMatrix {
    let RawMatrix { rows, cols, arrays, .. } = parse(text);
    assemble(rows, cols, arrays).unwrap()
}

/// The file was written by `scipy.io.hb_write` (SciPy 1.17), whose columns are narrower than the
/// declared formats. The expected values are from `scipy.io.hb_read("scipy.rua",
/// spmatrix=False).toarray()`.
#[test]
fn harwell_boeing_reader_matches_scipy() {
    let matrix = parse_csr(&fs::read_to_string(case_path("scipy.rua")).unwrap());
    let expected = [
        [4.0, -1.5, 0.0, 0.0],
        [0.0, 0.3333333333333333, 2e-07, 0.0],
        [6e+120, 0.0, 9.0, 1e-300],
        [0.0, 0.0, -1.0, 5.0],
    ];
    let found: Vec<Vec<f64>> =
        matrix.to_dense().rows().into_iter().map(|row| row.to_vec()).collect();
    assert_eq!(found, expected);
}

/// Returns a Harwell-Boeing file of type `kind` that stores the lower triangle of a 2 × 2 matrix.
///
/// `b_type` is the header line that describes the right-hand sides, or empty if there are none.
/// `rest` contains the values.
fn harwell_boeing_2x2(kind: &str, b_type: &str, rest: &str) -> String {
    let b_lines = if b_type.is_empty() { 0 } else { 2 };
    // The numbers of lines: in total, and of pointers, indices, values and right-hand sides.
    let line_counts = format!("{:14}{:14}{:14}{:14}{b_lines:14}", 3, 1, 1, 1);
    // The numbers of rows, columns, entries and elemental entries.
    let sizes = format!("{:25}{:14}{:14}{:14}", 2, 2, 3, 0);
    // The Fortran formats of pointers, indices, values and right-hand sides.
    let formats = format!("{:16}{:16}{:20}{:20}", "(3I2)", "(3I2)", "(3F4.1)", "(1P,2D9.1)");
    let pointers = "1 3 4";
    let indices = "1 2 2";
    format!(
        "A title\n{line_counts}\n{kind}{sizes}\n{formats}\n{b_type}{pointers}\n{indices}\n{rest}"
    )
}

#[test]
fn harwell_boeing_types_are_read_or_rejected_by_name() {
    let dense = |text: &str| {
        let rows = parse_csr(text).to_dense();
        (rows[[0, 0]], rows[[0, 1]], rows[[1, 0]], rows[[1, 1]])
    };

    assert_eq!(dense(&harwell_boeing_2x2("RSA", "", " 4.0 1.0 3.0\n")), (4.0, 1.0, 1.0, 3.0));
    assert_eq!(dense(&harwell_boeing_2x2("rua", "", " 4.0 1.0 3.0\n")), (4.0, 0.0, 1.0, 3.0));
    assert_eq!(dense(&harwell_boeing_2x2("RZA", "", " 0.0 1.0 0.0\n")), (0.0, -1.0, 1.0, 0.0));
    assert_eq!(dense(&harwell_boeing_2x2("ISA", "", "4 1 3\n")), (4.0, 1.0, 1.0, 3.0));
    assert_eq!(dense(&harwell_boeing_2x2("PSA", "", "")), (1.0, 1.0, 1.0, 1.0));
    // Fixed-width fields need no separating space.
    assert_eq!(dense(&harwell_boeing_2x2("RUA", "", "-4.0-1.0-3.0\n")), (-4.0, 0.0, -1.0, -3.0));

    for (kind, rest, cause) in [
        ("CSA", "", "line 3: a complex matrix is not supported; use the equivalent real system"),
        (
            "RSE",
            "",
            "line 3: an elemental (unassembled) matrix is not supported; sum the element matrices",
        ),
        ("RSA", " 4.0   0  30\n", "line 7, column 11: expected a number with a decimal point"),
        ("RSA", "", "too few values: expected 3, found 0"),
        ("RSA", " 4.0 1.0   x\n", "line 7, column 12: expected a number such as -1.5e3, found `x`"),
    ] {
        let error =
            read_matrix(harwell_boeing_2x2(kind, "", rest).as_bytes(), ReadLimits::default());
        let error = error.unwrap_err().to_string();
        assert!(error.starts_with(cause), "{error}");
    }

    let invalid = harwell_boeing_2x2("RSA", "", " 4.0 1.0 3.0\n").replace("1 3 4\n", "1 5 4\n");
    let error = read_matrix(invalid.as_bytes(), ReadLimits::default()).unwrap_err().to_string();
    assert_eq!(error, "line 5, column 3: expected a column pointer from 1 to 4, found `5`");
}

#[test]
fn embedded_harwell_boeing_b_is_the_default() {
    let directory = TempDir::new().unwrap();
    // The file has two right-hand sides, and the first is used.
    let b_type = "F                          2             0\n";
    let numbers = " 4.0 1.0 3.0\n  6.0D+00  7.0D+00\n  1.0D+00  1.0D+00\n";
    let matrix = directory.path().join("a.rsa");
    fs::write(&matrix, harwell_boeing_2x2("RSA", b_type, numbers)).unwrap();
    let matrix = matrix.to_str().unwrap();
    assert_solved(&[matrix], b"", &[1.0, 2.0]);
    let b = directory.path().join("b.txt");
    fs::write(&b, "5\n4\n").unwrap();
    assert_solved(&[matrix, b.to_str().unwrap()], b"", &[1.0, 1.0]);
    let summary = weir(&["solve", matrix], b"");
    assert!(String::from_utf8_lossy(&summary.stdout).contains("read from the matrix file"));
}

/// Formats `value` like Fortran's `1P,D23.16`: 23 columns wide, omitting the `D` before a
/// three-digit exponent.
fn format_fortran(value: f64) -> String {
    let text = format!("{value:.16e}");
    let (digits, exponent) = text.split_once('e').unwrap();
    let exponent: i32 = exponent.parse().unwrap();
    let number = if exponent.abs() < 100 {
        format!("{digits}D{exponent:+03}")
    } else {
        format!("{digits}{exponent:+04}")
    };
    format!("{number:>23}")
}

/// Concatenates fixed-width `numbers` into lines of `per_line` each.
fn format_columns(numbers: &[String], per_line: usize) -> String {
    numbers.chunks(per_line).map(|line| line.concat() + "\n").collect()
}

/// Formats `matrix` as a Rutherford-Boeing file that stores its lower triangle (`rsa`) or all
/// entries (`rua`).
fn to_rutherford_boeing(matrix: &CsrMatrix, kind: &str) -> String {
    let n = matrix.rows();
    let mut pointers = vec![1];
    let mut rows = vec![];
    let mut values = vec![];
    for col in 0..n {
        let first_row = if kind == "rsa" { col } else { 0 };
        for row in first_row..n {
            if let Some(&value) = matrix.get(row, col) {
                rows.push(format!("{:3}", row + 1));
                values.push(format_fortran(value));
            }
        }
        pointers.push(rows.len() + 1);
    }

    let pointers: Vec<String> = pointers.iter().map(|pointer| format!("{pointer:4}")).collect();
    let title = format!("{:72}{:8}", "drawn", "KEY");
    // These line counts are arbitrary.
    let line_counts = format!("{:14} {:13} {:13} {:13}", 9, 9, 9, 9);
    let sizes = format!("{:11} {n:13} {n:13} {:13} {:13}", "", rows.len(), 0);
    let formats = format!("{:16}{:16}{:20}", "(7I4)", "(11I3)", "(1P,3D23.16)");
    format!(
        "{title}\n{line_counts}\n{kind}{sizes}\n{formats}\n{}{}{}",
        format_columns(&pointers, 7),
        format_columns(&rows, 11),
        format_columns(&values, 3),
    )
}

/// Generates a random symmetric 9 × 9 matrix, together with the entries of its lower triangle.
fn symmetric_matrix() -> impl Strategy<Value = (CsrMatrix, Vec<(u32, u32, f64)>)> {
    let value =
        any::<u64>().prop_map(f64::from_bits).prop_filter("finite", |value| value.is_finite());
    proptest::collection::btree_map((0u32..9, 0u32..9), value, 1..40).prop_map(|entries| {
        let lower: Vec<(u32, u32, f64)> = entries
            .into_iter()
            .filter(|((row, col), _)| row >= col)
            .map(|((row, col), value)| (row, col, value))
            .collect();

        let mut row_indices = vec![];
        let mut col_indices = vec![];
        let mut values = vec![];
        for &(row, col, value) in &lower {
            row_indices.push(row);
            col_indices.push(col);
            values.push(value);
            if row != col {
                row_indices.push(col);
                col_indices.push(row);
                values.push(value);
            }
        }
        let matrix = assemble(9, 9, MatrixArrays::Coordinates { row_indices, col_indices, values });
        (matrix.unwrap(), lower)
    })
}

fn bits(matrix: &CsrMatrix) -> Vec<u64> {
    matrix.data().iter().map(|value| value.to_bits()).collect()
}

proptest! {
    #[test]
    fn every_format_yields_the_same_matrix((matrix, lower) in symmetric_matrix(), choices in any::<u64>()) {
        // For each symmetric pair, write the lower entry, the upper entry or both.
        let mut lines = vec![];
        for (index, &(row, col, value)) in lower.iter().enumerate() {
            let entry = (row, col, value);
            let transposed = (col, row, value);
            let two_random_bits = (choices >> (index % 32 * 2)) & 3;
            match two_random_bits {
                0 | 1 => lines.push(entry),
                2 => lines.push(transposed),
                _ if row == col => lines.push(entry),
                _ => lines.extend([transposed, entry]),
            }
        }
        let triangles: String =
            lines.iter().map(|(row, col, value)| format!("{} {} {}\n", row + 1, col + 1, format_fortran(*value))).collect();
        let header = "%%MatrixMarket matrix coordinate real symmetric";

        let mut written = vec![];
        write_matrix(&mut written, &matrix, &[]).unwrap();

        for text in [
            format!("{header}\n9 9 {}\n{triangles}", lines.len()),
            to_rutherford_boeing(&matrix, "rsa"),
            to_rutherford_boeing(&matrix, "rua"),
            String::from_utf8(written).unwrap(),
        ] {
            let found = parse_csr(&text);
            prop_assert_eq!(&found, &matrix, "{}", text);
            prop_assert_eq!(bits(&found), bits(&matrix), "{}", text);
        }
    }
}
