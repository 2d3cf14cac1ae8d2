//! Tests of the wire format: request parsing, frame and response encoding, and the OpenAPI
//! document.

mod command_line;
mod edits;
mod example_frames;
mod frames;
mod openapi;
pub(crate) mod reference;
mod requests;
mod responses;
mod schema_keywords;
