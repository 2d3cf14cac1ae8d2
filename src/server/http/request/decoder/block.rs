//! Decoding of block solves, and the limits on their memory and concurrency. They share the queue
//! and the compute slots with the requests for entries.

use actix_web::HttpRequest;
use actix_web::web::Payload;
use weir_policy::request_memory::Reservation;
use weir_protocol::parse::decoded_bytes;
use weir_protocol::problem::Problem;
use weir_protocol::queries::block::{BlockSolveRequest, RightHandSides};

use super::{RequestDecoder, decompress};
use crate::request::body::{self, BodyKind};
use crate::request::fair_semaphore::FairPermit;
use crate::request::form::check_inflated_size;
use crate::request::raw::{estimate_numpy_bytes, max_json_items};

/// Decoded right-hand sides, with their memory reservation and their position in the queue.
pub(crate) struct BlockJob {
    pub b: RightHandSides,
    pub reservation: Reservation,
    pub queue_permit: FairPermit,
}

impl RequestDecoder {
    /// Reads right-hand sides from a JSON body or an `.npz` archive.
    ///
    /// # Errors
    /// Fails if the body is invalid or a limit is exceeded.
    pub(crate) async fn read_block(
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
        let unpack = move |memory: &mut Reservation| {
            let body = decompress(bytes, encoding, max_bytes, memory)?;
            check_inflated_size(&body, max_bytes)?;
            Ok(body)
        };
        let estimate_bytes = move |body: &Vec<u8>| {
            if is_archive {
                estimate_numpy_bytes(body)
            } else {
                decoded_bytes::<BlockSolveRequest>(body)
            }
        };
        let prepare = move |body: Vec<u8>| {
            if is_archive {
                RightHandSides::from_npz(&body)
            } else if max_json_items(&body) > max_bytes as u64 / 8 {
                Err(body::too_large(max_bytes))
            } else {
                RightHandSides::from_json(&body)
            }
        };

        let (b, reservation) = self.decode_with(meter, unpack, estimate_bytes, prepare).await?;
        Ok(BlockJob { b, reservation, queue_permit })
    }
}
