//! Options, updates and outcomes: the plain values that all other modules exchange.

pub mod assignments;
pub mod cancel;
pub mod correction;
pub mod decimal;
pub mod error_bound;
pub mod memory_fault;
pub mod network;
pub mod options;
pub mod orientation;
pub mod outcome;
pub mod probe;
pub mod timer;
pub mod undetermined;
pub mod update;
