//! Parses the header of an `.npy` file: a Python dictionary literal that gives the dtype, memory
//! order and shape.

use super::{ARRAY_MAGIC, NumpyError};

/// Maximum header length, as in `numpy.load`. The header of a numeric array is about 100 bytes.
const MAX_HEADER_BYTES: usize = 10_000;

/// Maximum offset of an array's data: after the magic bytes, the version, the length and the header.
pub(crate) const MAX_DATA_OFFSET: usize = ARRAY_MAGIC.len() + 2 + 4 + MAX_HEADER_BYTES;

/// Maximum number of dimensions, as in NumPy 2.
const MAX_DIMENSIONS: usize = 64;

/// The element type of an array.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Dtype {
    pub kind: DtypeKind,
    pub bytes: usize,
    pub is_big_endian: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DtypeKind {
    Float,
    Signed,
    Unsigned,
    Bool,
    /// A byte string, which SciPy uses for the name of the sparse format.
    Text,
    /// Strings in UTF-32, padded with zeros.
    Unicode,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Header {
    pub dtype: Dtype,
    pub fortran_order: bool,
    pub shape: Vec<usize>,
    /// Length of the `.npy` header in bytes, which is also the offset of the array data.
    pub bytes: usize,
}

impl Header {
    /// Parses the `.npy` header at the start of `file`, which gives the array's element type, shape
    /// and storage order. `name` identifies the array in errors.
    pub(crate) fn read(name: &str, file: &[u8]) -> Result<Self, NumpyError> {
        let malformed = |message: &str| NumpyError::Malformed {
            array: name.to_owned(),
            message: message.to_owned(),
        };
        let truncated = || malformed("the header is truncated");
        if !file.starts_with(ARRAY_MAGIC) {
            return Err(malformed("the data is not in `.npy` format"));
        }

        let rest = &file[ARRAY_MAGIC.len()..];
        // The version is followed by the header length, which takes two bytes in version 1 and four
        // in later versions.
        let length_bytes = if rest.first() == Some(&1) { 2 } else { 4 };
        let length = rest.get(2..2 + length_bytes).ok_or_else(truncated)?;
        let length = length.iter().rev().fold(0_usize, |sum, &byte| sum << 8 | usize::from(byte));
        if length > MAX_HEADER_BYTES {
            return Err(malformed("the header is too long"));
        }

        let text = rest.get(2 + length_bytes..2 + length_bytes + length).ok_or_else(truncated)?;
        let text = String::from_utf8_lossy(text);
        let field = |name: &str| {
            let (_, after) = text.split_once(&format!("'{name}':"))?;
            Some(after.trim_start())
        };

        let dtype = field("descr").ok_or_else(|| malformed("the header has no `descr` field"))?;
        let fortran_order = field("fortran_order").is_some_and(|value| value.starts_with("True"));
        let shape = field("shape").and_then(parse_shape);
        let shape = shape.ok_or_else(|| malformed("the header has no valid `shape` field"))?;
        if shape.len() > MAX_DIMENSIONS {
            return Err(NumpyError::Shape {
                array: name.to_owned(),
                expected: format!("at most {MAX_DIMENSIONS} dimensions"),
                found: shape.len().to_string(),
            });
        }

        Ok(Self {
            dtype: Dtype::parse(name, dtype)?,
            fortran_order,
            shape,
            bytes: ARRAY_MAGIC.len() + 2 + length_bytes + length,
        })
    }

    /// Returns the number of elements in a file of `file_bytes` that starts with this header.
    pub(crate) fn elements_in(&self, file_bytes: u64) -> u64 {
        file_bytes.saturating_sub(self.bytes as u64) / self.dtype.bytes as u64
    }
}

/// Parses a tuple such as `(3, 4)`, `(3,)` or `()`. Accepts the Python 2 form `3L`.
fn parse_shape(text: &str) -> Option<Vec<usize>> {
    let (inside, _) = text.strip_prefix('(')?.split_once(')')?;
    let lengths = inside.split(',').map(|length| length.trim().trim_end_matches('L'));
    lengths.filter(|length| !length.is_empty()).map(|length| length.parse().ok()).collect()
}

impl Dtype {
    /// Parses a dtype string such as `'<f8'`: byte order, kind, and size in bytes.
    fn parse(name: &str, text: &str) -> Result<Self, NumpyError> {
        let unsupported = |found: String, hint| {
            Err(NumpyError::Unsupported { array: name.to_owned(), found, hint })
        };
        let Some((code, _)) = text.strip_prefix('\'').and_then(|text| text.split_once('\'')) else {
            return unsupported(
                "a structured dtype (records)".to_owned(),
                "save a single field instead",
            );
        };

        let is_big_endian = code.starts_with('>');
        let code = code.trim_start_matches(['<', '>', '|', '=']);
        let (kind, bytes) = code.split_at_checked(1).unwrap_or((code, ""));
        let bytes: usize = bytes.parse().unwrap_or(0);

        let kind = match (kind, bytes) {
            ("f", 4 | 8) => DtypeKind::Float,
            ("i", 1 | 2 | 4 | 8) => DtypeKind::Signed,
            ("u", 1 | 2 | 4 | 8) => DtypeKind::Unsigned,
            ("b", 1) => DtypeKind::Bool,
            ("S", 1..) => DtypeKind::Text,
            ("U", 1..=0xffff) => {
                return Ok(Self { kind: DtypeKind::Unicode, bytes: 4 * bytes, is_big_endian });
            }
            ("c", _) => {
                let hint =
                    "use the equivalent real system [Re A, -Im A; Im A, Re A] of twice the size";
                return unsupported("a complex dtype".to_owned(), hint);
            }
            ("O", _) => {
                let hint = "use `scipy.sparse.save_npz` for a sparse matrix, or a numeric dtype for a \
                     dense one";
                return unsupported("an array of Python objects".to_owned(), hint);
            }
            _ => {
                let shown: String = code.chars().take(20).collect();
                let hint = "convert the array with `.astype(float)` before saving it";
                return unsupported(format!("dtype `{shown}`"), hint);
            }
        };
        Ok(Self { kind, bytes, is_big_endian })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn header(text: &str) -> Result<Header, NumpyError> {
        let mut file = b"\x93NUMPY\x01\x00".to_vec();
        file.extend_from_slice(&u16::try_from(text.len()).unwrap().to_le_bytes());
        file.extend_from_slice(text.as_bytes());
        Header::read("", &file)
    }

    #[test]
    fn parses_header_variants() {
        for (text, shape, fortran_order, bytes) in [
            ("{'descr': '<f8', 'fortran_order': False, 'shape': (3, 4), }", &[3, 4][..], false, 8),
            ("{'descr': '>i4', 'fortran_order': True, 'shape': (3,), }  \n", &[3], true, 4),
            ("{'shape': (3L,), 'fortran_order': False, 'descr': '|b1'}", &[3], false, 1),
            ("{'descr':'<u2','fortran_order':False,'shape':()}", &[], false, 2),
        ] {
            let header = header(text).unwrap();
            assert_eq!((&header.shape[..], header.fortran_order), (shape, fortran_order), "{text}");
            assert_eq!(header.dtype.bytes, bytes, "{text}");
        }
    }

    #[test]
    fn unsupported_dtype_is_reported() {
        for (descr, found) in [
            ("'<c16'", "complex"),
            ("'|O'", "Python objects"),
            ("'<f2'", "`f2`"),
            ("'<V3'", "`V3`"),
            ("'<é8'", "`é8`"),
            ("'<'", "``"),
            ("[('a', '<f8')]", "records"),
        ] {
            let text = format!("{{'descr': {descr}, 'fortran_order': False, 'shape': (1,), }}");
            let error = header(&text).unwrap_err().to_string();
            assert!(error.contains(found), "{descr}: {error}");
        }
    }
}
