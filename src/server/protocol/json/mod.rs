//! JSON support: the errors in fields of requests, and a writer for the few responses that are sent
//! at high rates. All other responses derive `Serialize`.

mod client_generators;
mod error;
mod field;
pub mod schema;
mod size;
mod writer;

pub use error::{FieldError, FieldErrors, MAX_ERRORS};
pub use field::{finite, is_default};
pub use size::{string_bytes, to_reserved_vec};
pub use writer::{JsonObject, to_vec, write_f64, write_u64};
