//! A system whose solve takes long enough for a progress bar.

use std::process::{Command, Stdio};

use tempfile::TempDir;

/// Writes a Poisson system on which Jacobi takes much longer than a second. Returns the temporary
/// directory and the path of the matrix file.
pub(crate) fn slow_system() -> (TempDir, String) {
    let directory = TempDir::new().unwrap();
    let path = directory.path().join("slow.mtx").to_str().unwrap().to_owned();
    let status = Command::new(env!("CARGO_BIN_EXE_weir"))
        .args(["generate", "poisson-2d", "--side", "150", "-o", &path])
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .status();
    assert!(status.unwrap().success());
    (directory, path)
}
