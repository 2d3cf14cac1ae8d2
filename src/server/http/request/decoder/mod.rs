//! Decodes request bodies into sessions that are ready to open. Bodies are read on the HTTP
//! threads. Parsing, matrix assembly and analysis run on the blocking pool, with bounded
//! concurrency and memory.
//!
//! Decoding has three steps: *unpack* decompresses the body, *estimate* predicts the memory for its
//! parsed form, and *prepare* parses it once that memory is reserved.

mod block;
mod entries;
mod what_if;

use std::sync::Arc;
use std::time::Duration;

use actix_web::HttpRequest;
use actix_web::web::{self, Payload};
pub(crate) use block::BlockJob;
pub(crate) use entries::EntriesJob;
use weir_formats::numpy::Archive;
use weir_node::Node;
use weir_policy::access::Permission;
use weir_policy::request_memory::{Purpose, Reservation};
use weir_protocol::parse::Query;
use weir_protocol::problem::{Problem, ProblemKind};
use weir_protocol::queries::system::ReplacementRequest;
use weir_protocol::solve::options::{MissingB, RequestOptions};
use weir_protocol::storage::backup::{MAX_BYTES_PER_VALUE, USUAL_BYTES_PER_VALUE, import_bytes};
use weir_session::prepared::PreparedSession;

use crate::request::body::{self, BodyEncoding, BodyKind, BodyLimits, BodyMeter, BodyPermit};
use crate::request::fair_semaphore::{FairPermit, FairSemaphore};
use crate::request::form::{Form, check_inflated_size, inflate_if_gzip};
use crate::request::raw::{RawRequest, estimate_empty_row_bytes};

/// Maximum size of an uncompressed body or message that may be decoded on the HTTP thread. Up to
/// this size, that is faster than a round trip to the blocking pool.
pub(crate) const MAX_INLINE_DECODE_BYTES: usize = 64 << 10;

/// Maximum number of queries in progress: requests for entries, block solves, what-if queries and
/// sensitivities. Most are queued, and each holds its input in memory.
const MAX_PENDING_QUERIES: usize = 16;

/// The memory and the slots that all requests share for reading and decoding their bodies.
#[derive(Debug)]
pub struct DecoderPools {
    limits: BodyLimits,
    /// Held while a body is decoded on the blocking pool.
    decode_slots: FairSemaphore,
    /// Held while a body waits for a decode slot, and while it has one.
    queue_slots: FairSemaphore,
    /// Held by each query in progress.
    query_queue_slots: FairSemaphore,
    /// Held while a query computes.
    query_compute_slots: FairSemaphore,
    max_factor_bytes: usize,
    /// The options of a request that sets none.
    default_options: RequestOptions,
}

impl DecoderPools {
    /// Creates pools that decode at most `max_concurrent` of a tenant's bodies at a time, and
    /// queue up to `max_queued` more. A query's factorization takes at most `max_factor_bytes`.
    /// `per_tenant` returns the part of a pool that one tenant may use.
    pub fn new(
        limits: BodyLimits,
        max_concurrent: usize,
        max_factor_bytes: usize,
        max_queued: usize,
        per_tenant: impl Fn(usize) -> usize,
        default_options: RequestOptions,
    ) -> Self {
        let pool = |permits| FairSemaphore::new(permits, per_tenant(permits));
        Self {
            limits,
            default_options,
            max_factor_bytes,
            decode_slots: FairSemaphore::with_spare(max_concurrent),
            queue_slots: pool(max_concurrent + max_queued),
            query_queue_slots: pool(MAX_PENDING_QUERIES),
            // Queries get half as many slots as decoding, rounded up, so that they leave CPU time
            // for creating sessions.
            query_compute_slots: FairSemaphore::with_spare(max_concurrent.div_ceil(2)),
        }
    }
}

/// Reads and decodes the request bodies of one caller, within its share of the [`DecoderPools`].
#[derive(Debug, Clone)]
pub struct RequestDecoder {
    pools: Arc<DecoderPools>,
    node: Node,
}

impl RequestDecoder {
    /// Creates a decoder for the caller of `node`.
    pub fn new(pools: Arc<DecoderPools>, node: Node) -> Self {
        Self { pools, node }
    }

    /// Reads the request body and prepares its session. `query` has further options.
    ///
    /// # Errors
    /// Fails if the options or the body are invalid, or if a limit is exceeded.
    pub(crate) async fn read_session(
        &self,
        request: &HttpRequest,
        payload: Payload,
        query: &Query,
    ) -> Result<PreparedSession, Problem> {
        let format = body::content_format(request, &BodyKind::FOR_SYSTEMS)?;
        let options = self.pools.default_options.clone().with_query(query)?;
        let prepare = self.session_preparer();
        let (session, _) = self.read_system(request, payload, format, options, prepare).await?;
        Ok(session)
    }

