//! Reading a request: its URL, content negotiation, and its body up to a decoded system.

pub(super) mod body;
pub(super) mod decoder;
pub(super) mod form;
pub(super) mod negotiation;
pub(super) mod params;
pub mod raw;
