//! Parsing of `multipart/form-data` uploads with the parts `matrix`, `vector` and `options`, as
//! sent by `curl -F matrix=@A.mtx -F vector=@b.mtx`.

use actix_multipart::{Field, Multipart};
use actix_web::HttpRequest;
use actix_web::web::Payload;
use futures_util::StreamExt;
use weir_formats::numpy::inflated_bytes;

use crate::http::request::body::{self, BodyLimits, BodyMeter};
use crate::http::request::raw::RawRequest;
use crate::protocol::options::RequestOptions;
use crate::protocol::problem::{Problem, ProblemEntry, ProblemKind};
use crate::runtime::system_files::GZIP_MAGIC;

/// Maximum number of form parts to read. One more than the number of valid part names, so that an
/// error can name the extra part.
const MAX_PARTS: usize = 4;

/// The raw bytes of the `matrix`, `vector` and `options` parts of a multipart upload, possibly
/// still gzip-compressed.
#[derive(Debug, Default)]
pub struct Form {
    matrix: Option<Vec<u8>>,
    vector: Option<Vec<u8>>,
    options: Option<Vec<u8>>,
}

/// The `matrix`, `vector` and `options` parts of a multipart upload, after any gzip files have been
/// decompressed.
#[derive(Debug)]
pub struct InflatedForm {
    pub matrix: Vec<u8>,
    pub vector: Option<Vec<u8>>,
    pub options: Option<Vec<u8>>,
}

impl Form {
    /// Reads the `matrix`, `vector` and `options` parts of a multipart request body into memory.
    ///
    /// # Errors
    /// Those of [`BodyMeter::next_chunk`], and 422 for an unknown or duplicate part.
    pub async fn read(
        request: &HttpRequest,
        payload: Payload,
        meter: &mut BodyMeter,
        limits: &BodyLimits,
    ) -> Result<Self, Problem> {
        let mut parts = Multipart::new(request.headers(), payload);
        let mut form = Self::default();
        for _ in 0..MAX_PARTS {
            let Some(part) = body::with_idle_timeout(limits, parts.next()).await? else {
                return Ok(form);
            };
            let part = part.map_err(|error| {
                Problem::new(
                    ProblemKind::MalformedBody,
                    format!(
                        "malformed multipart form: {error}; check the `boundary` in \
                         `Content-Type`, or build the form with `curl -F`"
                    ),
                )
            })?;
            form.read_part(part, meter).await?;
        }
        Err(Problem::new(
            ProblemKind::InvalidRequest,
            "the form has too many parts; send only `matrix`, `vector` and `options`",
        ))
    }

    async fn read_part(&mut self, mut part: Field, meter: &mut BodyMeter) -> Result<(), Problem> {
        let name: String = part.name().unwrap_or_default().chars().take(40).collect();
        let slot = match name.as_str() {
            "matrix" => &mut self.matrix,
            "vector" => &mut self.vector,
            "options" => &mut self.options,
            _ => {
                return Err(invalid_part(&name, "`matrix`, `vector` or `options`", "another part"));
            }
        };
        if slot.is_some() {
            return Err(invalid_part(&name, "each part at most once", "a duplicate"));
        }
        let content = slot.insert(Vec::new());
        while let Some(chunk) = meter.next_chunk(&mut part).await? {
            content.extend_from_slice(&chunk);
        }
        Ok(())
    }

    /// Converts the form to a raw request, decompressing each gzip file to at most `max_bytes`
    /// bytes. The `options` part overrides `query_options`. Takes time linear in the size of the
    /// parts.
    ///
    /// # Errors
    /// Fails if `matrix` is missing, a file cannot be decompressed, or `options` is invalid.
    pub fn into_raw_request(
        self,
        query_options: RequestOptions,
        max_bytes: usize,
    ) -> Result<RawRequest, Problem> {
        let InflatedForm { matrix, vector, options } = self.inflate(max_bytes)?;
        let options = match options {
            Some(options) => query_options.with_json(&options, "options")?,
            None => query_options,
        };
        Ok(RawRequest::Files { matrix, vector, options })
    }

    /// Decompresses the `matrix` and `vector` parts if they are gzip files, each to at most
    /// `max_bytes` bytes.
    ///
    /// # Errors
    /// Fails if `matrix` is missing, or if a file is invalid gzip or too large.
    pub fn inflate(self, max_bytes: usize) -> Result<InflatedForm, Problem> {
        let matrix = self.matrix.ok_or_else(|| {
            invalid_part("matrix", "a Matrix Market, Harwell-Boeing or NumPy file", "nothing")
        })?;
        let inflate = |name: &str, part: Vec<u8>| {
            inflate_if_gzip(part, max_bytes).map_err(|mut problem| {
                problem.detail = format!("part `{name}`: {}", problem.detail);
                problem
            })
        };
        let matrix = inflate("matrix", matrix)?;
        let vector = self.vector.map(|vector| inflate("vector", vector)).transpose()?;
        Ok(InflatedForm { matrix, vector, options: self.options })
    }
}

/// Decompresses `part` if it starts with the gzip magic number, whatever its declared type.
/// `max_bytes` also limits the decompressed size of a NumPy archive.
///
/// # Errors
/// See [`body::inflate`].
pub fn inflate_if_gzip(part: Vec<u8>, max_bytes: usize) -> Result<Vec<u8>, Problem> {
    let file = match part.starts_with(&GZIP_MAGIC) {
        true => body::inflate(&part, max_bytes)?,
        false => part,
    };
    check_inflated_size(&file, max_bytes)?;
    Ok(file)
}

/// Checks the decompressed size of a NumPy archive. Other files always pass.
///
/// # Errors
/// 413 if the size exceeds `max_bytes`.
pub fn check_inflated_size(file: &[u8], max_bytes: usize) -> Result<(), Problem> {
    match inflated_bytes(file).is_some_and(|bytes| bytes > max_bytes as u64) {
        true => Err(body::too_large(max_bytes)),
        false => Ok(()),
    }
}

fn invalid_part(name: &str, expected: &str, found: &str) -> Problem {
    let detail = format!("part `{name}`: expected {expected}, found {found}");
    let entry = ProblemEntry {
        pointer: name.to_owned(),
        detail: detail.clone(),
        expected: Some(expected.to_owned()),
        found: Some(found.to_owned()),
        current: None,
    };
    Problem { errors: vec![entry], ..Problem::new(ProblemKind::InvalidRequest, detail) }
}
