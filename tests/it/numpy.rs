//! Tests of the NumPy readers on files written by SciPy 1.17 and NumPy 2.4 (`cases/numpy`).

use std::fs;

use weir_formats::matrix_file::{read_b, read_matrix};
use weir_formats::matrix_market::ReadLimits;
use weir_formats::numpy::{Array, NumpyError, to_values, write_vector};
use weir_solver::CsrMatrix;
use weir_solver::advanced::assemble;

use crate::files::case_path;

/// The matrix in every matrix file, in row-major order.
const MATRIX: [[f64; 4]; 4] =
    [[4.0, -1.0, 0.0, 0.0], [-1.0, 4.0, -1.0, 0.0], [0.0, -2.0, 4.0, -1.0], [0.0, 0.0, -1.0, 4.0]];

/// The product of `MATRIX` and (1, 2, 3, 4).
const B: [f64; 4] = [2.0, 4.0, 4.0, 13.0];

fn read_case(name: &str) -> Vec<u8> {
    fs::read(case_path("numpy").join(name)).unwrap()
}

fn parse_matrix(file: &[u8]) -> Result<CsrMatrix, String> {
    let parsed = read_matrix(file, ReadLimits::default()).map_err(|error| error.to_string())?;
    assemble(parsed.rows, parsed.cols, parsed.arrays).map_err(|errors| format!("{errors:?}"))
}

#[test]
fn every_scipy_format_is_read() {
    for name in ["csr.npz", "csc.npz", "coo.npz", "dia.npz", "bsr.npz", "dense.npy"] {
        let parsed = parse_matrix(&read_case(name)).unwrap();
        for (row, expected) in MATRIX.iter().enumerate() {
            let found: Vec<f64> = (0..4).map(|col| *parsed.get(row, col).unwrap_or(&0.0)).collect();
            assert_eq!(found, expected, "row {row} of {name}");
        }
    }
    assert_eq!(read_b(&read_case("b.npy")[..], 4).unwrap(), B);
}

#[test]
fn vector_round_trips() {
    let x = [1.5, -0.0, 5e-324, f64::MAX];
    let mut written = vec![];
    write_vector(&mut written, &x).unwrap();
    // The `.npy` format aligns the data to 64 bytes, so that NumPy can map it in place.
    assert_eq!((written.len() - 8 * x.len()) % 64, 0);
    let parsed = read_b(&written[..], x.len()).unwrap();
    assert!(parsed.iter().zip(&x).all(|(a, b)| a.to_bits() == b.to_bits()));
}

/// Sets the uncompressed size of every file in the ZIP central directory of `archive` to `bytes`.
pub(crate) fn with_declared_size(mut archive: Vec<u8>, bytes: u32) -> Vec<u8> {
    let entries: Vec<usize> = (0..archive.len() - 4)
        .filter(|&offset| archive[offset..].starts_with(b"PK\x01\x02"))
        .collect();
    assert!(!entries.is_empty());
    for offset in entries {
        archive[offset + 24..offset + 28].copy_from_slice(&bytes.to_le_bytes());
    }
    archive
}

#[test]
fn wrong_declared_archive_sizes_are_rejected() {
    for declared in [0, 100, 1_000_000, u32::MAX - 1] {
        let error = parse_matrix(&with_declared_size(read_case("csr.npz"), declared)).unwrap_err();
        assert!(error.contains("size") || error.contains("read"), "{declared}: {error}");
    }
}

#[test]
fn files_without_a_system_are_rejected() {
    let b = read_case("b.npy");
    for (file, expected) in [
        (read_case("changes.npz"), "no array `format`; it contains only `b_indices`"),
        // A vector is read as a matrix with one column.
        (b.clone(), "4 (the matrix must be square)"),
        (b[..140].to_vec(), "does not match the data size"),
        (b[..20].to_vec(), "the header is truncated"),
    ] {
        let error = parse_matrix(&file).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
    let error = read_b(&read_case("csr.npz")[..], 4).unwrap_err().to_string();
    assert!(error.contains("numpy.save"), "{error}");
}

/// Returns a 2 × 3 array in Fortran order, with dimensions of length 1 between those two.
fn array_with_dimensions(dimensions: usize) -> Vec<u8> {
    let ones = "1, ".repeat(dimensions - 2);
    let header = format!("{{'descr': '|u1', 'fortran_order': True, 'shape': (2, {ones}3)}}");
    let length = u16::try_from(header.len()).unwrap().to_le_bytes();
    [b"\x93NUMPY\x01\x00", &length[..], header.as_bytes(), &[1, 4, 2, 5, 3, 6]].concat()
}

#[test]
fn array_has_at_most_64_dimensions() {
    let largest = Array::read("", array_with_dimensions(64)).unwrap();
    assert_eq!(to_values(largest).unwrap(), [1.0, 2.0, 3.0, 4.0, 5.0, 6.0]);

    let too_large = Array::read("", array_with_dimensions(65));
    assert!(matches!(too_large, Err(NumpyError::Shape { .. })), "{too_large:?}");
}
