//! Writing the output files of the simulator's commands.

use std::collections::BTreeSet;
use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};

/// Writes `text` to `path`, or to standard output.
pub fn write_output(text: &str, path: Option<&Path>) -> Result<(), String> {
    match path {
        Some(path) => write_file(path, text),
        None => match std::io::stdout().write_all(text.as_bytes()) {
            // Ignore a broken pipe, as with `| head`.
            Err(error) if error.kind() != std::io::ErrorKind::BrokenPipe => Err(format!(
                "cannot write to standard output: {error}; redirect it to a writable file"
            )),
            _ => Ok(()),
        },
    }
}

pub fn write_file(path: &Path, contents: impl AsRef<[u8]>) -> Result<(), String> {
    fs::write(path, contents)
        .map_err(|error| format!("cannot write {}: {error}; choose another path", path.display()))
}

/// Checks that no input is counted twice, and that no output overwrites another file of the command.
pub fn check_distinct<'p>(paths: impl Iterator<Item = &'p PathBuf>) -> Result<(), String> {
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
