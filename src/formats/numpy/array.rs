//! The numbers of an array, as `f64` or as indices.

use std::borrow::Cow;

use super::NumpyError;
use super::header::{Dtype, DtypeKind, Header};

/// An array whose head was read and whose numbers are all there.
#[derive(Debug)]
pub struct Array<'f> {
    name: String,
    header: Header,
    data: Cow<'f, [u8]>,
    length: usize,
}

impl<'f> Array<'f> {
    /// Reads the array called `name`, which an archive may have held.
    ///
    /// # Errors
    /// Its head cannot be read, or promises another number of bytes.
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
                    "its shape {} does not fit the {} bytes that follow",
                    format_shape(&header.shape),
                    data.len()
                );
                Err(NumpyError::Malformed { array: name, message })
            }
        }
    }

    pub fn shape(&self) -> &[usize] {
        &self.header.shape
    }

    /// How many numbers there are.
    pub fn len(&self) -> usize {
        self.length
    }

    pub fn is_empty(&self) -> bool {
        self.length == 0
    }

    pub fn shape_error(&self, expected: &str) -> NumpyError {
        let found = format!("an array of shape {}", format_shape(&self.header.shape));
        NumpyError::Shape { array: self.name.clone(), expected: expected.to_owned(), found }
    }

    /// Text that is kept as an array without dimensions.
    pub fn into_text(self) -> Result<String, NumpyError> {
        match self.header.dtype.kind {
            DtypeKind::Text => Ok(String::from_utf8_lossy(&self.data).into_owned()),
            _ => Err(self.shape_error("a text")),
        }
    }

    /// What is stored by columns, by rows.
    fn to_row_major<T: Copy>(&self, stored: Vec<T>) -> Vec<T> {
        let shape = &self.header.shape;
        if !self.header.fortran_order || shape.len() < 2 {
            return stored;
        }
        let mut indices = vec![0; shape.len()];
        let next = |_| {
            // Of the first dimension neighbours lie side by side; of each further one, all before it apart.
            let offset = indices
                .iter()
                .zip(shape)
                .rev()
                .fold(0, |offset, (&index, &dim)| offset * dim + index);
            for (index, &dim) in indices.iter_mut().zip(shape).rev() {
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

    /// What `float`, `signed` or `unsigned` make of each number, row by row.
    fn convert<T: Copy>(
        &self,
        float: impl Fn(f64) -> T,
        signed: impl Fn(i64) -> T,
        unsigned: impl Fn(u64) -> T,
    ) -> Result<Vec<T>, NumpyError> {
        /// Little-endian or big-endian numbers of one type.
        macro_rules! all {
            ($type:ty, $into:expr) => {{
                let chunks = self.data.as_chunks::<{ size_of::<$type>() }>().0.iter();
                match self.header.dtype.is_big_endian {
                    false => chunks.map(|&chunk| $into(<$type>::from_le_bytes(chunk))).collect(),
                    true => chunks.map(|&chunk| $into(<$type>::from_be_bytes(chunk))).collect(),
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
            (DtypeKind::Text, _) => return Err(self.shape_error("numbers")),
        };
        Ok(self.to_row_major(stored))
    }
}

/// The numbers, row by row. O(numbers).
///
/// # Errors
/// The array holds text.
pub fn to_values(array: Array<'_>) -> Result<Vec<f64>, NumpyError> {
    array.convert(|value| value, |value| value as f64, |value| value as f64)
}

/// The numbers as indices or pointers. O(numbers).
///
/// # Errors
/// One of them is no whole number from 0 to 2³² − 1.
pub fn to_indices(array: Array<'_>) -> Result<Vec<u32>, NumpyError> {
    if array.header.dtype.kind == DtypeKind::Float && !array.is_empty() {
        return Err(array.shape_error("whole numbers, not fractions"));
    }
    // What does not fit becomes the number that no index has; it is looked for once, afterwards.
    let indices = array.convert(
        |_| u32::MAX,
        |value| u32::try_from(value).unwrap_or(u32::MAX),
        |value| u32::try_from(value).unwrap_or(u32::MAX),
    )?;
    match indices.iter().position(|&index| index == u32::MAX) {
        None => Ok(indices),
        Some(offset) => Err(NumpyError::Shape {
            array: array.name,
            expected: format!("whole numbers from 0 to {}", u32::MAX - 1),
            found: format!("another number at position {offset}"),
        }),
    }
}

/// Offsets of diagonals, which may be negative.
pub(super) fn to_offsets(array: &Array<'_>) -> Result<Vec<i64>, NumpyError> {
    array.convert(|_| i64::MAX, |value| value, |value| i64::try_from(value).unwrap_or(i64::MAX))
}

fn format_shape(shape: &[usize]) -> String {
    let dims: Vec<String> = shape.iter().map(usize::to_string).collect();
    format!("({})", dims.join(", "))
}
