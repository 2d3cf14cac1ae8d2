//! How frames reach those who listen to a session: what they are told and when, what a slow reader is spared, and from
//! where a lost connection goes on.

pub mod frame_channel;
pub mod frame_history;
pub(crate) mod outbound_queue;
pub(crate) mod pending_entries;
pub mod position;
pub(crate) mod publisher;
pub(crate) mod wake_batch;
