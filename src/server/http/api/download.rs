//! Large response bodies, which hold their memory and slots until they are sent or their client stalls.

use std::any::Any;
use std::io;
use std::time::Duration;

use actix_web::body::SizedStream;
use actix_web::web::Bytes;
use actix_web::{HttpResponse, HttpResponseBuilder};
use futures_util::{Stream, stream};
use serde::Serialize;
use tokio::sync::mpsc;
use weir_policy::request_memory::{MemoryError, Purpose, Reservation, UNCHARGED_BYTES};
use weir_protocol::json::to_reserved_vec;
use weir_protocol::problem::{Problem, ProblemKind};
use weir_runtime::clock::Clock;

use crate::access::Access;
use crate::request::fair_semaphore::FairPermit;
use crate::request::params::DEFAULT_WAIT;

/// The media type of a NumPy archive.
pub(crate) const NPZ: &str = "application/x-npz";
const CHUNK_BYTES: usize = 64 << 10;

/// Waits for one of the slots that limit how many large responses are sent at once.
pub async fn download_slot(access: &Access) -> Result<FairPermit, Problem> {
    let share = access.node.share();
    let slot = access.clock.timeout(DEFAULT_WAIT, access.download_slots.acquire(&share, 1));
    slot.await.ok_or_else(|| {
        let detail = "the server is already sending too many systems; retry later";
        Problem::new(ProblemKind::Busy, detail).with_retry_after(Duration::from_secs(1))
    })
}

/// Starts a JSON response that must not be cached.
pub(crate) fn json_head() -> HttpResponseBuilder {
    let mut head = HttpResponse::Ok();
    head.content_type("application/json").insert_header(("cache-control", "no-store"));
    head
}

/// Responds with `document`, unless its text does not fit into the caller's budget.
pub(crate) fn reserved_json(
    access: &Access,
    document: &impl Serialize,
) -> Result<HttpResponse, MemoryError> {
    let mut memory = access.node.reservation(Purpose::Response);
    let body = to_reserved_vec(document, &mut memory)?;
    Ok(reserved_response(access, json_head(), body, memory, ()))
}

/// Responds with `body`. Its part of `memory`, and `slot`, are held until it is sent.
pub(crate) fn reserved_response(
    access: &Access,
    mut head: HttpResponseBuilder,
    body: Vec<u8>,
    mut memory: Reservation,
    slot: impl Any,
) -> HttpResponse {
    let size = body.len() as u64;
    if size <= UNCHARGED_BYTES {
        return head.body(body);
    }
    memory.shrink_to(size);
    head.body(SizedStream::new(
        size,
        reserved_stream(access, std::iter::once(body), (memory, slot)),
    ))
}

/// Returns a body that renders `chunks` on demand, and holds `guards` meanwhile.
pub(crate) fn reserved_stream<C: Iterator<Item = Vec<u8>> + 'static, G: Any>(
    access: &Access,
    chunks: C,
    guards: G,
) -> impl Stream<Item = io::Result<Bytes>> + use<C, G> {
    let (download, body) = Download::new(access, guards);
    actix_rt::spawn(download.send(chunks));
    body
}

/// The writing end of a response body. It runs in its own task, because actix does not poll the
/// body of a stalled client, which could then hold its slot and its memory forever.
pub(crate) struct Download {
    /// Carries the chunks of the body, and then `None`.
    chunks: mpsc::Sender<Option<Bytes>>,
    clock: Clock,
    idle_timeout: Duration,
    _guards: Box<dyn Any>,
}

impl Download {
    /// Returns the writer, which holds `guards`, and its body. The body fails if the writer gives up.
    pub(crate) fn new<G: Any>(
        access: &Access,
        guards: G,
    ) -> (Self, impl Stream<Item = io::Result<Bytes>> + use<G>) {
        let (chunks, mut receiver) = mpsc::channel::<Option<Bytes>>(1);
        let body = stream::poll_fn(move |context| {
            receiver.poll_recv(context).map(|received| match received {
                Some(chunk) => chunk.map(Ok),
                None => Some(Err(io::ErrorKind::TimedOut.into())),
            })
        });
        let clock = access.clock.clone();
        let idle_timeout = access.idle_timeout;
        (Self { chunks, clock, idle_timeout, _guards: Box::new(guards) }, body)
    }

    pub(crate) async fn send(self, chunks: impl Iterator<Item = Vec<u8>>) {
        for chunk in chunks {
            if self.send_chunk(chunk).await.is_none() {
                return;
            }
        }
        self.finish().await;
    }

    /// Sends one chunk. Returns `None` if the client has disconnected or stalled.
    pub(crate) async fn send_chunk(&self, chunk: Vec<u8>) -> Option<()> {
        // actix buffers all that it is given, beyond the lifetime of the reservation.
        for part in chunk.chunks(CHUNK_BYTES) {
            self.write(Some(Bytes::copy_from_slice(part))).await?;
        }
        Some(())
    }

    /// Ends the body. Returns `None` if the client has disconnected or stalled.
    pub(crate) async fn finish(&self) -> Option<()> {
        self.write(None).await
    }

    /// Resolves when the body has been dropped, as after a disconnection.
    pub(crate) async fn closed(&self) {
        self.chunks.closed().await;
    }

    async fn write(&self, chunk: Option<Bytes>) -> Option<()> {
        self.clock.timeout(self.idle_timeout, self.chunks.send(chunk)).await?.ok()
    }
}
