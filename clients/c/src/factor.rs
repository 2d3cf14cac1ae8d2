//! Factorizations.

use weir_memory::{Reserve, Size};
use weir_solver::{
    CancelToken, Cholesky, Complex64, EliminationOrder, Factorization, FactorizationOptions,
    InversionOptions, Orientation, Refine, Scalar, SolveOptions,
};

use crate::call::{
    self, Failure, Result, Status, invalid, length, out_of_resources, reference, reference_mut,
    slice, slice_mut,
};
use crate::input::{Matrix, Options, Pattern, WEIR_COMPLEX};
use crate::memory;

/// Solve `A X = B`.
pub const WEIR_SOLVE_A: i32 = 0;
/// Solve with the transpose of `A`.
pub const WEIR_SOLVE_TRANSPOSE: i32 = 1;
/// Solve with the conjugate transpose of `A`.
pub const WEIR_SOLVE_ADJOINT: i32 = 2;
/// Solve `L X = B` with a Cholesky factor, without its permutation.
pub const WEIR_SOLVE_L: i32 = 3;
/// Solve `Lᵀ X = B` with a Cholesky factor, without its permutation.
pub const WEIR_SOLVE_LT: i32 = 4;

/// A factorization of a matrix.
pub struct Factor {
    kind: Kind,
    /// The number of the caller's values, and its first index.
    nonzeros: usize,
    base: i64,
    size: Size,
    requested_bytes: Option<u64>,
    /// The error of the last refactorization, which every use of the factor repeats.
    failure: Option<Failure>,
}

enum Kind {
    Real(Factorization<f64>),
    Complex(Factorization<Complex64>),
    Cholesky(Cholesky),
}

/// Evaluates the same expression for the `Factorization` of any kind.
macro_rules! with_factorization {
    ($factor:expr, $lu:ident => $body:expr) => {
        match &$factor.kind {
            Kind::Real($lu) => $body,
            Kind::Complex($lu) => $body,
            Kind::Cholesky($lu) => $body,
        }
    };
}

impl Factor {
    fn new(kind: Kind, pattern: &Pattern, options: &Options) -> Result<Self> {
        let factor = Self {
            kind,
            nonzeros: pattern.indices.len(),
            base: pattern.base(),
            size: pattern.real_size(),
            requested_bytes: options.requested_bytes(),
            failure: None,
        };
        factor.check_direct().map(|()| factor)
    }

    /// Returns the factor behind a `handle`, or the error of its last refactorization.
    ///
    /// # Safety
    /// As for [`reference`].
    unsafe fn ready<'a>(handle: *const Self) -> Result<&'a Self> {
        // SAFETY: see above.
        let factor = unsafe { reference("factor", handle)? };
        factor.failure.clone().map_or(Ok(factor), Err)
    }

    /// Checks that there is room for what no memory limit covers, such as another ordering.
    fn require_reserve(&self) -> Result<()> {
        memory::require_reserve(self.size, Reserve::DROP_IN)
    }

    fn refactorize(&mut self, values: &[f64]) -> Result<()> {
        self.require_reserve()?;

        match &mut self.kind {
            Kind::Real(lu) => lu.refactorize(values),
            Kind::Complex(lu) => lu.refactorize(bytemuck::cast_slice(values)),
            Kind::Cholesky(cholesky) => cholesky.refactorize(values),
        }?;
        self.check_direct()
    }

    /// Returns the options of an inversion, whose limit includes the memory that the factor has already.
    fn inversion_options(&self) -> Result<InversionOptions> {
        let held_bytes = with_factorization!(self, lu => lu.memory_bytes());
        let additional_bytes = memory::limit(None, self.size, Reserve::DROP_IN)?;

        let total = held_bytes.saturating_add(additional_bytes);
        let limit = total.min(self.requested_bytes.unwrap_or(u64::MAX));
        Ok(InversionOptions { max_memory_bytes: Some(limit), ..InversionOptions::default() })
    }

