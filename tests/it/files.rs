//! Files as people have them, given to the command line: forms, compression, pipes, and mistakes that are
//! told by their cause. What the Matrix Market reader takes in detail is in `matrix_market`.

use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use proptest::prelude::*;
use tempfile::TempDir;
use weir_formats::matrix_market::{MarketMatrix, ReadLimits, read_matrix, read_rhs, write_matrix};
use weir_solver::CsrMatrix;
use weir_solver::advanced::{MatrixArrays, assemble};

/// A file of `cases/`.
pub fn case(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/it/cases").join(name)
}

pub fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

/// Runs weir with `input` on its standard input.
fn weir(arguments: &[&str], input: &[u8]) -> Output {
    let mut process = Command::new(env!("CARGO_BIN_EXE_weir"))
        .args(arguments)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("the binary was built for this test");
    // It may have ended without reading.
    let _ = process.stdin.take().expect("it is piped").write_all(input);
    process.wait_with_output().unwrap()
}

/// `weir solve … -o -` writes what is `expected`.
fn check_solved(arguments: &[&str], input: &[u8], expected: &[f64]) {
    let output = weir(&[&["solve", "-o", "-"], arguments].concat(), input);
    assert_eq!(output.status.code(), Some(0), "{arguments:?}: {output:?}");
    let x = read_rhs(&output.stdout[..], expected.len()).unwrap();
    let is_near = x.iter().zip(expected).all(|(found, right)| (found - right).abs() < 1e-7);
    assert!(is_near, "{arguments:?}: {x:?}");
}

fn check_refused(arguments: &[&str], cause: &str) {
    let output = weir(&[&["solve"], arguments].concat(), b"");
    let error = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(2), "{arguments:?}: {error}");
    assert!(error.contains(cause), "{arguments:?}: {error}");
}

#[test]
fn numbers_of_fortran_programs_and_harwell_boeing_files_are_solved() {
    check_solved(&[case("fortran-exponent.mtx").to_str().unwrap()], b"", &[1.0, 4.0]);
    // Three springs in a row, [2 -1 0; -1 2 -1; 0 -1 2], pulled by 1 each.
    check_solved(&[case("harwell-boeing.mtx").to_str().unwrap()], b"", &[1.5, 2.0, 1.5]);
}

#[test]
fn contradictions_in_a_file_are_told_by_their_cause() {
    check_refused(
        &[case("pattern-with-values.mtx").to_str().unwrap()],
        "the header promises `pattern`, no values, found `4`",
    );
    check_refused(
        &[case("two-sizes.mtx").to_str().unwrap()],
        "three sizes (rows, columns, entries), found `3 2`",
    );
}

const THREE: &str = "%%MatrixMarket matrix coordinate real symmetric
3 3 5\n1 1 2\n2 1 -1\n2 2 2\n3 2 -1\n3 3 2\n";
const THREE_RHS: &str = "1\n2\n3\n";
const THREE_X: [f64; 3] = [2.5, 4.0, 3.5];

#[test]
fn gzipped_files_are_found_and_read_like_others() {
    for (matrix, rhs) in
        [("a.mtx.gz", "a_b.mtx.gz"), ("a.mtx.gz", "a_b.mtx"), ("a.mtx", "a_b.mtx.gz")]
    {
        let folder = TempDir::new().unwrap();
        let write = |name: &str, text: &str| {
            let path = folder.path().join(name);
            let is_gzip = name.ends_with(".gz");
            let bytes = if is_gzip { gzip(text.as_bytes()) } else { text.as_bytes().to_vec() };
            fs::write(&path, bytes).unwrap();
            path.to_str().unwrap().to_owned()
        };
        write(rhs, THREE_RHS);
        check_solved(&[&write(matrix, THREE)], b"", &THREE_X);
    }
}

#[test]
fn a_dash_is_standard_input_once() {
    let folder = TempDir::new().unwrap();
    let rhs = folder.path().join("b.txt");
    fs::write(&rhs, THREE_RHS).unwrap();
    let rhs = rhs.to_str().unwrap();
    check_solved(&["-", rhs], THREE.as_bytes(), &THREE_X);
    check_solved(&["-", rhs], &gzip(THREE.as_bytes()), &THREE_X);
    // By symmetry, ones on the right give 1.5, 2, 1.5.
    check_solved(&["-"], THREE.as_bytes(), &[1.5, 2.0, 1.5]);
    check_refused(&["-", "-"], "standard input can be read once");
    check_refused(&["-", "--entries", "0", "-"], "standard input can be read once");
    let analysis = weir(&["analyze", "-"], &gzip(THREE.as_bytes()));
    assert!(
        String::from_utf8_lossy(&analysis.stdout).contains("3 by 3, 7 entries"),
        "{analysis:?}"
    );
}

