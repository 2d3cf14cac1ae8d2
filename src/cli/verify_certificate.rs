//! `weir verify-certificate`: verifies a quorum certificate offline.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Args;
use serde::Deserialize;
use weir_formats::matrix_file::{MatrixFileError, read_b};
use weir_formats::matrix_market::MatrixMarketError;
use weir_formats::text;
use weir_protocol::solve::{SolveRequest, invalid_system};
use weir_protocol::verification::certificate::{Certificate, ReadError};
use weir_protocol::verification::validators::ValidatorSet;
use weir_protocol::verification::verifier::{Expected, Requirements, verify};
use weir_runtime::system_files::read_matrix_file;
use weir_solver::CsrMatrix;
use weir_solver::advanced::assemble;

use super::keygen::{io_error_at, read_validators, with_path};
use super::{OutputFormat, fail};

const EXAMPLES: &str = "\
Exit codes:
  0  x solves the system within the tolerance
  1  verification failed; the output says why
  2  an argument is missing, or a file cannot be read

Examples:
  weir verify-certificate certificate.json --validators validators.json \\
      --matrix A.mtx --vector b.mtx
  weir verify-certificate certificate.json --validators validators.json \\
      --solution x.json --any-system --tolerance 1e-6";

/// Verify a quorum certificate offline
///
/// Checks that a quorum of validators signed that x solves your system within the tolerance. A
/// certificate identifies A, b and x by their digests, which are compared with those of your files.
#[derive(Debug, Args)]
#[command(after_long_help = EXAMPLES)]
pub(crate) struct VerifyArguments {
    /// Certificate file: the response of GET /api/v1/sessions/ID/certificate or POST /api/v1/verify
    #[arg(value_name = "FILE")]
    certificate: PathBuf,
    /// File with the validators' public keys, obtained from a trusted source
    #[arg(long, value_name = "FILE", env = "WEIR_VALIDATORS")]
    validators: PathBuf,
    /// Solution x: the response of GET …/solution (JSON or binary), a JSON array, or a Matrix
    /// Market or NumPy file. Required unless the certificate includes x
    #[arg(long, value_name = "FILE")]
    solution: Option<PathBuf>,
    /// Matrix A with all updates up to the certified version, in any matrix format that
    /// `weir solve` reads. A .json file contains either an array of rows or the request that opened
    /// the session
    #[arg(long, value_name = "FILE", required_unless_present = "any_system")]
    matrix: Option<PathBuf>,
    /// Right-hand side b with all updates up to the certified version: a JSON array, the request
    /// that opened the session, or a Matrix Market or NumPy file
    #[arg(long, value_name = "FILE", required_unless_present = "any_system")]
    vector: Option<PathBuf>,
    /// Do not require --matrix and --vector. x may then solve a system other than yours
    #[arg(long)]
    any_system: bool,
    /// Largest acceptable relative residual. The default is that of a solve, 1e-8
    #[arg(long, value_name = "NUMBER")]
    tolerance: Option<f64>,
    /// Nonce that the certificate must contain, to rule out a replayed one
    #[arg(long, value_name = "TEXT")]
    nonce: Option<String>,
}

/// The parsed input files of `weir verify-certificate`: the certificate, the validator list and, if
/// given, the `x`, `A` and `b` to compare it with.
struct Inputs {
    certificate: Certificate,
    validators: ValidatorSet,
    solution: Option<Vec<f64>>,
    matrix: Option<CsrMatrix>,
    vector: Option<Vec<f64>>,
}

/// Runs `weir verify-certificate`. Exits with code 0 if the certificate is valid, 1 if it is not,
/// and 2 if a file cannot be read.
pub(crate) fn run(arguments: &VerifyArguments) -> ExitCode {
    let inputs = match arguments.read() {
        Ok(Some(inputs)) => inputs,
        Ok(None) => return reject(&ReadError::NotCertified),
        Err(error) => return fail(OutputFormat::Text, &error),
    };
    // The parser requires both files unless the caller has passed `--any-system`.
    let requirements = Requirements {
        validators: &inputs.validators,
        matrix: inputs.matrix.as_ref().map_or(Expected::Any, Expected::Equal),
        b: inputs.vector.as_deref().map_or(Expected::Any, Expected::Equal),
        x: inputs.solution.as_deref(),
        tolerance: arguments.tolerance,
        nonce: arguments.nonce.as_deref(),
    };
    if let Err(error) = verify(&inputs.certificate, requirements) {
        return reject(&error);
    }
    inputs.print_summary();
    ExitCode::SUCCESS
}

fn reject(reason: &dyn std::error::Error) -> ExitCode {
    outln!("not certified: {reason}");
    ExitCode::FAILURE
}

