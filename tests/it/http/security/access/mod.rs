//! Tests of authentication, authorization and rate limits.

mod disclosure;
mod grants;
mod invalid_file;
mod issuer_urls;
mod limited_keys;
mod local_user;
mod operations;
mod startup;
mod streams;