    /// Fails instead of letting every solve iterate, which a caller of a direct solver does not expect.
    fn check_direct(&self) -> Result<()> {
        if !with_factorization!(self, lu => lu.is_iterative()) {
            return Ok(());
        }
        let message = "the factor would exceed `max_memory_bytes` or the free memory\nhint: raise that \
                       limit, or use a live system, which can iterate";
        Err(out_of_resources(message.to_owned()))
    }

    fn order(&self) -> usize {
        with_factorization!(self, lu => lu.order())
    }

    /// Returns the number of doubles in one value.
    fn parts(&self) -> usize {
        1 + usize::from(matches!(self.kind, Kind::Complex(_)))
    }

    fn cholesky(&self) -> Result<&Cholesky> {
        match &self.kind {
            Kind::Cholesky(cholesky) => Ok(cholesky),
            Kind::Real(_) | Kind::Complex(_) => {
                Err(invalid("factor", "one from weir_cholesky", "one from weir_factorize"))
            }
        }
    }

    /// Solves for adjacent columns, which are unchanged after an error.
    fn solve(&self, system: i32, b: &mut [f64]) -> Result<()> {
        let orientation = match system {
            WEIR_SOLVE_A | WEIR_SOLVE_L => Orientation::Normal,
            WEIR_SOLVE_TRANSPOSE | WEIR_SOLVE_ADJOINT | WEIR_SOLVE_LT => Orientation::Transposed,
            _ => return Err(invalid("system", "a constant WEIR_SOLVE_…", system)),
        };
        memory::require_solve(self.size.order, b.len())?;

        if matches!(system, WEIR_SOLVE_L | WEIR_SOLVE_LT) {
            let mut x = vec![0.0; b.len()];
            self.cholesky()?.solve_lower(b, &mut x, orientation, &CancelToken::new())?;
            b.copy_from_slice(&x);
            return Ok(());
        }

        let conjugate = |b: &mut [f64]| {
            if system == WEIR_SOLVE_ADJOINT && self.parts() == 2 {
                b.iter_mut().skip(1).step_by(2).for_each(|imaginary| *imaginary = -*imaginary);
            }
        };
        let options = SolveOptions { orientation, refine: Refine::Lenient };
        conjugate(b);
        let report = with_factorization!(self, lu => lu.solve_in_place_with(bytemuck::cast_slice_mut(b), options));
        conjugate(b);
        Ok(report.map(drop)?)
    }
}

/// Analyzes and factorizes a real or complex `matrix`, with the pivots that it needs. A symmetric matrix
/// gets an `L D Lᵀ` factor if that is stable. `options` may be NULL. After an error, `*factor` is NULL.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn weir_factorize(
    matrix: *const Matrix,
    options: *const Options,
    factor: *mut *mut Factor,
) -> Status {
    // SAFETY: the header requires a `matrix` whose arrays have the lengths that it states,
    // `options` of their stated size, and a writable `factor`. The helpers check for null.
    unsafe {
        call::create("factor", factor, || {
            let matrix = reference("matrix", matrix)?;
            let pattern = Pattern::new(matrix)?;
            let given = Options::read(options)?;
            let options = given.for_factor(&pattern)?;
            let kind = if pattern.has(WEIR_COMPLEX) {
                Kind::Complex(factorize(&pattern, matrix.values, options)?)
            } else {
                Kind::Real(factorize(&pattern, matrix.values, options)?)
            };
            Factor::new(kind, &pattern, &given)
        })
    }
}

/// # Safety
/// `values` must be null, or have one number for each index of `pattern`.
unsafe fn factorize<T: Scalar>(
    pattern: &Pattern,
    values: *const f64,
    options: FactorizationOptions,
) -> Result<Factorization<T>> {
    // SAFETY: see above.
    let values = unsafe { slice("values", values.cast::<T>(), pattern.indices.len())? };
    Ok(Factorization::new_with(pattern.with_values(values), options, &CancelToken::new())?)
}

