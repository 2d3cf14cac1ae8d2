//! Files given by mistake, told by how they begin.

use super::MatrixMarketError;

/// How a file begins, what it is then, and what to do with it.
const SIGNATURES: [(&[u8], &str, &str); 11] = [
    (
        b"MATLAB 5.0 MAT-file",
        "a MATLAB file (.mat)",
        "write its matrix with SciPy: `mmwrite(\"A.mtx\", loadmat(\"A.mat\")[\"A\"])`",
    ),
    (
        b"\x89HDF",
        "an HDF5 file, as MATLAB writes with -v7.3",
        "write its matrix as Matrix Market, in MATLAB with `mmwrite`",
    ),
    (b"\x1f\x8b", "a gzip file within another", "unpack it once with `gunzip`"),
    (b"BZh", "a bzip2 file", "unpack it with `bunzip2`"),
    (b"\xfd7zXZ", "an xz file", "unpack it with `unxz`"),
    (b"\x28\xb5\x2f\xfd", "a zstd file", "unpack it with `unzstd`"),
    (b"\xff\xfe", "text in UTF-16", "save it as UTF-8 or ASCII"),
    (b"\xfe\xff", "text in UTF-16", "save it as UTF-8 or ASCII"),
    (b"<!doctype html", "a web page", "download the file that the page links to"),
    (b"<html", "a web page", "download the file that the page links to"),
    (b"{\"", "JSON", "send it to a server as application/json"),
];

/// Where a tar archive says what it is.
const TAR_MAGIC_RANGE: std::ops::Range<usize> = 257..262;

/// Refuses a text whose first line is that of another kind of file.
pub(super) fn reject_other_formats(first_line: &[u8]) -> Result<(), MatrixMarketError> {
    if first_line.get(TAR_MAGIC_RANGE) == Some(&b"ustar"[..]) {
        let hint = "unpack it with `tar xf` and name the file in it";
        return Err(MatrixMarketError::WrongFormat { found: "a tar archive", hint });
    }
    let starts_with = |magic: &[u8]| {
        first_line.get(..magic.len()).is_some_and(|start| start.eq_ignore_ascii_case(magic))
    };
    if let Some(&(_, found, hint)) = SIGNATURES.iter().find(|(magic, ..)| starts_with(magic)) {
        return Err(MatrixMarketError::WrongFormat { found, hint });
    }
    // No text has it, and what is not text is not shown in an error.
    if first_line.contains(&0) {
        let hint = "a matrix is read from Matrix Market, Harwell-Boeing or NumPy's files";
        return Err(MatrixMarketError::WrongFormat { found: "a binary file", hint });
    }
    Ok(())
}
