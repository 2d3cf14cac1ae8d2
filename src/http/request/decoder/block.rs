//! Decoding of block solves, and the limits on their memory and concurrency. They share the queue
//! and the compute slots with the requests for entries.

use actix_web::HttpRequest;
use actix_web::web::Payload;

use super::{MemoryReservation, RequestDecoder, decompress};
use crate::http::request::body::{self, BodyKind};
use crate::http::request::fair_semaphore::FairPermit;
use crate::http::request::form::check_inflated_size;
use crate::http::request::raw::max_json_items;
use crate::protocol::block::RightHandSides;
use crate::protocol::problem::Problem;

/// Memory per entry of a right-hand side: the entry and its decoding, `x`, and `x` as JSON text.
const BYTES_PER_VALUE: u64 = 64;

/// Decoded right-hand sides, with their memory reservation and their position in the queue.
pub struct BlockJob {
    rhs: RightHandSides,
    reservation: MemoryReservation,
    queue_permit: FairPermit,
}

/// An encoded response, with its memory reservation and its position in the queue. Hold both until
/// the response is sent.
pub struct BlockResponse {
    pub body: Vec<u8>,
    pub reservation: MemoryReservation,
    pub queue_permit: FairPermit,
}

impl RequestDecoder {
    /// Reads right-hand sides from a JSON body or an `.npz` archive, and reserves the memory for
    /// their solutions.
    ///
    /// # Errors
    /// Fails if the body is invalid or a limit is exceeded.
    pub async fn read_block(
        &self,
        request: &HttpRequest,
        payload: Payload,
    ) -> Result<BlockJob, Problem> {
        let (kind, encoding) = body::content_format(request, &[BodyKind::Json, BodyKind::Numpy])?;
        let is_archive = kind == BodyKind::Numpy;
        let mut meter = self.body_meter(request)?;
        let bytes = body::read_to_end(request, payload, &mut meter).await?;
        let queue_permit = self.query_queue_permit()?;
        let max_bytes = self.pools.limits.max_bytes;
        let count_values = move |body: &[u8]| match is_archive {
            true => RightHandSides::declared_values(body),
            false => max_json_items(body),
        };
        let unpack = move || {
            let body = decompress(bytes, encoding, max_bytes)?;
            check_inflated_size(&body, max_bytes)?;
            Ok(body)
        };
        let estimate_bytes = move |body: &Vec<u8>| BYTES_PER_VALUE * count_values(body);
        let prepare = move |body: Vec<u8>| match is_archive {
            true => RightHandSides::from_npz(&body),
            false if count_values(&body) > max_bytes as u64 / 8 => Err(body::too_large(max_bytes)),
            false => RightHandSides::from_json(&body),
        };
        let (rhs, reservation) = self.decode_with(meter, unpack, estimate_bytes, prepare).await?;
        Ok(BlockJob { rhs, reservation, queue_permit })
    }

    /// Waits for a compute slot, awaits `prepare`, and runs the function that it returns on the
    /// blocking pool. That function's second argument is the memory limit of the factorization.
    ///
    /// # Errors
    /// Returns the error of either step, or 500 if the second one panics.
    pub async fn run_block_job<F>(
        &self,
        job: BlockJob,
        prepare: impl Future<Output = Result<F, Problem>>,
    ) -> Result<BlockResponse, Problem>
    where
        F: FnOnce(RightHandSides, u64) -> Result<Vec<u8>, Problem> + Send + 'static,
    {
        let BlockJob { rhs, mut reservation, queue_permit } = job;
        // The compute slots bound this memory. Reserving it from the budget for decoded bodies
        // would make large updates wait for a factorization.
        let factor_bytes = self.pools.max_decoded_bytes as u64;
        self.run_query(async {
            let solve = prepare.await?;
            Ok(move || {
                let body = solve(rhs, factor_bytes)?;
                reservation.shrink_to(body.capacity() as u64);
                Ok(BlockResponse { body, reservation, queue_permit })
            })
        })
        .await
    }
}
