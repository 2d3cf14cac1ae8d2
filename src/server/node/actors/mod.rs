//! The actors of a node. They never import each other: `lifecycle` connects them, and `messages`
//! defines what they send.

pub(crate) mod drift_detector;
pub(crate) mod failover_supervisor;
pub(crate) mod lease;
pub(crate) mod session_directory;
pub(crate) mod session_store;
pub(crate) mod solver_worker;
pub(crate) mod verifier;
pub(crate) mod work_queue;
