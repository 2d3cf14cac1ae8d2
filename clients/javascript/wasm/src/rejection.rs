//! Solver errors, with the codes that the server gives them.

use serde::Serialize;
use weir_solver::advanced::Diagnosis;
use weir_solver::{Error, ErrorKind, Undetermined};

#[derive(Serialize)]
pub(crate) struct Rejection {
    code: String,
    message: String,
    hint: Option<String>,
    undetermined: Vec<Undetermined>,
}

impl Rejection {
    pub(crate) fn invalid_option(message: String) -> Self {
        Self { code: "invalid-request".to_owned(), message, hint: None, undetermined: vec![] }
    }
}

impl From<Error> for Rejection {
    fn from(error: Error) -> Self {
        let is_unknown_name =
            matches!(error.diagnosis(), Diagnosis::Network(cause) if cause.is_unknown_name);
        let code = match error.kind() {
            _ if is_unknown_name => "unknown-name",
            ErrorKind::InvalidOptions => "invalid-request",
            ErrorKind::InvalidUpdate => "invalid-costs",
            kind => kind.code(),
        };
        Self {
            code: code.replace('_', "-"),
            message: error.to_string(),
            hint: error.hint().map(str::to_owned),
            undetermined: error.undetermined().to_vec(),
        }
    }
}
