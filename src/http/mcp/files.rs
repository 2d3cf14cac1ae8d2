//! The files that `weir mcp` may read: those below the directory in which it was started.

use std::io;
use std::path::{Path, PathBuf};

use weir_solver::advanced::LinearSystem;

use crate::protocol::network::NetworkParts;
use crate::protocol::options::RequestOptions;
use crate::protocol::problem::{Problem, ProblemKind};
use crate::protocol::solve::{PreparedSolve, SolveRequest};
use crate::protocol::warning::Warning;
use crate::runtime::system_files::{RhsSource, read_matrix_file, read_system, sibling_rhs_path};

/// A directory, as an absolute path without symbolic links.
#[derive(Debug, Clone)]
pub struct FileRoot(PathBuf);

/// The files that hold a system, as relative or absolute paths.
#[derive(Debug)]
pub struct SystemFiles {
    pub matrix: String,
    pub vector: Option<String>,
    /// For a table of edges, the grounded nodes and the injected currents.
    pub ground: Vec<String>,
    pub inject: Vec<String>,
}

impl FileRoot {
    pub fn new(directory: &Path) -> io::Result<Self> {
        directory.canonicalize().map(Self)
    }

    /// Reads a system. This blocks.
    ///
    /// # Errors
    /// Fails if a file is outside the root, unreadable or invalid.
    pub fn read(
        &self,
        files: SystemFiles,
        options: RequestOptions,
    ) -> Result<PreparedSolve, Problem> {
        let SystemFiles { matrix, vector, ground, inject } = files;
        let (is_edge_table, named) = (is_edge_table(&matrix), self.0.join(&matrix));
        let matrix = self.resolve(Path::new(&matrix))?;
        if is_edge_table && vector.is_none() {
            let bytes = |texts: Vec<String>| texts.into_iter().map(String::into_bytes).collect();
            let edges = std::fs::read(&matrix).map_err(|error| invalid(error.to_string()))?;
            let parts = NetworkParts { edges, ground: bytes(ground), inject: bytes(inject) };
            return SolveRequest::from_network(&parts, options)?.assemble();
        }
        if is_edge_table || !ground.is_empty() || !inject.is_empty() {
            let detail =
                "a .csv table of edges takes `ground` and `inject`; other files take `vector_file`";
            return Err(invalid(detail.to_owned()));
        }
        // If the matrix is a symbolic link, the file next to the link comes first.
        let sibling = || sibling_rhs_path(&named).or_else(|| sibling_rhs_path(&matrix));
        let vector = vector.map(PathBuf::from).or_else(sibling);
        let vector = vector.map(|path| self.resolve(&path)).transpose()?;
        let (system, source) =
            read_system(&matrix, vector.as_deref()).map_err(|error| invalid(error.to_string()))?;
        let RequestOptions { solve, stream, mut warnings } = options;
        if source == RhsSource::Ones {
            let detail =
                "no right-hand side was found, so b is all ones; pass `vector_file`".to_owned();
            warnings.push(Warning { pointer: String::new(), detail });
        }
        Ok(PreparedSolve {
            system,
            network: None,
            initial_guess: None,
            options: solve,
            stream,
            warnings,
        })
    }

    /// Reads only a matrix, with a placeholder for `b`. This blocks.
    ///
    /// # Errors
    /// Fails like [`read`](Self::read), and for a table of edges.
    pub fn read_matrix(&self, path: &str) -> Result<LinearSystem, Problem> {
        if is_edge_table(path) {
            return Err(invalid("a table of edges has no matrix until it is grounded".to_owned())
                .with_hint("solve it first, and then pass its `session_id`"));
        }
        read_matrix_file(&self.resolve(Path::new(path))?)
            .map_err(|error| invalid(error.to_string()))
    }

    /// Returns the real path of a regular file below the root. The error does not reveal whether a
    /// file outside the root exists.
    fn resolve(&self, path: &Path) -> Result<PathBuf, Problem> {
        let resolved = self.0.join(path).canonicalize().ok();
        resolved.filter(|file| file.starts_with(&self.0) && file.is_file()).ok_or_else(|| {
            invalid(format!("`{}` is not a file below {}", path.display(), self.0.display()))
                .with_hint("use a file in that directory; a symbolic link must not lead out of it")
        })
    }
}

fn is_edge_table(path: &str) -> bool {
    path.to_ascii_lowercase().ends_with(".csv")
}

fn invalid(detail: String) -> Problem {
    Problem::new(ProblemKind::InvalidRequest, detail)
}