/// Works like weir_factorize(), and computes `L Lᵀ = P A Pᵀ` for a real symmetric positive definite `matrix`.
/// Pass both of its triangles, or name one with WEIR_LOWER or WEIR_UPPER.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn weir_cholesky(
    matrix: *const Matrix,
    options: *const Options,
    factor: *mut *mut Factor,
) -> Status {
    // SAFETY: the header requires a `matrix` whose arrays have the lengths that it states,
    // `options` of their stated size, and a writable `factor`. The helpers check for null.
    unsafe {
        call::create("factor", factor, || {
            let matrix = reference("matrix", matrix)?;
            let pattern = Pattern::new(matrix)?;
            if pattern.has(WEIR_COMPLEX) {
                return Err(invalid("matrix", "real values for a Cholesky factor", "WEIR_COMPLEX"));
            }
            let given = Options::read(options)?;
            let options = given.for_factor(&pattern)?;
            let a = pattern.with_values(slice("values", matrix.values, pattern.indices.len())?);
            let cholesky =
                Cholesky::new_with(a, &EliminationOrder::Auto, options, &CancelToken::new())?;
            Factor::new(Kind::Cholesky(cholesky), &pattern, &given)
        })
    }
}

/// Factorizes new `values`, which have the number and the order of the first ones. It reuses the analysis,
/// and takes new pivots if the old ones are unstable. A NULL pointer or a value that is not finite
/// changes nothing. After any other error there is no factor, and solves fail until a refactorization succeeds.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn weir_refactorize(factor: *mut Factor, values: *const f64) -> Status {
    // SAFETY: the header requires exclusive access to a valid handle, and as many `values` as the
    // first matrix had, which is `nonzeros` numbers of `parts` doubles each.
    let status = call::run(|| unsafe {
        let factor = reference_mut("factor", factor)?;
        let values = slice("values", values, factor.parts() * factor.nonzeros)?;

        let result = factor.refactorize(values);
        if !result.as_ref().is_err_and(|failure| failure.status == Status::WeirInvalidArgument) {
            factor.failure = result.clone().err();
        }
        result
    });

    // `run` can fail before it starts the work, without memory for a message.
    if status == Status::WeirOutOfResources && factor.is_aligned() {
        // SAFETY: see above. `as_mut` checks for null.
        if let Some(factor) = unsafe { factor.as_mut() } {
            factor.failure.get_or_insert(Failure { status, message: String::new() });
        }
    }
    status
}

/// Overwrites `b`, a column-major n × `columns` matrix whose columns start `stride` ≥ n numbers apart, with
/// the solution of the `system`, which is one of the constants WEIR_SOLVE_…. Each solve with `A` is checked
/// and refined to a backward error of about 1e-14. After an error, `b` is unchanged.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn weir_solve(
    factor: *const Factor,
    system: i32,
    b: *mut f64,
    columns: i64,
    stride: i64,
) -> Status {
    // SAFETY: the header requires a valid handle, which concurrent calls only read, and a writable
    // `b` with `columns` columns that start `stride` numbers apart. The slice ends with the last
    // column, and the caller must not use the gaps between columns during the call.
    call::run(|| unsafe {
        let factor = Factor::ready(factor)?;
        let count = length("columns", columns)?;
        let len = factor.parts() * factor.order();
        let step = factor.parts() * length("stride", stride)?;
        if step < len {
            return Err(invalid("stride", &format!("at least n = {}", factor.order()), stride));
        }
        if count == 0 || len == 0 {
            return factor.solve(system, &mut []);
        }
        let b = slice_mut("b", b, (count - 1).saturating_mul(step).saturating_add(len))?;
        if b.len() == count * len {
            return factor.solve(system, b);
        }

        memory::require(count * len * size_of::<f64>())?;
        let mut adjacent = Vec::with_capacity(count * len);
        for column in b.chunks(step) {
            adjacent.extend_from_slice(&column[..len]);
        }

        factor.solve(system, &mut adjacent)?;
        for (column, solution) in b.chunks_mut(step).zip(adjacent.chunks(len)) {
            column[..len].copy_from_slice(solution);
        }
        Ok(())
    })
}

