//! Tests of the wire format: request parsing, frame and response encoding, and the OpenAPI
//! document.

mod frames;
mod openapi;
pub mod reference;
mod requests;
mod responses;
