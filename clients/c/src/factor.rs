//! Factorizations.

use weir_memory::Reserve;
use weir_solver::{
    CancelToken, Cholesky, Complex64, EliminationOrder, Factorization, Orientation, Refine, Scalar,
    SolveOptions,
};

use crate::call::{
    self, Failure, Result, Status, invalid, length, reference, reference_mut, slice, slice_mut,
};
use crate::input::{Matrix, Options, Pattern, WEIR_COMPLEX, read_options};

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
    fn new(kind: Kind, pattern: &Pattern) -> Result<Self> {
        let factor = Self { kind, nonzeros: pattern.indices.len(), base: pattern.base() };
        factor.check_direct().map(|()| factor)
    }

    /// Fails instead of letting every solve iterate, which a caller of a direct solver does not expect.
    fn check_direct(&self) -> Result<()> {
        if !with_factorization!(self, lu => lu.is_iterative()) {
            return Ok(());
        }
        let message = "the factor would exceed `max_memory_bytes`\nhint: raise that limit, or use a \
                       live system, which can iterate";
        Err(Failure { status: Status::WeirOutOfResources, message: message.to_owned() })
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
        if matches!(system, WEIR_SOLVE_L | WEIR_SOLVE_LT) {
            let mut x = vec![0.0; b.len()];
            self.cholesky()?.solve_lower(b, &mut x, orientation, &CancelToken::new())?;
            b.copy_from_slice(&x);
            return Ok(());
        }
        self.check_direct()?;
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
            let options = read_options(options, &pattern, Reserve::DROP_IN)?;
            let kind = if pattern.has(WEIR_COMPLEX) {
                Kind::Complex(factorize(&pattern, matrix.values, &options)?)
            } else {
                Kind::Real(factorize(&pattern, matrix.values, &options)?)
            };
            Factor::new(kind, &pattern)
        })
    }
}

/// # Safety
/// `values` must be null, or have one number for each index of `pattern`.
unsafe fn factorize<T: Scalar>(
    pattern: &Pattern,
    values: *const f64,
    options: &weir_solver::Options,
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
            let a = pattern.with_values(slice("values", matrix.values, pattern.indices.len())?);
            let options = read_options(options, &pattern, Reserve::DROP_IN)?;
            let cholesky =
                Cholesky::new_with(a, &EliminationOrder::Auto, &options, &CancelToken::new())?;
            Factor::new(Kind::Cholesky(cholesky), &pattern)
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
    call::run(|| unsafe {
        let factor = reference_mut("factor", factor)?;
        let values = slice("values", values, factor.parts() * factor.nonzeros)?;
        match &mut factor.kind {
            Kind::Real(lu) => lu.refactorize(values),
            Kind::Complex(lu) => lu.refactorize(bytemuck::cast_slice(values)),
            Kind::Cholesky(cholesky) => cholesky.refactorize(values),
        }?;
        factor.check_direct()
    })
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
        let factor = reference("factor", factor)?;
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
        let mut adjacent =
            Vec::from_iter(b.chunks(step).flat_map(|column| &column[..len]).copied());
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
        let factor = reference("factor", factor)?;
        let targets = slice_mut("permutation", permutation, factor.order())?;
        for (target, &index) in targets.iter_mut().zip(factor.cholesky()?.permutation()) {
            *target = factor.base + i64::from(index);
        }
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
        let factor = reference("factor", factor)?;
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
        let factor = reference("factor", factor)?;
        let negative = reference_mut("negative", negative)?;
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
        let factor = reference("factor", factor)?;
        let diagonal = slice_mut("diagonal", diagonal, factor.parts() * factor.order())?;
        factor.check_direct()?;
        with_factorization!(factor, lu => {
            diagonal.copy_from_slice(bytemuck::cast_slice(&lu.inverse_diagonal()?.values));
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
