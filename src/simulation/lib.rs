//! Deterministic simulation: runs the server's actors in virtual time with injected faults, and
//! checks invariants. The same scenario and seed always produce a byte-identical trace.

#![warn(clippy::print_stderr, clippy::print_stdout)]

mod acknowledgement;
mod agents;
pub mod agents_plan;
mod audit;
mod byzantine;
mod certificate_client;
pub mod checker;
mod client;
mod client_link;
mod cost_sender;
pub mod cpu;
pub mod cpu_costs;
pub mod details;
pub mod duration;
mod edge_table;
pub mod faults;
pub mod findings;
mod follower;
mod frame_format;
mod injector;
mod labels;
pub mod machine;
mod memory_checks;
pub mod minimize;
mod name_client;
mod network;
mod network_client;
mod node_name;
pub mod objective;
pub mod phase;
mod pool;
pub mod protocol_trace;
mod request_log;
pub mod runner;
pub mod scenario;
pub mod scenario_error;
mod script;
pub mod script_plan;
mod serde_defaults;
pub mod session_plan;
pub mod store;
mod storm;
pub mod storm_plan;
mod subscriber_copy;
pub mod system_plan;
pub mod trace;
mod unkeyed;
mod validators;
