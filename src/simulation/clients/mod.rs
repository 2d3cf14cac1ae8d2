//! The simulated clients. Each sends one kind of load, and checks the responses that it receives.

pub(crate) mod acknowledgement;
pub(crate) mod agents;
pub(crate) mod certificate_client;
pub(crate) mod client;
pub(crate) mod cost_sender;
pub(crate) mod follower;
pub(crate) mod history_client;
pub(crate) mod input_client;
pub(crate) mod memory_checks;
pub(crate) mod name_client;
pub(crate) mod network_client;
pub(crate) mod opening;
pub(crate) mod pool;
pub(crate) mod script;
pub(crate) mod storm;
pub(crate) mod unkeyed;
