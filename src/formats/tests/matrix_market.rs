//! Tests of the Matrix Market reader and writer: format variants, error messages and positions, and
//! exact round trips.

use proptest::prelude::*;
use weir_formats::matrix_file::read_b;
use weir_formats::matrix_market::{
    MatrixMarketError, ReadLimits, read_matrix, write_matrix, write_vector,
};
use weir_solver::CsrMatrix;
use weir_solver::advanced::{MatrixArrays, assemble};

fn read(text: &str) -> Result<CsrMatrix, MatrixMarketError> {
    let read = read_matrix(text.as_bytes(), ReadLimits::default())?;
    Ok(assemble(read.rows, read.cols, read.arrays).expect("the parsed matrix should assemble"))
}

fn check(text: &str, expected: &[&[f64]]) {
    let matrix = read(text).unwrap();
    let dense: Vec<Vec<f64>> =
        matrix.to_dense().rows().into_iter().map(|row| row.to_vec()).collect();
    assert_eq!(dense, expected, "{text}");
}

fn assert_rejected(text: &str, message: &str) {
    assert_eq!(read(text).unwrap_err().to_string(), message, "{text}");
}

const GENERAL: &str = "%%MatrixMarket matrix coordinate real general\n";

#[test]
fn reads_every_variant() {
    check(&format!("{GENERAL}2 2 3\n1 1 4\n2 1 -1.5e0\n2 2 .5\n"), &[&[4.0, 0.0], &[-1.5, 0.5]]);
    check(
        "%%MatrixMarket matrix coordinate integer symmetric\n2 2 3\n1 1 4\n2 1 -1\n2 2 5\n",
        &[&[4.0, -1.0], &[-1.0, 5.0]],
    );
    check(
        "%%MatrixMarket matrix coordinate real skew-symmetric\n2 2 1\n2 1 3\n",
        &[&[0.0, -3.0], &[3.0, 0.0]],
    );
    check(
        "%%MatrixMarket matrix coordinate pattern general\n2 2 2\n1 2\n2 1\n",
        &[&[0.0, 1.0], &[1.0, 0.0]],
    );

    check(
        "%%MatrixMarket matrix array real general\n2 2\n1\n2\n3\n4\n",
        &[&[1.0, 3.0], &[2.0, 4.0]],
    );
    check(
        "%%MatrixMarket matrix array integer symmetric\n2 2\n1\n2\n3\n",
        &[&[1.0, 2.0], &[2.0, 3.0]],
    );
    check(
        "%%MatrixMarket matrix array real skew-symmetric\n2 2\n7\n",
        &[&[0.0, -7.0], &[7.0, 0.0]],
    );
}

#[test]
fn ignores_case_comments_blank_lines_and_crlf() {
    check(
        "%%matrixmarket MATRIX Coordinate REAL General\r\n% a comment\r\n\r\n  2 2 2\r\n%x\r\n1 1 1\r\n\r\n\t2\t2  2 \r\n\r\n% end",
        &[&[1.0, 0.0], &[0.0, 2.0]],
    );
}

#[test]
fn duplicates_are_summed() {
    check(&format!("{GENERAL}1 1 3\n1 1 1\n1 1 2\n1 1 4\n"), &[&[7.0]]);
    check(
        "%%MatrixMarket matrix coordinate real symmetric\n2 2 4\n1 1 1\n2 1 1\n2 1 2\n2 2 1\n",
        &[&[1.0, 3.0], &[3.0, 1.0]],
    );
}

