//! Lists the pages of the manual.

use std::fs;
use std::path::Path;

pub(crate) const ROOT: &str = env!("CARGO_MANIFEST_DIR");
pub(crate) const MANUAL_DIR: &str = "docs";

/// Returns the Markdown files in `dir` and its subdirectories, sorted and relative to [`ROOT`].
pub(crate) fn pages(dir: &str) -> Vec<String> {
    let mut found = vec![];
    for entry in fs::read_dir(Path::new(ROOT).join(dir)).unwrap().map(Result::unwrap) {
        let path = format!("{dir}/{}", entry.file_name().display());
        if entry.path().is_dir() {
            found.extend(pages(&path));
        } else if entry.path().extension().is_some_and(|extension| extension == "md") {
            found.push(path);
        }
    }
    found.sort_unstable();
    found
}
