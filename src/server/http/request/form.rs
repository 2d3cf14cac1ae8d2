//! Parsing of `multipart/form-data` uploads with the parts `matrix`, `vector`, `initial_guess` and
//! `options`, as sent by `curl -F matrix=@A.mtx -F vector=@b.mtx`. A resistor network has the parts
//! `edges`, `ground` and `inject` instead of the first three.

use actix_multipart::{Field, Multipart};
use actix_web::HttpRequest;
use actix_web::web::Payload;
use futures_util::StreamExt;
use weir_formats::numpy::inflated_bytes;
use weir_policy::request_memory::Reservation;
use weir_protocol::parse::decoded_bytes;
use weir_protocol::parse::spelling::expected_name;
use weir_protocol::problem::{Problem, ProblemEntry, ProblemKind};
use weir_protocol::solve::edge_table::NetworkParts;
use weir_protocol::solve::options::{Options, RequestOptions};
use weir_runtime::system_files::GZIP_MAGIC;

use crate::request::body::{self, BodyLimits, BodyMeter};
use crate::request::raw::RawRequest;

/// Maximum number of form parts. Only `ground` and `inject` can be repeated.
const MAX_PARTS: usize = 256;
const PART_NAMES: [&str; 7] =
    ["matrix", "vector", "initial_guess", "options", "edges", "ground", "inject"];

/// The raw bytes of the parts of a multipart upload, possibly still gzip-compressed.
#[derive(Debug, Default)]
pub(crate) struct Form {
    matrix: Option<Vec<u8>>,
    vector: Option<Vec<u8>>,
    initial_guess: Option<Vec<u8>>,
    options: Option<Vec<u8>>,
    edges: Option<Vec<u8>>,
    ground: Vec<Vec<u8>>,
    inject: Vec<Vec<u8>>,
}

/// The `matrix`, `vector` and `options` parts of a multipart upload, after any gzip files have been
/// decompressed.
#[derive(Debug)]
pub(crate) struct InflatedForm {
    pub matrix: Vec<u8>,
    pub vector: Option<Vec<u8>>,
    pub options: Option<Vec<u8>>,
}

