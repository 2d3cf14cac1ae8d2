//! The numbers of an array, as `f64` or as indices.

use std::borrow::Cow;

use super::NumpyError;
use super::header::{Header, Scalar, ScalarKind};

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
        let length = header.shape.iter().try_fold(1_usize, |all, &side| all.checked_mul(side));
        let bytes = length.and_then(|length| length.checked_mul(header.scalar.bytes));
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
                    written(&header.shape),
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

    pub fn wrong_shape(&self, expected: &str) -> NumpyError {
        let found = format!("an array of shape {}", written(&self.header.shape));
        NumpyError::Shape { array: self.name.clone(), expected: expected.to_owned(), found }
    }

    /// Text that is kept as an array without dimensions.
    pub fn into_text(self) -> Result<String, NumpyError> {
        match self.header.scalar.kind {
            ScalarKind::Text => Ok(String::from_utf8_lossy(&self.data).into_owned()),
            _ => Err(self.wrong_shape("a text")),
        }
    }

    /// What is stored by columns, by rows.
    fn by_rows<T: Copy>(&self, stored: Vec<T>) -> Vec<T> {
        let shape = &self.header.shape;
        if !self.header.by_columns || shape.len() < 2 {
            return stored;
        }
        let mut place = vec![0; shape.len()];
        let next = |_| {
            // Of the first dimension neighbours lie side by side; of each further one, all before it apart.
            let at = place.iter().zip(shape).rev().fold(0, |at, (&index, &side)| at * side + index);
            for (index, &side) in place.iter_mut().zip(shape).rev() {
                *index += 1;
                if *index < side {
                    break;
                }
                *index = 0;
            }
            stored[at]
        };
        (0..stored.len()).map(next).collect()
    }

    /// What `float`, `signed` or `unsigned` make of each number, row by row.
    fn each<T: Copy>(
        &self,
        float: impl Fn(f64) -> T,
        signed: impl Fn(i64) -> T,
        unsigned: impl Fn(u64) -> T,
    ) -> Result<Vec<T>, NumpyError> {
        /// Little-endian or big-endian numbers of one type.
        macro_rules! all {
            ($type:ty, $into:expr) => {{
                let pieces = self.data.as_chunks::<{ size_of::<$type>() }>().0.iter();
                match self.header.scalar.is_big_endian {
                    false => pieces.map(|&piece| $into(<$type>::from_le_bytes(piece))).collect(),
                    true => pieces.map(|&piece| $into(<$type>::from_be_bytes(piece))).collect(),
                }
            }};
        }
        let Scalar { kind, bytes, .. } = self.header.scalar;
        let stored = match (kind, bytes) {
            (ScalarKind::Float, 4) => all!(f32, |value| float(f64::from(value))),
            (ScalarKind::Float, _) => all!(f64, &float),
            (ScalarKind::Signed, 1) => all!(i8, |value| signed(i64::from(value))),
            (ScalarKind::Signed, 2) => all!(i16, |value| signed(i64::from(value))),
            (ScalarKind::Signed, 4) => all!(i32, |value| signed(i64::from(value))),
            (ScalarKind::Signed, _) => all!(i64, &signed),
            (ScalarKind::Unsigned, 2) => all!(u16, |value| unsigned(u64::from(value))),
            (ScalarKind::Unsigned, 4) => all!(u32, |value| unsigned(u64::from(value))),
            (ScalarKind::Unsigned, 8) => all!(u64, &unsigned),
            (ScalarKind::Unsigned | ScalarKind::Bool, _) => {
                all!(u8, |value| unsigned(u64::from(value)))
            }
            (ScalarKind::Text, _) => return Err(self.wrong_shape("numbers")),
        };
        Ok(self.by_rows(stored))
    }
}

/// The numbers, row by row. O(numbers).
///
/// # Errors
/// The array holds text.
pub fn numbers_of(array: Array<'_>) -> Result<Vec<f64>, NumpyError> {
    array.each(|value| value, |value| value as f64, |value| value as f64)
}

/// The numbers as indices or pointers. O(numbers).
///
/// # Errors
/// One of them is no whole number from 0 to 2³² − 1.
pub fn indices_of(array: Array<'_>) -> Result<Vec<u32>, NumpyError> {
    if array.header.scalar.kind == ScalarKind::Float && !array.is_empty() {
        return Err(array.wrong_shape("whole numbers, not fractions"));
    }
    // What does not fit becomes the number that no index has; it is looked for once, afterwards.
    let indices = array.each(
        |_| u32::MAX,
        |value| u32::try_from(value).unwrap_or(u32::MAX),
        |value| u32::try_from(value).unwrap_or(u32::MAX),
    )?;
    match indices.iter().position(|&index| index == u32::MAX) {
        None => Ok(indices),
        Some(at) => Err(NumpyError::Shape {
            array: array.name,
            expected: format!("whole numbers from 0 to {}", u32::MAX - 1),
            found: format!("another number at position {at}"),
        }),
    }
}

/// Offsets of diagonals, which may be negative.
pub(super) fn offsets_of(array: &Array<'_>) -> Result<Vec<i64>, NumpyError> {
    array.each(|_| i64::MAX, |value| value, |value| i64::try_from(value).unwrap_or(i64::MAX))
}

fn written(shape: &[usize]) -> String {
    let sides: Vec<String> = shape.iter().map(usize::to_string).collect();
    format!("({})", sides.join(", "))
}
