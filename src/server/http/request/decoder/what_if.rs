//! The limits on the memory and concurrency of what-if queries and sensitivities. They share the
//! queue and the compute slots with block solves and requests for entries.

use actix_web::HttpRequest;
use actix_web::web::Payload;
use weir_policy::request_memory::{MemoryError, Reservation};
use weir_protocol::problem::Problem;
use weir_solver::CsrMatrix;

use super::{RequestDecoder, run_blocking};
use crate::request::body::{self, BodyKind};

/// The workspace of a small factorization is larger than its factors.
const MIN_FACTOR_BYTES: u64 = 4 << 20;

impl RequestDecoder {
    /// Reads a JSON body and parses it with `parse`, within a reservation of `estimate_bytes`.
    ///
    /// # Errors
    /// Fails if the body is invalid or a limit is exceeded.
    pub(crate) async fn read_query<T: Send + 'static>(
        &self,
        request: &HttpRequest,
        payload: Payload,
        estimate_bytes: fn(&[u8]) -> u64,
        parse: fn(&[u8]) -> Result<T, Problem>,
    ) -> Result<T, Problem> {
        let (_, encoding) = body::content_format(request, &[BodyKind::Json])?;
        Ok(self.read_and_decode(request, payload, encoding, estimate_bytes, parse).await?.0)
    }

    /// Adds a solver for `matrix` to `memory`: its working copies, its vectors and its factorization.
    /// Returns the limit for the last of these.
    ///
    /// # Errors
    /// Fails if the copies and vectors do not fit into the budget.
    pub(crate) fn reserve_solver(
        &self,
        memory: &mut Reservation,
        matrix: &CsrMatrix,
    ) -> Result<u64, MemoryError> {
        memory.grow((36 * matrix.nnz() + 192 * matrix.rows()) as u64)?;
        // Otherwise a small system would keep memory from others that it cannot use.
        let dense_bytes = (matrix.rows() as u64).pow(2).saturating_mul(64).max(MIN_FACTOR_BYTES);
        memory.grow_up_to(dense_bytes.min(self.pools.max_factor_bytes as u64))
    }

    /// Waits for a compute slot, awaits `prepare`, and runs the function that it returns on the
    /// blocking pool.
    ///
    /// # Errors
    /// Returns the error of either step, or 500 if the second one panics.
    pub(crate) async fn run_query<T: Send + 'static, F>(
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
