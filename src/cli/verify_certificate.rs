//! `weir verify-certificate`: checks a certificate against files alone.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;

use clap::Args;
use serde::Deserialize;
use weir_formats::matrix_file::{MatrixFileError, read_rhs};
use weir_formats::matrix_market::MatrixMarketError;
use weir_solver::CsrMatrix;
use weir_solver::advanced::{LinearSystem, Replica, assemble};

use super::keygen::{read_validators, with_path};
use super::{OutputFormat, fail};
use crate::protocol::certificate::{Certificate, Statement, matrix_digest, vector_digest};
use crate::protocol::solve::{SolveRequest, invalid_system};
use crate::protocol::validators::ValidatorSet;
use crate::runtime::system_files::read_matrix_file;

const EXAMPLES: &str = "\
Exit codes:
  0  the certificate holds, and all that was named fits it
  1  something does not fit, and it is said what
  2  a file cannot be read

Examples:
  weir verify-certificate certificate.json --validators validators.json
  weir verify-certificate certificate.json --validators validators.json \\
       --solution x.json --matrix A.mtx --vector b.mtx --tolerance 1e-8";

/// Check that a quorum of validators has found a solution right
///
/// Needs no network. A certificate names A, b and x by their digests: name your files to see that it is about them.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct VerifyArguments {
    /// What GET /api/v1/sessions/ID/certificate or POST /api/v1/verify has answered
    #[arg(value_name = "FILE")]
    certificate: PathBuf,
    /// The list of validators, from somebody whom you trust
    #[arg(long, value_name = "FILE", env = "WEIR_VALIDATORS")]
    validators: PathBuf,
    /// x: what GET …/solution has answered (JSON or binary), an array in JSON, or a file of Matrix Market or NumPy
    #[arg(long, value_name = "FILE")]
    solution: Option<PathBuf>,
    /// A, with all changes up to the certified version, in a file as `weir solve` reads it. A file named *.json holds
    /// the rows, or the request that has opened the session
    #[arg(long, value_name = "FILE")]
    matrix: Option<PathBuf>,
    /// b, with all changes up to the certified version: an array in JSON, that request, or a file of Matrix Market or NumPy
    #[arg(long, value_name = "FILE")]
    vector: Option<PathBuf>,
    /// The certified relative residual has to be at most this
    #[arg(long, value_name = "NUMBER")]
    tolerance: Option<f64>,
    /// The certificate has to carry this nonce
    #[arg(long, value_name = "TEXT")]
    nonce: Option<String>,
}

/// What the files hold.
struct Inputs {
    certificate: Certificate,
    validators: ValidatorSet,
    solution: Option<Vec<f64>>,
    matrix: Option<CsrMatrix>,
    vector: Option<Vec<f64>>,
}

