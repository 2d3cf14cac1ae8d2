//! End-to-end tests of the HTTP API with Redis, browsers, proxies and third-party clients.

mod access;
mod backup;
mod block_solves;
pub(crate) mod browser;
mod connections;
mod costs;
mod curl;
mod docs;
mod entries;
mod fuzzing;
mod mcp;
mod monitoring;
mod nginx;
mod openapi;
mod openid_provider;
mod persistence;
mod recording;
mod replacements;
mod reports;
mod request_memory;
mod specification;
pub(crate) mod swarm;
mod tenants;
mod tls;
mod upgrades;
mod waits;
mod websocket;