/// Writes the n indices `p` of a Cholesky factor, for which entry (i, j) of `L Lᵀ` is entry (p[i], p[j]) of
/// `A`. They start at 0 or 1, like those of the matrix.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn weir_permutation(factor: *const Factor, permutation: *mut i64) -> Status {
    // SAFETY: the header requires a valid handle, which concurrent calls only read, and room for n
    // indices in `permutation`.
    call::run(|| unsafe {
        let factor = Factor::ready(factor)?;
        let targets = slice_mut("permutation", permutation, factor.order())?;
        for (target, &index) in targets.iter_mut().zip(factor.cholesky()?.permutation()) {
            *target = factor.base + i64::from(index);
        }
        Ok(())
    })
}

/// Writes 1 if rounding the entries of the matrix may leave a typical solution fewer than three correct
/// digits, and otherwise 0. The factorization has determined that, so the call costs nothing.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn weir_is_nearly_singular(
    factor: *const Factor,
    result: *mut i32,
) -> Status {
    // SAFETY: the header requires a valid handle, which concurrent calls only read, and a writable
    // `result`.
    call::run(|| unsafe {
        let factor = Factor::ready(factor)?;
        let result = reference_mut("result", result)?;
        *result = with_factorization!(factor, lu => lu.is_nearly_singular()).into();
        Ok(())
    })
}

/// Writes the determinant as `sign · exp(log_abs)`. `sign` is one real or complex number of modulus 1.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn weir_determinant(
    factor: *const Factor,
    sign: *mut f64,
    log_abs: *mut f64,
) -> Status {
    // SAFETY: the header requires a valid handle, which concurrent calls only read, and room for
    // one real or complex number in `sign` and for a separate double in `log_abs`.
    call::run(|| unsafe {
        let factor = Factor::ready(factor)?;
        factor.require_reserve()?;

        let (found, logarithm) = match &factor.kind {
            Kind::Real(lu) => lu.slogdet().map(|found| (found.sign.into(), found.log_abs))?,
            Kind::Complex(lu) => lu.slogdet().map(|found| (found.sign, found.log_abs))?,
            Kind::Cholesky(cholesky) => (Complex64::ONE, cholesky.logdet()?),
        };
        let sign = slice_mut("sign", sign, factor.parts())?;
        *reference_mut("log_abs", log_abs)? = logarithm;
        sign.copy_from_slice(&[found.re, found.im][..factor.parts()]);
        Ok(())
    })
}

/// Counts the negative eigenvalues of a real symmetric or complex Hermitian matrix. The others are positive.
/// The count is verified, or else the call fails.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn weir_inertia(factor: *const Factor, negative: *mut i64) -> Status {
    // SAFETY: the header requires a valid handle, which concurrent calls only read, and a writable
    // `negative`.
    call::run(|| unsafe {
        let factor = Factor::ready(factor)?;
        let negative = reference_mut("negative", negative)?;
        factor.require_reserve()?;

        *negative = with_factorization!(factor, lu => lu.inertia())?.negative as i64;
        Ok(())
    })
}

/// Writes the n diagonal entries of the inverse. That takes one to three times as long as the first
/// factorization, or n solves if the matrix needs partial pivoting or memory is short.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn weir_inverse_diagonal(
    factor: *const Factor,
    diagonal: *mut f64,
) -> Status {
    // SAFETY: the header requires a valid handle, which concurrent calls only read, and room for n
    // numbers of `parts` doubles each in `diagonal`.
    call::run(|| unsafe {
        let factor = Factor::ready(factor)?;
        let diagonal = slice_mut("diagonal", diagonal, factor.parts() * factor.order())?;
        let options = factor.inversion_options()?;

        with_factorization!(factor, lu => {
            let found = lu.inverse_diagonal_with(options, &CancelToken::new())?;
            diagonal.copy_from_slice(bytemuck::cast_slice(&found.values));
        });
        Ok(())
    })
}

/// Frees a factorization. NULL is ignored.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn weir_factor_free(factor: *mut Factor) {
    // SAFETY: a handle that is not null comes from `call::create`, and the caller gives up its
    // ownership with this call.
    unsafe { call::free(factor) }
}
