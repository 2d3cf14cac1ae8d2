//! JSON as the wire needs it: a reader that streams large arrays to where they are kept and keeps going
//! after a wrong type, and a writer for the few responses that are sent at high rates. All others derive `Serialize`.
//!
//! The reader is our own for three reasons: arrays go straight into vectors, floats are exact, and one answer names
//! several faults. Its tests read the same texts with serde_json and compare.

mod array;
mod error;
mod field;
mod number;
mod reader;
mod string;
mod writer;

pub use error::{FieldError, FieldErrors, SyntaxError};
pub use field::{finite, is_default};
pub use reader::{JsonReader, ValueKind};
pub use writer::{JsonObject, to_vec, write_f64, write_string, write_u64};
