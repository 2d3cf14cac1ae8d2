//! The budget for request memory in a cluster.

mod charges;
mod subscriptions;
