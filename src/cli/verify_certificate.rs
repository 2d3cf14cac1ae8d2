//! `weir verify-certificate`: verifies a quorum certificate offline.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;

use clap::Args;
use serde::Deserialize;
use weir_formats::matrix_file::{MatrixFileError, read_b};
use weir_formats::matrix_market::MatrixMarketError;
use weir_protocol::solve::{SolveRequest, invalid_system};
use weir_protocol::verification::certificate::{
    Certificate, Statement, matrix_digest, vector_digest,
};
use weir_protocol::verification::validators::ValidatorSet;
use weir_runtime::system_files::read_matrix_file;
use weir_solver::CsrMatrix;
use weir_solver::advanced::{LinearSystem, Replica, assemble};

use super::keygen::{io_error_at, read_validators, with_path};
use super::{OutputFormat, fail};

const EXAMPLES: &str = "\
Exit codes:
  0  the certificate is valid and matches all given files and requirements
  1  verification failed; the output says why
  2  a file cannot be read

Examples:
  weir verify-certificate certificate.json --validators validators.json
  weir verify-certificate certificate.json --validators validators.json \\
      --solution x.json --matrix A.mtx --vector b.mtx --tolerance 1e-8";

/// Verify a quorum certificate offline
///
/// Checks that a quorum of validators signed a solution. A certificate identifies A, b and x by
/// their digests; pass your own files to check that it refers to them.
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
    /// Market or NumPy file
    #[arg(long, value_name = "FILE")]
    solution: Option<PathBuf>,
    /// Matrix A with all updates up to the certified version, in any matrix format that
    /// `weir solve` reads. A .json file contains either an array of rows or the request that opened
    /// the session
    #[arg(long, value_name = "FILE")]
    matrix: Option<PathBuf>,
    /// Right-hand side b with all updates up to the certified version: a JSON array, the request
    /// that opened the session, or a Matrix Market or NumPy file
    #[arg(long, value_name = "FILE")]
    vector: Option<PathBuf>,
    /// Largest acceptable certified relative residual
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
        Ok(None) => {
            outln!(
                "not certified: too few validators signed; request the certificate again when a \
                 quorum is available"
            );
            return ExitCode::FAILURE;
        }
        Err(error) => return fail(OutputFormat::Text, &error),
    };
    let mut mismatches = inputs.mismatches();
    mismatches.extend(arguments.unmet_requirements(&inputs.certificate.statement));
    if mismatches.is_empty() {
        inputs.print_summary();
        return ExitCode::SUCCESS;
    }
    for mismatch in &mismatches {
        outln!("not certified: {mismatch}");
    }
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

    /// Returns a message for each of `--tolerance` and `--nonce` that `statement` does not satisfy.
    fn unmet_requirements(&self, statement: &Statement) -> impl Iterator<Item = String> {
        let Statement { relative_residual_bound: bound, nonce, .. } = statement;
        // A NaN is not contained in the range, so it fails the check.
        let too_loose = self.tolerance.filter(|tolerance| !(..=*tolerance).contains(bound));
        let too_loose = too_loose.map(|tolerance| {
            format!("the certified relative residual {bound:.2e} exceeds --tolerance {tolerance:e}")
        });
        let wrong_nonce = self.nonce.as_ref().filter(|expected| *expected != nonce);
        too_loose.into_iter().chain(
            wrong_nonce.map(|expected| format!("expected nonce {expected:?}, found {nonce:?}")),
        )
    }
}

