//! Reads and writes a vector as a table or as plain text.

mod read;
mod write;

pub use read::read;
pub(crate) use write::without_formula_prefix;
pub use write::write;
