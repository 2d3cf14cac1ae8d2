//! Reads linear systems from files in any format that `weir_formats::matrix_file` supports,
//! optionally gzipped, and locates `b` if no file is given for it.

use std::fs::File;
use std::io::{BufRead, BufReader, Cursor, Read};
use std::path::{Path, PathBuf};

use flate2::bufread::MultiGzDecoder;
use weir_formats::matrix_file::{MatrixFileError, read_b, read_matrix};
use weir_formats::matrix_market::{RawMatrix, ReadLimits};
use weir_solver::advanced::{LinearSystem, SystemError, assemble};

/// The first bytes of a gzip file.
pub const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];

/// Why a system or vector could not be read from a file.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    #[error("{}: {source}; check the path and that the file is readable", path.display())]
    Unreadable { path: PathBuf, source: std::io::Error },
    #[error("{}: {source}", path.display())]
    Malformed { path: PathBuf, source: MatrixFileError },
    #[error("{}: {}", path.display(), format_errors(errors))]
    InvalidSystem { path: PathBuf, errors: Vec<SystemError> },
}

/// Where the right-hand side `b` of a loaded system came from: a given file, a file next to the
/// matrix, the matrix file itself, current injections, or the default of all ones.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BSource {
    Explicit(PathBuf),
    /// `b` was read from a file next to the matrix: `NAME_b.mtx` for `NAME.mtx`, or `NAME_b.npy`
    /// for `NAME.npz`.
    Sibling(PathBuf),
    /// The right-hand side `b` was stored in the same file as the matrix.
    Embedded,
    /// `b` consists of the currents injected into an electrical network. The value is the number of
    /// injections.
    Injections(usize),
    Ones,
}

/// Reads `A` from `matrix`, and `b` from the first available source:
///
/// - the file `b`
/// - `NAME_b.mtx` next to `NAME.mtx`, or `NAME_b.npy` next to `NAME.npz`
/// - the matrix file itself
/// - a vector of ones
///
/// # Errors
/// Returns a [`FileError`] that names the unreadable or invalid file.
pub fn read_system(matrix: &Path, b: Option<&Path>) -> Result<(LinearSystem, BSource), FileError> {
    let mut parsed = read_matrix(open(matrix)?, ReadLimits::default())
        .map_err(|source| FileError::Malformed { path: matrix.to_owned(), source })?;
    let embedded = parsed.b.take();
    let source = match (b, sibling_b_path(matrix), &embedded) {
        (Some(path), ..) => BSource::Explicit(path.to_owned()),
        (None, Some(path), _) => BSource::Sibling(path),
        (None, None, Some(_)) => BSource::Embedded,
        (None, None, None) => BSource::Ones,
    };
    let system = with_b(matrix, parsed, |order| match &source {
        BSource::Explicit(path) | BSource::Sibling(path) => read_vector(path, order),
        BSource::Embedded | BSource::Ones | BSource::Injections(_) => {
            Ok(embedded.unwrap_or_else(|| vec![1.0; order]))
        }
    })?;
    Ok((system, source))
}

/// Reads `A` from `matrix` and sets `b` to all ones.
///
/// # Errors
/// Returns a [`FileError`] if the file is unreadable or invalid.
pub fn read_matrix_file(matrix: &Path) -> Result<LinearSystem, FileError> {
    let parsed = read_matrix(open(matrix)?, ReadLimits::default())
        .map_err(|source| FileError::Malformed { path: matrix.to_owned(), source })?;
    with_b(matrix, parsed, |order| Ok(vec![1.0; order]))
}

/// Reads a system from the contents of two files. `name` stands for them in errors.
///
/// # Errors
/// Returns a [`FileError`] if either is invalid.
pub fn parse_system(name: &Path, matrix: &[u8], b: &[u8]) -> Result<LinearSystem, FileError> {
    let malformed = |source| FileError::Malformed { path: name.to_owned(), source };
    let parsed = read_matrix(matrix, ReadLimits::default()).map_err(malformed)?;
    with_b(name, parsed, |order| read_b(b, order).map_err(malformed))
}

