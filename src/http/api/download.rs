//! Large response bodies, which hold a slot until they are sent or their client stalls.

use std::io;
use std::time::Duration;

use actix_web::web::Bytes;
use futures_util::{Stream, stream};
use tokio::sync::mpsc;

use crate::http::access::Access;
use crate::http::request::fair_semaphore::FairPermit;
use crate::runtime::clock::Clock;

/// The media type of a NumPy archive.
pub const NPZ: &str = "application/x-npz";
const CHUNK_BYTES: usize = 64 << 10;

/// The writing end of a response body. It runs in its own task, because actix does not poll the
/// body of a stalled client, which could then hold its slot and its memory forever.
pub struct Download {
    /// Carries the chunks of the body, and then `None`.
    chunks: mpsc::Sender<Option<Bytes>>,
    clock: Clock,
    idle_timeout: Duration,
    _slot: FairPermit,
}

impl Download {
    /// Returns the writer and its body. The body fails if the writer gives up.
    pub fn new(
        access: &Access,
        slot: FairPermit,
    ) -> (Self, impl Stream<Item = io::Result<Bytes>> + use<>) {
        let (chunks, mut receiver) = mpsc::channel::<Option<Bytes>>(1);
        let body = stream::poll_fn(move |context| {
            receiver.poll_recv(context).map(|received| match received {
                Some(chunk) => chunk.map(Ok),
                None => Some(Err(io::ErrorKind::TimedOut.into())),
            })
        });
        let (clock, idle_timeout) = (access.clock.clone(), access.idle_timeout);
        (Self { chunks, clock, idle_timeout, _slot: slot }, body)
    }

    pub async fn send_bytes(self, body: &[u8]) {
        self.send(body.chunks(CHUNK_BYTES).map(<[u8]>::to_vec)).await;
    }

    pub async fn send(self, chunks: impl Iterator<Item = Vec<u8>>) {
        for chunk in chunks {
            if self.send_chunk(chunk).await.is_none() {
                return;
            }
        }
        self.finish().await;
    }

    /// Sends one chunk. Returns `None` if the client has disconnected or stalled.
    pub async fn send_chunk(&self, chunk: Vec<u8>) -> Option<()> {
        self.write(Some(chunk.into())).await
    }

    /// Ends the body. Returns `None` if the client has disconnected or stalled.
    pub async fn finish(&self) -> Option<()> {
        self.write(None).await
    }

    /// Resolves when the body has been dropped, as after a disconnection.
    pub async fn closed(&self) {
        self.chunks.closed().await;
    }

    async fn write(&self, chunk: Option<Bytes>) -> Option<()> {
        self.clock.timeout(self.idle_timeout, self.chunks.send(chunk)).await?.ok()
    }
}
