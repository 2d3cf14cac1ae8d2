//! JSON support: a streaming reader for requests, and a writer for the few responses that are sent
//! at high rates. All other responses derive `Serialize`.
//!
//! The reader is custom for three reasons: it parses arrays directly into vectors, it rounds floats
//! correctly, and it continues after a type error so that one response can report several. Its
//! tests compare it with serde_json.

mod array;
mod error;
mod field;
mod number;
mod reader;
mod size;
mod string;
mod writer;

pub use error::{FieldError, FieldErrors, MAX_ERRORS, SyntaxError};
pub use field::{finite, is_default};
pub use reader::{JsonReader, ValueKind};
pub use size::{string_bytes, to_reserved_vec};
pub use writer::{JsonObject, to_vec, write_f64, write_string, write_u64};