impl Inputs {
    fn mismatches(&self) -> Vec<String> {
        let Self { certificate, validators, solution, matrix, vector } = self;
        let statement = &certificate.statement;
        let mut mismatches: Vec<_> =
            certificate.verify(validators).err().iter().map(ToString::to_string).collect();

        let fingerprint = |numbers: &Vec<f64>| (numbers.len(), vector_digest(numbers));
        let embedded = certificate.x.as_deref().map(fingerprint);
        let solution = solution.as_ref().map(fingerprint);
        let matrix = matrix.as_ref().map(|matrix| (matrix.rows(), matrix_digest(matrix)));
        let vector = vector.as_ref().map(fingerprint);

        let unknowns = statement.unknowns;
        let version = statement.system_version.0;
        for (label, found, expected) in [
            ("the solution embedded in the certificate", embedded, statement.solution_digest),
            ("the solution", solution, statement.solution_digest),
            ("the matrix", matrix, statement.matrix_digest),
            ("the vector", vector, statement.vector_digest),
        ] {
            match found {
                Some((rows, _)) if rows as u64 != unknowns => {
                    mismatches.push(format!(
                        "{label} has the wrong number of rows: expected {unknowns}, found {rows}"
                    ));
                }
                Some((_, found)) if found != expected => {
                    mismatches.push(format!(
                        "{label} does not match version {version}: expected digest {expected}, \
                         found {found}"
                    ));
                }
                Some(_) | None => {}
            }
        }

        if mismatches.is_empty() {
            self.check_residual_bound().into_iter().collect()
        } else {
            mismatches
        }
    }

    /// Recomputes the residual if `A`, `b` and `x` are all available, so that the validators need
    /// not be trusted. Returns a message if the signed bound is false.
    fn check_residual_bound(&self) -> Option<String> {
        let system = LinearSystem::new(self.matrix.clone()?, self.vector.clone()?).ok()?;
        let found = Replica::from(system).residual_bounds(self.x()?);
        (!self.certificate.statement.covers(found)).then(|| {
            format!(
                "the validators signed a false bound: the actual residual norm is {:.2e}",
                found.norm
            )
        })
    }

    fn x(&self) -> Option<&Vec<f64>> {
        self.solution.as_ref().or(self.certificate.x.as_ref().map(Arc::as_ref))
    }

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

        for (label, is_given) in [
            ("solution", self.x().is_some()),
            ("matrix", self.matrix.is_some()),
            ("vector", self.vector.is_some()),
        ] {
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
    /// The JSON fields that tell whether a saved server response is a certificate, contains one, is
    /// an error, or reports an uncertified solution.
    #[derive(Deserialize)]
    struct Response {
        certificate: Option<Certificate>,
        certified: Option<bool>,
        detail: Option<String>,
        statement: Option<Statement>,
        x: Option<serde::de::IgnoredAny>,
    }

    let text = fs::read(path).map_err(io_error_at(path))?;
    match serde_json::from_slice(&text).map_err(with_path(path))? {
        Response { statement: Some(_), .. } => {
            serde_json::from_slice(&text).map_err(with_path(path))
        }
        Response { certificate: Some(certificate), x: None, .. } => Ok(Some(certificate)),
        Response { detail: Some(detail), .. } => Err(with_path(path)(format!(
            "expected a certificate, found the error response {detail:?}"
        ))),
        Response { certified: Some(false), .. } => Ok(None),
        Response { .. } => Err(with_path(path)(
            "expected a certificate with the fields `statement` and `signatures`",
        )),
    }
}

fn read_matrix(path: &Path) -> Result<CsrMatrix, String> {
    if path.extension().is_none_or(|extension| extension != "json") {
        let (matrix, _) = read_matrix_file(path).map_err(|error| error.to_string())?.into_parts();
        return Ok(matrix);
    }

    let mut text = fs::read(path).map_err(io_error_at(path))?;
    if text.trim_ascii_start().starts_with(b"[") {
        // Wrap an array of rows in a request.
        text = [br#"{"vector": [], "matrix": "#, &text[..], b"}"].concat();
    }
    let matrix = SolveRequest::from_json(&text).and_then(|request| {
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

fn parse_vector(path: &Path, text: &[u8], unknowns: usize) -> Result<Vec<f64>, String> {
    #[derive(Deserialize)]
    struct Solution {
        #[serde(alias = "vector")]
        x: Vec<f64>,
    }
    match text.trim_ascii_start().first() {
        Some(b'[') => serde_json::from_slice(text).map_err(with_path(path)),
        Some(b'{') => serde_json::from_slice(text).map(|Solution { x }| x).map_err(with_path(path)),
        _ => match read_b(text, unknowns) {
            // A vector of the wrong length is a verification failure, not a read error.
            Err(MatrixFileError::Text(MatrixMarketError::BShape { rows, cols: 1, .. })) => {
                read_b(text, rows).map_err(with_path(path))
            }
            read => read.map_err(with_path(path)),
        },
    }
}
