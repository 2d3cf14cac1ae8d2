//! Tests of authentication, TLS and the isolation of tenants.

mod access;
mod tenants;
mod tls;
