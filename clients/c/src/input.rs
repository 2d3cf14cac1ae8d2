//! The matrix and the options that a caller describes.

use std::ffi::c_void;

use weir_memory::{Reserve, Size};
use weir_solver::{FactorizationOptions, MatrixRef, Scalar, Triangle};

use crate::call::{Result, invalid, length, reference, slice};
use crate::memory;

/// The matrix is in compressed sparse row (CSR) format. The default is by columns (CSC).
pub const WEIR_CSR: u32 = 1;
/// Pointers and indices are `int64_t`. The default is `int32_t`.
pub const WEIR_INT64: u32 = 2;
/// Pointers and indices start at 1, as in Fortran and Julia. The default is 0.
pub const WEIR_ONE_BASED: u32 = 4;
/// The values of the matrix and of all its vectors are complex.
pub const WEIR_COMPLEX: u32 = 8;
/// The diagonal and the lower triangle define a symmetric matrix, without conjugation. The other
/// triangle is ignored.
pub const WEIR_LOWER: u32 = 16;
/// The diagonal and the upper triangle define a symmetric matrix, without conjugation. The other
/// triangle is ignored.
pub const WEIR_UPPER: u32 = 32;

const ALL_FLAGS: u32 = 63;

/// No version of the options will be larger, so a larger `size` was not initialized.
const MAX_OPTIONS_BYTES: usize = 4_096;

/// An n × n sparse matrix. The indices of a row or column may be unsorted, and duplicates are summed.
#[repr(C)]
pub struct Matrix {
    pub n: i64,
    /// The length of `indices` and of `values`.
    pub nonzeros: i64,
    /// Where each column or row starts, and where the last one ends: n + 1 integers.
    pub pointers: *const c_void,
    pub indices: *const c_void,
    pub values: *const f64,
    /// 0, or the bitwise or of WEIR_CSR, WEIR_INT64, WEIR_ONE_BASED, WEIR_COMPLEX, WEIR_LOWER and WEIR_UPPER.
    pub flags: u32,
}

/// The options of a handle. A field that is 0 has its default, and so do all if the pointer is NULL. Later
/// versions may append fields, so start with `weir_options options = {.size = sizeof options};`.
#[repr(C)]
#[derive(Default)]
pub struct Options {
    /// The size of this struct in the caller's program.
    pub size: usize,
    /// The memory limit of a factor or a preconditioner. On Linux, the default and the maximum follow the
    /// free memory of the process and its container. Elsewhere the default is 4 GiB.
    pub max_memory_bytes: u64,
    /// The relative residual `‖b − A x‖₂ / ‖b‖₂` to which a live system is solved, or as far as rounding
    /// allows. The default is 1e-8.
    pub tolerance: f64,
    /// 1 if a factorization accepts a matrix that is singular to working precision, as inverse iteration
    /// needs. Solutions then have a small backward error, but can have no correct digit; see
    /// weir_is_nearly_singular(). An exact zero pivot is still an error. A live system does not use this.
    pub accepts_nearly_singular: i64,
}

/// The pattern of a [`Matrix`], with indices from 0. The solver validates it.
pub(crate) struct Pattern {
    pub n: usize,
    pub pointers: Vec<i64>,
    pub indices: Vec<i64>,
    flags: u32,
}

impl Pattern {
    /// # Safety
    /// The arrays of `matrix` must be null, or have the lengths that it states.
    pub(crate) unsafe fn new(matrix: &Matrix) -> Result<Self> {
        let flags = matrix.flags;
        if flags > ALL_FLAGS || flags & WEIR_LOWER != 0 && flags & WEIR_UPPER != 0 {
            return Err(invalid("flags", "known flags with at most one triangle", flags));
        }

        let n = length("n", matrix.n)?;
        let mut this = Self { n, pointers: vec![], indices: vec![], flags };
        // SAFETY: see above.
        unsafe {
            this.pointers = this.read("pointers", matrix.pointers, n + 1)?;
            this.indices =
                this.read("indices", matrix.indices, length("nonzeros", matrix.nonzeros)?)?;
        }

        if this.pointers[0] != 0 {
            let expected =
                format!("{} (check the flags WEIR_ONE_BASED and WEIR_INT64)", this.base());
            let found = this.pointers[0].saturating_add(this.base());
            return Err(invalid("pointers[0]", &expected, found));
        }
        if this.pointers[n] != matrix.nonzeros {
            let end = matrix.nonzeros + this.base();
            let expected = format!("{end} (check `nonzeros` and the flag WEIR_INT64)");
            let found = this.pointers[n].saturating_add(this.base());
            return Err(invalid("pointers[n]", &expected, found));
        }
        Ok(this)
    }

