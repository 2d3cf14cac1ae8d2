//! Solver errors, with the codes that the server gives them.

use serde::Serialize;
use weir_solver::{Error, ErrorKind, Undetermined};

#[derive(Serialize)]
pub struct Rejection {
    code: String,
    message: String,
    hint: Option<String>,
    undetermined: Vec<Undetermined>,
}

impl Rejection {
    pub fn invalid_option(message: String) -> Self {
        Self { code: "invalid-request".to_owned(), message, hint: None, undetermined: vec![] }
    }
}

impl From<Error> for Rejection {
    fn from(error: Error) -> Self {
        let code = match error.kind() {
            ErrorKind::InvalidOptions => "invalid-request",
            ErrorKind::InvalidUpdate => "invalid-costs",
            ErrorKind::Internal => "internal-error",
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
