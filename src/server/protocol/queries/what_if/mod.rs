//! What-if queries on the wire: the cases of a request, their evaluation in chunks, and the lines
//! of the response. The endpoint, the MCP tool and the command share all of it.

mod request;
mod response;
mod screening;
mod summary;

pub use request::{Cases, MAX_CASES, MAX_LISTED, MAX_MALFORMED_CASES, WhatIfBody, WhatIfRequest};
pub use response::{CaseError, CaseLine, Counts, Started, WhatIfLine};
pub use screening::{Screening, query_problem};
pub use summary::WorstCases;