#[test]
fn syntax_errors_report_line_and_column() {
    assert_rejected("", "line 1, column 1: expected `%%MatrixMarket`, found an empty file");
    assert_rejected("1 2 3\n", "line 1, column 1: expected `%%MatrixMarket`, found other text");
    assert_rejected(
        "A title\n1 2 3\n4\n",
        "line 1, column 1: expected `%%MatrixMarket`, found other text",
    );
    assert_rejected(
        "%%MatrixMarket vector coordinate real general\n",
        "line 1, column 16: expected `matrix`, found `vector`",
    );
    assert_rejected(
        GENERAL,
        "line 1, column 1: expected a size line (rows, columns, entries), found the end of the file",
    );

    assert_rejected(
        &format!("{GENERAL}2 2 1\n0 1 4\n"),
        "line 3, column 1: expected a row index between 1 and 2 (indices are 1-based), found `0`",
    );
    assert_rejected(
        &format!("{GENERAL}2 2 1\n1 3 4\n"),
        "line 3, column 3: expected a column index between 1 and 2, found `3`",
    );
    assert_rejected(
        &format!("{GENERAL}2 2 1\n1 1 four\n"),
        "line 3, column 5: expected a number such as -1.5e3, found `four`",
    );
    assert_rejected(
        &format!("{GENERAL}2 2 1\n1 1 nan\n"),
        "line 3, column 5: expected a finite number, found `nan`",
    );
    assert_rejected(
        &format!("{GENERAL}2 2 1\n1 1 1e999\n"),
        "line 3, column 5: expected a finite number, found `1e999`",
    );
    assert_rejected(
        &format!("{GENERAL}2 2 1\n1 1 1 1\n"),
        "line 3, column 7: expected the end of the line (remove the extra text, or correct the \
         header), found `1`",
    );

    assert_rejected(
        "%%MatrixMarket matrix coordinate integer general\n1 1 1\n1 1 1.5\n",
        "line 3, column 5: expected an integer of magnitude at most 2^53 (the header declares \
         `integer`), found `1.5`",
    );
    assert_rejected(
        "%%MatrixMarket matrix coordinate real skew-symmetric\n2 2 1\n1 1 1\n",
        "line 3, column 5: expected 0 on the diagonal of a skew-symmetric matrix, found `1`",
    );
}

#[test]
fn header_mismatch_reports_declared_format() {
    let pattern = "%%MatrixMarket matrix coordinate pattern general\n";
    for (text, message) in [
        (
            format!("{GENERAL}2 2\n1 1 1\n"),
            "line 2: expected three sizes (rows, columns, entries) in a `coordinate` file, found \
             `2 2`; add the number of entries if it is missing, and remove anything else",
        ),
        (
            "%%MatrixMarket matrix array real general\n2 2 2\n1 1 1\n2 2 1\n".to_owned(),
            "line 2: expected two sizes (rows, columns) in an `array` file, found `2 2 2`; change \
             the header to `coordinate` if each line has a row, a column and a value",
        ),
        (
            "%%MatrixMarket matrix array real general\n2 2\n1 2\n3 4\n".to_owned(),
            "line 3: expected one value per line in an `array` file, found `2`; put each value on \
             its own line, in column-major order",
        ),
        (
            format!("{pattern}2 2 2\n1 1\n2 2 7\n"),
            "line 4: expected no value in a `pattern` file, found `7`; change the header to \
             `real` to use the values",
        ),
        (
            format!("{GENERAL}2 2 2\n1 1\n2 2\n"),
            "line 3: expected a value after the indices, found the end of the line; change the \
             header to `pattern` if all values are 1",
        ),
    ] {
        assert_rejected(&text, message);
    }
}

/// The expected values come from SciPy 1.17: `scipy.io.mmread(io.BytesIO(text)).toarray()`.
#[test]
fn parsing_matches_scipy() {
    check(
        &format!("{GENERAL}%\n\n% c\n3 3 3\n1 1 2.5\n\n2 2 1.0D+00\n3 1 -.5 % note\n"),
        &[&[2.5, 0.0, 0.0], &[0.0, 1.0, 0.0], &[-0.5, 0.0, 0.0]],
    );
    check(
        "%%MatrixMarket matrix coordinate real symmetric\n2 2 3\n1 1 2\n1 2 -1\n2 2 2\n",
        &[&[2.0, -1.0], &[-1.0, 2.0]],
    );
    check(
        "%%MatrixMarket matrix coordinate real hermitian\n2 2 3\n1 1 2\n2 1 -1\n2 2 2\n",
        &[&[2.0, -1.0], &[-1.0, 2.0]],
    );
    check(
        "%%MatrixMarket matrix coordinate real skew-symmetric\n2 2 2\n1 1 0\n2 1 3\n",
        &[&[0.0, -3.0], &[3.0, 0.0]],
    );
    check(
        "%MatrixMarket matrix coordinate pattern general\r\n2 2 3\r\n1 1 \r\n2\t1\r\n2 2",
        &[&[1.0, 0.0], &[1.0, 1.0]],
    );
}

