//! The loop over the matrices of a call.
//!
//! Each `vmap` adds a leading axis to all arrays, which has length 1 in those that it does not map. The axes
//! broadcast as in NumPy, so one matrix may serve many vectors of the result.

use weir_memory::{Reserve, Size};
use weir_solver::{CancelToken, FactorizationOptions, MatrixRef};

use super::array::{Buffers, Float, Output, Vectors};
use super::failure::Failure;
use super::warning;
use crate::factorization::SharedCache;
use crate::factorization::sequence::{BatchReport, Sequence};

/// A batch of square matrices in CSR format: the first three arguments of every handler.
pub(super) struct Matrices<'a, E> {
    data: Vectors<'a, E>,
    indices: Vectors<'a, i32>,
    indptr: Vectors<'a, i32>,
}

/// One matrix of a batch, which is not factorized yet.
pub(super) struct Member<'a, 'b, T> {
    pub sequence: &'b mut Sequence<'a, T>,
    pub report: &'b mut BatchReport,
    /// The values, without the padding.
    pub values: &'b [T],
    /// The indices of the vectors of the result that belong to this matrix.
    pub positions: &'b [usize],
}

/// The index arrays of one matrix, without the padding.
#[derive(Clone, Copy, PartialEq)]
struct Pattern<'a> {
    indptr: &'a [i32],
    indices: &'a [i32],
}

impl<'a, E: Float> Matrices<'a, E> {
    pub(super) fn new(buffers: &Buffers<'a>) -> Result<Self, Failure> {
        let data = buffers.argument(0)?;
        let indices = buffers.argument(1)?;
        let indptr = buffers.argument(2)?;
        if data.len != indices.len || indptr.len == 0 {
            return Err(Failure::invalid("expected data, indices and indptr in CSR format"));
        }
        Ok(Self { data, indices, indptr })
    }

    pub(super) fn order(&self) -> usize {
        self.indptr.len - 1
    }

    /// Returns the number of stored values of each matrix, with the padding.
    pub(super) fn capacity(&self) -> usize {
        self.data.len
    }

    /// Calls `visit` once for each matrix, which then writes its part of `output`.
    pub(super) fn for_each<R: Float>(
        &self,
        output: &mut Output<R>,
        cancel: &CancelToken,
        mut visit: impl FnMut(Member<E::Double>, &mut Output<R>) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        if output.is_empty() {
            return Ok(());
        }

        let shape = self.broadcast_shape(output.batch_shape)?;
        let offsets = shared_offsets(&shape, output.batch_shape);
        let cache = SharedCache::current();
        let options = self.options(&cache)?;

        let mut report = BatchReport::default();
        let mut current: Option<(Pattern, Sequence<E::Double>)> = None;
        let mut values = Vec::with_capacity(self.capacity());
        let mut positions = Vec::with_capacity(offsets.len());
        for index in 0..shape.iter().product::<i64>() as usize {
            // JAX often repeats a constant pattern, so the contents decide whether it has changed.
            let pattern = self.pattern(index, &shape)?;
            current.take_if(|(previous, _)| *previous != pattern);
            let (_, sequence) = current.get_or_insert_with(|| {
                let matrix =
                    MatrixRef::from_csr(self.order(), pattern.indptr, pattern.indices, &[]);
                (pattern, Sequence::new(&cache.factors, matrix, options, cancel))
            });

            let data = self.data.get(convert_index(index, &shape, self.data.batch_shape));
            values.clear();
            values.extend(data[..pattern.indices.len()].iter().map(|value| value.to_double()));

            let start = convert_index(index, &shape, output.batch_shape);
            positions.clear();
            positions.extend(offsets.iter().map(|offset| start + offset));

            let member =
                Member { sequence, report: &mut report, values: &values, positions: &positions };
            visit(member, output)?;
        }

        warning::print_for(&report);
        Ok(())
    }

    /// Returns the shape of the batch of matrices, which must broadcast to `result_shape`.
    fn broadcast_shape(&self, result_shape: &[i64]) -> Result<Vec<i64>, Failure> {
        let mut shape = vec![1; result_shape.len()];
        for given in [self.data.batch_shape, self.indices.batch_shape, self.indptr.batch_shape] {
            let fits = given.iter().zip(result_shape).all(|(&len, &full)| len == 1 || len == full);
            if !fits || given.len() != result_shape.len() {
                let message = format!("a batch of shape {given:?} does not fit {result_shape:?}");
                return Err(Failure::invalid(message));
            }
            for (length, &given_length) in shape.iter_mut().zip(given) {
                *length = given_length.max(*length);
            }
        }
        Ok(shape)
    }

    /// Returns the options that the free memory allows, and shrinks the cache if it is scarce.
    fn options(&self, cache: &SharedCache) -> Result<FactorizationOptions, Failure> {
        let parts = size_of::<E::Double>() / size_of::<f64>();
        let size = Size { order: parts * self.order(), entries: parts * parts * self.capacity() };
        cache.fit_to_free_memory(size);

        let max_memory_bytes = weir_memory::limit(None, size, Reserve::DROP_IN)?;
        Ok(FactorizationOptions { max_memory_bytes, ..FactorizationOptions::default() })
    }

    /// Returns the pattern with this `index` in a batch of this `shape`. The solver validates it.
    fn pattern(&self, index: usize, shape: &[i64]) -> Result<Pattern<'a>, Failure> {
        let indptr = self.indptr.get(convert_index(index, shape, self.indptr.batch_shape));
        let padded = self.indices.get(convert_index(index, shape, self.indices.batch_shape));

        let end = indptr[self.order()];
        let indices = usize::try_from(end).ok().and_then(|end| padded.get(..end));
        let indices = indices.ok_or_else(|| {
            let capacity = self.capacity();
            Failure::invalid(format!("expected indptr to end at 0 to {capacity}, found {end}"))
        })?;
        Ok(Pattern { indptr, indices })
    }
}

/// Converts a row-major `index` in the shape `from` to that of the same position in the shape `to`. An axis of
/// length 1 in either shape has position 0.
fn convert_index(mut index: usize, from: &[i64], to: &[i64]) -> usize {
    let mut converted = 0;
    let mut stride = 1;
    for (&from, &to) in from.iter().zip(to).rev() {
        if to > 1 {
            converted += index % from as usize * stride;
        }
        index /= from as usize;
        stride *= to as usize;
    }
    converted
}

/// Returns the indices of the vectors of the result that share the first matrix.
fn shared_offsets(matrix_shape: &[i64], result_shape: &[i64]) -> Vec<usize> {
    let lengths = result_shape.iter().zip(matrix_shape).map(|(result, matrix)| result / matrix);
    let shared_shape = Vec::from_iter(lengths);
    let count = shared_shape.iter().product::<i64>() as usize;
    (0..count).map(|index| convert_index(index, &shared_shape, result_shape)).collect()
}
