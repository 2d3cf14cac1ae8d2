//! The buffers of a call as checked slices. Each is a row-major batch of vectors.

use std::ffi::c_int;
use std::slice;

use numpy::Complex32;
use weir_solver::Complex64;

use super::abi::{self, Buffer, Operands};
use super::failure::Failure;
use crate::factorization::sequence::Number;

/// The type of the elements of a buffer.
pub(super) trait Element: Copy {
    const DTYPE: c_int;
}

/// A real or complex element. JAX may have no double precision, so the handlers convert to it.
pub(super) trait Float: Element {
    type Double: Number;
    type Real: Float<Double = f64>;

    fn to_double(self) -> Self::Double;
    fn from_double(value: Self::Double) -> Self;
}

/// An argument, whose last axis has the entries of a vector.
pub(super) struct Vectors<'a, E> {
    pub batch_shape: &'a [i64],
    pub len: usize,
    elements: &'a [E],
}

impl<'a, E> Vectors<'a, E> {
    /// Returns the vector with this row-major `index` in the batch.
    pub(super) fn get(&self, index: usize) -> &'a [E] {
        &self.elements[index * self.len..][..self.len]
    }
}

/// The result, whose last axis has the entries of a vector.
pub(super) struct Output<'a, E> {
    pub batch_shape: &'a [i64],
    pub len: usize,
    elements: &'a mut [E],
}

impl<E: Float> Output<'_, E> {
    /// Rounds `values` into the start of the vector with this row-major `index` in the batch.
    pub(super) fn store(&mut self, index: usize, values: &[E::Double]) {
        let vector = &mut self.elements[index * self.len..][..self.len];
        for (element, &value) in vector.iter_mut().zip(values) {
            *element = E::from_double(value);
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.elements.is_empty()
    }
}

/// The arguments and the one result of a call.
pub(super) struct Buffers<'a> {
    arguments: &'a [&'a Buffer],
    result: &'a Buffer,
}

impl<'a> Buffers<'a> {
    /// # Safety
    /// The operands must be those of a call that XLA is executing. No argument may alias the result.
    pub(super) unsafe fn new(
        arguments: &'a Operands,
        results: &'a Operands,
    ) -> Result<Self, Failure> {
        // SAFETY: the caller guarantees it.
        let arguments = unsafe { buffers(arguments) }?;
        // SAFETY: the same.
        let &[result] = unsafe { buffers(results) }? else {
            return Err(Failure::invalid("expected one result"));
        };
        Ok(Self { arguments, result })
    }

    pub(super) fn dtype(&self, position: usize) -> Result<c_int, Failure> {
        Ok(self.buffer(position)?.dtype)
    }

    pub(super) fn argument<E: Element>(&self, position: usize) -> Result<Vectors<'a, E>, Failure> {
        let buffer = self.buffer(position)?;
        let (batch_shape, len) = shape::<E>(buffer)?;
        // SAFETY: the type and the shape are those of the buffer, which does not change during the call.
        let elements = unsafe { borrow(buffer.data.cast(), count(batch_shape) * len) };
        Ok(Vectors { batch_shape, len, elements })
    }

    /// Returns the result, filled with zeros.
    pub(super) fn into_result<E: Element>(self) -> Result<Output<'a, E>, Failure> {
        let (batch_shape, len) = shape::<E>(self.result)?;
        let total = count(batch_shape) * len;
        if total == 0 {
            return Ok(Output { batch_shape, len, elements: &mut [] });
        }

        let data = self.result.data.cast::<E>();
        // SAFETY: the type and the shape are those of the buffer, and only this call uses it. Zero bytes are a
        // value of every `Element`.
        let elements = unsafe {
            data.write_bytes(0, total);
            slice::from_raw_parts_mut(data, total)
        };
        Ok(Output { batch_shape, len, elements })
    }

    fn buffer(&self, position: usize) -> Result<&'a Buffer, Failure> {
        self.arguments.get(position).copied().ok_or_else(|| Failure::invalid("too few arguments"))
    }
}

/// # Safety
/// The same as for [`Buffers::new`].
unsafe fn buffers(operands: &Operands) -> Result<&[&Buffer], Failure> {
    if operands.struct_size != size_of::<Operands>() {
        return Err(Failure::unsupported_version());
    }

    // SAFETY: the array has `size` elements.
    let kinds = unsafe { borrow(operands.kinds, operands.size as usize) };
    if kinds.iter().any(|&kind| kind != abi::OPERAND_BUFFER) {
        return Err(Failure::invalid("expected only arrays as arguments and results"));
    }

    // SAFETY: the array has `size` valid pointers, which all point to buffers.
    let buffers: &[&Buffer] = unsafe { borrow(operands.buffers.cast(), kinds.len()) };
    if buffers.iter().any(|buffer| buffer.struct_size < size_of::<Buffer>()) {
        return Err(Failure::unsupported_version());
    }
    Ok(buffers)
}

/// Checks the type of `buffer`, and returns the shape of its batch and the length of its vectors.
fn shape<E: Element>(buffer: &Buffer) -> Result<(&[i64], usize), Failure> {
    // SAFETY: XLA has created the buffer, with `rank` dimensions.
    let dims = unsafe { borrow(buffer.dims, buffer.rank as usize) };
    match dims.split_last() {
        Some((&len, batch_shape)) if buffer.dtype == E::DTYPE => Ok((batch_shape, len as usize)),
        Some(_) | None => Err(Failure::invalid("an array has the wrong type or no axis")),
    }
}

fn count(shape: &[i64]) -> usize {
    shape.iter().product::<i64>() as usize
}

/// Works like [`slice::from_raw_parts`], but the pointer of an empty array may be null.
unsafe fn borrow<'a, E>(pointer: *const E, len: usize) -> &'a [E] {
    // SAFETY: the caller guarantees it.
    if len == 0 { &[] } else { unsafe { slice::from_raw_parts(pointer, len) } }
}

impl Element for i32 {
    const DTYPE: c_int = abi::TYPE_S32;
}

impl Element for f32 {
    const DTYPE: c_int = abi::TYPE_F32;
}

impl Element for f64 {
    const DTYPE: c_int = abi::TYPE_F64;
}

impl Element for Complex32 {
    const DTYPE: c_int = abi::TYPE_C64;
}

impl Element for Complex64 {
    const DTYPE: c_int = abi::TYPE_C128;
}

impl Float for f32 {
    type Double = f64;
    type Real = f32;

    fn to_double(self) -> f64 {
        self.into()
    }

    fn from_double(value: f64) -> Self {
        value as f32
    }
}

impl Float for f64 {
    type Double = f64;
    type Real = f64;

    fn to_double(self) -> f64 {
        self
    }

    fn from_double(value: f64) -> Self {
        value
    }
}

impl Float for Complex32 {
    type Double = Complex64;
    type Real = f32;

    fn to_double(self) -> Complex64 {
        Complex64::new(self.re.into(), self.im.into())
    }

    fn from_double(value: Complex64) -> Self {
        Self::new(value.re as f32, value.im as f32)
    }
}

impl Float for Complex64 {
    type Double = Complex64;
    type Real = f64;

    fn to_double(self) -> Complex64 {
        self
    }

    fn from_double(value: Complex64) -> Self {
        value
    }
}
