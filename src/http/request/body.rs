//! Request bodies: how much of one is taken, for how long it may keep us waiting, and what it claims
//! to be. All bodies together stay within one budget of memory.

use std::io::Read;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use actix_web::HttpRequest;
use actix_web::http::header::{CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, HeaderName};
use actix_web::web::{Bytes, Payload};
use futures_util::future::{Either, select};
use futures_util::{Stream, StreamExt};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::protocol::problem::{Problem, ProblemKind};
use crate::runtime::clock::Clock;

/// So much needs no room: small requests are served beside whatever fills the budget.
pub const UNMETERED_BYTES: usize = 32 << 10;

/// Room for a body before anything of it has come, and what has to come before there is room for all that is announced.
const INITIAL_CAPACITY: usize = 8 << 10;
const PREALLOCATION_THRESHOLD: usize = 1 << 20;

/// As many bytes a second must come, within each idle limit: a trickle is ended, however fast it began.
const MIN_BYTES_PER_SECOND: f64 = 10_240.0;

/// Members of a gzip body for each KiB of it, and some for small ones: made of empty ones it would be all work and no
/// text.
const GZIP_MEMBERS_PER_KIB: usize = 2;
const BASE_GZIP_MEMBERS: usize = 64;

/// What bodies may cost.
#[derive(Debug, Clone)]
pub struct BodyLimits {
    /// Of one body, as it arrives and as it inflates.
    pub max_bytes: usize,
    /// A body from which nothing arrives for this long is given up.
    pub idle_timeout: Duration,
    /// KiB that all bodies together may hold.
    pub budget: Arc<Semaphore>,
    pub clock: Clock,
}

/// Counts what one body takes, or what else is read until it is whole, and holds its share of the budget.
#[derive(Debug)]
pub struct BodyMeter {
    limits: BodyLimits,
    bytes_read: usize,
    permit: Option<OwnedSemaphorePermit>,
    reserved_kib: usize,
    /// For how long it has kept us waiting lately, and how much has come meanwhile.
    rate_window: (Duration, usize),
}

/// What a body claims to be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BodyKind {
    Json,
    /// JSON, one text a line.
    Ndjson,
    MatrixMarket,
    /// An archive of NumPy arrays.
    Numpy,
    Form,
}

impl BodyKind {
    /// What may describe a system.
    pub const FOR_SYSTEMS: [Self; 4] = [Self::Json, Self::MatrixMarket, Self::Numpy, Self::Form];
    /// What may hold updates of costs.
    pub const FOR_UPDATES: [Self; 3] = [Self::Json, Self::Ndjson, Self::Numpy];

    fn from_content_type(content_type: &str) -> Option<Self> {
        match content_type {
            "application/json" => Some(Self::Json),
            "application/x-ndjson" => Some(Self::Ndjson),
            "text/x-matrix-market" | "application/x-matrix-market" => Some(Self::MatrixMarket),
            "application/x-npz" => Some(Self::Numpy),
            "multipart/form-data" => Some(Self::Form),
            _ => None,
        }
    }

    fn hint(self) -> &'static str {
        match self {
            Self::Json => "application/json (may be gzip)",
            Self::Ndjson => "application/x-ndjson (one JSON text a line)",
            Self::MatrixMarket => "text/x-matrix-market (may be gzip)",
            Self::Numpy => "application/x-npz (arrays as `numpy.savez` writes them)",
            Self::Form => "multipart/form-data with the parts `matrix`, `vector` and `options`",
        }
    }
}

/// How a body is encoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BodyEncoding {
    Plain,
    Gzip,
}

impl BodyMeter {
    /// Meters a body that announces its length, if it does.
    ///
    /// # Errors
    /// 413 when it announces more than the limit.
    pub fn new(request: &HttpRequest, limits: &BodyLimits) -> Result<Self, Problem> {
        let content_length =
            header(request, &CONTENT_LENGTH).and_then(|text| text.parse::<u64>().ok());
        if content_length.is_some_and(|content_length| content_length > limits.max_bytes as u64) {
            return Err(too_large(limits.max_bytes));
        }
        Ok(Self::for_message(limits))
    }

    /// Meters something that is read in parts and announces nothing.
    pub fn for_message(limits: &BodyLimits) -> Self {
        let rate_window = (Duration::ZERO, 0);
        Self { limits: limits.clone(), bytes_read: 0, permit: None, reserved_kib: 0, rate_window }
    }