/// SciPy ignores Fortran exponents and reads 2.5, 1 and 1 instead.
#[test]
fn reads_fortran_exponents() {
    for (number, value) in [
        ("2.5D-01", 0.25),
        ("1.0d0", 1.0),
        ("+1.0Q2", 100.0),
        ("1.0+100", 1e100),
        ("-.5-300", -0.5e-300),
        ("+3", 3.0),
    ] {
        check(&format!("{GENERAL}1 1 1\n1 1 {number}\n"), &[&[value]]);
        assert_eq!(read_b(number.as_bytes(), 1).unwrap(), [value]);
    }
    for number in ["1-2", "D", "1.0D", "1.0D+0.5", "1.0+", "1D999"] {
        assert!(read(&format!("{GENERAL}1 1 1\n1 1 {number}\n")).is_err(), "{number}");
    }
}

#[test]
fn skips_byte_order_mark() {
    check(&format!("\u{feff}{GENERAL}1 1 1\n1 1 7\n"), &[&[7.0]]);
    assert_eq!(read_b("\u{feff}7\n".as_bytes(), 1).unwrap(), [7.0]);
}

#[test]
fn reads_utf16() {
    let text = format!("\u{feff}{GENERAL}% Süd\r\n2 1 2\r\n1 1 7\r\n2 1 -0.5\r\n");
    for encode in [u16::to_le_bytes, u16::to_be_bytes] {
        let file = Vec::from_iter(text.encode_utf16().flat_map(encode));
        assert_eq!(read_b(&file[..], 2).unwrap(), [7.0, -0.5]);
        let [found, expected] = [&file[..], text.as_bytes()]
            .map(|file| read_matrix(file, ReadLimits::default()).unwrap());
        assert_eq!(found, expected);
    }
}

#[test]
fn mirrored_entries_are_deduplicated_and_must_agree() {
    let symmetric = "%%MatrixMarket matrix coordinate real symmetric\n";
    let skew = "%%MatrixMarket matrix coordinate real skew-symmetric\n";
    check(
        &format!("{symmetric}2 2 4\n1 1 2\n1 2 -1\n2 1 -1\n2 2 2\n"),
        &[&[2.0, -1.0], &[-1.0, 2.0]],
    );
    check(&format!("{skew}2 2 3\n1 2 -3\n2 1 3\n2 2 0\n"), &[&[0.0, -3.0], &[3.0, 0.0]]);
    assert_rejected(
        &format!("{symmetric}3 3 3\n3 1 2\n1 3 2.5\n2 2 2\n"),
        "entry (3, 1) is 2 and entry (1, 3) is 2.5, but the matrix is declared symmetric; correct \
         one of them or declare the matrix `general`",
    );
    assert_rejected(
        &format!("{skew}2 2 2\n1 2 3\n2 1 3\n"),
        "entry (2, 1) is 3 and entry (1, 2) is 3, but the matrix is declared skew-symmetric; \
         correct one of them or declare the matrix `general`",
    );
}

