//! Adapts the OpenAPI document to a server without authentication.

use serde_json::Value;

/// Returns `document` as it applies to a server without authentication.
pub(crate) fn without_security(document: &Value) -> Value {
    let mut document = document.clone();
    for methods in document["paths"].as_object_mut().unwrap().values_mut() {
        for operation in methods.as_object_mut().unwrap().values_mut() {
            operation.as_object_mut().unwrap().remove("security");
        }
    }
    document
}