    /// Reads the request body as a system that replaces a session's. Hold the reservation until the
    /// session has applied or rejected it.
    ///
    /// # Errors
    /// Fails if the body is invalid or a limit is exceeded.
    pub(crate) async fn read_replacement(
        &self,
        request: &HttpRequest,
        payload: Payload,
    ) -> Result<(ReplacementRequest, Reservation), Problem> {
        let format = body::content_format(request, &BodyKind::FOR_SYSTEMS)?;
        let prepare = |raw| match raw {
            RawRequest::Json(text, _) => ReplacementRequest::from_json(&text),
            files => Ok(files.decode()?.assemble()?.into()),
        };
        let options = RequestOptions { missing_b: MissingB::Rejected, ..RequestOptions::default() };
        self.read_system(request, payload, format, options, prepare).await
    }

    /// Reads an exported session, and runs `prepare` on the blocking pool. Hold the reservation until
    /// the session is admitted or rejected.
    ///
    /// A session can be much larger than the request that created it. So that a backup can be
    /// restored, an administrator's export is limited only by its usual need for memory, which
    /// may exceed the budget for requests.
    ///
    /// # Errors
    /// Fails if the body is invalid or a limit is exceeded.
    pub(crate) async fn read_export<T: Send + 'static>(
        &self,
        request: &HttpRequest,
        payload: Payload,
        prepare: fn(&[u8]) -> Result<T, Problem>,
    ) -> Result<(T, Reservation), Problem> {
        body::content_format(request, &[BodyKind::Export])?;

        let mut limits = self.pools.limits.clone();
        let mut bytes_per_value = MAX_BYTES_PER_VALUE;
        let mut body_memory = self.node.reservation(Purpose::Input);
        if self.node.require(Permission::Admin).is_ok() {
            body_memory = self.node.reservation(Purpose::Backup);
            bytes_per_value = USUAL_BYTES_PER_VALUE;
            if let Some(length) =
                body::content_length(request).filter(|length| *length > limits.max_bytes)
            {
                body_memory.grow(length as u64)?;
                let kib = length.div_ceil(1_024);
                limits.max_bytes = length;
                limits.budget = Arc::new(FairSemaphore::new(kib, kib));
            }
        }

        let mut meter = BodyMeter::new(request, &limits, &self.node)?;
        let bytes = body::read_to_end(request, payload, &mut meter).await?;

        // With one reservation for both, an error says correctly whether a retry can succeed.
        let unpack = move |memory: &mut Reservation| {
            *memory = body_memory;
            Ok(bytes)
        };
        let estimate = move |bytes: &_| import_bytes(AsRef::as_ref(bytes), bytes_per_value);
        self.decode_with(meter, unpack, estimate, move |bytes| prepare(&bytes)).await
    }

    /// Returns a function that decodes a system and builds its solver.
    fn session_preparer(
        &self,
    ) -> impl FnOnce(RawRequest) -> Result<PreparedSession, Problem> + Send + use<> {
        let mut memory = self.node.reservation(Purpose::Input);
        move |raw| {
            let solve = raw.decode()?.assemble()?;
            memory.grow(estimate_empty_row_bytes(solve.system.matrix()))?;
            solve.try_into()
        }
    }

    /// Reads a body that holds a system in any format, and runs `prepare` on the blocking pool.
    async fn read_system<T: Send + 'static>(
        &self,
        request: &HttpRequest,
        payload: Payload,
        (kind, encoding): (BodyKind, BodyEncoding),
        options: RequestOptions,
        prepare: impl FnOnce(RawRequest) -> Result<T, Problem> + Send + 'static,
    ) -> Result<(T, Reservation), Problem> {
        let mut meter = self.body_meter(request)?;
        let max_bytes = self.pools.limits.max_bytes;

        match kind {
            // Only JSON can occur here: `content_format` has rejected the others.
            BodyKind::Json | BodyKind::Ndjson | BodyKind::Export => {
                let bytes = body::read_to_end(request, payload, &mut meter).await?;
                self.decode_system(meter, prepare, move |memory| {
                    Ok(RawRequest::Json(decompress(bytes, encoding, max_bytes, memory)?, options))
                })
                .await
            }
            BodyKind::MatrixMarket | BodyKind::Numpy => {
                let bytes = body::read_to_end(request, payload, &mut meter).await?;
                self.decode_system(meter, prepare, move |memory| {
                    let body = decompress(bytes, encoding, max_bytes, memory)?;
                    let matrix = inflate_if_gzip(body, max_bytes, memory)?;
                    Ok(RawRequest::Files { matrix, vector: None, initial_guess: None, options })
                })
                .await
            }
            BodyKind::Form => {
                let form = Form::read(request, payload, &mut meter, &self.pools.limits).await?;
                self.decode_system(meter, prepare, move |memory| {
                    form.into_raw_request(options, max_bytes, memory)
                })
                .await
            }
        }
    }

    /// Reads a whole body, reserves the memory that `estimate_bytes` predicts, and decodes the body
    /// with `decode`. Small, uncompressed bodies are decoded inline, and others on the blocking
    /// pool. Hold the reservation as long as the result.
    ///
    /// # Errors
    /// Fails if the body cannot be read or decoded, or if a limit is exceeded.
    pub async fn read_and_decode<T: Send + 'static>(
        &self,
        request: &HttpRequest,
        payload: Payload,
        encoding: BodyEncoding,
        estimate_bytes: fn(&[u8]) -> u64,
        decode: impl FnOnce(&[u8]) -> Result<T, Problem> + Send + 'static,
    ) -> Result<(T, Reservation), Problem> {
        let mut meter = self.body_meter(request)?;
        let bytes = body::read_to_end(request, payload, &mut meter).await?;
        if encoding == BodyEncoding::Plain && bytes.len() <= MAX_INLINE_DECODE_BYTES {
            let memory = self.node.reserve(Purpose::Input, estimate_bytes(&bytes))?;
            return Ok((decode(&bytes)?, memory));
        }
        let max_bytes = self.pools.limits.max_bytes;
        let unpack = move |memory: &mut Reservation| decompress(bytes, encoding, max_bytes, memory);
        self.decode_with(meter, unpack, move |text| estimate_bytes(text), move |text| decode(&text))
            .await
    }

    /// Reads and decodes a NumPy archive like [`read_and_decode`](Self::read_and_decode). The size
    /// of its arrays, not that of the body, decides where it is decoded.
    ///
    /// # Errors
    /// Fails if the body cannot be read or decoded, or if a limit is exceeded.
    pub(crate) async fn read_archive<T: Send + 'static>(
        &self,
        request: &HttpRequest,
        payload: Payload,
        estimate_bytes: fn(&[u8]) -> u64,
        decode: impl FnOnce(&[u8]) -> Result<T, Problem> + Send + 'static,
    ) -> Result<(T, Reservation), Problem> {
        let mut meter = self.body_meter(request)?;
        let bytes = body::read_to_end(request, payload, &mut meter).await?;
        if is_small_archive(&bytes) {
            let memory = self.node.reserve(Purpose::Input, estimate_bytes(&bytes))?;
            return Ok((decode(&bytes)?, memory));
        }

        let max_bytes = self.pools.limits.max_bytes;
        let check =
            move |_: &mut Reservation| check_inflated_size(&bytes, max_bytes).map(|()| bytes);
        self.decode_with(meter, check, move |file| estimate_bytes(file), move |file| decode(&file))
            .await
    }

    /// Decodes a large NDJSON line or WebSocket message on the blocking pool, within a reservation
    /// of `estimate_bytes`.
    ///
    /// # Errors
    /// 503 if the decode queue is full or memory is short.
    pub(crate) async fn decode_message<T: Send + 'static>(
        &self,
        text: Vec<u8>,
        estimate_bytes: fn(&[u8]) -> u64,
        decode: impl FnOnce(&[u8]) -> T + Send + 'static,
    ) -> Result<T, Problem> {
        let prepare = move |text: Vec<u8>| Ok(decode(&text));
        let (decoded, _) =
            self.decode_with((), |_| Ok(text), move |text| estimate_bytes(text), prepare).await?;
        Ok(decoded)
    }

    /// Works like [`decode_message`](Self::decode_message), for lines of a body that `meter` has read. Hold
    /// the reservation as long as the result.
    ///
    /// # Errors
    /// Also fails if `decode` does.
    pub(crate) async fn decode_lines<T: Send + 'static>(
        &self,
        meter: BodyMeter,
        text: Vec<u8>,
        estimate_bytes: fn(&[u8]) -> u64,
        decode: impl FnOnce(&[u8]) -> Result<T, Problem> + Send + 'static,
    ) -> Result<(T, Reservation), Problem> {
        self.decode_with(
            meter,
            |_| Ok(text),
            move |text| estimate_bytes(text),
            move |text| decode(&text),
        )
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
        let slot = self.acquire_decode_slot().await?;
        run_blocking(move || {
            let _guards = slot;
            Ok(decode())
        })
        .await
    }

    /// Prepares a session from a WebSocket message. `permit` is the memory reservation for `text`.
    ///
    /// # Errors
    /// Fails if the request is invalid or the decode queue is full.
    pub(crate) async fn prepare_from_json(
        &self,
        text: String,
        permit: Option<BodyPermit>,
    ) -> Result<PreparedSession, Problem> {
        let options = self.pools.default_options.clone();
        let unpack = move |_: &mut Reservation| Ok(RawRequest::Message(text, options));
        let (session, _) = self.decode_system(permit, self.session_preparer(), unpack).await?;
        Ok(session)
    }

    /// Returns the maximum size of one body or message, in bytes.
    pub fn max_bytes(&self) -> usize {
        self.pools.limits.max_bytes
    }

    /// Returns the time without data after which a body is rejected.
    pub(crate) fn idle_timeout(&self) -> Duration {
        self.pools.limits.idle_timeout
    }

    /// Creates a meter that enforces the size limit, minimum data rate and memory budget for one
    /// NDJSON line or WebSocket message.
    pub(crate) fn new_meter(&self) -> BodyMeter {
        BodyMeter::for_message(&self.pools.limits, &self.node)
    }

    fn body_meter(&self, request: &HttpRequest) -> Result<BodyMeter, Problem> {
        BodyMeter::new(request, &self.pools.limits, &self.node)
    }

    /// Waits until fewer than the maximum number of request bodies are being decoded, and returns
    /// the permits to decode one. Fails with 503 if too many are already waiting.
    async fn acquire_decode_slot(&self) -> Result<(FairPermit, FairPermit), Problem> {
        let share = self.node.share();
        let queue_permit = self.pools.queue_slots.try_acquire(&share, 1).ok_or_else(|| {
            Problem::new(
                ProblemKind::Busy,
                "too many requests are waiting to be decoded; retry later",
            )
            .with_retry_after(Duration::from_secs(1))
        })?;
        Ok((queue_permit, self.pools.decode_slots.acquire(&share, 1).await))
    }

    /// Takes a position in the queue of queries. Fails with 503 if the queue is full. Call this
    /// after the body has arrived, so that a stalled request holds no position.
    pub fn query_queue_permit(&self) -> Result<FairPermit, Problem> {
        self.pools.query_queue_slots.try_acquire(&self.node.share(), 1).ok_or_else(|| {
            let detail = "too many block solves and other queries are in progress; retry later";
            Problem::new(ProblemKind::Busy, detail).with_retry_after(Duration::from_secs(1))
        })
    }

    /// Runs `unpack` and `prepare` on the blocking pool. `guard`, the body's memory reservation, is
    /// held until that is done.
    async fn decode_system<H: Send + 'static, T: Send + 'static>(
        &self,
        guard: H,
        prepare: impl FnOnce(RawRequest) -> Result<T, Problem> + Send + 'static,
        unpack: impl FnOnce(&mut Reservation) -> Result<RawRequest, Problem> + Send + 'static,
    ) -> Result<(T, Reservation), Problem> {
        self.decode_with(guard, unpack, RawRequest::max_decoded_bytes, prepare).await
    }

    /// Runs `unpack` and then `prepare` on the blocking pool, and reserves `estimate_bytes` of
    /// memory in between. Returns the result with that reservation. `unpack` reserves what it
    /// decompresses. `guard` is held until both are done.
    async fn decode_with<H: Send + 'static, U: Send + 'static, T: Send + 'static>(
        &self,
        guard: H,
        unpack: impl FnOnce(&mut Reservation) -> Result<U, Problem> + Send + 'static,
        estimate_bytes: impl FnOnce(&U) -> u64 + Send + 'static,
        prepare: impl FnOnce(U) -> Result<T, Problem> + Send + 'static,
    ) -> Result<(T, Reservation), Problem> {
        let guards = (self.acquire_decode_slot().await?, guard);
        let mut memory = self.node.reservation(Purpose::Input);
        // The job owns its guards, because it keeps running even if the client disconnects.
        run_blocking(move || {
            let _guards = guards;
            let raw = unpack(&mut memory)?;
            let decoded_bytes = estimate_bytes(&raw);
            memory.grow(decoded_bytes)?;
            let prepared = prepare(raw)?;
            memory.shrink_to(decoded_bytes);
            Ok((prepared, memory))
        })
        .await
    }
}

/// Returns whether an archive may be decoded on the HTTP thread. A compressed one never may, because
/// even empty deflate blocks take time.
fn is_small_archive(file: &[u8]) -> bool {
    // Arrays can overlap, and so be larger than the file.
    let has_small_arrays = |archive: Archive<'_>| {
        !archive.is_compressed() && archive.declared_bytes() <= MAX_INLINE_DECODE_BYTES as u64
    };
    file.len() <= MAX_INLINE_DECODE_BYTES && Archive::open(file).is_ok_and(has_small_arrays)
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

fn decompress(
    body: Vec<u8>,
    encoding: BodyEncoding,
    max_bytes: usize,
    memory: &mut Reservation,
) -> Result<Vec<u8>, Problem> {
    match encoding {
        BodyEncoding::Plain => Ok(body),
        BodyEncoding::Gzip => body::inflate(&body, max_bytes, memory),
    }
}
