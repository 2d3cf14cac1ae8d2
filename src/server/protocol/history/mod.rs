//! A session's history on the wire: the points in it, its lines, and the causes of a change.

mod causes;
mod line;
mod point;

pub use causes::{Cause, CausesResponse, OutputAtVersion};
pub use line::{HistoryLine, LineChange, LineParts, ReplaySummary};
pub use line::{write_restore_line, write_system_line, write_update_line};
pub use point::{PastPoint, PointParam};

pub use crate::values::provenance::Provenance;
