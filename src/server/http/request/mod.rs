//! Request parsing: URL parameters, content negotiation, and reading and decoding of bodies.

pub mod body;
pub(super) mod decoder;
pub(super) mod fair_semaphore;
pub(super) mod form;
pub mod negotiation;
pub mod params;
pub mod raw;
