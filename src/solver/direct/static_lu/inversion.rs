//! Selected inversion: the entries of `Z = A⁻¹` on the pattern of the factor depend only on each other,
//! because `Z L = M⁻ᵀ D⁻¹` and `Mᵀ Z = D⁻¹ L⁻¹` are triangular.
//!
//! Source: Takahashi, Fagan and Chin, *Formation of a sparse bus impedance matrix and its application
//! to short circuit study*, 1973; Erisman and Tinney, *On computing certain elements of the inverse
//! of a sparse matrix*, Comm. ACM 18 (1975).

use num_complex::Complex64;

use super::{Entries, Kernel, StaticLu, with_kernel};
use crate::direct::KernelError;
use crate::sparse::view::{Field, MatrixView};
use crate::types::cancel::CancelToken;

/// The memory for the position of each value, and for two results.
const BYTES_PER_VALUE: u64 = 40;

impl StaticLu {
    /// Returns the memory that [`transposed_inverse`](Self::transposed_inverse) needs.
    pub(crate) fn inversion_bytes(&self, matrix: MatrixView) -> u64 {
        with_kernel!(&self.kernel, kernel => kernel.inversion_bytes())
            + BYTES_PER_VALUE * matrix.values().len() as u64
    }

    /// Returns the values of `scale · A⁻ᵀ` on the pattern of `matrix`. Those at the couplings between stages
    /// are 0.
    ///
    /// # Errors
    /// Returns [`KernelError::Mismatch`] if the pattern of the factor lacks an entry.
    pub(crate) fn transposed_inverse(
        &self,
        matrix: MatrixView,
        scale: f64,
        cancel: &CancelToken,
    ) -> Result<Vec<f64>, KernelError> {
        let stages = self.stages_of_places();
        let entries = Entries { matrix, places: self.places.as_ref(), stages: &stages };
        let mut values = match &self.kernel {
            Kernel::Scalars(kernel) => kernel.transposed_inverse(entries, scale, cancel),
            Kernel::Pairs(kernel) => kernel.transposed_inverse(entries, scale, cancel),
            Kernel::Real(kernel) => kernel.transposed_inverse::<f64>(entries, scale, cancel),
            Kernel::Complex(kernel) => {
                kernel.transposed_inverse::<Complex64>(entries, scale, cancel)
            }
        }?;
        // This kernel has transposed the real form, which also conjugates.
        if self.field == Field::Complex && !self.is_multifrontal() {
            values.iter_mut().skip(1).step_by(2).for_each(|imaginary| *imaginary = -*imaginary);
        }
        Ok(values)
    }
}
