//! Every form of input gives the same matrix, and takes new values in its own order.

use faer::sparse::{SparseColMat, SymbolicSparseColMat};

use crate::advanced::{LinearSystem, Rows};
use crate::{CsrMatrix, ErrorKind, Factorization, MatrixRef, SymbolicFactorization};

/// Checks a form of `[[2, 1, 0], [0, 4, 0], [1, 0, 8]]`, whose stored `values` are given.
fn check(a: MatrixRef, values: &[f64]) {
    let solution = |lu: &Factorization| {
        let mut x = [4.0, 8.0, 25.0];
        lu.solve_in_place(&mut x).unwrap();
        x
    };
    let mut lu = Factorization::new(a.clone()).unwrap();
    assert!(lu.is_factorization_of(a.clone()));
    assert_eq!(lu.to_matrix().data(), [2.0, 1.0, 4.0, 1.0, 8.0]);
    let original = lu.clone();
    let halves = Vec::from_iter(values.iter().map(|value| value / 2.0));
    lu.refactorize(&halves).unwrap();
    assert!(!lu.is_factorization_of(a.clone()));
    assert_eq!(solution(&lu), [2.0, 4.0, 6.0]);
    assert_eq!(solution(&original), [1.0, 2.0, 3.0]);
    let symbolic = SymbolicFactorization::analyze(a).unwrap();
    assert_eq!(solution(&symbolic.factorize(&halves).unwrap()), [2.0, 4.0, 6.0]);

    let mut not_finite = values.to_vec();
    not_finite[1] = f64::NAN;
    for invalid in [&not_finite[..], &values[1..]] {
        assert_eq!(lu.refactorize(invalid).unwrap_err().kind(), ErrorKind::InvalidSystem);
        assert_eq!(solution(&lu), [2.0, 4.0, 6.0], "invalid values change nothing");
    }
}

#[test]
fn arrays_may_be_unsorted_and_have_duplicates() {
    let by_rows = [2.0, 1.0, 4.0, 1.0, 8.0];
    check(MatrixRef::from_csr(3, &[0_u32, 2, 3, 5], &[0, 1, 1, 0, 2], &by_rows), &by_rows);
    let by_cols = [2.0, 1.0, 1.0, 4.0, 8.0];
    check(MatrixRef::from_csc(3, &[0_i64, 2, 4, 5], &[0, 2, 0, 1, 2], &by_cols), &by_cols);
    let unsorted = [1.0, 2.0, 3.0, 1.0, 8.0, 1.0];
    check(MatrixRef::from_csr(3, &[0_i32, 2, 4, 6], &[1, 0, 1, 1, 2, 0], &unsorted), &unsorted);
    let rows = [0_usize, 0, 1, 1, 2, 2];
    check(MatrixRef::from_coo(3, &rows, &[1, 0, 1, 1, 2, 0], &unsorted), &unsorted);
}

#[test]
fn matrices_of_sprs_and_faer_may_have_gaps() {
    let by_rows = vec![2.0, 1.0, 4.0, 1.0, 8.0];
    let from_sprs =
        sprs::CsMat::new((3, 3), vec![0, 2, 3, 5], vec![0, 1, 1, 0, 2], by_rows.clone());
    check((&from_sprs).into(), &by_rows);
    let by_cols = from_sprs.to_csc();
    check((&by_cols.view()).into(), by_cols.data());
    let offset = sprs::CsMat::new((3, 3), vec![7, 9, 10, 12], vec![0, 1, 1, 0, 2], by_rows.clone());
    check((&offset).into(), &by_rows);

    let lengths = Some(vec![2, 2, 1]);
    let pattern = SymbolicSparseColMat::<u32>::new_checked(
        3,
        3,
        vec![0, 3, 5, 6],
        lengths,
        vec![0, 2, 0, 0, 1, 2],
    );
    let from_faer = SparseColMat::new(pattern, vec![2.0, 1.0, f64::NAN, 1.0, 4.0, 8.0]);
    check((&from_faer).into(), by_cols.data());
    let row_major = from_faer.to_row_major().unwrap();
    check((&row_major).into(), &by_rows);
}

#[test]
#[should_panic = "the matrix must be square"]
fn rows_reject_a_wide_matrix() {
    let wide = CsrMatrix::new((1, 2_000_000_001), vec![0, 1], vec![2_000_000_000], vec![1.0]);
    Rows::from_matrix(&wide).product(&[1.0], &mut [0.0]);
}

#[test]
fn system_accepts_row_pointers_with_an_offset() {
    let offset = CsrMatrix::new((1, 1), vec![1_000_000, 1_000_001], vec![0], vec![2.0]);
    let mut product = [0.0];
    LinearSystem::new(offset, vec![1.0]).unwrap().rows().product(&[3.0], &mut product);
    assert_eq!(product, [6.0]);
}
