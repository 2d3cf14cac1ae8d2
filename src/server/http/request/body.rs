//! Reading of request bodies: size limits, timeouts, content types and gzip decompression. All
//! bodies share one memory budget, of which each tenant may use a part.

use std::io::Read;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use actix_web::HttpRequest;
use actix_web::http::header::{CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, HeaderName};
use actix_web::web::{Bytes, Payload};
use futures_util::future::{Either, select};
use futures_util::{Stream, StreamExt};
use weir_node::{Node, Slot};
use weir_policy::request_memory::{Reservation, UNCHARGED_BYTES};
use weir_protocol::problem::{Problem, ProblemKind};
use weir_protocol::storage::backup::EXPORT_MEDIA_TYPE;
use weir_runtime::clock::Clock;
use weir_solver::advanced::ByteSize;

use crate::request::fair_semaphore::{FairPermit, FairSemaphore};

/// Bodies up to this size bypass the memory budget and the `uploads` quota, so that small requests
/// are served even when those are exhausted.
pub(crate) const UNMETERED_BYTES: usize = 32 << 10;

/// Initial capacity of a body's buffer. The full `Content-Length` is allocated only after
/// `PREALLOCATION_THRESHOLD` bytes have arrived.
const INITIAL_CAPACITY: usize = 8 << 10;
const PREALLOCATION_THRESHOLD: usize = 1 << 20;

/// Minimum data rate of a request body. It is measured over consecutive windows as long as the idle
/// timeout, so a fast start does not make up for a slow continuation.
const MIN_BYTES_PER_SECOND: f64 = 10_240.0;

/// Number of gzip members allowed per KiB of body, in addition to `BASE_GZIP_MEMBERS`. Without a
/// limit, empty members would cost CPU time and never reach the size limit.
const GZIP_MEMBERS_PER_KIB: usize = 2;
const BASE_GZIP_MEMBERS: usize = 64;

/// The limits on reading HTTP request bodies: the maximum size of one, the idle timeout, and the
/// memory budget that all share.
#[derive(Debug, Clone)]
pub struct BodyLimits {
    /// Maximum size of one body, both as received and after decompression.
    pub max_bytes: usize,
    /// Time without data after which a body is rejected.
    pub idle_timeout: Duration,
    /// The memory budget shared by all bodies, at one permit per KiB.
    pub budget: Arc<FairSemaphore>,
    pub clock: Clock,
}

/// Enforces the size limit and minimum data rate of one body or message, and holds its share of the
/// memory budget.
#[derive(Debug)]
pub struct BodyMeter {
    limits: BodyLimits,
    /// The node, as the sender of the body sees it.
    node: Node,
    bytes_read: usize,
    permit: Option<BodyPermit>,
    rate_window: RateWindow,
}

/// The time spent waiting for a body, and the bytes received, since its data rate was last checked.
#[derive(Debug, Default)]
struct RateWindow {
    waited: Duration,
    bytes: usize,
}

/// Counts a large body as an upload, and holds its part of the memory budget.
#[derive(Debug)]
pub(crate) struct BodyPermit {
    memory_kib: FairPermit,
    _upload: Slot,
}

/// The media type of a request body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BodyKind {
    Json,
    /// Newline-delimited JSON.
    Ndjson,
    MatrixMarket,
    /// A NumPy `.npz` archive.
    Numpy,
    Form,
    /// An exported session.
    Export,
}

impl BodyKind {
    /// The media types accepted for a linear system.
    pub(crate) const FOR_SYSTEMS: [Self; 4] =
        [Self::Json, Self::MatrixMarket, Self::Numpy, Self::Form];
    /// The media types accepted for updates.
    pub(crate) const FOR_UPDATES: [Self; 3] = [Self::Json, Self::Ndjson, Self::Numpy];

    fn from_content_type(content_type: &str) -> Option<Self> {
        match content_type {
            "application/json" => Some(Self::Json),
            "application/x-ndjson" => Some(Self::Ndjson),
            "text/x-matrix-market" | "application/x-matrix-market" => Some(Self::MatrixMarket),
            "application/x-npz" => Some(Self::Numpy),
            EXPORT_MEDIA_TYPE => Some(Self::Export),
            "multipart/form-data" => Some(Self::Form),
            _ => None,
        }
    }

    fn hint(self) -> &'static str {
        match self {
            Self::Export => EXPORT_MEDIA_TYPE,
            Self::Json => "application/json (optionally gzip-encoded)",
            Self::Ndjson => "application/x-ndjson (one JSON value per line)",
            Self::MatrixMarket => "text/x-matrix-market (optionally gzip-encoded)",
            Self::Numpy => "application/x-npz (written by `numpy.savez`)",
            Self::Form => "multipart/form-data with the parts `matrix`, `vector` and `options`",
        }
    }
}

/// The `Content-Encoding` of a request body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BodyEncoding {
    Plain,
    Gzip,
}