#[test]
fn a_gzip_file_that_breaks_off_is_said_to() {
    let folder = TempDir::new().unwrap();
    let path = folder.path().join("a.mtx.gz");
    let whole = gzip(THREE.as_bytes());
    fs::write(&path, &whole[..whole.len() / 2]).unwrap();
    check_refused(&[path.to_str().unwrap()], "a.mtx.gz: line ");
}

fn read(text: &str) -> MarketMatrix {
    read_matrix(text.as_bytes(), ReadLimits::default())
        .unwrap_or_else(|error| panic!("{error}:\n{text}"))
}

fn assembled(text: &str) -> CsrMatrix {
    let MarketMatrix { rows, cols, arrays, .. } = read(text);
    assemble(rows, cols, arrays).unwrap()
}

/// Written by `scipy.io.hb_write` of SciPy 1.17, in columns narrower than its formats say; the values are
/// what `scipy.io.hb_read("scipy.rua", spmatrix=False).toarray()` reads.
#[test]
fn a_harwell_boeing_file_of_scipy_is_read_as_scipy_reads_it() {
    let matrix = assembled(&fs::read_to_string(case("scipy.rua")).unwrap());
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

/// A file of the 2 by 2 matrix [4 1; 1 3], or of what `kind` makes of its lower half. `rhs_type` is the line that
/// describes right-hand sides, if there are any.
fn boeing(kind: &str, rhs_type: &str, rest: &str) -> String {
    let rhs_lines = if rhs_type.is_empty() { 0 } else { 2 };
    format!(
        "A title\n{:14}{:14}{:14}{:14}{rhs_lines:14}\n{kind}{:25}{:14}{:14}{:14}\n{:16}{:16}{:20}{:20}\n\
         {rhs_type}1 3 4\n1 2 2\n{rest}",
        3, 1, 1, 1, 2, 2, 3, 0, "(3I2)", "(3I2)", "(3F4.1)", "(1P,2D9.1)"
    )
}

#[test]
fn kinds_of_harwell_boeing_files_are_read_or_named() {
    let dense = |text: &str| {
        let rows = assembled(text).to_dense();
        (rows[[0, 0]], rows[[0, 1]], rows[[1, 0]], rows[[1, 1]])
    };
    assert_eq!(dense(&boeing("RSA", "", " 4.0 1.0 3.0\n")), (4.0, 1.0, 1.0, 3.0));
    assert_eq!(dense(&boeing("rua", "", " 4.0 1.0 3.0\n")), (4.0, 0.0, 1.0, 3.0));
    assert_eq!(dense(&boeing("RZA", "", " 0.0 1.0 0.0\n")), (0.0, -1.0, 1.0, 0.0));
    assert_eq!(dense(&boeing("ISA", "", "4 1 3\n")), (4.0, 1.0, 1.0, 3.0));
    assert_eq!(dense(&boeing("PSA", "", "")), (1.0, 1.0, 1.0, 1.0));
    // Columns without a blank between them.
    assert_eq!(dense(&boeing("RUA", "", "-4.0-1.0-3.0\n")), (-4.0, 0.0, -1.0, -3.0));
    for (kind, rest, cause) in [
        ("CSA", "", "line 3: `complex` is not supported; write it as the real system"),
        (
            "RSE",
            "",
            "line 3: `elemental (unassembled)` is not supported; add the element matrices up",
        ),
        ("RSA", "", "the text ends after line 6 with 0 values, expected 3"),
        ("RSA", " 4.0 1.0   x\n", "line 7, column 12: expected a number, found `x`"),
    ] {
        let error = read_matrix(boeing(kind, "", rest).as_bytes(), ReadLimits::default());
        let error = error.unwrap_err().to_string();
        assert!(error.starts_with(cause), "{error}");
    }
    let wrong = boeing("RSA", "", " 4.0 1.0 3.0\n").replace("1 3 4\n", "1 5 4\n");
    let error = read_matrix(wrong.as_bytes(), ReadLimits::default()).unwrap_err().to_string();
    assert_eq!(error, "line 5, column 3: expected a column pointer from 1 to 4, found `5`");
}

#[test]
fn a_right_hand_side_inside_a_harwell_boeing_file_is_used_unless_one_is_named() {
    let folder = TempDir::new().unwrap();
    // Two of them: the first is b.
    let rhs_type = "F                          2             0\n";
    let numbers = " 4.0 1.0 3.0\n  6.0D+00  7.0D+00\n  1.0D+00  1.0D+00\n";
    let matrix = folder.path().join("a.rsa");
    fs::write(&matrix, boeing("RSA", rhs_type, numbers)).unwrap();
    let matrix = matrix.to_str().unwrap();
    check_solved(&[matrix], b"", &[1.0, 2.0]);
    let named = folder.path().join("b.txt");
    fs::write(&named, "5\n4\n").unwrap();
    check_solved(&[matrix, named.to_str().unwrap()], b"", &[1.0, 1.0]);
    let summary = weir(&["solve", matrix], b"");
    assert!(String::from_utf8_lossy(&summary.stdout).contains("from the file of the matrix"));
}

/// As `1P,D23.16` writes it: 23 columns, no letter before an exponent of three digits.
fn fortran(value: f64) -> String {
    let text = format!("{value:.16e}");
    let (digits, exponent) = text.split_once('e').unwrap();
    let exponent: i32 = exponent.parse().unwrap();
    let number = match exponent.abs() < 100 {
        true => format!("{digits}D{exponent:+03}"),
        false => format!("{digits}{exponent:+04}"),
    };
    format!("{number:>23}")
}

/// Numbers side by side, `per_line` a line.
fn in_columns(numbers: &[String], per_line: usize) -> String {
    numbers.chunks(per_line).map(|line| line.concat() + "\n").collect()
}

/// A Rutherford-Boeing file of the lower half (`rsa`) or the whole (`rua`) of a matrix.
fn boeing_of(matrix: &CsrMatrix, kind: &str) -> String {
    let n = matrix.rows();
    let (mut pointers, mut rows, mut values) = (vec![1], vec![], vec![]);
    for col in 0..n {
        for row in if kind == "rsa" { col } else { 0 }..n {
            if let Some(&value) = matrix.get(row, col) {
                rows.push(format!("{:3}", row + 1));
                values.push(fortran(value));
            }
        }
        pointers.push(rows.len() + 1);
    }
    let pointers: Vec<String> = pointers.iter().map(|pointer| format!("{pointer:4}")).collect();
    format!(
        "{:72}{:8}\n{:14} {:13} {:13} {:13}\n{kind}{:11} {n:13} {n:13} {:13} {:13}\n{:16}{:16}{:20}\n{}{}{}",
        "drawn",
        "KEY",
        9,
        9,
        9,
        9,
        "",
        rows.len(),
        0,
        "(7I4)",
        "(11I3)",
        "(1P,3D23.16)",
        in_columns(&pointers, 7),
        in_columns(&rows, 11),
        in_columns(&values, 3),
    )
}

/// A symmetric matrix from drawn entries of its lower half.
fn symmetric() -> impl Strategy<Value = (CsrMatrix, Vec<(u32, u32, f64)>)> {
    let value =
        any::<u64>().prop_map(f64::from_bits).prop_filter("finite", |value| value.is_finite());
    proptest::collection::btree_map((0u32..9, 0u32..9), value, 1..40).prop_map(|drawn| {
        let lower: Vec<(u32, u32, f64)> = drawn
            .into_iter()
            .filter(|((row, col), _)| row >= col)
            .map(|((r, c), v)| (r, c, v))
            .collect();
        let both = || {
            lower.iter().flat_map(|&(row, col, value)| {
                [(row, col, value), (col, row, value)].into_iter().take(if row == col {
                    1
                } else {
                    2
                })
            })
        };
        let matrix = assemble(
            9,
            9,
            MatrixArrays::Coordinates {
                row_indices: both().map(|entry| entry.0).collect(),
                col_indices: both().map(|entry| entry.1).collect(),
                values: both().map(|entry| entry.2).collect(),
            },
        );
        (matrix.unwrap(), lower)
    })
}

fn bits(matrix: &CsrMatrix) -> Vec<u64> {
    matrix.data().iter().map(|value| value.to_bits()).collect()
}

proptest! {
    #[test]
    fn one_matrix_is_read_the_same_from_every_form((matrix, lower) in symmetric(), choices in any::<u64>()) {
        // Of each pair the lower entry, the upper one or both.
        let mut lines = vec![];
        for (at, &(row, col, value)) in lower.iter().enumerate() {
            let (one, other) = ((row, col, value), (col, row, value));
            match choices >> (at % 32 * 2) & 3 {
                0 | 1 => lines.push(one),
                2 => lines.push(other),
                _ if row == col => lines.push(one),
                _ => lines.extend([other, one]),
            }
        }
        let triangles: String =
            lines.iter().map(|(row, col, value)| format!("{} {} {}\n", row + 1, col + 1, fortran(*value))).collect();
        let header = "%%MatrixMarket matrix coordinate real symmetric";
        let mut written = vec![];
        write_matrix(&mut written, &matrix, &[]).unwrap();
        for text in [
            format!("{header}\n9 9 {}\n{triangles}", lines.len()),
            boeing_of(&matrix, "rsa"),
            boeing_of(&matrix, "rua"),
            String::from_utf8(written).unwrap(),
        ] {
            let found = assembled(&text);
            prop_assert_eq!(&found, &matrix, "{}", text);
            prop_assert_eq!(bits(&found), bits(&matrix), "{}", text);
        }
    }
}