#[test]
fn other_file_formats_are_rejected_with_a_hint() {
    let mut tar = vec![0; 512];
    tar[..9].copy_from_slice(b"A/A.mtx\0\0");
    tar[257..262].copy_from_slice(b"ustar");
    tar.extend_from_slice(GENERAL.as_bytes());
    for (bytes, kind, hint) in [
        (&b"MATLAB 5.0 MAT-file, Platform: GLNXA64"[..], "MATLAB", "loadmat"),
        (b"\x7fELF\x02\x01\x01\0\0", "binary file", "Matrix Market"),
        (b"\x89HDF\r\n\x1a\n", "HDF5", "mmwrite"),
        (b"<!DOCTYPE html>\n<html>", "web page", "download"),
        (b"{\"matrix\": [[1]], \"vector\": [1]}", "JSON", "application/json"),
        (&tar, "tar archive", "tar xf"),
    ] {
        let matrix_error = read_matrix(bytes, ReadLimits::default()).unwrap_err();
        for message in [matrix_error.to_string(), read_b(bytes, 1).unwrap_err().to_string()] {
            assert!(message.contains(kind) && message.contains(hint), "{message}");
        }
    }
}

#[test]
fn wrong_entry_count_is_rejected() {
    assert_rejected(
        &format!("{GENERAL}2 2 3\n1 1 1\n2 2 1\n"),
        "too few entries: expected 3, found 2; check whether the file was truncated after line 4",
    );
    assert_rejected(
        &format!("{GENERAL}2 2 1\n1 1 1\n2 2 1\n"),
        "line 4: too many entries: expected 1; remove the extra lines or correct the matrix size",
    );
    assert_rejected(
        "%%MatrixMarket matrix array real general\n2 2\n1\n2\n3\n",
        "too few values: expected 4, found 3; check whether the file was truncated after line 5",
    );
    assert_rejected(
        "%%MatrixMarket matrix array real symmetric\n2 2\n1\n2\n2\n3\n",
        "line 6: too many values on and below the diagonal: expected 3; remove the extra lines or \
         correct the matrix size",
    );
}

#[test]
fn complex_and_array_pattern_are_rejected_with_a_hint() {
    assert_rejected(
        "%%MatrixMarket matrix coordinate complex general\n",
        "line 1: a complex matrix is not supported; use the equivalent real system [Re A, -Im A; \
         Im A, Re A] of twice the size",
    );
    assert_rejected(
        "%%MatrixMarket matrix array pattern general\n",
        "line 1: `array pattern` is not supported; change the header to `array real`",
    );
}

#[test]
fn declared_size_does_not_allocate() {
    assert_rejected(
        &format!("{GENERAL}3 3 1000000000000\n"),
        "line 2: found 1000000000000 entries, expected at most 500000000; \
         correct the declared size, or use a smaller matrix",
    );
    assert_rejected(
        &format!("{GENERAL}3 3 99999999999999999999999\n"),
        "line 2: found 18446744073709551615 entries, expected at most 500000000; \
         correct the declared size, or use a smaller matrix",
    );
    assert_rejected(
        "%%MatrixMarket matrix array real general\n4000000000 4000000000\n",
        "line 2: found 16000000000000000000 entries, expected at most 500000000; \
         correct the declared size, or use a smaller matrix",
    );

    assert_rejected(
        &format!("{GENERAL}3 3 400000000\n1 1 1\n"),
        "too few entries: expected 400000000, found 1; check whether the file was truncated after \
         line 3",
    );
    let read = read_matrix(
        format!("{GENERAL}4000000000 4000000000 1\n1 1 1\n").as_bytes(),
        ReadLimits::default(),
    );
    let read = read.unwrap();
    assert!(assemble(read.rows, read.cols, read.arrays).is_err());
}

#[test]
fn declared_order_does_not_allocate_b() {
    let order = 4_294_967_295;
    let text = format!("{GENERAL}{order} 1 1\n1 1 1\n");
    assert_eq!(
        read_b(text.as_bytes(), order).unwrap_err().to_string(),
        "line 3: a sparse vector with more than 2^24 empty rows is not supported; write it as \
         an n by 1 `array real general` matrix"
    );
    let text = format!("{GENERAL}5000000 1 1\n7 1 1\n");
    assert_eq!(read_b(text.as_bytes(), 5_000_000).unwrap().iter().sum::<f64>(), 1.0);
}

