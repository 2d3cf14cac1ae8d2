//! What a caller can request through a [`Node`](crate::Node), and the limits on those requests.

pub(crate) mod admission;
pub(crate) mod agents;
mod alarms;
pub(crate) mod backup;
pub(crate) mod consistency;
pub(crate) mod creation;
pub(crate) mod damage;
pub(crate) mod features;
mod forwarder;
mod history;
pub(crate) mod link_holders;
pub(crate) mod lookup;
pub(crate) mod monitoring;
pub(crate) mod names;
pub(crate) mod queries;
pub(crate) mod reservations;
pub(crate) mod slots;
pub(crate) mod stream_limit;
pub(crate) mod uploads;
pub(crate) mod watch;
