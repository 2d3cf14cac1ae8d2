//! Parsing of solve requests and assembly of their linear systems. Both are pure, but can take
//! hundreds of milliseconds for large systems, so run them on a background thread.

mod body;
pub mod edge_table;
pub mod matrix;
pub mod options;
pub mod request_encoder;
pub mod solution;
pub mod upload;

pub use body::{SolveBody, build_network};
use weir_solver::advanced::{LinearSystem, MatrixArrays, SystemError, matrix_errors};
use weir_solver::{Network, Options};

use crate::parse::Json;
use crate::problem::warning::Warning;
use crate::problem::{Problem, ProblemKind};
use crate::solve::matrix::{Matrix, MatrixPointers, MatrixRequest};
use crate::solve::options::RequestOptions;
use crate::stream::options::StreamOptions;

/// A parsed solve request. Field types are checked; [`assemble`](Self::assemble) checks that the
/// arrays form a valid system.
#[derive(Debug, Clone, PartialEq)]
pub struct SolveRequest {
    pub rows: usize,
    pub cols: usize,
    pub arrays: MatrixArrays,
    pub vector: Vec<f64>,
    /// The labels, edges and outputs. With edges, `arrays` and `vector` were built from them.
    pub network: Option<Network>,
    pub initial_guess: Option<Vec<f64>>,
    pub options: Options,
    pub stream: StreamOptions,
    pub warnings: Vec<Warning>,
    pub pointers: MatrixPointers,
}

/// An assembled linear system and the options for solving it.
#[derive(Debug)]
pub struct PreparedSolve {
    pub system: LinearSystem,
    pub network: Option<Network>,
    pub initial_guess: Option<Vec<f64>>,
    pub options: Options,
    pub stream: StreamOptions,
    pub warnings: Vec<Warning>,
}

impl SolveRequest {
    /// Parses a JSON body in time linear in its size. Arrays are parsed directly into their
    /// vectors.
    ///
    /// # Errors
    /// Returns a problem that lists the invalid fields by JSON pointer.
    pub fn from_json(body: &[u8]) -> Result<Self, Problem> {
        Self::from_json_with_options(RequestOptions::default(), body)
    }

    /// Parses a JSON body, starting from `options` that were given elsewhere, such as in the query
    /// string. Options in the body take precedence.
    ///
    /// # Errors
    /// See [`from_json`](Self::from_json).
    pub fn from_json_with_options(options: RequestOptions, body: &[u8]) -> Result<Self, Problem> {
        Self::read(Json::new(body), options)
    }

    pub(crate) fn read(json: Json<'_>, options: RequestOptions) -> Result<Self, Problem> {
        json.read(|body: SolveBody, findings| body.validate(options, findings))?.into_request()
    }

    /// Creates a request without a network or an initial guess.
    pub(crate) fn new(matrix: MatrixRequest, vector: Vec<f64>, options: RequestOptions) -> Self {
        let MatrixRequest { rows, cols, arrays, pointers } = matrix;
        let RequestOptions { solve: options, stream, warnings, missing_b: _ } = options;
        Self {
            rows,
            cols,
            arrays,
            vector,
            network: None,
            initial_guess: None,
            options,
            stream,
            warnings,
            pointers,
        }
    }

    /// Builds `A` and `b` from a network that has edges. O(edges).
    pub(crate) fn from_edges(network: Network, options: RequestOptions) -> Self {
        let system = network.system().expect("the caller passed edges");
        let rows = system.rows();
        let arrays = MatrixArrays::CompressedRows {
            row_pointers: rows.pointers().to_vec(),
            col_indices: rows.indices().to_vec(),
            values: rows.values().to_vec(),
        };
        let pointers = MatrixPointers::for_files();
        let matrix = MatrixRequest { rows: system.order(), cols: system.order(), arrays, pointers };
        Self { network: Some(network), ..Self::new(matrix, system.b().to_vec(), options) }
    }

    /// Parses a JSON object whose only field is `matrix`. `b` is all ones.
    ///
    /// # Errors
    /// See [`from_json`](Self::from_json).
    pub fn from_matrix_json(text: &[u8]) -> Result<Self, Problem> {
        #[derive(serde::Deserialize, schemars::JsonSchema)]
        struct MatrixField {
            matrix: Matrix,
        }
        let json = Json::new(text);
        let matrix = json.read(|field: MatrixField, findings| field.matrix.validate(findings))?;
        // A short text can declare any number of rows, so validate the matrix before allocating `b`.
        let errors = matrix_errors(matrix.rows, matrix.cols, &matrix.arrays);
        if !errors.is_empty() {
            return Err(invalid_system(&matrix.pointers, errors));
        }
        let vector = vec![1.0; matrix.rows];
        Ok(Self::new(matrix, vector, RequestOptions::default()))
    }

    /// Validates the arrays and assembles the linear system. O(nnz).
    ///
    /// # Errors
    /// Returns a problem that lists the errors in the system.
    pub fn assemble(self) -> Result<PreparedSolve, Problem> {
        let Self {
            rows,
            cols,
            arrays,
            vector,
            mut network,
            initial_guess,
            options,
            stream,
            warnings,
            pointers,
        } = self;
        let mut system = LinearSystem::assemble(rows, cols, arrays, vector)
            .map_err(|errors| invalid_system(&pointers, errors))?;
        if let Some(network) = &mut network {
            system =
                network.include_inputs(system).map_err(|error| body::invalid_network(&error))?;
        }
        Ok(PreparedSolve { system, network, initial_guess, options, stream, warnings })
    }
}

/// Returns the problem for arrays that do not form a valid linear system.
pub fn invalid_system(pointers: &MatrixPointers, errors: Vec<SystemError>) -> Problem {
    let mut field_errors = crate::json::FieldErrors::default();
    for error in errors {
        field_errors.push(pointers.locate(error));
    }
    Problem::from_field_errors(ProblemKind::InvalidSystem, &field_errors)
}
