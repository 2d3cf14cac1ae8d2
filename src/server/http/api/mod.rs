//! The HTTP endpoints, each with its route, permission, OpenAPI operation and handler, and the
//! frame stream that several of them return. `router.rs` lists them.

pub(super) mod agents;
pub(super) mod alarms;
pub(super) mod backup;
pub(super) mod block_solve;
mod cancel;
pub mod certificate;
pub(super) mod compression;
pub mod costs;
pub mod download;
pub(super) mod entries;
pub(super) mod examples;
pub(super) mod feeds;
pub(super) mod health;
pub(super) mod history;
pub(super) mod inputs;
pub(super) mod monitoring;
pub(super) mod options;
pub(super) mod output_metrics;
pub(super) mod outputs;
pub(super) mod pages;
pub(super) mod picture;
pub mod resource_metadata;
pub mod sensitivities;
pub(crate) mod sessions;
pub mod settlement;
mod snapshot_query;
pub(super) mod solution;
pub(super) mod solve_document;
pub mod solve_stream;
pub(super) mod stream_body;
pub(super) mod subscribe;
pub(super) mod swarm;
pub mod system;
pub mod verify;
pub mod what_if;
