//! Decodes request bodies into sessions that are ready to open. Bodies are read on the HTTP
//! threads. Parsing, matrix assembly and analysis run on the blocking pool, with bounded
//! concurrency and memory.

mod block;
mod entries;

pub use block::BlockResponse;
pub use entries::EntriesJob;

use std::sync::Arc;
use std::time::Duration;

use actix_web::HttpRequest;
use actix_web::web::{self, Payload};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::http::request::body::{self, BodyEncoding, BodyKind, BodyLimits, BodyMeter};
use crate::http::request::form::{Form, inflate_if_gzip};
use crate::http::request::raw::RawRequest;
use crate::protocol::options::RequestOptions;
use crate::protocol::problem::{Problem, ProblemKind};
use crate::protocol::system::ReplacementRequest;
use crate::session::prepared::PreparedSession;

/// Maximum size of an uncompressed body or message that may be decoded on the HTTP thread. Up to
/// this size, that is faster than a round trip to the blocking pool.
pub const MAX_INLINE_DECODE_BYTES: usize = 64 << 10;

/// Maximum number of queries in progress: requests for entries, and block solves. Most are queued,
/// and each holds its input in memory.
const MAX_PENDING_QUERIES: usize = 16;

/// Reads and decodes request bodies with bounded concurrency and memory.
#[derive(Debug, Clone)]
pub struct RequestDecoder {
    limits: BodyLimits,
    decode_slots: Arc<Semaphore>,
    queue_slots: Arc<Semaphore>,
    query_queue_slots: Arc<Semaphore>,
    query_compute_slots: Arc<Semaphore>,
    memory: DecodeBudget,
}

/// The memory budget for decoded data, separate from that for raw bodies. A request reserves its
/// whole share at once, so requests cannot deadlock.
#[derive(Debug, Clone)]
struct DecodeBudget {
    available_kib: Arc<Semaphore>,
    max_kib: u32,
}

impl DecodeBudget {
    fn new(max_bytes: usize) -> Self {
        let max_kib = u32::try_from(max_bytes.div_ceil(1_024)).unwrap_or(u32::MAX);
        Self { available_kib: Arc::new(Semaphore::new(max_kib as usize)), max_kib }
    }

    /// Waits until `bytes` are free and reserves them. A request for more than the whole budget
    /// gets the whole budget.
    async fn reserve(&self, bytes: u64) -> OwnedSemaphorePermit {
        let kib = u32::try_from(bytes.div_ceil(1_024)).unwrap_or(u32::MAX);
        let reserved = Arc::clone(&self.available_kib).acquire_many_owned(kib.min(self.max_kib));
        reserved.await.expect("this semaphore is never closed")
    }
}

impl RequestDecoder {
    /// Creates a decoder that decodes at most `max_concurrent` bodies at a time, into at most
    /// `max_decoded_bytes` in total, and queues up to `max_queued` more.
    pub fn new(
        limits: BodyLimits,
        max_concurrent: usize,
        max_decoded_bytes: usize,
        max_queued: usize,
    ) -> Self {
        Self {
            limits,
            memory: DecodeBudget::new(max_decoded_bytes),
            decode_slots: Arc::new(Semaphore::new(max_concurrent)),
            queue_slots: Arc::new(Semaphore::new(max_concurrent + max_queued)),
            query_queue_slots: Arc::new(Semaphore::new(MAX_PENDING_QUERIES)),
            // Queries get half as many slots as decoding, rounded up, so that they leave CPU time
            // for creating sessions.
            query_compute_slots: Arc::new(Semaphore::new(max_concurrent.div_ceil(2))),
        }
    }

    /// Reads the request body and prepares its session. `pairs` are the options from the query
    /// string.
    ///
    /// # Errors
    /// Fails if the options or the body are invalid, or if a limit is exceeded.
    pub async fn read_session(
        &self,
        request: &HttpRequest,
        payload: Payload,
        pairs: &[(String, String)],
    ) -> Result<PreparedSession, Problem> {
        let format = body::content_format(request, &BodyKind::FOR_SYSTEMS)?;
        let pairs = pairs.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let options = RequestOptions::from_query(pairs)?;
        Ok(self.read_system(request, payload, format, options, prepare_session).await?.0)
    }

    /// Reads the request body as a system that replaces a session's. Hold the reservation until the
    /// session has applied or rejected it.
    ///
    /// # Errors
    /// Fails if the body is invalid or a limit is exceeded.
    pub async fn read_replacement(
        &self,
        request: &HttpRequest,
        payload: Payload,
    ) -> Result<(ReplacementRequest, MemoryReservation), Problem> {
        let format = body::content_format(request, &BodyKind::FOR_SYSTEMS)?;
        let prepare = |raw| match raw {
            RawRequest::Json(text, _) => ReplacementRequest::from_json(&text),
            files => Ok(ReplacementRequest::from_upload(files.decode()?.assemble()?)),
        };
        self.read_system(request, payload, format, RequestOptions::default(), prepare).await
    }