    /// # Safety
    /// As for [`slice`].
    unsafe fn read(&self, name: &str, array: *const c_void, len: usize) -> Result<Vec<i64>> {
        memory::require(len.saturating_mul(size_of::<i64>()))?;

        let shift = |index: i64| index.saturating_sub(self.base());
        // SAFETY: see above.
        Ok(unsafe {
            if self.has(WEIR_INT64) {
                slice(name, array.cast::<i64>(), len)?.iter().copied().map(shift).collect()
            } else {
                let narrow = slice(name, array.cast::<i32>(), len)?;
                narrow.iter().map(|&index| shift(index.into())).collect()
            }
        })
    }

    /// Returns whether one of the `flags` is set.
    pub(crate) fn has(&self, flags: u32) -> bool {
        self.flags & flags != 0
    }

    /// Returns the size of a real matrix that takes as much memory, with both triangles.
    pub(crate) fn real_size(&self) -> Size {
        let parts = 1 + usize::from(self.has(WEIR_COMPLEX));
        let triangles = 1 + usize::from(self.has(WEIR_LOWER | WEIR_UPPER));
        Size { order: parts * self.n, entries: parts * triangles * self.indices.len() }
    }

    /// Returns the caller's first index.
    pub(crate) fn base(&self) -> i64 {
        self.has(WEIR_ONE_BASED).into()
    }

    pub(crate) fn with_values<'a, T: Scalar>(&'a self, values: &'a [T]) -> MatrixRef<'a, T> {
        let matrix = if self.has(WEIR_CSR) {
            MatrixRef::from_csr(self.n, &self.pointers, &self.indices, values)
        } else {
            MatrixRef::from_csc(self.n, &self.pointers, &self.indices, values)
        };
        match (self.has(WEIR_LOWER), self.has(WEIR_UPPER)) {
            (true, _) => matrix.symmetric_from(Triangle::Lower),
            (_, true) => matrix.symmetric_from(Triangle::Upper),
            _ => matrix,
        }
    }
}

impl Options {
    /// Reads the options of a program that may have been compiled with another version of the header.
    ///
    /// # Safety
    /// `options` must be null, or have as many bytes as its first field says.
    pub(crate) unsafe fn read(options: *const Self) -> Result<Self> {
        if options.is_null() {
            return Ok(Self::default());
        }

        // SAFETY: see above.
        let size = unsafe { *reference("options", options.cast::<usize>())? };
        if !(size_of::<Self>()..=MAX_OPTIONS_BYTES).contains(&size) {
            return Err(invalid("options.size", "sizeof(weir_options)", size));
        }

        // SAFETY: see above.
        let bytes = unsafe { slice("options", options.cast::<u8>(), size)? };
        if bytes[size_of::<Self>()..].iter().any(|byte| *byte != 0) {
            let expected = "only the fields of this version";
            return Err(invalid("options", expected, "a later one that is not 0"));
        }

        // SAFETY: `size` covers all fields.
        let given = unsafe { options.read_unaligned() };
        if !matches!(given.accepts_nearly_singular, 0 | 1) {
            let found = given.accepts_nearly_singular;
            return Err(invalid("options.accepts_nearly_singular", "0 or 1", found));
        }
        Ok(given)
    }

    /// Returns the memory limit that the caller has set.
    pub(crate) fn requested_bytes(&self) -> Option<u64> {
        Some(self.max_memory_bytes).filter(|bytes| *bytes != 0)
    }

    /// Returns the options of a factorization of a matrix with this `pattern`.
    pub(crate) fn for_factor(&self, pattern: &Pattern) -> Result<FactorizationOptions> {
        let size = pattern.real_size();
        Ok(FactorizationOptions {
            max_memory_bytes: memory::limit(self.requested_bytes(), size, Reserve::DROP_IN)?,
            accepts_nearly_singular: self.accepts_nearly_singular == 1,
            ..FactorizationOptions::default()
        })
    }

    /// Returns the options of a live system whose matrix has this `pattern`.
    pub(crate) fn for_live(&self, pattern: &Pattern) -> Result<weir_solver::Options> {
        let size = pattern.real_size();
        let max_memory_bytes = memory::limit(self.requested_bytes(), size, Reserve::SYSTEM)?;

        let mut options = weir_solver::Options { max_memory_bytes, ..Default::default() };
        if self.tolerance != 0.0 {
            options.tolerance = self.tolerance;
        }
        Ok(options)
    }
}
