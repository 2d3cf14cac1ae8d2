//! Middleware that applies to every request or response.

pub(super) mod cors;
pub(super) mod final_newline;
pub(super) mod hosts;
pub(super) mod observe;
pub(super) mod unread_body;
