//! Files that SciPy 1.17 and NumPy 2.4 wrote (`cases/numpy`): in each is the same matrix.

use std::fs;

use weir_formats::matrix_file::{read_matrix, read_rhs};
use weir_formats::matrix_market::ReadLimits;
use weir_formats::numpy::write_vector;
use weir_solver::CsrMatrix;
use weir_solver::advanced::assemble;

use crate::files::case;

/// Row by row.
const MATRIX: [[f64; 4]; 4] =
    [[4.0, -1.0, 0.0, 0.0], [-1.0, 4.0, -1.0, 0.0], [0.0, -2.0, 4.0, -1.0], [0.0, 0.0, -1.0, 4.0]];

/// `MATRIX` times 1, 2, 3, 4.
const RHS: [f64; 4] = [2.0, 4.0, 4.0, 13.0];

fn file(name: &str) -> Vec<u8> {
    fs::read(case("numpy").join(name)).unwrap()
}

fn matrix(file: &[u8]) -> Result<CsrMatrix, String> {
    let read = read_matrix(file, ReadLimits::default()).map_err(|error| error.to_string())?;
    assemble(read.rows, read.cols, read.arrays).map_err(|faults| format!("{faults:?}"))
}

#[test]
fn every_format_of_scipy_is_read() {
    for name in ["csr.npz", "csc.npz", "coo.npz", "dia.npz", "bsr.npz", "dense.npy"] {
        let read = matrix(&file(name)).unwrap();
        for (row, expected) in MATRIX.iter().enumerate() {
            let found: Vec<f64> = (0..4).map(|col| *read.get(row, col).unwrap_or(&0.0)).collect();
            assert_eq!(found, expected, "row {row} of {name}");
        }
    }
    assert_eq!(read_rhs(&file("b.npy")[..], 4).unwrap(), RHS);
}

#[test]
fn a_vector_is_read_as_it_was_written() {
    let x = [1.5, -0.0, 5e-324, f64::MAX];
    let mut written = vec![];
    write_vector(&mut written, &x).unwrap();
    // NumPy reads the numbers in place, which takes an aligned beginning.
    assert_eq!((written.len() - 8 * x.len()) % 64, 0);
    let read = read_rhs(&written[..], x.len()).unwrap();
    assert!(read.iter().zip(&x).all(|(one, other)| one.to_bits() == other.to_bits()));
}

/// An archive whose list says that every file in it has another size.
pub fn claiming(mut archive: Vec<u8>, bytes: u32) -> Vec<u8> {
    let entries: Vec<usize> =
        (0..archive.len() - 4).filter(|&at| archive[at..].starts_with(b"PK\x01\x02")).collect();
    assert!(!entries.is_empty());
    for at in entries {
        archive[at + 24..at + 28].copy_from_slice(&bytes.to_le_bytes());
    }
    archive
}

#[test]
fn what_an_archive_claims_is_not_believed() {
    for claimed in [0, 100, 1_000_000, u32::MAX - 1] {
        let error = matrix(&claiming(file("csr.npz"), claimed)).unwrap_err();
        assert!(error.contains("size") || error.contains("read"), "{claimed}: {error}");
    }
}

#[test]
fn files_that_hold_no_system_say_so() {
    let b = file("b.npy");
    for (file, said) in [
        (file("changes.npz"), "no array `format`; it has `delta_indices`"),
        // A matrix of one column.
        (b.clone(), "as many columns as rows, 4"),
        (b[..140].to_vec(), "does not fit"),
        (b[..20].to_vec(), "the file ends within its head"),
    ] {
        let error = matrix(&file).unwrap_err();
        assert!(error.contains(said), "{error}");
    }
    let error = read_rhs(&file("csr.npz")[..], 4).unwrap_err().to_string();
    assert!(error.contains("numpy.save"), "{error}");
}
