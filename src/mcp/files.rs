//! The files that `weir mcp` may read: those below the directory in which it was started.

use std::io::{self, Read};
use std::path::{Path, PathBuf};

use weir_formats::edge_table::{self, Injection};
use weir_http::request::raw::{
    estimate_file_bytes, estimate_system_bytes, estimate_table_bytes, estimate_vector_bytes,
};
use weir_policy::request_memory::Reservation;
use weir_protocol::problem::warning::Warning;
use weir_protocol::problem::{Problem, ProblemKind};
use weir_protocol::solve::options::RequestOptions;
use weir_protocol::solve::{PreparedSolve, SolveRequest};
use weir_runtime::system_files::{BSource, open, read_matrix_file, read_system, sibling_b_path};
use weir_solver::advanced::LinearSystem;

/// Memory that is reserved per byte of a decompressed file until its contents are known.
const EXPANSION: u64 = 8;

/// A directory, as an absolute path without symbolic links.
#[derive(Debug, Clone)]
pub(crate) struct FileRoot(PathBuf);

/// The files that hold a system, as relative or absolute paths.
#[derive(Debug)]
pub(crate) struct SystemFiles {
    pub matrix: String,
    pub vector: Option<String>,
    /// For a table of edges, the grounded nodes and the injected currents.
    pub ground: Vec<String>,
    pub inject: Vec<Injection>,
}

impl FileRoot {
    pub(crate) fn new(directory: &Path) -> io::Result<Self> {
        directory.canonicalize().map(Self)
    }

    /// Reads a system, after adding its size to `memory`. This blocks.
    ///
    /// # Errors
    /// Fails if a file is outside the root, unreadable, invalid or too large.
    pub(crate) fn read(
        &self,
        files: SystemFiles,
        options: RequestOptions,
        memory: &mut Reservation,
    ) -> Result<PreparedSolve, Problem> {
        let SystemFiles { matrix, vector, ground, inject } = files;
        let has_nodes = !ground.is_empty() || !inject.is_empty();
        // A workbook counts as a table, so that it gets its hint.
        let may_be_table =
            ["txt", "xlsx", "xls", "ods"].contains(&&*edge_table::extension(matrix.as_ref()));
        let is_edge_table = is_edge_table(&matrix) || (has_nodes && may_be_table);
        let named = self.0.join(&matrix);
        let matrix = self.resolve(Path::new(&matrix))?;

        if is_edge_table {
            if inject.is_empty() && vector.is_none() {
                return Err(invalid("nothing is injected into the network".to_owned())
                    .with_hint(r#"pass `inject`, such as [{"node": "battery", "amount": 1}]"#));
            }
            let csv = load(&matrix, estimate_table_bytes, memory)?;
            let load_table =
                |path: String| load(&self.resolve(path.as_ref())?, estimate_table_bytes, memory);
            let injections = vector.map(load_table).transpose()?;
            let tables = Vec::from_iter(injections.as_deref());
            return SolveRequest::from_edge_table(&csv, &ground, inject, &tables, options)?
                .assemble();
        }
        if has_nodes {
            let detail =
                "a .csv table of edges takes `ground` and `inject`; other files take `b_file`";
            return Err(invalid(detail.to_owned()));
        }

        if matrix.extension().is_some_and(|extension| extension == "json") && vector.is_none() {
            let body = load(&matrix, estimate_system_bytes, memory)?;
            let request =
                SolveRequest::from_json_with_options(options.clone(), &body)?.assemble()?;
            return Ok(PreparedSolve { options: options.solve, stream: options.stream, ..request });
        }

        // If the matrix is a symbolic link, the file next to the link comes first.
        let sibling = || sibling_b_path(&named).or_else(|| sibling_b_path(&matrix));
        let vector = vector.map(PathBuf::from).or_else(sibling);
        let vector = vector.map(|path| self.resolve(&path)).transpose()?;
        if let Some(path) = &vector {
            load(path, |file| estimate_vector_bytes(Some(file)), memory)?;
        }
        load(&matrix, estimate_array_bytes, memory)?;

        let (system, source) =
            read_system(&matrix, vector.as_deref()).map_err(|error| invalid(error.to_string()))?;
        let RequestOptions { solve, stream, mut warnings, missing_b: _ } = options;
        if source == BSource::Ones {
            let detail = "no right-hand side was found, so b is all ones; pass `b_file`".to_owned();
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
    pub(crate) fn read_matrix(
        &self,
        path: &str,
        memory: &mut Reservation,
    ) -> Result<LinearSystem, Problem> {
        if is_edge_table(path) {
            return Err(invalid("a table of edges has no matrix until it is grounded".to_owned())
                .with_hint("solve it first, and then pass its `session_id`"));
        }
        let path = self.resolve(Path::new(path))?;
        load(&path, estimate_array_bytes, memory)?;
        read_matrix_file(&path).map_err(|error| invalid(error.to_string()))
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

/// Returns the decompressed contents of a file, and adds their size and `estimate_bytes` of them to
/// `memory`. The file is measured first, because its compressed size says nothing.
fn load(
    path: &Path,
    estimate_bytes: fn(&[u8]) -> u64,
    memory: &mut Reservation,
) -> Result<Vec<u8>, Problem> {
    let open = |max_bytes| {
        open(path).map(|file| file.take(max_bytes)).map_err(|error| invalid(error.to_string()))
    };
    let unreadable = |error: io::Error| invalid(format!("{}: {error}", path.display()));
    let before = memory.bytes();
    let max_bytes = memory.limit_bytes() / EXPANSION;
    let size = io::copy(&mut open(max_bytes + 1)?, &mut io::sink()).map_err(unreadable)?;
    memory.grow(EXPANSION * size)?;
    let mut contents = Vec::with_capacity(size as usize);
    open(size)?.read_to_end(&mut contents).map_err(unreadable)?;
    memory.resize((before + size).saturating_add(estimate_bytes(&contents)))?;
    Ok(contents)
}

fn estimate_array_bytes(file: &[u8]) -> u64 {
    estimate_file_bytes(file, None)
}

fn is_edge_table(path: &str) -> bool {
    matches!(&*edge_table::extension(path.as_ref()), "csv" | "tsv")
}

fn invalid(detail: String) -> Problem {
    Problem::new(ProblemKind::InvalidRequest, detail)
}
