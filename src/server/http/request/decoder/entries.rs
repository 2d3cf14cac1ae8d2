//! Decoding of requests for selected entries of a solution. If a request uploads its own system,
//! the entries are also computed on the blocking pool, with bounded concurrency.

use actix_web::HttpRequest;
use actix_web::web::Payload;
use weir_policy::request_memory::{Purpose, Reservation};
use weir_protocol::parse::decoded_bytes;
use weir_protocol::problem::Problem;
use weir_protocol::queries::entries::{
    EntriesBody, EntriesRequest, PreparedEntries, SessionEntriesRequest, SystemEntriesRequest,
};

use super::{MAX_INLINE_DECODE_BYTES, RequestDecoder, decompress};
use crate::request::body::{self, BodyEncoding, BodyKind};
use crate::request::fair_semaphore::FairPermit;
use crate::request::form::{Form, InflatedForm};
use crate::request::raw::estimate_file_bytes;

/// A decoded request for selected entries of a solution.
pub enum EntriesJob {
    /// A request for selected entries of `x` from an existing live session, which computes them
    /// itself.
    Session(SessionEntriesRequest),
    System(SystemEntriesJob),
}

/// A system that was uploaded to compute selected entries of its solution, with its memory
/// reservation and its position in the queue of such requests.
pub struct SystemEntriesJob {
    prepared: PreparedEntries,
    reservation: Reservation,
    queue_permit: FairPermit,
}

impl RequestDecoder {
    /// Reads a request for selected entries of a solution `x` from a JSON body or a multipart form.
    ///
    /// # Errors
    /// Fails if the body is invalid or a limit is exceeded.
    pub async fn read_entries(
        &self,
        request: &HttpRequest,
        payload: Payload,
    ) -> Result<EntriesJob, Problem> {
        let (kind, encoding) = body::content_format(request, &[BodyKind::Json, BodyKind::Form])?;
        let mut meter = self.body_meter(request)?;
        let max_bytes = self.pools.limits.max_bytes;

        let ((prepared, reservation), queue_permit) = match kind {
            // Only JSON can occur here: `content_format` has rejected the others.
            BodyKind::Json
            | BodyKind::Ndjson
            | BodyKind::MatrixMarket
            | BodyKind::Numpy
            | BodyKind::Export => {
                let bytes = body::read_to_end(request, payload, &mut meter).await?;
                if encoding == BodyEncoding::Plain && bytes.len() <= MAX_INLINE_DECODE_BYTES {
                    return self.decode_entries_inline(&bytes);
                }

                let queue_permit = self.query_queue_permit()?;
                let unpack =
                    move |memory: &mut Reservation| decompress(bytes, encoding, max_bytes, memory);
                let estimate_bytes = |text: &Vec<u8>| decoded_bytes::<EntriesBody>(text);
                let prepare = |text: Vec<u8>| prepare_request(EntriesRequest::from_json(&text)?);
                match self.decode_with(meter, unpack, estimate_bytes, prepare).await? {
                    (PreparedRequest::System(prepared), reservation) => {
                        ((*prepared, reservation), queue_permit)
                    }
                    (PreparedRequest::Session(query), _) => {
                        return Ok(EntriesJob::Session(query));
                    }
                }
            }
            BodyKind::Form => {
                let form = Form::read(request, payload, &mut meter, &self.pools.limits).await?;
                let queue_permit = self.query_queue_permit()?;

                let estimate_bytes = |inflated_form: &InflatedForm| {
                    estimate_file_bytes(&inflated_form.matrix, inflated_form.vector.as_deref())
                };
                let prepare = |InflatedForm { matrix, vector, options }: InflatedForm| {
                    let vector = vector.as_deref();
                    let options = options.as_deref();
                    SystemEntriesRequest::from_files(&matrix, vector, options)?.prepare()
                };
                let unpack = move |memory: &mut Reservation| form.inflate(max_bytes, memory);
                (self.decode_with(meter, unpack, estimate_bytes, prepare).await?, queue_permit)
            }
        };
        Ok(EntriesJob::System(SystemEntriesJob { prepared, reservation, queue_permit }))
    }

    /// Decodes a small JSON request for selected entries of `x` on the current thread, which is
    /// faster than using the blocking pool.
    fn decode_entries_inline(&self, text: &[u8]) -> Result<EntriesJob, Problem> {
        let reservation = self.node.reserve(Purpose::Input, decoded_bytes::<EntriesBody>(text))?;
        let request = match EntriesRequest::from_json(text)? {
            EntriesRequest::Session(query) => return Ok(EntriesJob::Session(query)),
            EntriesRequest::System(request) => request,
        };
        let queue_permit = self.query_queue_permit()?;
        let prepared = request.prepare()?;
        Ok(EntriesJob::System(SystemEntriesJob { prepared, reservation, queue_permit }))
    }

    /// Runs `compute` on the blocking pool, with bounded concurrency. Its second argument is the
    /// memory budget for the solver in bytes, excluding copies of the system.
    ///
    /// # Errors
    /// Returns the error of `compute`, 503 if memory is short, or 500 if it panics.
    pub(crate) async fn run_entries_job(
        &self,
        job: SystemEntriesJob,
        compute: impl FnOnce(PreparedEntries, u64) -> Result<Vec<u8>, Problem> + Send + 'static,
    ) -> Result<Vec<u8>, Problem> {
        let SystemEntriesJob { prepared, reservation, queue_permit } = job;
        self.run_query(async {
            let mut memory = self.node.reservation(Purpose::Response);
            let method_budget_bytes = self.reserve_solver(&mut memory, prepared.system.matrix())?;
            Ok(move || {
                let _guards = (reservation, memory, queue_permit);
                compute(prepared, method_budget_bytes)
            })
        })
        .await
    }
}

enum PreparedRequest {
    System(Box<PreparedEntries>),
    Session(SessionEntriesRequest),
}

fn prepare_request(request: EntriesRequest) -> Result<PreparedRequest, Problem> {
    Ok(match request {
        EntriesRequest::Session(query) => PreparedRequest::Session(query),
        EntriesRequest::System(request) => PreparedRequest::System(Box::new(request.prepare()?)),
    })
}
