//! The same actors under virtual time: a scenario and a seed go in, a trace comes out, the same bytes
//! every time.

mod agents;
pub mod agents_plan;
mod audit;
mod certificates;
pub mod chronicle;
mod client;
mod costs;
pub mod duration;
pub mod faults;
pub mod findings;
mod frame_line;
pub mod judge;
mod leftovers;
mod liars;
mod link;
pub mod machine;
mod machines;
pub mod minimize;
mod mishaps;
mod network;
mod omission;
pub mod phase;
pub mod scenario;
pub mod scenario_error;
pub mod session_plan;
mod store;
pub mod system_plan;
pub mod trace;
mod unnamed;
mod validators;
pub mod world;
