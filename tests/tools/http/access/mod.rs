//! Tests of authentication with an OpenID provider, a proxy, curl or a cluster.

mod disclosure;
mod operations;
mod secrets;
mod streams;
mod tokens;