    /// The next piece of a body; `None` at its end.
    ///
    /// # Errors
    /// 408 when nothing arrives, 413 beyond the limit, 503 beyond the budget, 400 when it breaks off.
    pub async fn next_chunk<E: std::fmt::Display>(
        &mut self,
        body: &mut (impl Stream<Item = Result<Bytes, E>> + Unpin),
    ) -> Result<Option<Bytes>, Problem> {
        let started = self.limits.clock.now();
        let Some(chunk) = with_idle_timeout(&self.limits, body.next()).await? else {
            return Ok(None);
        };
        let waited = self.limits.clock.now().since(started);
        let chunk = chunk.map_err(|error| {
            Problem::new(ProblemKind::MalformedBody, format!("the body broke off: {error}"))
        })?;
        self.record_progress(chunk.len(), waited)?;
        self.bytes_read += chunk.len();
        self.reserve(self.bytes_read)?;
        Ok(Some(chunk))
    }

    /// Counts what has come after it was waited for so long. Time in which nobody read does not count.
    ///
    /// # Errors
    /// 408 when it comes too slowly.
    pub fn record_progress(&mut self, bytes: usize, waited: Duration) -> Result<(), Problem> {
        let (window_elapsed, window_bytes) = &mut self.rate_window;
        *window_elapsed += waited;
        *window_bytes += bytes;
        if *window_elapsed <= self.limits.idle_timeout {
            return Ok(());
        }
        let is_slow = (*window_bytes as f64) < MIN_BYTES_PER_SECOND * window_elapsed.as_secs_f64();
        self.rate_window = (Duration::ZERO, 0);
        if is_slow {
            let detail =
                format!("the body comes more slowly than {MIN_BYTES_PER_SECOND} bytes a second");
            return Err(Problem::new(ProblemKind::BodyTimeout, detail));
        }
        Ok(())
    }

    /// Holds room for so many bytes in all.
    ///
    /// # Errors
    /// 413 beyond the limit, 503 beyond the budget.
    pub fn reserve(&mut self, bytes: usize) -> Result<(), Problem> {
        if bytes > self.limits.max_bytes {
            return Err(too_large(self.limits.max_bytes));
        }
        if bytes <= UNMETERED_BYTES {
            return Ok(());
        }
        let additional_kib = bytes.div_ceil(1_024).saturating_sub(self.reserved_kib);
        let permits = u32::try_from(additional_kib).unwrap_or(u32::MAX);
        let permit =
            Arc::clone(&self.limits.budget).try_acquire_many_owned(permits).map_err(|_| {
                let detail = "the bodies being read fill the memory set aside for them";
                Problem::new(ProblemKind::Busy, detail).with_retry_after(Duration::from_secs(2))
            })?;
        self.reserved_kib += additional_kib;
        match &mut self.permit {
            Some(existing) => existing.merge(permit),
            None => self.permit = Some(permit),
        }
        Ok(())
    }

    /// The room that is held, for as long as what was read is there.
    pub fn into_permit(self) -> Option<OwnedSemaphorePermit> {
        self.permit
    }
}

/// Waits for a part of a body, but not for longer than the idle limit.
pub async fn with_idle_timeout<T>(
    limits: &BodyLimits,
    future: impl Future<Output = T>,
) -> Result<T, Problem> {
    let (future, timeout) = (pin!(future), pin!(limits.clock.sleep(limits.idle_timeout)));
    match select(future, timeout).await {
        Either::Left((output, _)) => Ok(output),
        Either::Right(_) => {
            let seconds = limits.idle_timeout.as_secs_f64();
            let detail = format!("nothing of the body arrived for {seconds} s");
            Err(Problem::new(ProblemKind::BodyTimeout, detail))
        }
    }
}

/// Reads a whole body into memory.
///
/// # Errors
/// As [`BodyMeter::next_chunk`].
pub async fn read_to_end(
    request: &HttpRequest,
    mut payload: Payload,
    meter: &mut BodyMeter,
) -> Result<Vec<u8>, Problem> {
    let content_length: Option<usize> =
        header(request, &CONTENT_LENGTH).and_then(|text| text.parse().ok());
    let max_len = content_length.unwrap_or(meter.limits.max_bytes);
    let mut body = Vec::with_capacity(max_len.min(INITIAL_CAPACITY));
    while let Some(chunk) = meter.next_chunk(&mut payload).await? {
        if body.len() + chunk.len() > body.capacity() {
            // What is promised alone takes no room; a vector that grows leaves as much behind as it becomes.
            let remaining = max_len.saturating_sub(body.len());
            let additional = if body.len() < PREALLOCATION_THRESHOLD {
                body.len().min(remaining)
            } else {
                remaining
            };
            body.reserve_exact(chunk.len().max(additional));
        }
        body.extend_from_slice(&chunk);
    }
    Ok(body)
}