impl BodyMeter {
    /// Creates a meter for the body of `request`.
    ///
    /// # Errors
    /// 413 if `Content-Length` exceeds the size limit, 429 if the tenant has too many uploads.
    pub fn new(request: &HttpRequest, limits: &BodyLimits, node: &Node) -> Result<Self, Problem> {
        let content_length = content_length(request);
        if content_length.is_some_and(|content_length| content_length > limits.max_bytes) {
            return Err(too_large(limits.max_bytes));
        }
        let mut meter = Self::for_message(limits, node);
        if content_length.is_some_and(|content_length| content_length > UNMETERED_BYTES) {
            // Count the upload now, so that it is rejected before it has been sent.
            meter.reserve_kib(0)?;
        }
        Ok(meter)
    }

    /// Creates a meter for a message of unknown length, such as an NDJSON line or a WebSocket
    /// message.
    pub(crate) fn for_message(limits: &BodyLimits, node: &Node) -> Self {
        Self {
            limits: limits.clone(),
            node: node.clone(),
            bytes_read: 0,
            permit: None,
            rate_window: RateWindow::default(),
        }
    }

    /// Reads the next chunk of `body`. Returns `None` at its end.
    ///
    /// # Errors
    /// 408 if the body is idle or too slow, 400 if it is interrupted, and those of
    /// [`reserve`](Self::reserve).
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
            Problem::new(
                ProblemKind::MalformedBody,
                format!(
                    "the request body was interrupted: {error}; send it again in full (a multipart \
                     form must end with its closing boundary)"
                ),
            )
        })?;
        self.record_progress(chunk.len(), waited)?;
        self.bytes_read += chunk.len();
        self.reserve(self.bytes_read)?;
        Ok(Some(chunk))
    }

    /// Records that `bytes` arrived after a wait of `waited`. Time during which the server was not
    /// reading does not count.
    ///
    /// # Errors
    /// 408 if the data rate is below the minimum.
    pub(crate) fn record_progress(
        &mut self,
        bytes: usize,
        waited: Duration,
    ) -> Result<(), Problem> {
        self.rate_window.waited += waited;
        self.rate_window.bytes += bytes;
        if self.rate_window.waited <= self.limits.idle_timeout {
            return Ok(());
        }

        let window = std::mem::take(&mut self.rate_window);
        let is_slow = (window.bytes as f64) < MIN_BYTES_PER_SECOND * window.waited.as_secs_f64();
        if is_slow {
            let detail = format!(
                "the upload is slower than {} KiB/s; retry over a faster connection",
                MIN_BYTES_PER_SECOND / 1024.0
            );
            return Err(Problem::new(ProblemKind::BodyTimeout, detail));
        }
        Ok(())
    }

    /// Grows the memory reservation to a total of `bytes`.
    ///
    /// # Errors
    /// 413 if `bytes` exceeds the size limit, 429 if the tenant has too many uploads, 503 if the
    /// memory budget is exhausted.
    pub fn reserve(&mut self, bytes: usize) -> Result<(), Problem> {
        if bytes > self.limits.max_bytes {
            return Err(too_large(self.limits.max_bytes));
        }
        if bytes <= UNMETERED_BYTES {
            return Ok(());
        }
        let reserved_kib = self.permit.as_ref().map_or(0, |permit| permit.memory_kib.count());
        self.reserve_kib(bytes.div_ceil(1_024).saturating_sub(reserved_kib))
    }

    /// Reserves `additional` KiB. The first call counts the body as an upload.
    fn reserve_kib(&mut self, additional: usize) -> Result<(), Problem> {
        let memory_kib =
            self.limits.budget.try_acquire(&self.node.share(), additional).ok_or_else(|| {
                let detail = "the memory for the tenant's request bodies is exhausted; retry \
                              later, or increase `--max-body-memory`";
                Problem::new(ProblemKind::Busy, detail).with_retry_after(Duration::from_secs(2))
            })?;
        match &mut self.permit {
            Some(permit) => permit.memory_kib.merge(memory_kib),
            None => {
                self.permit = Some(BodyPermit { memory_kib, _upload: self.node.begin_upload()? });
            }
        }
        Ok(())
    }

    /// Returns the share of the request body memory budget that was reserved while reading, if any.
    /// Hold it for as long as the data that was read.
    pub(crate) fn into_permit(self) -> Option<BodyPermit> {
        self.permit
    }
}

/// Awaits `future`, or fails with 408 after the idle timeout.
pub(crate) async fn with_idle_timeout<T>(
    limits: &BodyLimits,
    future: impl Future<Output = T>,
) -> Result<T, Problem> {
    let future = pin!(future);
    let timeout = pin!(limits.clock.sleep(limits.idle_timeout));
    match select(future, timeout).await {
        Either::Left((output, _)) => Ok(output),
        Either::Right(_) => {
            let seconds = limits.idle_timeout.as_secs_f64();
            let detail = format!(
                "the request body timed out after {seconds} s without data; retry the request"
            );
            Err(Problem::new(ProblemKind::BodyTimeout, detail))
        }
    }
}