    /// Reads a body that holds a system in any format, and runs `prepare` on the blocking pool.
    async fn read_system<T: Send + 'static>(
        &self,
        request: &HttpRequest,
        payload: Payload,
        (kind, encoding): (BodyKind, BodyEncoding),
        options: RequestOptions,
        prepare: fn(RawRequest) -> Result<T, Problem>,
    ) -> Result<(T, MemoryReservation), Problem> {
        let mut meter = BodyMeter::new(request, &self.limits)?;
        let max_bytes = self.limits.max_bytes;
        match kind {
            // NDJSON cannot occur here: `content_format` has rejected it.
            BodyKind::Json | BodyKind::Ndjson => {
                let bytes = body::read_to_end(request, payload, &mut meter).await?;
                self.decode_system(meter, prepare, move || {
                    Ok(RawRequest::Json(decompress(bytes, encoding, max_bytes)?, options))
                })
                .await
            }
            BodyKind::MatrixMarket | BodyKind::Numpy => {
                let bytes = body::read_to_end(request, payload, &mut meter).await?;
                self.decode_system(meter, prepare, move || {
                    let matrix =
                        inflate_if_gzip(decompress(bytes, encoding, max_bytes)?, max_bytes)?;
                    Ok(RawRequest::Files { matrix, vector: None, initial_guess: None, options })
                })
                .await
            }
            BodyKind::Form => {
                let form = Form::read(request, payload, &mut meter, &self.limits).await?;
                self.decode_system(meter, prepare, move || {
                    form.into_raw_request(options, max_bytes)
                })
                .await
            }
        }
    }

    /// Reads a whole body and decodes it with `decode`. Small, uncompressed bodies are decoded
    /// inline. Others are decoded on the blocking pool, after the memory that `estimate_bytes`
    /// predicts has been reserved.
    ///
    /// # Errors
    /// Fails if the body cannot be read or decoded, or if a limit is exceeded.
    pub async fn read_and_decode<T: Send + 'static>(
        &self,
        request: &HttpRequest,
        payload: Payload,
        encoding: BodyEncoding,
        estimate_bytes: impl FnOnce(&[u8]) -> u64,
        decode: impl FnOnce(&[u8]) -> Result<T, Problem> + Send + 'static,
    ) -> Result<T, Problem> {
        let mut meter = BodyMeter::new(request, &self.limits)?;
        let bytes = body::read_to_end(request, payload, &mut meter).await?;
        if encoding == BodyEncoding::Plain && bytes.len() <= MAX_INLINE_DECODE_BYTES {
            return decode(&bytes);
        }
        let slot = self.slot().await?;
        let max_bytes = self.limits.max_bytes;
        let (bytes, guards) =
            run_blocking(move || Ok((decompress(bytes, encoding, max_bytes)?, (slot, meter))))
                .await?;
        let memory = self.memory.reserve(estimate_bytes(&bytes)).await;
        run_blocking(move || {
            let _guards = (guards, memory);
            decode(&bytes)
        })
        .await
    }

    /// Runs `decode` on the blocking pool, for a message that is too large to decode inline.
    ///
    /// # Errors
    /// 503 if the decode queue is full.
    pub async fn decode_in_background<T: Send + 'static>(
        &self,
        decode: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Problem> {
        let slot = self.slot().await?;
        run_blocking(move || {
            let _guards = slot;
            Ok(decode())
        })
        .await
    }

    /// Prepares a session from a JSON solve request. `permit` is the memory reservation for `text`.
    ///
    /// # Errors
    /// Fails if the request is invalid or the decode queue is full.
    pub async fn prepare_from_json(
        &self,
        text: String,
        permit: Option<OwnedSemaphorePermit>,
    ) -> Result<PreparedSession, Problem> {
        let options = RequestOptions::default();
        let unpack = move || Ok(RawRequest::Json(text.into_bytes(), options));
        Ok(self.decode_system(permit, prepare_session, unpack).await?.0)
    }

    /// Returns the maximum size of one body or message, in bytes.
    pub fn max_bytes(&self) -> usize {
        self.limits.max_bytes
    }

    /// Creates a meter that enforces the size limit, minimum data rate and memory budget for one
    /// NDJSON line or WebSocket message.
    pub fn new_meter(&self) -> BodyMeter {
        BodyMeter::for_message(&self.limits)
    }

    /// Waits until fewer than the maximum number of request bodies are being decoded, and returns
    /// the permits to decode one. Fails with 503 if too many are already waiting.
    async fn slot(&self) -> Result<(OwnedSemaphorePermit, OwnedSemaphorePermit), Problem> {
        let queue_permit = Arc::clone(&self.queue_slots).try_acquire_owned().map_err(|_| {
            Problem::new(
                ProblemKind::Busy,
                "too many requests are waiting to be decoded; retry later",
            )
            .with_retry_after(Duration::from_secs(1))
        })?;
        let slot = Arc::clone(&self.decode_slots).acquire_owned().await;
        Ok((queue_permit, slot.expect("this semaphore is never closed")))
    }

    /// Takes a position in the queue of queries. Fails with 503 if the queue is full.
    fn query_queue_permit(&self) -> Result<OwnedSemaphorePermit, Problem> {
        Arc::clone(&self.query_queue_slots).try_acquire_owned().map_err(|_| {
            let detail =
                "too many block solves and requests for entries are in progress; retry later";
            Problem::new(ProblemKind::Busy, detail).with_retry_after(Duration::from_secs(1))
        })
    }

    /// Runs `unpack` and `prepare` on the blocking pool. `guard`, the body's memory reservation, is
    /// held until that is done.
    async fn decode_system<H: Send + 'static, T: Send + 'static>(
        &self,
        guard: H,
        prepare: fn(RawRequest) -> Result<T, Problem>,
        unpack: impl FnOnce() -> Result<RawRequest, Problem> + Send + 'static,
    ) -> Result<(T, MemoryReservation), Problem> {
        self.decode_with(guard, unpack, RawRequest::max_decoded_bytes, prepare).await
    }

    /// Runs `unpack` and then `prepare` on the blocking pool, and reserves `estimate_bytes` of
    /// memory in between. Returns the result with that reservation.
    async fn decode_with<H: Send + 'static, U: Send + 'static, T: Send + 'static>(
        &self,
        guard: H,
        unpack: impl FnOnce() -> Result<U, Problem> + Send + 'static,
        estimate_bytes: impl FnOnce(&U) -> u64 + Send + 'static,
        prepare: impl FnOnce(U) -> Result<T, Problem> + Send + 'static,
    ) -> Result<(T, MemoryReservation), Problem> {
        let guards = (self.slot().await?, guard);
        // The job owns its guards, because it keeps running even if the client disconnects.
        let (raw, bytes, guards) = run_blocking(move || {
            let raw = unpack()?;
            let bytes = estimate_bytes(&raw);
            Ok((raw, bytes, guards))
        })
        .await?;
        let memory = self.memory.reserve(bytes).await;
        run_blocking(move || {
            let _guards = guards;
            Ok((prepare(raw)?, MemoryReservation::new(bytes, memory)))
        })
        .await
    }
}

