//! Tests that the API, its pages and its documentation agree.

mod browser;
mod docs;
mod generated_clients;
mod openapi;
mod request_errors;
mod specification;
