//! What a client should know of a request that was accepted all the same.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::protocol::json::JsonObject;

/// Something accepted that the sender may not have meant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Warning {
    /// JSON pointer into the request, or empty where none applies.
    pub pointer: String,
    pub detail: String,
}

/// Appends one warning as an object.
pub fn write_warning(out: &mut Vec<u8>, warning: &Warning) {
    let Warning { pointer, detail } = warning;
    let mut object = JsonObject::open(out);
    object.text("pointer", pointer).text("detail", detail);
    object.close();
}
