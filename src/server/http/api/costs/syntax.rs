//! The two forms in which a JSON body or a line of a stream can hold an update.

use weir_policy::ids::SessionName;
use weir_protocol::costs::{
    CostBody, InputValues, ParsedUpdate, read_body, read_input_values, read_line,
};
use weir_protocol::parse::decoded_bytes;
use weir_protocol::problem::Problem;

use crate::request::body::BodyKind;
use crate::request::raw::estimate_update_bytes;

/// How the updates of a request are written, with what its URL adds to them.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Syntax {
    /// Updates and reports. Without a `session`, each specifies its own target.
    Updates { session: Option<SessionName> },
    /// `{"name": value}`. `time` is in microseconds since the Unix epoch.
    InputValues { session: SessionName, time: Option<i64> },
}

impl Default for Syntax {
    fn default() -> Self {
        Self::Updates { session: None }
    }
}

impl Syntax {
    /// Returns the target of all updates, if the URL has one.
    pub(super) fn session(self) -> Option<SessionName> {
        match self {
            Self::Updates { session } => session,
            Self::InputValues { session, .. } => Some(session),
        }
    }

    pub(super) fn body_kinds(self) -> &'static [BodyKind] {
        match self {
            Self::Updates { .. } => &BodyKind::FOR_UPDATES,
            Self::InputValues { .. } => &[BodyKind::Json, BodyKind::Ndjson],
        }
    }

    /// Returns the function that bounds the memory for parsing a body or a line.
    pub(super) fn estimator(self) -> fn(&[u8]) -> u64 {
        match self {
            Self::Updates { .. } => estimate_update_bytes,
            Self::InputValues { .. } => decoded_bytes::<InputValues>,
        }
    }

    pub(super) fn read_line(self, line: &[u8]) -> ParsedUpdate {
        match self {
            Self::Updates { session } => read_line(line, session),
            Self::InputValues { session, time } => read_input_values(line, session, time),
        }
    }

    pub(super) fn read_body(self, body: &[u8]) -> Result<CostBody, Problem> {
        match self {
            Self::Updates { session } => read_body(body, session),
            Self::InputValues { .. } => {
                self.read_line(body).map(CostBody::One).map_err(|invalid| invalid.problem)
            }
        }
    }
}
