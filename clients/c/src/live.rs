//! Live systems.

use weir_memory::{Reserve, Size};
use weir_solver::{BoundKind, Change, Solver, Update};

use crate::call::{
    self, Result, Status, invalid, length, reference, reference_mut, slice, slice_mut,
};
use crate::input::{Matrix, Options, Pattern, WEIR_COMPLEX, WEIR_CSR, WEIR_LOWER, WEIR_UPPER};
use crate::memory;

/// A change replaces the old value.
pub const WEIR_SET: i32 = 0;
/// A change is added to the old value.
pub const WEIR_ADD: i32 = 1;

/// The memory that a change of an entry takes until it is applied, with the growth of its lists.
const CHANGE_BYTES: usize = 256;

/// A real system `A x = b` that stays solved while it changes.
pub struct Live {
    solver: Solver,
    pattern: Pattern,
}

/// A bound on the error of each entry of `x`.
#[repr(C)]
pub struct Bound {
    /// In the units of `x`. It is infinite if no bound is known.
    pub absolute: f64,
    /// 1 if the bound is rigorous, as for a diagonally dominant matrix, and 0 if it is an estimate.
    pub is_proven: i32,
}

impl Live {
    /// Checks that there is room for so many `changes`. Any call may have to rebuild the matrix.
    fn require_memory(&self, changes: usize) -> Result<()> {
        memory::require(changes.saturating_mul(CHANGE_BYTES))?;

        let entries = self.solver.nonzeros().max(self.pattern.indices.len()) + changes;
        memory::require_reserve(Size { order: self.pattern.n, entries }, Reserve::SYSTEM)
    }

    /// Converts the caller's indices of rows or columns.
    ///
    /// # Safety
    /// As for [`slice`].
    unsafe fn indices(&self, name: &str, indices: *const i64, count: usize) -> Result<Vec<usize>> {
        let valid = self.pattern.base()..self.pattern.base() + self.pattern.n as i64;
        let convert = |(position, index): (usize, &i64)| {
            if valid.contains(index) {
                Ok((index - valid.start) as usize)
            } else {
                let expected = format!("an index from {} to {}", valid.start, valid.end - 1);
                Err(invalid(&format!("{name}[{position}]"), &expected, index))
            }
        };
        // SAFETY: see above.
        unsafe { slice(name, indices, count)? }.iter().enumerate().map(convert).collect()
    }
}

fn change(operation: i32) -> Result<fn(f64) -> Change> {
    match operation {
        WEIR_SET => Ok(Change::Set),
        WEIR_ADD => Ok(Change::Add),
        _ => Err(invalid("operation", "WEIR_SET or WEIR_ADD", operation)),
    }
}

/// # Safety
/// `values` must be null, or have one number for each index of `pattern`.
unsafe fn to_matrix(pattern: &Pattern, values: *const f64) -> Result<weir_solver::Matrix> {
    // SAFETY: see above.
    let values = unsafe { slice("values", values, pattern.indices.len())? };
    let pointers = pattern.pointers.iter().copied();
    let indices = pattern.indices.iter().copied();
    Ok(if pattern.has(WEIR_CSR) {
        weir_solver::Matrix::from_csr(pattern.n, pointers, indices, values)
    } else {
        weir_solver::Matrix::from_csc(pattern.n, pointers, indices, values)
    })
}

/// Creates a live system from a real `matrix` with both of its triangles, and the n values of `b`. It is
/// solved when it is read, by a direct or an iterative method. `options` may be NULL. After an error, `*live`
/// is NULL.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn weir_live_create(
    matrix: *const Matrix,
    b: *const f64,
    options: *const Options,
    live: *mut *mut Live,
) -> Status {
    // SAFETY: the header requires a `matrix` whose arrays have the lengths that it states, n values
    // in `b`, `options` of their stated size, and a writable `live`. The helpers check for null.
    unsafe {
        call::create("live", live, || {
            let matrix = reference("matrix", matrix)?;
            let pattern = Pattern::new(matrix)?;
            if pattern.has(WEIR_COMPLEX | WEIR_LOWER | WEIR_UPPER) {
                let found = "WEIR_COMPLEX, WEIR_LOWER or WEIR_UPPER";
                return Err(invalid("flags", "a real matrix with both triangles", found));
            }
            let options = Options::read(options)?.for_live(&pattern)?;
            let a = to_matrix(&pattern, matrix.values)?;
            let solver = Solver::new(a, slice("b", b, pattern.n)?, options)?;
            Ok(Live { solver, pattern })
        })
    }
}