impl VerifyArguments {
    fn read(&self) -> Result<Option<Inputs>, String> {
        let Some(certificate) = read_certificate(&self.certificate)? else { return Ok(None) };
        let read_vector = |path| read_vector(path, certificate.statement.unknowns as usize);
        Ok(Some(Inputs {
            validators: read_validators(&self.validators)?,
            solution: self.solution.as_deref().map(read_vector).transpose()?,
            matrix: self.matrix.as_deref().map(read_matrix).transpose()?,
            vector: self.vector.as_deref().map(read_vector).transpose()?,
            certificate,
        }))
    }
}

impl Inputs {
    fn print_summary(&self) {
        let Certificate { statement, signatures, .. } = &self.certificate;
        let mut signers: Vec<&str> =
            signatures.iter().map(|signature| signature.validator.as_str()).collect();
        signers.sort_unstable();
        outln!(
            "certified   by {} of {} validators: {}",
            signers.len(),
            self.validators.all().len(),
            signers.join(", ")
        );

        outln!(
            "session     {}, version {}, {} unknowns",
            statement.session_id,
            statement.system_version.0,
            statement.unknowns
        );
        // Scale up so that the values remain upper bounds after rounding to three digits.
        let [norm, relative] = [statement.residual_norm_bound, statement.relative_residual_bound]
            .map(|bound| bound * 1.006);
        outln!("residual    at most {norm:.2e}, relative {relative:.2e}");
        if !statement.nonce.is_empty() {
            outln!("nonce       {:?}", statement.nonce);
        }

        outln!("solution    matches");
        for (label, is_given) in
            [("matrix", self.matrix.is_some()), ("vector", self.vector.is_some())]
        {
            if is_given {
                outln!("{label:<12}matches");
            } else {
                outln!("{label:<12}not checked; pass it with --{label}");
            }
        }
    }
}

/// Reads a certificate, or returns `None` if the file is a response with `"certified": false`.
fn read_certificate(path: &Path) -> Result<Option<Certificate>, String> {
    let text = text::read_file(path).map_err(io_error_at(path))?;
    match Certificate::from_json(text.as_bytes()) {
        Err(ReadError::NotCertified) => Ok(None),
        Err(ReadError::Malformed(error)) => Err(with_path(path)(format!(
            "{error}; expected a certificate in JSON, as the server has sent it"
        ))),
        read => read.map(Some).map_err(with_path(path)),
    }
}

fn read_matrix(path: &Path) -> Result<CsrMatrix, String> {
    if path.extension().is_none_or(|extension| !extension.eq_ignore_ascii_case("json")) {
        let (matrix, _) = read_matrix_file(path).map_err(|error| error.to_string())?.into_parts();
        return Ok(matrix);
    }

    let mut text = text::read_file(path).map_err(io_error_at(path))?;
    if text.trim_start().starts_with('[') {
        // Wrap an array of rows in a request.
        text = format!(r#"{{"vector": [], "matrix": {text}}}"#);
    }
    let matrix = SolveRequest::from_json(text.as_bytes()).and_then(|request| {
        let SolveRequest { rows, cols, arrays, pointers: locations, .. } = request;
        assemble(rows, cols, arrays).map_err(|errors| invalid_system(&locations, errors))
    });
    matrix.map_err(|problem| with_path(path)(problem.detail))
}

/// Reads a vector in any supported format. Raw little-endian `f64` is tried last, because it has no
/// header and can start with any byte.
fn read_vector(path: &Path, unknowns: usize) -> Result<Vec<f64>, String> {
    let bytes = fs::read(path).map_err(io_error_at(path))?;
    parse_vector(path, &bytes, unknowns).or_else(|error| match bytes.as_chunks() {
        (numbers, []) if numbers.len() == unknowns => {
            Ok(numbers.iter().copied().map(f64::from_le_bytes).collect())
        }
        _ => Err(error),
    })
}

fn parse_vector(path: &Path, file: &[u8], unknowns: usize) -> Result<Vec<f64>, String> {
    #[derive(Deserialize)]
    struct Solution {
        #[serde(alias = "vector")]
        x: Vec<f64>,
    }
    let text = text::decode(file);
    match text.trim_start().chars().next() {
        Some('[') => serde_json::from_str(&text).map_err(with_path(path)),
        Some('{') => serde_json::from_str(&text).map(|Solution { x }| x).map_err(with_path(path)),
        _ => match read_b(file, unknowns) {
            // A vector of the wrong length is a verification failure, not a read error.
            Err(MatrixFileError::Text(MatrixMarketError::BShape { rows, cols: 1, .. })) => {
                read_b(file, rows).map_err(with_path(path))
            }
            read => read.map_err(with_path(path)),
        },
    }
}