/// What the request's headers say its body is, one of the kinds that are `taken`.
///
/// # Errors
/// 415 for anything else.
pub fn content_format(
    request: &HttpRequest,
    accepted: &[BodyKind],
) -> Result<(BodyKind, BodyEncoding), Problem> {
    let unsupported = |detail: String| {
        let hints: Vec<&str> = accepted.iter().map(|kind| kind.hint()).collect();
        Problem::new(ProblemKind::UnsupportedMediaType, detail)
            .with_hint(format!("send {}", hints.join(", or ")))
    };
    let content_type = header(request, &CONTENT_TYPE).unwrap_or_default();
    let essence = content_type.split(';').next().unwrap_or_default().trim().to_ascii_lowercase();
    let kind = BodyKind::from_content_type(&essence)
        .filter(|kind| accepted.contains(kind))
        .ok_or_else(|| {
            let found = if essence.is_empty() {
                "no content type".to_owned()
            } else {
                format!("`{}`", essence.chars().take(60).collect::<String>())
            };
            unsupported(format!("{found} is not read here"))
        })?;
    let encoding =
        header(request, &CONTENT_ENCODING).unwrap_or_default().trim().to_ascii_lowercase();
    match (encoding.as_str(), kind) {
        ("" | "identity", _) => Ok((kind, BodyEncoding::Plain)),
        ("gzip" | "x-gzip", BodyKind::Json | BodyKind::MatrixMarket) => {
            Ok((kind, BodyEncoding::Gzip))
        }
        ("gzip" | "x-gzip", BodyKind::Form | BodyKind::Ndjson | BodyKind::Numpy) => {
            Err(unsupported("a body of this type is not read in compressed form".to_owned()))
        }
        (other, _) => {
            let truncated: String = other.chars().take(40).collect();
            Err(unsupported(format!("the encoding `{truncated}` is not read here")))
        }
    }
}

/// Inflates a gzip body of at most `max_bytes` bytes. Takes as long as the body is large.
///
/// # Errors
/// 413 beyond the limit, 400 where it is not gzip.
pub fn inflate(body: &[u8], max_bytes: usize) -> Result<Vec<u8>, Problem> {
    let malformed = |detail: String| Problem::new(ProblemKind::MalformedBody, detail);
    let max_members = BASE_GZIP_MEMBERS + GZIP_MEMBERS_PER_KIB * (body.len() >> 10);
    let mut inflated = Vec::with_capacity(body.len().saturating_mul(3).min(max_bytes));
    let mut rest = body;
    for _ in 0..max_members {
        let limit = (max_bytes - inflated.len()) as u64 + 1;
        let mut member = flate2::bufread::GzDecoder::new(rest).take(limit);
        member
            .read_to_end(&mut inflated)
            .map_err(|error| malformed(format!("the body is not gzip: {error}")))?;
        if inflated.len() > max_bytes {
            return Err(too_large(max_bytes));
        }
        rest = member.into_inner().into_inner();
        if rest.is_empty() {
            return Ok(inflated);
        }
    }
    Err(malformed(format!("the body is made of more than {max_members} gzip members")))
}

fn header<'r>(request: &'r HttpRequest, name: &HeaderName) -> Option<&'r str> {
    request.headers().get(name)?.to_str().ok()
}

pub fn too_large(max_bytes: usize) -> Problem {
    let detail = format!(
        "this server takes bodies of at most {max_bytes} bytes, also when they are unpacked"
    );
    Problem::new(ProblemKind::BodyTooLarge, detail)
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    fn gzip(bytes: &[u8]) -> Vec<u8> {
        let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::best());
        encoder.write_all(bytes).unwrap();
        encoder.finish().unwrap()
    }

    #[test]
    fn gzip_bomb_stops_at_the_limit() {
        let bomb = gzip(&vec![0; 10 << 20]);
        assert!(bomb.len() < 20_000);
        assert_eq!(inflate(&bomb, 1 << 20).unwrap_err().kind, ProblemKind::BodyTooLarge);
        assert_eq!(inflate(&bomb, 10 << 20).unwrap().len(), 10 << 20);
    }

    #[test]
    fn too_many_gzip_members_are_rejected() {
        let many = gzip(b"").repeat(10_000);
        let problem = inflate(&many, 1 << 20).unwrap_err();
        assert_eq!(problem.kind, ProblemKind::MalformedBody);
        // As `cat` makes them of some files.
        let some = [gzip(b"1 "), gzip(b""), gzip(b"2")].concat();
        assert_eq!(inflate(&some, 100).unwrap(), b"1 2");
    }

    #[test]
    fn non_gzip_body_is_malformed() {
        assert_eq!(inflate(b"{}", 100).unwrap_err().kind, ProblemKind::MalformedBody);
    }
}
