//! An uploaded form (`multipart/form-data`): the parts `matrix`, `vector` and `options`, so that
//! `curl -F matrix=@A.mtx -F vector=@b.mtx` is a request.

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

/// Most parts of a form; one more than there are names, so that a repeated one is named.
const MAX_PARTS: usize = 4;

/// The parts of a form, as they came.
#[derive(Debug, Default)]
pub struct Form {
    matrix: Option<Vec<u8>>,
    vector: Option<Vec<u8>>,
    options: Option<Vec<u8>>,
}

/// The texts of a form's parts.
#[derive(Debug)]
pub struct InflatedForm {
    pub matrix: Vec<u8>,
    pub vector: Option<Vec<u8>>,
    pub options: Option<Vec<u8>>,
}

impl Form {
    /// Reads all parts into memory.
    ///
    /// # Errors
    /// As [`BodyMeter::next_chunk`], and 422 for a part that is not known or given twice.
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
                    format!("the form cannot be read: {error}"),
                )
            })?;
            form.read_part(part, meter).await?;
        }
        Err(Problem::new(
            ProblemKind::InvalidRequest,
            "the form has more parts than there are names",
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
            return Err(invalid_part(&name, "each part once", "a second one"));
        }
        let content = slot.insert(Vec::new());
        while let Some(chunk) = meter.next_chunk(&mut part).await? {
            content.extend_from_slice(&chunk);
        }
        Ok(())
    }

    /// The texts that the parts are. Parts that are gzip files are inflated, each to at most
    /// `max_bytes` bytes. Options that came `beside` the form count where it has none. Linear in the parts.
    ///
    /// # Errors
    /// A problem that names the part.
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

    /// The parts, inflated where they are gzip files.
    ///
    /// # Errors
    /// As [`into_raw_request`](Self::into_raw_request); the options are not looked into.
    pub fn inflate(self, max_bytes: usize) -> Result<InflatedForm, Problem> {
        let matrix = self.matrix.ok_or_else(|| {
            invalid_part("matrix", "a file: Matrix Market, Harwell-Boeing or NumPy's", "nothing")
        })?;
        let matrix = inflate_if_gzip(matrix, max_bytes)?;
        let vector = self.vector.map(|vector| inflate_if_gzip(vector, max_bytes)).transpose()?;
        Ok(InflatedForm { matrix, vector, options: self.options })
    }
}

/// The text of a file, which may be a gzip file whatever it was announced as. What else inflates when it is read
/// may not become larger, either.
///
/// # Errors
/// As [`body::inflate`].
pub fn inflate_if_gzip(part: Vec<u8>, max_bytes: usize) -> Result<Vec<u8>, Problem> {
    let file = match part.starts_with(&GZIP_MAGIC) {
        true => body::inflate(&part, max_bytes)?,
        false => part,
    };
    check_inflated_size(&file, max_bytes)?;
    Ok(file)
}

/// Checks what a file inflates to while it is read, if it is one that does.
///
/// # Errors
/// 413 beyond the limit.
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
