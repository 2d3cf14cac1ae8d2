//! Standard output and standard error, and the output files of the simulator's commands.
//!
//! Text is escaped here, so that no name in it can control the terminal.

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use weir_protocol::values::printable::printable_lines;

static FIRST_ERROR: OnceLock<io::Error> = OnceLock::new();

/// Standard output. Writes always succeed, and the first error is reported when the command ends.
pub(crate) struct Stdout;

impl Stdout {
    /// Prints `text` with its control characters escaped.
    pub(crate) fn print_text(text: &str) {
        Self::print(printable_lines(text).as_bytes());
    }

    /// Prints a line with colors. The caller must have escaped the users' text in it.
    pub(crate) fn print_styled(line: &str) {
        Self::print(format!("{line}\n").as_bytes());
    }

    pub(crate) fn print(bytes: &[u8]) {
        if FIRST_ERROR.get().is_none()
            && let Err(error) = io::stdout().write_all(bytes).and_then(|()| io::stdout().flush())
        {
            let _ = FIRST_ERROR.set(error);
        }
    }

    /// Returns whether a write has failed, so that nothing more can be printed.
    pub(crate) fn is_closed() -> bool {
        FIRST_ERROR.get().is_some()
    }

    /// Returns the first error, unless it is a broken pipe, as with `| head`.
    pub(crate) fn error() -> Option<&'static io::Error> {
        FIRST_ERROR.get().filter(|error| error.kind() != io::ErrorKind::BrokenPipe)
    }
}

impl Write for Stdout {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        Self::print(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Prints a line to standard error, with its control characters escaped.
pub(crate) fn print_error(line: &str) {
    let _ = writeln!(io::stderr(), "{}", printable_lines(line));
}

/// Writes `text` to `path`, or to standard output.
pub(crate) fn write_output(text: &str, path: Option<&Path>) -> Result<(), String> {
    match path {
        Some(path) => write_file(path, text)?,
        None => Stdout::print_text(text),
    }
    Ok(())
}

pub(crate) fn write_file(path: &Path, contents: impl AsRef<[u8]>) -> Result<(), String> {
    fs::write(path, contents)
        .map_err(|error| format!("cannot write {}: {error}; choose another path", path.display()))
}

/// Checks that no input is counted twice, and that no output overwrites another file of the command.
pub(crate) fn check_distinct<'p>(paths: impl Iterator<Item = &'p PathBuf>) -> Result<(), String> {
    let mut seen = BTreeSet::new();
    for path in paths {
        let absolute = path.canonicalize().or_else(|_| std::path::absolute(path));
        let is_file = path.is_file() || !path.exists();
        if is_file && !seen.insert(absolute.unwrap_or_else(|_| path.clone())) {
            let path = path.display();
            return Err(format!("{path} is used twice; give each input and output its own path"));
        }
    }
    Ok(())
}
