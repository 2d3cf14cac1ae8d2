//! [`Cholesky`]: the factorization of a symmetric positive definite matrix.
//!
//! The factor below this layer is `L D Lᵀ` with a unit diagonal, in the numbering of `A`. This module
//! applies the permutation and `√D`.

use std::ops::Deref;
use std::sync::Arc;

use sprs::CsMatI;

use super::factored::{BLOCK_WIDTH, Factored, overflow_error};
use super::matrix_ref::MatrixRef;
use super::options::FactorizationOptions;
use super::stored::{check_finite, check_lengths};
use super::{Factorization, NEVER_CANCELLED, store};
use crate::direct::{EliminationOrder, Factor, inverse};
use crate::error::{Diagnosis, Error};
use crate::sparse::csr::SystemField;
use crate::sparse::kernel::error_free;
use crate::sparse::kernel::lanes::aligned_block;
use crate::sparse::view::Field;
use crate::types::cancel::CancelToken;
use crate::types::options::{OptionError, Options};
use crate::types::orientation::Orientation;
use crate::types::outcome::MethodError;

/// The sparse Cholesky factorization `L Lᵀ = P A Pᵀ` of a real symmetric positive definite n × n matrix.
///
/// It dereferences to a [`Factorization`], which solves with `A` and computes entries of `A⁻¹`. If only
/// one triangle of `A` is stored, use [`MatrixRef::symmetric_from`].
///
/// # Examples
/// ```
/// use weir_solver::{Cholesky, MatrixRef};
///
/// // ⎡4 2⎤
/// // ⎣2 5⎦
/// let mut cholesky = Cholesky::new(MatrixRef::from_csr(2, &[0, 2, 4], &[0, 1, 0, 1], &[4.0, 2.0, 2.0, 5.0]))?;
/// let mut x = [6.0, 7.0];
/// cholesky.solve_in_place(&mut x)?;
/// assert_eq!(x, [1.0, 1.0]);
/// assert_eq!(cholesky.to_lower()?.data(), [2.0, 1.0, 2.0]);
/// assert!((cholesky.logdet()? - 16_f64.ln()).abs() < 1e-15);
///
/// let error = cholesky.refactorize(&[4.0, 2.0, 2.0, 0.5]).unwrap_err();
/// assert_eq!(error.failed_row(), Some(1));
/// # Ok::<(), weir_solver::Error>(())
/// ```
#[derive(Debug, Clone)]
pub struct Cholesky {
    factorization: Factorization,
    permutation: Vec<u32>,
    /// The diagonal of `L`. Empty after a failed refactorization.
    diagonal: Vec<f64>,
}

/// A solve with `L` or `Lᵀ`.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Substitution {
    Forward,
    Backward,
    /// Backward, and then in the numbering of `A`.
    Sample,
}

impl Deref for Cholesky {
    type Target = Factorization;

    fn deref(&self) -> &Factorization {
        &self.factorization
    }
}

