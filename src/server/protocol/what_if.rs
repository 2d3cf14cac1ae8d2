//! What-if queries on the wire: the cases of a request, their evaluation in chunks, and the lines
//! of the response. The endpoint, the MCP tool and the command share all of it.

pub(super) mod request;
mod response;
mod screening;
mod summary;

pub use request::{Cases, MAX_CASES, MAX_LISTED, MAX_REPORTED_VALUES, WhatIfRequest};
pub use response::{CaseError, CaseLine, Counts, Started, WhatIfLine};
pub use screening::{Screening, query_problem};
pub use summary::WorstCases;
