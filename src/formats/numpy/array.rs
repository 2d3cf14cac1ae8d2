//! Converts the elements of a NumPy array to `f64` values or to indices.

use std::borrow::Cow;

use super::NumpyError;
use super::header::{Dtype, DtypeKind, Header};

/// A NumPy array whose header has been parsed and whose data length has been checked.
#[derive(Debug)]
pub struct Array<'f> {
    name: String,
    header: Header,
    data: Cow<'f, [u8]>,
    length: usize,
}

impl<'f> Array<'f> {
    /// Parses an array in `.npy` format. `name` is its name in an archive, or empty, and is used in
    /// errors.
    ///
    /// # Errors
    /// Fails if the header is invalid or does not match the length of the data.
    pub fn read(name: &str, file: impl Into<Cow<'f, [u8]>>) -> Result<Self, NumpyError> {
        let file = file.into();
        let header = Header::read(name, &file)?;
        let length =
            header.shape.iter().try_fold(1_usize, |product, &dim| product.checked_mul(dim));
        let bytes = length.and_then(|length| length.checked_mul(header.dtype.bytes));

        let data = match file {
            Cow::Borrowed(file) => Cow::Borrowed(&file[header.bytes..]),
            Cow::Owned(mut file) => {
                file.drain(..header.bytes);
                Cow::Owned(file)
            }
        };

        let name = name.to_owned();
        match (length, bytes) {
            (Some(length), Some(bytes)) if bytes == data.len() => {
                Ok(Self { name, header, data, length })
            }
            _ => {
                let message = format!(
                    "shape {} does not match the data size of {} bytes",
                    format_shape(&header.shape),
                    data.len()
                );
                Err(NumpyError::Malformed { array: name, message })
            }
        }
    }

    /// Returns the length of each dimension. It is empty for a scalar.
    pub fn shape(&self) -> &[usize] {
        &self.header.shape
    }

    /// Returns the number of elements.
    pub fn len(&self) -> usize {
        self.length
    }

    /// Returns the items of a one-dimensional array of valid strings.
    pub fn to_strings(&self) -> Option<Vec<String>> {
        let Dtype { kind: DtypeKind::Unicode, bytes, is_big_endian } = self.header.dtype else {
            return None;
        };
        if self.shape().len() > 1 {
            return None;
        }

        let decode = if is_big_endian { u32::from_be_bytes } else { u32::from_le_bytes };
        let string = |item: &[u8]| {
            let chars = item.as_chunks().0.iter().map(|&code| char::from_u32(decode(code)));
            Some(chars.collect::<Option<String>>()?.trim_end_matches('\0').to_owned())
        };
        self.data.chunks(bytes).map(string).collect()
    }

    /// Returns whether the array has no elements. A scalar has one.
    pub fn is_empty(&self) -> bool {
        self.length == 0
    }

    /// Builds a [`NumpyError::Shape`] that contrasts this array with the description `expected`.
    pub fn shape_error(&self, expected: &str) -> NumpyError {
        let kind = match self.header.dtype.kind {
            DtypeKind::Text => "a byte string",
            DtypeKind::Unicode => "an array of strings",
            DtypeKind::Float => "a floating-point array",
            _ => "an array",
        };
        let found = format!("{kind} of shape {}", format_shape(&self.header.shape));
        NumpyError::Shape { array: self.name.clone(), expected: expected.to_owned(), found }
    }

    /// Returns the contents of a 0-dimensional byte string array as text.
    pub fn into_text(self) -> Result<String, NumpyError> {
        match self.header.dtype.kind {
            DtypeKind::Text => Ok(String::from_utf8_lossy(&self.data).into_owned()),
            _ => Err(self.shape_error("a byte string")),
        }
    }

    /// Reorders the elements into row-major order if they are stored in Fortran order.
    fn to_row_major<T: Copy>(&self, stored: Vec<T>) -> Vec<T> {
        // A dimension of length 1 does not affect the order, but would cost time for each element.
        let mut shape = self.header.shape.clone();
        shape.retain(|&length| length != 1);
        if !self.header.fortran_order || shape.len() < 2 {
            return stored;
        }

        let mut indices = vec![0; shape.len()];
        let next = |_| {
            // In Fortran order, the stride of a dimension is the product of all earlier dimensions.
            let offset = indices
                .iter()
                .zip(&shape)
                .rev()
                .fold(0, |offset, (&index, &dim)| offset * dim + index);

            // Advance to the next element in row-major order, in which the last index is the fastest.
            for (index, &dim) in indices.iter_mut().zip(&shape).rev() {
                *index += 1;
                if *index < dim {
                    break;
                }
                *index = 0;
            }
            stored[offset]
        };
        (0..stored.len()).map(next).collect()
    }