impl Cholesky {
    /// Orders and factorizes the n × n matrix `a`, where n may be 0, and copies its values.
    ///
    /// # Errors
    /// Fails if `a` is invalid, is not symmetric to 12 digits, or has a factor that exceeds the default
    /// memory limit. If it is indefinite, or singular to working precision, the kind of the error is
    /// [`Indefinite`](crate::ErrorKind::Indefinite), and [`Error::failed_row`] has the row.
    pub fn new<'a>(a: impl Into<MatrixRef<'a>>) -> Result<Self, Error> {
        Self::new_with(a, &EliminationOrder::Auto, &Options::default(), &NEVER_CANCELLED)
    }

    /// Works like [`new`](Self::new), in the given `order`.
    ///
    /// # Errors
    /// Also fails if `order` is not a permutation, or if `cancel` is triggered.
    pub fn new_with<'a>(
        a: impl Into<MatrixRef<'a>>,
        order: &EliminationOrder,
        options: impl Into<FactorizationOptions>,
        cancel: &CancelToken,
    ) -> Result<Self, Error> {
        let matrix = store(a.into())?;
        check_order(order, matrix.view().order())?;
        let factor = Arc::new(Factor::cholesky(order.clone()));
        let factored = Factored::factorize(matrix, Some(factor), options.into(), cancel)?;
        Ok(Self::wrap(Factorization::wrap(Arc::new(factored))))
    }

    /// Wraps a factorization whose factor is a Cholesky factor.
    pub(super) fn wrap(factorization: Factorization) -> Self {
        let mut this = Self { factorization, permutation: vec![], diagonal: vec![] };
        this.read_pivots();
        this
    }

    fn read_pivots(&mut self) {
        self.diagonal.clear();
        if let Some(factor) = self.factorization.factor() {
            let pivots = factor.pivots();
            self.permutation = factor.cholesky_permutation(pivots.len());
            self.diagonal.extend(self.permutation.iter().map(|&row| pivots[row as usize].sqrt()));
        }
    }

    /// Factorizes new `values` with the same permutation, like [`Factorization::refactorize`].
    ///
    /// # Errors
    /// Fails like that method, or like [`new`](Self::new).
    pub fn refactorize(&mut self, values: &[f64]) -> Result<(), Error> {
        self.refactorize_with(values, &NEVER_CANCELLED)
    }

    /// Works like [`refactorize`](Self::refactorize).
    ///
    /// # Errors
    /// Also fails if `cancel` is triggered.
    pub fn refactorize_with(&mut self, values: &[f64], cancel: &CancelToken) -> Result<(), Error> {
        let result = self.factorization.refactorize_with(values, cancel);
        self.read_pivots();
        result
    }

    /// Returns the permutation `p`, for which entry `(i, j)` of `L Lᵀ` is entry `(p[i], p[j])` of `A`.
    pub fn permutation(&self) -> &[u32] {
        &self.permutation
    }

    /// Returns the natural logarithm of the determinant of `A`. O(n).
    ///
    /// # Errors
    /// Fails if the last refactorization has failed.
    pub fn logdet(&self) -> Result<f64, Error> {
        self.factored.factors()?;
        let terms = self.diagonal.iter().map(|entry| (entry.ln(), -2.0));
        Ok(error_free::subtract_products(0.0, terms))
    }

    /// Returns a copy of `L` in CSC form, with sorted columns and without zeros. It takes 12 bytes per
    /// entry, in addition to the memory limit.
    ///
    /// # Errors
    /// Fails if the last refactorization has failed.
    pub fn to_lower(&self) -> Result<CsMatI<f64, u32, usize>, Error> {
        let n = self.order();
        let Some(factors) = self.factored.factors()? else {
            return Ok(CsMatI::zero((n, n)).into_csc());
        };
        let positions = inverse(&self.permutation);

        // Each column has its diagonal entry in addition to those that are counted.
        let mut pointers = vec![0; n + 1];
        factors
            .first()
            .for_each_lower_entry(|_, col, _| pointers[positions[col] as usize + 1] += 1);
        (0..n).for_each(|col| pointers[col + 1] += pointers[col] + 1);

        let mut ends = pointers.clone();
        let mut rows = vec![0; pointers[n]];
        let mut values = vec![0.0; pointers[n]];
        let mut append = |row: usize, col: usize, value: f64| {
            let col = positions[col] as usize;
            rows[ends[col]] = positions[row];
            values[ends[col]] = value * self.diagonal[col];
            ends[col] += 1;
        };
        (0..n).for_each(|row| append(row, row, 1.0));
        factors.first().for_each_lower_entry(append);

        let lower = CsMatI::new_from_unsorted_csc((n, n), pointers, rows, values);
        Ok(lower.map_err(|(.., error)| error).expect("each entry of the factor occurs once"))
    }

    /// Solves `L X = B` or `Lᵀ X = B`, without the permutation. `b` and `x` are column-major n × k
    /// matrices. Substitution is backward stable, so the solutions need no check.
    ///
    /// # Errors
    /// Fails if the lengths are wrong, an entry of `b` or `x` is not finite, the last refactorization
    /// has failed, or `cancel` is triggered. The contents of `x` are then unspecified.
    pub fn solve_lower(
        &self,
        b: &[f64],
        x: &mut [f64],
        orientation: Orientation,
        cancel: &CancelToken,
    ) -> Result<(), Error> {
        match orientation {
            Orientation::Normal => self.substitute(Substitution::Forward, b, x, cancel),
            Orientation::Transposed => self.substitute(Substitution::Backward, b, x, cancel),
        }
    }

    /// Writes `Pᵀ L⁻ᵀ Z` to `x`. If the entries of `z` are independent and standard normal, each
    /// column of `x` is normal with the covariance `A⁻¹`.
    ///
    /// # Errors
    /// Fails like [`solve_lower`](Self::solve_lower).
    ///
    /// Source: Rue and Held, *Gaussian Markov Random Fields*, Algorithm 2.4.
    pub fn sample(&self, z: &[f64], x: &mut [f64], cancel: &CancelToken) -> Result<(), Error> {
        self.substitute(Substitution::Sample, z, x, cancel)
    }

    fn substitute(
        &self,
        substitution: Substitution,
        b: &[f64],
        x: &mut [f64],
        cancel: &CancelToken,
    ) -> Result<(), Error> {
        check_lengths(self.factored.view(), b.len(), x.len())?;
        check_finite(SystemField::B, b, Field::Real).map_err(Diagnosis::System)?;
        let Some(factors) = self.factored.factors()? else { return Ok(()) };
        let factor = factors.first();
        let block_len = BLOCK_WIDTH * self.order();
        let buffer = &mut vec![];
        for (b, x) in b.chunks(block_len).zip(x.chunks_mut(block_len)) {
            if cancel.is_cancelled() {
                return Err(Diagnosis::Cancelled.into());
            }
            if b.len() == self.order() {
                self.substitute_block::<1>(factor, substitution, b, x, buffer);
            } else {
                self.substitute_block::<BLOCK_WIDTH>(factor, substitution, b, x, buffer);
            }
        }
        if x.iter().all(|entry| entry.is_finite()) { Ok(()) } else { Err(overflow_error()) }
    }

    /// Solves for up to `K` columns. Spare lanes repeat the last one.
    fn substitute_block<const K: usize>(
        &self,
        factor: &Factor,
        substitution: Substitution,
        b: &[f64],
        x: &mut [f64],
        buffer: &mut Vec<f64>,
    ) {
        let n = self.order();
        let count = b.len() / n;
        let is_forward = substitution == Substitution::Forward;

        // With the unit triangle `U` of the layer below, `L = U √D`. Its backward solve applies
        // `U⁻ᵀ D⁻¹`, so that is preceded by `√D`, whereas its forward solve is followed by
        // `1 / √D`.
        let block = aligned_block::<K>(buffer, n);
        for (position, &row) in self.permutation.iter().enumerate() {
            let scale = if is_forward { 1.0 } else { self.diagonal[position] };
            let entry = |lane: usize| scale * b[lane.min(count - 1) * n + position];
            block[row as usize] = std::array::from_fn(entry);
        }

        let orientation = if is_forward { Orientation::Normal } else { Orientation::Transposed };
        factor.solve_lower(block, orientation, &mut vec![]);

        for (position, &row) in self.permutation.iter().enumerate() {
            let scale = if is_forward { self.diagonal[position].recip() } else { 1.0 };
            let target = if substitution == Substitution::Sample { row as usize } else { position };
            (0..count).for_each(|lane| x[lane * n + target] = scale * block[row as usize][lane]);
        }
    }
}

/// Fails if `order` is given, and is not a permutation of `0..n`.
pub(super) fn check_order(order: &EliminationOrder, n: usize) -> Result<(), Error> {
    let EliminationOrder::Given(permutation) = order else { return Ok(()) };
    let Some(found) = describe_defect(permutation, n) else { return Ok(()) };
    let found = format!("{found} for n = {n}");
    let error = OptionError { field: "ordering", expected: "a permutation of 0 to n − 1", found };
    Err(Diagnosis::Rejected(MethodError::Option(error)).into())
}

/// Describes the first reason why `indices` is not a permutation of `0..n`, if there is one.
fn describe_defect(indices: &[u32], n: usize) -> Option<String> {
    if indices.len() != n {
        return Some(format!("{} indices", indices.len()));
    }
    let mut is_used = vec![false; n];
    for &index in indices {
        if index as usize >= n {
            return Some(format!("the index {index}"));
        }
        if is_used[index as usize] {
            return Some(format!("the index {index} twice"));
        }
        is_used[index as usize] = true;
    }
    None
}