impl Form {
    /// Reads the parts of a multipart request body into memory.
    ///
    /// # Errors
    /// Those of [`BodyMeter::next_chunk`], and 422 for an unknown or duplicate part.
    pub(crate) async fn read(
        request: &HttpRequest,
        payload: Payload,
        meter: &mut BodyMeter,
        limits: &BodyLimits,
    ) -> Result<Self, Problem> {
        let mut parts = Multipart::new(request.headers(), payload);
        let mut form = Self::default();
        for _ in 0..=MAX_PARTS {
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
            format!(
                "the form has more than {MAX_PARTS} parts; send the injections as one table in a part `inject`"
            ),
        ))
    }

    async fn read_part(&mut self, mut part: Field, meter: &mut BodyMeter) -> Result<(), Problem> {
        let name: String = part.name().unwrap_or_default().chars().take(40).collect();
        let content = match name.as_str() {
            "matrix" => unique_part(&mut self.matrix, &name)?,
            "vector" => unique_part(&mut self.vector, &name)?,
            "initial_guess" => unique_part(&mut self.initial_guess, &name)?,
            "options" => unique_part(&mut self.options, &name)?,
            "edges" => unique_part(&mut self.edges, &name)?,
            "ground" => repeated_part(&mut self.ground),
            "inject" => repeated_part(&mut self.inject),
            _ => {
                let expected = expected_name(&name, &PART_NAMES, "part");
                return Err(invalid_part(&name, &expected, "another part"));
            }
        };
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
    /// Fails if parts are missing or conflict, a file cannot be decompressed, or `options` is invalid.
    pub(crate) fn into_raw_request(
        mut self,
        query_options: RequestOptions,
        max_bytes: usize,
        memory: &mut Reservation,
    ) -> Result<RawRequest, Problem> {
        let options = match self.options.take() {
            Some(options) => {
                memory.grow(decoded_bytes::<Options>(&options))?;
                query_options.with_json(&options, "options")?
            }
            None => query_options,
        };

        let Some(edges) = self.edges else {
            let initial_guess = self.initial_guess.take();
            let initial_guess = initial_guess
                .map(|part| inflate_part("initial_guess", part, max_bytes, memory))
                .transpose()?;
            let InflatedForm { matrix, vector, .. } = self.inflate(max_bytes, memory)?;
            return Ok(RawRequest::Files { matrix, vector, initial_guess, options });
        };

        if self.initial_guess.is_some() {
            return Err(invalid_part("initial_guess", "no such part with `edges`", "one"));
        }
        if self.matrix.is_some() || self.vector.is_some() {
            return Err(invalid_part("edges", "either `edges`, or `matrix` and `vector`", "both"));
        }
        let edges = inflate_if_gzip(edges, max_bytes, memory)?;
        let inject =
            self.inject.into_iter().map(|part| inflate_part("inject", part, max_bytes, memory));
        let parts =
            NetworkParts { edges, ground: self.ground, inject: inject.collect::<Result<_, _>>()? };
        Ok(RawRequest::Network(parts, options))
    }

    /// Decompresses the `matrix` and `vector` parts if they are gzip files, each to at most
    /// `max_bytes` bytes.
    ///
    /// # Errors
    /// Fails if `matrix` is missing, another part is present, or a file is invalid gzip or too large.
    pub(crate) fn inflate(
        self,
        max_bytes: usize,
        memory: &mut Reservation,
    ) -> Result<InflatedForm, Problem> {
        let matrix = self.matrix.ok_or_else(|| {
            invalid_part("matrix", "a Matrix Market, Harwell-Boeing or NumPy file", "nothing")
        })?;
        if self.edges.is_some() || !self.ground.is_empty() || !self.inject.is_empty() {
            let found = "a matrix with `edges`, `ground` or `inject`";
            return Err(invalid_part("matrix", "either a matrix or a resistor network", found));
        }
        if self.initial_guess.is_some() {
            return Err(invalid_part("initial_guess", "no such part at this endpoint", "one"));
        }
        let matrix = inflate_part("matrix", matrix, max_bytes, memory)?;
        let vector =
            self.vector.map(|part| inflate_part("vector", part, max_bytes, memory)).transpose()?;
        Ok(InflatedForm { matrix, vector, options: self.options })
    }
}

fn inflate_part(
    name: &str,
    part: Vec<u8>,
    max_bytes: usize,
    memory: &mut Reservation,
) -> Result<Vec<u8>, Problem> {
    inflate_if_gzip(part, max_bytes, memory).map_err(|mut problem| {
        problem.detail = format!("part `{name}`: {}", problem.detail);
        problem
    })
}

/// Decompresses `part` if it starts with the gzip magic number, whatever its declared type.
/// `max_bytes` also limits the decompressed size of a NumPy archive.
///
/// # Errors
/// See [`body::inflate`].
pub(crate) fn inflate_if_gzip(
    part: Vec<u8>,
    max_bytes: usize,
    memory: &mut Reservation,
) -> Result<Vec<u8>, Problem> {
    let file =
        if part.starts_with(&GZIP_MAGIC) { body::inflate(&part, max_bytes, memory)? } else { part };
    check_inflated_size(&file, max_bytes)?;
    Ok(file)
}

/// Checks the decompressed size of a NumPy archive. Other files always pass.
///
/// # Errors
/// 413 if the size exceeds `max_bytes`.
pub(crate) fn check_inflated_size(file: &[u8], max_bytes: usize) -> Result<(), Problem> {
    if inflated_bytes(file).is_some_and(|bytes| bytes > max_bytes as u64) {
        Err(body::too_large(max_bytes))
    } else {
        Ok(())
    }
}

fn unique_part<'f>(slot: &'f mut Option<Vec<u8>>, name: &str) -> Result<&'f mut Vec<u8>, Problem> {
    if slot.is_some() {
        Err(invalid_part(name, "this part at most once", "a duplicate"))
    } else {
        Ok(slot.insert(vec![]))
    }
}

fn repeated_part(parts: &mut Vec<Vec<u8>>) -> &mut Vec<u8> {
    parts.push(vec![]);
    parts.last_mut().expect("a part was just added")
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