    /// Converts each element with `float`, `signed` or `unsigned`, depending on the dtype, and
    /// returns the results in row-major order.
    fn convert<T: Copy>(
        &self,
        float: impl Fn(f64) -> T,
        signed: impl Fn(i64) -> T,
        unsigned: impl Fn(u64) -> T,
    ) -> Result<Vec<T>, NumpyError> {
        /// Decodes all elements as `$type`, in the byte order of the array.
        macro_rules! all {
            ($type:ty, $into:expr) => {{
                let chunks = self.data.as_chunks::<{ size_of::<$type>() }>().0.iter();
                if self.header.dtype.is_big_endian {
                    chunks.map(|&chunk| $into(<$type>::from_be_bytes(chunk))).collect()
                } else {
                    chunks.map(|&chunk| $into(<$type>::from_le_bytes(chunk))).collect()
                }
            }};
        }

        let Dtype { kind, bytes, .. } = self.header.dtype;
        let stored = match (kind, bytes) {
            (DtypeKind::Float, 4) => all!(f32, |value| float(f64::from(value))),
            (DtypeKind::Float, _) => all!(f64, &float),
            (DtypeKind::Signed, 1) => all!(i8, |value| signed(i64::from(value))),
            (DtypeKind::Signed, 2) => all!(i16, |value| signed(i64::from(value))),
            (DtypeKind::Signed, 4) => all!(i32, |value| signed(i64::from(value))),
            (DtypeKind::Signed, _) => all!(i64, &signed),
            (DtypeKind::Unsigned, 2) => all!(u16, |value| unsigned(u64::from(value))),
            (DtypeKind::Unsigned, 4) => all!(u32, |value| unsigned(u64::from(value))),
            (DtypeKind::Unsigned, 8) => all!(u64, &unsigned),
            (DtypeKind::Unsigned | DtypeKind::Bool, _) => {
                all!(u8, |value| unsigned(u64::from(value)))
            }
            (DtypeKind::Text | DtypeKind::Unicode, _) => return Err(self.shape_error("numbers")),
        };
        Ok(self.to_row_major(stored))
    }
}

/// Converts the elements to `f64`, in row-major order.
///
/// # Errors
/// Fails if the array contains text.
pub fn to_values(array: Array<'_>) -> Result<Vec<f64>, NumpyError> {
    array.convert(|value| value, |value| value as f64, |value| value as f64)
}

/// Converts the elements to `f64`, in column-major order.
///
/// # Errors
/// Fails if the array contains text.
pub fn to_columns(mut array: Array<'_>) -> Result<Vec<f64>, NumpyError> {
    // The columns are the rows of the transpose, which has the same data in the other order.
    array.header.shape.reverse();
    array.header.fortran_order = !array.header.fortran_order;
    to_values(array)
}

/// Converts the elements to `u32` indices or pointers, in row-major order.
///
/// # Errors
/// Fails unless every element is an integer from 0 to 2³² − 2.
pub fn to_indices(array: Array<'_>) -> Result<Vec<u32>, NumpyError> {
    if array.header.dtype.kind == DtypeKind::Float && !array.is_empty() {
        return Err(array.shape_error("an integer dtype instead of a floating-point one"));
    }
    // Out-of-range values map to `u32::MAX`, which is never a valid index, and are detected in one
    // pass afterward.
    let indices = array.convert(
        |_| u32::MAX,
        |value| u32::try_from(value).unwrap_or(u32::MAX),
        |value| u32::try_from(value).unwrap_or(u32::MAX),
    )?;
    match indices.iter().position(|&index| index == u32::MAX) {
        None => Ok(indices),
        Some(offset) => Err(NumpyError::Shape {
            array: array.name,
            expected: format!("integers from 0 to {}", u32::MAX - 1),
            found: format!("an out-of-range value at position {offset}"),
        }),
    }
}

/// Converts the elements to diagonal offsets, which may be negative.
pub(super) fn to_offsets(array: &Array<'_>) -> Result<Vec<i64>, NumpyError> {
    array.convert(|_| i64::MAX, |value| value, |value| i64::try_from(value).unwrap_or(i64::MAX))
}

fn format_shape(shape: &[usize]) -> String {
    let dims: Vec<String> = shape.iter().map(usize::to_string).collect();
    format!("({})", dims.join(", "))
}