#[test]
fn overlong_line_is_rejected() {
    let text = format!("{GENERAL}% {}", "x".repeat(200_000));
    let message = read(&text).unwrap_err().to_string();
    assert_eq!(
        message,
        "line 2: found 65537 or more bytes, expected at most 65536; write one entry per line, and \
         split long comments"
    );
}

#[test]
fn reads_b_as_matrix_market_or_plain_text() {
    for text in [
        "%%MatrixMarket matrix array real general\n3 1\n1\n0\n2.5\n",
        "%%MatrixMarket matrix coordinate real general\n3 1 3\n3 1 2\n1 1 1\n3 1 .5\n",
        "1\n0\n2.5",
        "# injections\r\n% in MW\r\n1\r\n\r\n 0 \r\n2.5e0\r\n",
    ] {
        assert_eq!(read_b(text.as_bytes(), 3).unwrap(), [1.0, 0.0, 2.5], "{text}");
    }
}

#[test]
fn b_of_wrong_size_is_rejected() {
    for (text, message) in [
        (
            "%%MatrixMarket matrix array real general\n2 1\n1\n2\n",
            "line 2: expected a vector of 3 by 1 (one value per matrix row), found 2 by 1",
        ),
        (
            "%%MatrixMarket matrix coordinate real general\n4000000000 1 1\n1 1 1\n",
            "line 2: expected a vector of 3 by 1 (one value per matrix row), found 4000000000 by 1",
        ),
        (
            "%%MatrixMarket matrix array real general\n1 3\n1\n2\n3\n",
            "line 2: expected a vector of 3 by 1 (one value per matrix row), found 1 by 3",
        ),
        (
            "1\n2\n",
            "line 2: expected 3 numbers (one per matrix row), found 2, which start in line 1",
        ),
        ("1\n2\n3\n4\n", "line 4: expected 3 numbers (one per matrix row), found more"),
        ("1\nsecret\n3\n", "line 2: expected a finite number, found other text"),
        (
            "%%MatrixMarket matrix array real symmetric\n1 1\n1\n",
            "line 1: a vector declared symmetric is not supported; write it as an n by 1 `array \
             real general` matrix",
        ),
    ] {
        assert_eq!(read_b(text.as_bytes(), 3).unwrap_err().to_string(), message);
    }
}

#[test]
fn symmetric_matrix_is_written_as_lower_triangle() {
    let dense = MatrixArrays::Dense { values: vec![2.0, 1e-300, 1e-300, 0.1] };
    let mut text = vec![];
    let comments = ["two lines\nof comment".to_owned()];
    write_matrix(&mut text, &assemble(2, 2, dense).unwrap(), &comments).unwrap();
    assert_eq!(
        String::from_utf8(text).unwrap(),
        "%%MatrixMarket matrix coordinate real symmetric\n% two lines\n% of comment\n2 2 3\n1 1 2\n2 1 1e-300\n2 2 0.1\n"
    );
}

fn finite() -> impl Strategy<Value = f64> {
    any::<u64>().prop_map(f64::from_bits).prop_filter("finite", |value| value.is_finite())
}

proptest! {
    #[test]
    fn matrices_and_vectors_round_trip_exactly(
        n in 1usize..9,
        entries in proptest::collection::btree_map((0u32..8, 0u32..8), finite(), 0..40),
        mirrored in any::<bool>(),
    ) {
        let mut triplets: Vec<(u32, u32, f64)> = vec![];
        for ((row, col), value) in entries {
            if (row as usize) < n && (col as usize) < n && (!mirrored || col <= row) {
                triplets.push((row, col, value));
                if mirrored && col < row {
                    triplets.push((col, row, value));
                }
            }
        }
        let matrix = assemble(n, n, MatrixArrays::Coordinates {
            row_indices: triplets.iter().map(|entry| entry.0).collect(),
            col_indices: triplets.iter().map(|entry| entry.1).collect(),
            values: triplets.iter().map(|entry| entry.2).collect(),
        }).unwrap();
        let mut text = vec![];
        write_matrix(&mut text, &matrix, &[]).unwrap();
        let back = read(std::str::from_utf8(&text).unwrap()).unwrap();
        prop_assert_eq!(&back, &matrix);
        let bits = |matrix: &CsrMatrix| matrix.data().iter().map(|v| v.to_bits()).collect::<Vec<_>>();
        prop_assert_eq!(bits(&back), bits(&matrix));

        let vector: Vec<f64> = triplets.iter().map(|entry| entry.2).collect();
        let mut text = vec![];
        write_vector(&mut text, &vector, &[]).unwrap();
        let back = read_b(&text[..], vector.len()).unwrap();
        prop_assert!(back.iter().zip(&vector).all(|(one, other)| one.to_bits() == other.to_bits()));
    }
}

