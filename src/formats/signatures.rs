//! Recognizes common unsupported file formats by their magic bytes, in order to report a helpful
//! error.

/// The description and the hint for a workbook.
pub(crate) const WORKBOOK: (&str, &str) = ("a spreadsheet workbook", "save the sheet as CSV");

/// The magic bytes, description and conversion hint for each file format that is recognized but
/// cannot be read, such as MATLAB files.
const SIGNATURES: [(&[u8], &str, &str); 10] = [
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
    (b"\xd0\xcf\x11\xe0", WORKBOOK.0, WORKBOOK.1),
    (b"<!doctype html", "a web page", "download the file that the page links to"),
    (b"<html", "a web page", "download the file that the page links to"),
    (b"{\"", "JSON", "send it to a weir server with `Content-Type: application/json`"),
];

/// Position of the magic bytes in a tar archive.
const TAR_MAGIC_RANGE: std::ops::Range<usize> = 257..262;

/// Names in the zip archive of an Excel or OpenDocument workbook.
const WORKBOOK_MEMBERS: [&[u8]; 2] = [b"xl/workbook.", b"opendocument.spreadsheet"];

/// Returns whether `file` is a zip archive that holds a workbook.
pub(crate) fn is_zipped_workbook(file: &[u8]) -> bool {
    file.starts_with(b"PK\x03\x04")
        && WORKBOOK_MEMBERS.iter().any(|name| memchr::memmem::find(file, name).is_some())
}

/// Returns a description and a hint, if a file with this `start` has an unsupported format.
pub(crate) fn recognize(start: &[u8]) -> Option<(&'static str, &'static str)> {
    if is_zipped_workbook(start) {
        return Some(WORKBOOK);
    }
    // Text can have these letters there too, but no NUL.
    if start.get(TAR_MAGIC_RANGE) == Some(&b"ustar"[..])
        && start[..TAR_MAGIC_RANGE.start].contains(&0)
    {
        return Some(("a tar archive", "extract it with `tar xf` and use the file inside"));
    }
    let starts_with = |magic: &[u8]| {
        start.get(..magic.len()).is_some_and(|start| start.eq_ignore_ascii_case(magic))
    };
    SIGNATURES.iter().find(|(magic, ..)| starts_with(magic)).map(|&(_, found, hint)| (found, hint))
}
