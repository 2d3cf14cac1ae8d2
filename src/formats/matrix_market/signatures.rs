//! Recognizes common unsupported file formats by their magic bytes, in order to report a helpful
//! error.

use super::MatrixMarketError;

/// The magic bytes, description and conversion hint for each file format that is recognized but
/// cannot be read, such as MATLAB files.
const SIGNATURES: [(&[u8], &str, &str); 11] = [
    (
        b"MATLAB 5.0 MAT-file",
        "a MATLAB file (.mat)",
        "convert it with SciPy: `mmwrite(\"A.mtx\", loadmat(\"A.mat\")[\"A\"])`",
    ),
    (
        b"\x89HDF",
        "an HDF5 or MATLAB v7.3 file",
        "export the matrix as Matrix Market, for example with `mmwrite` in MATLAB",
    ),
    (b"\x1f\x8b", "a nested gzip file", "decompress it once with `gunzip`"),
    (b"BZh", "a bzip2 file", "decompress it with `bunzip2`"),
    (b"\xfd7zXZ", "an xz file", "decompress it with `unxz`"),
    (b"\x28\xb5\x2f\xfd", "a zstd file", "decompress it with `unzstd`"),
    (b"\xff\xfe", "UTF-16 text", "save it as UTF-8 or ASCII"),
    (b"\xfe\xff", "UTF-16 text", "save it as UTF-8 or ASCII"),
    (b"<!doctype html", "a web page", "download the file that the page links to"),
    (b"<html", "a web page", "download the file that the page links to"),
    (b"{\"", "JSON", "send it to a weir server with `Content-Type: application/json`"),
];

/// Position of the magic bytes in a tar archive.
const TAR_MAGIC_RANGE: std::ops::Range<usize> = 257..262;

/// Returns an error if `first_line` identifies an unsupported file format.
pub(super) fn reject_other_formats(first_line: &[u8]) -> Result<(), MatrixMarketError> {
    if first_line.get(TAR_MAGIC_RANGE) == Some(&b"ustar"[..]) {
        let hint = "extract it with `tar xf` and use the matrix file inside";
        return Err(MatrixMarketError::WrongFormat { found: "a tar archive", hint });
    }
    let starts_with = |magic: &[u8]| {
        first_line.get(..magic.len()).is_some_and(|start| start.eq_ignore_ascii_case(magic))
    };
    if let Some(&(_, found, hint)) = SIGNATURES.iter().find(|(magic, ..)| starts_with(magic)) {
        return Err(MatrixMarketError::WrongFormat { found, hint });
    }
    // Text never contains NUL, and binary data must not be quoted in an error message.
    if first_line.contains(&0) {
        let hint = "use a Matrix Market, Harwell-Boeing or NumPy file";
        return Err(MatrixMarketError::WrongFormat { found: "a binary file", hint });
    }
    Ok(())
}