pub fn run(arguments: &VerifyArguments) -> ExitCode {
    let inputs = match arguments.read() {
        Ok(Some(inputs)) => inputs,
        Ok(None) => {
            outln!("not certified: too few validators have signed");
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
    mismatches.iter().for_each(|mismatch| outln!("not certified: {mismatch}"));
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

    /// What the flags ask of a statement in vain.
    fn unmet_requirements(&self, statement: &Statement) -> impl Iterator<Item = String> {
        let Statement { relative_residual_bound: bound, nonce, .. } = statement;
        let too_loose = self.tolerance.filter(|tolerance| !(..=*tolerance).contains(bound));
        let too_loose = too_loose.map(|tolerance| {
            format!("the relative residual may be {bound:.2e}, which is above {tolerance:e}")
        });
        let wrong_nonce = self.nonce.as_ref().filter(|expected| *expected != nonce);
        too_loose.into_iter().chain(
            wrong_nonce.map(|expected| format!("expected the nonce {expected:?}, found {nonce:?}")),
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
        for (label, found, expected) in [
            (
                "the x in the certificate",
                certificate.x.as_deref().map(fingerprint),
                statement.solution_digest,
            ),
            ("the solution", solution.as_ref().map(fingerprint), statement.solution_digest),
            (
                "the matrix",
                matrix.as_ref().map(|it| (it.rows(), matrix_digest(it))),
                statement.matrix_digest,
            ),
            ("the vector", vector.as_ref().map(fingerprint), statement.vector_digest),
        ] {
            let (unknowns, version) = (statement.unknowns, statement.system_version.0);
            match found {
                Some((rows, _)) if rows as u64 != unknowns => {
                    mismatches.push(format!(
                        "{label} has {rows} rows, and the certified system has {unknowns}"
                    ));
                }
                Some((_, found)) if found != expected => {
                    mismatches.push(format!("{label} is not that of version {version}: expected the digest {expected}, found {found}"));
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

    /// Whoever has all three need not believe the validators.
    fn check_residual_bound(&self) -> Option<String> {
        let system = LinearSystem::new(self.matrix.clone()?, self.vector.clone()?).ok()?;
        let found = Replica::from(system).residual_bounds(self.x()?);
        (!self.certificate.statement.covers(found)).then(|| {
            format!(
                "the validators have signed a false bound: the residual norm is {:.2e}",
                found.norm
            )
        })
    }

    fn x(&self) -> Option<&Vec<f64>> {
        self.solution.as_ref().or(self.certificate.x.as_ref().map(Arc::as_ref))
    }

    fn print_summary(&self) {
        let Certificate { statement, signatures, .. } = &self.certificate;
        let mut signers: Vec<&str> = signatures.iter().map(|it| it.validator.as_str()).collect();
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
        // Three digits, and still upper bounds.
        let [norm, relative] =
            [statement.residual_norm_bound, statement.relative_residual_bound].map(|it| it * 1.006);
        outln!("residual    at most {norm:.2e}, relative {relative:.2e}");
        if !statement.nonce.is_empty() {
            outln!("nonce       {:?}", statement.nonce);
        }
        for (label, is_given) in [
            ("solution", self.x().is_some()),
            ("matrix", self.matrix.is_some()),
            ("vector", self.vector.is_some()),
        ] {
            match is_given {
                true => outln!("{label:<12}fits"),
                false => outln!("{label:<12}not compared: name it with --{label}"),
            }
        }
    }
}

/// None if the file is an answer that says that there is none.
fn read_certificate(path: &Path) -> Result<Option<Certificate>, String> {
    /// Other answers of a server.
    #[derive(Deserialize)]
    struct Response {
        certificate: Option<Certificate>,
        certified: Option<bool>,
        detail: Option<String>,
        statement: Option<Statement>,
        x: Option<serde::de::IgnoredAny>,
    }
    let text = fs::read(path).map_err(with_path(path))?;
    match serde_json::from_slice(&text).map_err(with_path(path))? {
        Response { statement: Some(_), .. } => {
            serde_json::from_slice(&text).map_err(with_path(path))
        }
        Response { certificate: Some(certificate), x: None, .. } => Ok(Some(certificate)),
        Response { detail: Some(detail), .. } => {
            Err(with_path(path)(format!("expected a certificate, found the problem {detail:?}")))
        }
        Response { certified: Some(false), .. } => Ok(None),
        Response { .. } => {
            Err(with_path(path)("expected a certificate, with `statement` and `signatures`"))
        }
    }
}

fn read_matrix(path: &Path) -> Result<CsrMatrix, String> {
    if path.extension().is_none_or(|extension| extension != "json") {
        return Ok(read_matrix_file(path).map_err(|error| error.to_string())?.into_parts().0);
    }
    let mut text = fs::read(path).map_err(with_path(path))?;
    if text.trim_ascii_start().starts_with(b"[") {
        text = [br#"{"vector": [], "matrix": "#, &text[..], b"}"].concat();
    }
    let matrix = SolveRequest::from_json(&text).and_then(|request| {
        let SolveRequest { rows, cols, arrays, pointers: locations, .. } = request;
        assemble(rows, cols, arrays).map_err(|errors| invalid_system(&locations, errors))
    });
    matrix.map_err(|problem| with_path(path)(problem.detail))
}

/// Binary numbers have no header, and may begin with any byte. So they are tried last.
fn read_vector(path: &Path, unknowns: usize) -> Result<Vec<f64>, String> {
    let bytes = fs::read(path).map_err(with_path(path))?;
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
        _ => match read_rhs(text, unknowns) {
            // It can be read, and does not fit.
            Err(MatrixFileError::Text(MatrixMarketError::RhsShape { rows, cols: 1, .. })) => {
                read_rhs(text, rows).map_err(with_path(path))
            }
            read => read.map_err(with_path(path)),
        },
    }
}
