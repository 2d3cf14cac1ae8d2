//! Reading a request: its URL, content negotiation, and its body up to a decoded system.

pub(super) mod address;
pub(super) mod body;
pub(super) mod form;
pub(super) mod intake;
pub(super) mod negotiation;
pub mod received;
