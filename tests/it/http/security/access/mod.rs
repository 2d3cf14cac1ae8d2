//! Tests of authentication, authorization and rate limits.

mod disclosure;
mod operations;
mod startup;
mod streams;
