//! The limits on the memory and concurrency of what-if queries and sensitivities. They share the
//! queue and the compute slots with block solves and requests for entries.

use std::time::Duration;

use actix_web::HttpRequest;
use actix_web::web::Payload;

use super::{RequestDecoder, run_blocking};
use crate::http::request::body::{self, BodyKind};
use crate::http::request::fair_semaphore::FairPermit;
use crate::http::request::raw::max_json_items;
use crate::protocol::problem::{Problem, ProblemKind};

/// Memory for decoding one item of a JSON array or object.
const BYTES_PER_ITEM: u64 = 128;

impl RequestDecoder {
    /// Reads a JSON body and parses it with `parse`.
    ///
    /// # Errors
    /// Fails if the body is invalid or a limit is exceeded.
    pub async fn read_query<T: Send + 'static>(
        &self,
        request: &HttpRequest,
        payload: Payload,
        parse: fn(&[u8]) -> Result<T, Problem>,
    ) -> Result<T, Problem> {
        let (_, encoding) = body::content_format(request, &[BodyKind::Json])?;
        let estimate_bytes = |body: &[u8]| BYTES_PER_ITEM * max_json_items(body);
        self.read_and_decode(request, payload, encoding, estimate_bytes, parse).await
    }

    /// Returns the caller's share of the memory for queries.
    pub fn query_memory_limit(&self) -> u64 {
        1_024 * self.pools.query_memory_kib.size_of(&self.node.share()) as u64
    }

    /// Reserves memory that a query holds while it waits for a compute slot or for its client. A
    /// request for more than the caller's whole share gets that share.
    ///
    /// # Errors
    /// 503 if other queries hold that memory. Waiting instead would keep it in use, unaccounted.
    pub fn reserve_query_memory(&self, bytes: u64) -> Result<FairPermit, Problem> {
        let kib = bytes.min(self.query_memory_limit()).div_ceil(1_024) as usize;
        self.pools.query_memory_kib.try_acquire(&self.node.share(), kib).ok_or_else(|| {
            let detail = "other what-if queries hold the memory for queries; retry later";
            Problem::new(ProblemKind::Busy, detail).with_retry_after(Duration::from_secs(1))
        })
    }

    /// Waits for a compute slot, awaits `prepare`, and runs the function that it returns on the
    /// blocking pool.
    ///
    /// # Errors
    /// Returns the error of either step, or 500 if the second one panics.
    pub async fn run_query<T: Send + 'static, F>(
        &self,
        prepare: impl Future<Output = Result<F, Problem>>,
    ) -> Result<T, Problem>
    where
        F: FnOnce() -> Result<T, Problem> + Send + 'static,
    {
        let slot = self.pools.query_compute_slots.acquire(&self.node.share(), 1).await;
        let job = prepare.await?;
        run_blocking(move || {
            let _slot = slot;
            job()
        })
        .await
    }
}