/// Reads a whole body into memory.
///
/// # Errors
/// See [`BodyMeter::next_chunk`].
pub async fn read_to_end(
    request: &HttpRequest,
    mut payload: Payload,
    meter: &mut BodyMeter,
) -> Result<Vec<u8>, Problem> {
    let max_len = content_length(request).unwrap_or(meter.limits.max_bytes);
    let mut body = Vec::with_capacity(max_len.min(INITIAL_CAPACITY));
    while let Some(chunk) = meter.next_chunk(&mut payload).await? {
        if body.len() + chunk.len() > body.capacity() {
            // Do not allocate on `Content-Length` alone. Past the threshold, allocate the rest at
            // once: repeated doubling would leave behind as much freed memory as the final size.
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

/// Returns the media type and encoding of the request body.
///
/// # Errors
/// 415 if the media type is not in `accepted` or the encoding is unsupported.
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
                "(none)".to_owned()
            } else {
                format!("`{}`", essence.chars().take(60).collect::<String>())
            };
            unsupported(format!("unsupported content type {found}"))
        })?;

    let encoding =
        header(request, &CONTENT_ENCODING).unwrap_or_default().trim().to_ascii_lowercase();
    match (encoding.as_str(), kind) {
        ("" | "identity", _) => Ok((kind, BodyEncoding::Plain)),
        ("gzip" | "x-gzip", BodyKind::Json | BodyKind::MatrixMarket) => {
            Ok((kind, BodyEncoding::Gzip))
        }
        (
            "gzip" | "x-gzip",
            BodyKind::Form | BodyKind::Ndjson | BodyKind::Numpy | BodyKind::Export,
        ) => Err(unsupported(
            "`Content-Encoding: gzip` is not supported for this content type".to_owned(),
        )
        .with_hint("send the body uncompressed, without `Content-Encoding`")),
        (other, _) => {
            let truncated: String = other.chars().take(40).collect();
            Err(unsupported(format!("unsupported content encoding `{truncated}`")).with_hint(
                "send the body uncompressed, without `Content-Encoding`; JSON and Matrix Market \
                 bodies can also use `gzip`",
            ))
        }
    }
}

/// Decompresses a gzip body to at most `max_bytes` bytes, in time linear in its size. Adds
/// them to `memory` in small steps.
///
/// # Errors
/// 413 if the result exceeds `max_bytes`, 400 if the body is not valid gzip or has too many
/// members, 503 if memory is short.
pub fn inflate(
    body: &[u8],
    max_bytes: usize,
    memory: &mut Reservation,
) -> Result<Vec<u8>, Problem> {
    let malformed = |detail: String| Problem::new(ProblemKind::MalformedBody, detail);
    let max_members = BASE_GZIP_MEMBERS + GZIP_MEMBERS_PER_KIB * (body.len() >> 10);
    let mut inflated = Vec::with_capacity(body.len().saturating_mul(3).min(max_bytes));
    let mut rest = body;

    for _ in 0..max_members {
        // One byte more than fits shows that the body is too large.
        let limit = (max_bytes - inflated.len()) as u64 + 1;
        let mut member = flate2::bufread::GzDecoder::new(rest).take(limit);
        let invalid = |error| {
            malformed(format!(
                "the uploaded data is not valid gzip: {error}; compress it again, or send it \
                 uncompressed and without `Content-Encoding`"
            ))
        };
        loop {
            let mut step = member.by_ref().take(UNCHARGED_BYTES);
            let count = step.read_to_end(&mut inflated).map_err(invalid)?;
            if count == 0 {
                break;
            }
            memory.grow(count as u64)?;
        }

        if inflated.len() > max_bytes {
            return Err(too_large(max_bytes));
        }
        rest = member.into_inner().into_inner();
        if rest.is_empty() {
            return Ok(inflated);
        }
    }

    Err(malformed(format!(
        "the body has more than {max_members} gzip members; compress it as a single member"
    )))
}

pub(crate) fn content_length(request: &HttpRequest) -> Option<usize> {
    header(request, &CONTENT_LENGTH)?.parse().ok()
}

fn header<'r>(request: &'r HttpRequest, name: &HeaderName) -> Option<&'r str> {
    request.headers().get(name)?.to_str().ok()
}

pub fn too_large(max_bytes: usize) -> Problem {
    let detail = format!(
        "the body exceeds the limit of {}, which also applies after decompression; \
         send less data, or increase `--max-body`",
        ByteSize(max_bytes as u64)
    );
    Problem::new(ProblemKind::BodyTooLarge, detail)
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use weir_policy::access::Caller;
    use weir_policy::request_memory::{Purpose, RequestMemory};

    use super::*;

    fn inflate(body: &[u8], max_bytes: usize) -> Result<Vec<u8>, Problem> {
        let budget = RequestMemory::new(u64::MAX, Default::default());
        super::inflate(
            body,
            max_bytes,
            &mut budget.reservation(Caller::anonymous(), Purpose::Input),
        )
    }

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
        // A few members, as produced by `cat a.gz b.gz`, are accepted.
        let some = [gzip(b"1 "), gzip(b""), gzip(b"2")].concat();
        assert_eq!(inflate(&some, 100).unwrap(), b"1 2");
    }

    #[test]
    fn non_gzip_body_is_malformed() {
        assert_eq!(inflate(b"{}", 100).unwrap_err().kind, ProblemKind::MalformedBody);
    }
}