/// Builds a file longer than one block, with comments, blank lines and both kinds of line ending.
/// `corrupted` replaces lines, given by their 0-based index after the size line.
fn long_text(entries: usize, declared: usize, corrupted: &[(usize, &str)]) -> String {
    let mut text = format!("{GENERAL}{entries} {entries} {declared}\n");
    for index in 0..entries {
        let replacement = corrupted.iter().find(|(line, _)| *line == index);
        let line = match (replacement, index % 1_000) {
            (Some((_, replacement)), _) => (*replacement).to_owned(),
            (None, 7) => "% a comment\n".to_owned(),
            (None, 8) => "\r\n".to_owned(),
            (None, _) => format!("{} {} {}.5\r\n", index + 1, entries - index, index),
        };
        text += &line;
        if !line.ends_with('\n') {
            text.push('\n');
        }
    }
    text
}

#[test]
fn chunked_parsing_matches_sequential_parsing() {
    let entries = 200_000;
    let data_lines = || (0..entries).filter(|index| !(7..=8).contains(&(index % 1_000)));
    let text = long_text(entries, data_lines().count(), &[]);
    assert!(text.len() > 3 << 20, "{} bytes fit in one block", text.len());
    let read = read_matrix(text.as_bytes(), ReadLimits::default()).unwrap();
    let expected = MatrixArrays::Coordinates {
        row_indices: data_lines().map(|index| index as u32).collect(),
        col_indices: data_lines().map(|index| (entries - index - 1) as u32).collect(),
        values: data_lines().map(|index| index as f64 + 0.5).collect(),
    };
    assert!(read.arrays == expected);
    // The result must not depend on the buffer size of the reader.
    let small_buffer = std::io::BufReader::with_capacity(97, text.as_bytes());
    assert!(read_matrix(small_buffer, ReadLimits::default()).unwrap().arrays == expected);
}

#[test]
fn chunked_parsing_reports_the_first_error() {
    let entries = 200_000;
    let lines = (0..entries).filter(|index| !(7..=8).contains(&(index % 1_000))).count();
    let error_message = |declared: usize, corrupted: &[(usize, &str)]| {
        let text = long_text(entries, declared, corrupted);
        read_matrix(text.as_bytes(), ReadLimits::default()).unwrap_err().to_string()
    };

    let bad_lines = [(190_001, "1 1"), (150_123, "1  x 1"), (150_124, "0 1 1")];
    assert_eq!(
        error_message(lines, &bad_lines),
        "line 150126, column 4: expected a column index between 1 and 200000, found `x`"
    );
    assert_eq!(
        error_message(lines - 1, &[]),
        "line 200002: too many entries: expected 199599; remove the extra lines or correct the \
         matrix size"
            .to_owned()
    );

    // A surplus line is reported before any later syntax error.
    assert_eq!(
        error_message(10, &bad_lines),
        "line 15: too many entries: expected 10; remove the extra lines or correct the matrix size"
    );
    assert_eq!(
        error_message(lines + 2, &[]),
        "too few entries: expected 199602, found 199600; check whether the file was truncated \
         after line 200002"
    );

    let long = format!("% {}", "x".repeat(1 << 16));
    assert!(
        error_message(lines, &[(170_000, &long)])
            .starts_with("line 170003: found 65537 or more bytes")
    );
}
