//! The digest by which a repeated request to create a named session is recognized.

use weir_solver::Solver;

use super::options::{EncodedOptions, EncodedStreamOptions};
use crate::solve::options::NO_MEMORY_LIMIT;
use crate::stream::options::StreamOptions;

/// What the digest of a request without a memory limit contains instead.
const DIGESTED_DEFAULT_MEMORY_BYTES: u64 = 4 << 30;

/// Returns a digest of the system and options with which a session is created. Options that concern
/// only the creator's own stream are left out, and so is the initial guess. O(nnz).
///
/// Backups contain the result, so it must not change for an existing request.
pub fn request_digest(solver: &Solver, stream: &StreamOptions) -> u128 {
    let matrix = solver.matrix();
    let mut options = solver.options().clone();
    if options.max_memory_bytes == NO_MEMORY_LIMIT {
        options.max_memory_bytes = DIGESTED_DEFAULT_MEMORY_BYTES;
    }
    let options = EncodedOptions::encode(&options);

    let system = (matrix.indptr().into_raw_storage(), matrix.indices(), matrix.data(), solver.b());
    let stream = StreamOptions {
        follow: None,
        include_solution: false,
        flush_interval: None,
        ..stream.clone()
    };
    let request = (system, solver.network(), options, EncodedStreamOptions::encode(&stream));
    let mut bytes = postcard::to_stdvec(&request).expect("writing to a Vec cannot fail");

    // These options are not in the layouts above. With their defaults, they add no bytes.
    if let Some(time_to_live) = stream.agent_time_to_live {
        bytes.extend(time_to_live.as_millis().to_le_bytes());
    }
    let consecutive_iterations = solver.options().consecutive_iterations;
    if consecutive_iterations > 1 {
        bytes.extend(consecutive_iterations.to_le_bytes());
    }

    let digest = blake3::hash(&bytes);
    u128::from_le_bytes(std::array::from_fn(|byte| digest.as_bytes()[byte]))
}
