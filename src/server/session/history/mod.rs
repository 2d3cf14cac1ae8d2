//! Reads a session's past from its retained logs. Everything here blocks on the store or computes, and
//! needs neither the session nor its owner. `state/history.rs` is the side that writes.

mod causes;
mod entries;
mod export;
mod past;

pub use causes::CausesQuery;
pub use entries::{Entry, EntryKind, HistoryReader};
pub use export::Export;
pub use past::{PastSolve, PastState};

pub use crate::error::HistoryError;