/// Assembles the system. Calls `b` only after the matrix is validated, so that a bogus size in a
/// file header allocates nothing.
fn with_b(
    path: &Path,
    parsed: RawMatrix,
    b: impl FnOnce(usize) -> Result<Vec<f64>, FileError>,
) -> Result<LinearSystem, FileError> {
    let invalid_system = |errors| FileError::InvalidSystem { path: path.to_owned(), errors };
    let matrix = assemble(parsed.rows, parsed.cols, parsed.arrays).map_err(invalid_system)?;
    let b = b(matrix.rows())?;
    LinearSystem::new(matrix, b).map_err(invalid_system)
}

/// Reads a vector of length `order`, such as a right-hand side or an initial guess.
///
/// # Errors
/// Returns a [`FileError`] if the file is unreadable or invalid.
pub fn read_vector(path: &Path, order: usize) -> Result<Vec<f64>, FileError> {
    read_b(open(path)?, order)
        .map_err(|source| FileError::Malformed { path: path.to_owned(), source })
}

/// Returns the decompressed contents of a file, or of standard input for `-`.
///
/// # Errors
/// Returns a [`FileError`] if the file is unreadable.
pub fn read_bytes(path: &Path) -> Result<Vec<u8>, FileError> {
    let mut contents = vec![];
    let read = open(path)?.read_to_end(&mut contents);
    read.map_err(|source| FileError::Unreadable { path: path.to_owned(), source })?;
    Ok(contents)
}

/// Opens a file, or standard input for `-`. Gzip input is decompressed as a stream.
///
/// # Errors
/// Returns a [`FileError`] if the file is unreadable.
pub fn open(path: &Path) -> Result<Box<dyn BufRead>, FileError> {
    let unreadable = |source| FileError::Unreadable { path: path.to_owned(), source };
    let input: Box<dyn Read> = if path == Path::new("-") {
        Box::new(std::io::stdin())
    } else {
        let file = File::open(path).map_err(unreadable)?;
        if file.metadata().map_err(unreadable)?.is_dir() {
            return Err(unreadable(std::io::ErrorKind::IsADirectory.into()));
        }
        Box::new(file)
    };
    let mut input = BufReader::with_capacity(1 << 16, input);
    let mut start = vec![];
    input.by_ref().take(GZIP_MAGIC.len() as u64).read_to_end(&mut start).map_err(unreadable)?;
    let is_gzip = start == GZIP_MAGIC;
    let stream = Cursor::new(start).chain(input);
    Ok(if is_gzip {
        Box::new(BufReader::with_capacity(1 << 16, MultiGzDecoder::new(stream)))
    } else {
        Box::new(stream)
    })
}

/// Returns the existing file `NAME_b.mtx` for `NAME.mtx`, or `NAME_b.npy` for `NAME.npz`. Either
/// file may have a `.gz` suffix.
pub fn sibling_b_path(matrix: &Path) -> Option<PathBuf> {
    let name = matrix.file_name()?.to_str()?;
    let (stem, extension) = name.strip_suffix(".gz").unwrap_or(name).rsplit_once('.')?;
    let extension = if extension == "npz" { "npy" } else { extension };
    let names = ["", ".gz"].map(|zipped| format!("{stem}_b.{extension}{zipped}"));
    names.map(|name| matrix.with_file_name(name)).into_iter().find(|path| path.is_file())
}

const MAX_ERRORS_SHOWN: usize = 5;

fn format_errors(errors: &[SystemError]) -> String {
    let shown: Vec<String> =
        errors.iter().take(MAX_ERRORS_SHOWN).map(ToString::to_string).collect();
    match errors.len().checked_sub(MAX_ERRORS_SHOWN) {
        Some(more) if more > 0 => format!("{}; and {more} more", shown.join("; ")),
        _ => shown.join("; "),
    }
}
