//! [`ComplexFactorization`]: a [`Factorization`] of a complex matrix.

use std::sync::Arc;

use super::{BlockSolution, Factorization};
use crate::error::{Diagnosis, Error};
use crate::factor::determinant::{Complex64, Field, LogDeterminant};
use crate::sparse::assembly::CompressedArrays;
use crate::sparse::input::Matrix;
use crate::sparse::system::{CsrMatrix, Rows, SystemError, SystemField};
use crate::types::cancel::CancelToken;
use crate::types::options::Options;
use crate::types::orientation::Orientation;

/// A factorization of a fixed complex matrix `A`, which solves `A X = B` and `Aᵀ X = B`. To solve
/// with the conjugate transpose, conjugate `B` and `X`.
///
/// It works like [`Factorization`], in complex arithmetic. A complex symmetric `A` takes half the
/// work. One that needs partial pivoting is factorized as a real matrix of twice the order.
///
/// # Examples
/// ```
/// use weir_solver::{CancelToken, Complex64, ComplexFactorization, Matrix, Options, Orientation};
///
/// // ⎡1+i  1⎤
/// // ⎣ 0  2i⎦
/// let real = Matrix::from_triplets(2, [(0, 0, 1.0), (0, 1, 1.0)]);
/// let imaginary = Matrix::from_triplets(2, [(0, 0, 1.0), (1, 1, 2.0)]);
/// let cancel = CancelToken::new();
/// let lu = ComplexFactorization::new(real, imaginary, &Options::default(), &cancel)?;
/// let b = [Complex64::new(1.0, 2.0), Complex64::new(-2.0, 0.0)];
/// assert_eq!(lu.solve(&b, Orientation::Normal, &cancel)?.x, [Complex64::ONE, Complex64::I]);
/// # Ok::<(), weir_solver::Error>(())
/// ```
#[derive(Debug)]
pub struct ComplexFactorization(pub(super) Arc<Factorization>);

impl ComplexFactorization {
    /// Factorizes the n × n matrix `real + i · imaginary`. The two parts may have different patterns.
    ///
    /// # Errors
    /// Fails like [`Factorization::new`], or if the parts differ in size.
    pub fn new(
        real: impl Into<Matrix>,
        imaginary: impl Into<Matrix>,
        options: &Options,
        cancel: &CancelToken,
    ) -> Result<Self, Error> {
        let matrix = assemble(real.into(), imaginary.into())?;
        Ok(Self(Arc::new(Factorization::factorize(
            matrix,
            None,
            options.max_memory_bytes,
            cancel,
        )?)))
    }

    /// Returns n, the number of complex unknowns.
    pub fn order(&self) -> usize {
        self.0.order() / 2
    }

    /// See [`Factorization::is_iterative`].
    pub fn is_iterative(&self) -> bool {
        self.0.is_iterative()
    }

    /// Solves for the k right-hand sides of length n that `b` holds one after another. The error
    /// bounds apply to the modulus.
    ///
    /// # Errors
    /// Same as [`Factorization::solve`].
    pub fn solve(
        &self,
        b: &[Complex64],
        orientation: Orientation,
        cancel: &CancelToken,
    ) -> Result<BlockSolution<Complex64>, Error> {
        super::check_block_length(b.len(), self.order())?;
        // The transpose of the real form is the conjugate transpose.
        let sign = if orientation == Orientation::Normal { 1.0 } else { -1.0 };
        let parts = Vec::from_iter(b.iter().flat_map(|it| [it.re, sign * it.im]));
        let solution = self.0.solve_blocks(None, &parts, orientation, cancel).map_err(|error| {
            super::blame_b(
                error,
                &Vec::from_iter(b.iter().map(|it| if it.re.is_finite() { it.im } else { it.re })),
            )
        })?;
        let BlockSolution { x, residual_norms, mut error_bounds, is_iterative } = solution;
        for bound in &mut error_bounds {
            (bound.absolute, bound.relative) =
                (1.5 * bound.absolute, bound.relative.map(|it| 1.5 * it));
        }
        let x = x.as_chunks().0.iter().map(|&[re, im]| Complex64::new(re, sign * im)).collect();
        Ok(BlockSolution { x, residual_norms, error_bounds, is_iterative })
    }

    /// Returns the phase and the logarithm of the modulus of the determinant.
    ///
    /// # Errors
    /// Same as [`Factorization::slogdet`].
    pub fn slogdet(&self, cancel: &CancelToken) -> Result<LogDeterminant<Complex64>, Error> {
        self.0.determinant(Field::Complex, cancel)
    }
}

/// Validates both parts of a matrix, and returns its real form.
pub(super) fn assemble(real: Matrix, imaginary: Matrix) -> Result<CsrMatrix, Diagnosis> {
    let [real, imaginary] = [real, imaginary].map(|it| it.into_csr().map_err(Diagnosis::System));
    real_form([&real?, &imaginary?].map(Rows::from_matrix))
        .map_err(|it| Diagnosis::System(vec![it]))
}

/// Returns the matrix with the block `[[p, −q], [q, p]]` for each entry `p + qi`.
fn real_form(parts: [Rows; 2]) -> Result<CsrMatrix, SystemError> {
    let ([n, other], [first, second]) =
        (parts.map(|it| it.count()), parts.map(|it| it.values.len()));
    if n != other {
        let expected = format!("an imaginary part with {n} rows, like the real part");
        return Err(SystemError::new(SystemField::Rows, expected, other.to_string()));
    }
    if n.max(first + second) > (u32::MAX / 4) as usize {
        let expected = "fewer than 2³⁰ rows and values".to_owned();
        return Err(SystemError::new(
            SystemField::Values,
            expected,
            n.max(first + second).to_string(),
        ));
    }
    let (capacity, mut pointers, mut merged) = (4 * first.max(second), vec![0], vec![]);
    let (mut indices, mut values) = (Vec::with_capacity(capacity), Vec::with_capacity(capacity));
    for row in 0..n {
        let mut entries = parts.map(|part| part.entries(row).peekable());
        while let Some(col) = entries.iter_mut().filter_map(|it| Some(it.peek()?.0)).min() {
            merged.push((
                col,
                entries.each_mut().map(|it| it.next_if(|it| it.0 == col).map_or(0.0, |it| it.1)),
            ));
        }
        for half in 0..2 {
            indices.extend(merged.iter().flat_map(|(col, _)| [2 * col, 2 * col + 1]));
            values.extend(merged.iter().flat_map(|&(_, [p, q])| [[p, -q], [q, p]][half]));
            pointers.push(indices.len() as u32);
        }
        merged.clear();
    }
    Ok(CompressedArrays { pointers, indices, values }.into_matrix(2 * n, 2 * n))
}
