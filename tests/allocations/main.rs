//! No request allocates more memory than it reserves.
//!
//! Each hostile body is decoded here, under an allocator that counts. It is then sent to a server
//! that has less than that free, and must be rejected. The tests thus know nothing about the
//! server's estimates.

mod hostile;
mod inputs;
mod json;
mod npz;
mod server;
mod tables;
#[path = "../support/wait.rs"]
mod wait;

/// The length of a hostile array. A vector that has grown to this length by doubling has allocated
/// twice its size at the peak. That is the most that a growing vector writes to at any length.
const LENGTH: usize = 3 << 10;

/// Does what an endpoint does with a body, up to the point at which it uses the node.
type Decode = fn(&[u8]);

/// Returns the most memory that `decode` has allocated at one time, in bytes.
fn peak_bytes(decode: Decode, body: &[u8]) -> u64 {
    allocation_counter::measure(|| decode(body)).bytes_max
}