/// Applies the `operation` WEIR_SET or WEIR_ADD with `values[k]` to entry (`rows[k]`, `columns[k]`) of `A`,
/// for `count` entries, which need not be stored yet. The indices start at 0 or 1, like those of the matrix.
/// A message calls the k-th change `entries[k]`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn weir_live_change_matrix(
    live: *mut Live,
    operation: i32,
    count: i64,
    rows: *const i64,
    columns: *const i64,
    values: *const f64,
) -> Status {
    // SAFETY: the header requires exclusive access to a valid handle, and `count` elements in each
    // of `rows`, `columns` and `values`.
    call::run(|| unsafe {
        let live = reference_mut("live", live)?;
        let change = change(operation)?;
        let count = length("count", count)?;
        live.require_memory(count)?;

        let rows = live.indices("rows", rows, count)?;
        let positions = rows.into_iter().zip(live.indices("columns", columns, count)?);
        let mut update = Update::new();
        for ((row, col), &value) in positions.zip(slice("values", values, count)?) {
            update.edit_entry(row, col, change(value), None);
        }
        Ok(live.solver.apply(&update).map(drop)?)
    })
}

/// Works like weir_live_change_matrix(), for entries of `b`. A message calls the k-th change `b[k]`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn weir_live_change_b(
    live: *mut Live,
    operation: i32,
    count: i64,
    rows: *const i64,
    values: *const f64,
) -> Status {
    // SAFETY: the header requires exclusive access to a valid handle, and `count` elements in each
    // of `rows` and `values`.
    call::run(|| unsafe {
        let live = reference_mut("live", live)?;
        let change = change(operation)?;
        let count = length("count", count)?;
        live.require_memory(count)?;

        let rows = live.indices("rows", rows, count)?;
        let mut update = Update::new();
        for (row, &value) in rows.into_iter().zip(slice("values", values, count)?) {
            update.edit_b(row, change(value), None);
        }
        Ok(live.solver.apply(&update).map(drop)?)
    })
}

/// Replaces all of `A`, all of `b`, or both. One of the arrays may be NULL. `values` have the number and the
/// order of the first ones, and entries that were added since become 0.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn weir_live_replace(
    live: *mut Live,
    values: *const f64,
    b: *const f64,
) -> Status {
    // SAFETY: the header requires exclusive access to a valid handle, and arrays that are null or
    // as long as the first ones, whose lengths `pattern` records.
    call::run(|| unsafe {
        let live = reference_mut("live", live)?;
        live.require_memory(0)?;

        let Live { solver, pattern } = live;
        if values.is_null() && b.is_null() {
            return Err(invalid("values", "a pointer, because `b` is NULL", "NULL"));
        }
        let a = (!values.is_null()).then(|| to_matrix(pattern, values)).transpose()?;
        let b = (!b.is_null()).then(|| slice("b", b, pattern.n)).transpose()?;
        Ok(solver.replace(a, b).map(drop)?)
    })
}

/// Solves the changes since the last read, and writes the n entries of `x`. `bound` may be NULL, which can
/// save time. If the system has no solution, a later change can give it one again. If it has
/// many, `x` is one of them, and the bound refers to that one.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn weir_live_read(live: *mut Live, x: *mut f64, bound: *mut Bound) -> Status {
    // SAFETY: the header requires exclusive access to a valid handle, and room for n doubles in
    // `x`. `bound` is null, or a separate writable struct.
    call::run(|| unsafe {
        let live = reference_mut("live", live)?;
        live.require_memory(0)?;

        let Live { solver, pattern } = live;
        let x = slice_mut("x", x, pattern.n)?;
        let bound = (!bound.is_null()).then(|| reference_mut("bound", bound)).transpose()?;
        x.copy_from_slice(&solver.x()?);
        if let Some(bound) = bound {
            let found = solver.error_bound();
            *bound = Bound {
                absolute: found.absolute,
                is_proven: (found.kind == BoundKind::Proven).into(),
            };
        }
        Ok(())
    })
}

/// Frees a live system. NULL is ignored.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn weir_live_free(live: *mut Live) {
    // SAFETY: a handle that is not null comes from `call::create`, and the caller gives up its
    // ownership with this call.
    unsafe { call::free(live) }
}
