//! The HTTP endpoints, each with its route, permission, OpenAPI operation and handler, and the
//! frame stream that several of them return. `router.rs` lists them.

pub(super) mod agents;
pub(super) mod backup;
pub(super) mod block_solve;
mod cancel;
pub(super) mod certificate;
pub(super) mod compression;
pub(super) mod costs;
mod download;
pub(super) mod entries;
pub(super) mod examples;
pub(super) mod feeds;
pub(super) mod health;
pub(super) mod monitoring;
pub(super) mod outputs;
pub(super) mod pages;
pub(super) mod picture;
pub(super) mod resource_metadata;
pub(super) mod sensitivities;
pub(super) mod sessions;
pub(super) mod solution;
pub(super) mod solve_document;
pub(super) mod solve_stream;
pub(super) mod stream_body;
pub(super) mod subscribe;
pub(super) mod swarm;
pub(super) mod system;
pub(super) mod verify;
pub(super) mod what_if;