/// Memory set aside for the arrays decoded from one request body. It returns to the server's shared
/// budget when dropped.
#[derive(Debug)]
pub struct MemoryReservation {
    bytes: u64,
    permit: OwnedSemaphorePermit,
}

impl MemoryReservation {
    /// Creates a memory reservation from the semaphore `permit` (one unit per KiB) obtained for
    /// `bytes`. It covers less if `bytes` exceeds the whole budget.
    fn new(bytes: u64, permit: OwnedSemaphorePermit) -> Self {
        Self { bytes: bytes.min(1_024 * permit.num_permits() as u64), permit }
    }

    /// Returns all but `bytes` to the budget.
    fn shrink_to(&mut self, bytes: u64) {
        self.bytes = self.bytes.min(bytes);
        let excess_kib = self.permit.num_permits() - self.bytes.div_ceil(1_024) as usize;
        drop(self.permit.split(excess_kib));
    }
}

fn prepare_session(raw: RawRequest) -> Result<PreparedSession, Problem> {
    raw.decode()?.assemble()?.try_into()
}

async fn run_blocking<T: Send + 'static>(
    job: impl FnOnce() -> Result<T, Problem> + Send + 'static,
) -> Result<T, Problem> {
    web::block(job).await.map_err(|_| {
        Problem::new(
            ProblemKind::Internal,
            "decoding the body failed unexpectedly; please report this bug",
        )
    })?
}

fn decompress(body: Vec<u8>, encoding: BodyEncoding, max_bytes: usize) -> Result<Vec<u8>, Problem> {
    match encoding {
        BodyEncoding::Plain => Ok(body),
        BodyEncoding::Gzip => body::inflate(&body, max_bytes),
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn budget_serializes_large_bodies_and_admits_small_ones() {
        let memory = DecodeBudget::new(1 << 20);
        let large = memory.reserve(900 << 10).now_or_never().expect("the budget is unused");
        let small = memory.reserve(100 << 10).now_or_never().expect("the small body also fits");
        assert!(memory.reserve(900 << 10).now_or_never().is_none());
        drop((large, small));
        let too_large = memory
            .reserve(u64::MAX)
            .now_or_never()
            .expect("the request is capped at the whole budget");
        assert!(memory.reserve(1).now_or_never().is_none());
        drop(too_large);
        assert!(memory.reserve(1).now_or_never().is_some());
    }
}
