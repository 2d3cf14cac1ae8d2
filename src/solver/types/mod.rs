//! Options, updates and outcomes: the plain values that all other modules exchange.

pub(crate) mod assignments;
pub(crate) mod cancel;
pub(crate) mod correction;
pub(crate) mod decimal;
pub(crate) mod error_bound;
pub(crate) mod input;
pub(crate) mod memory_fault;
pub(crate) mod network;
pub(crate) mod options;
pub(crate) mod orientation;
pub(crate) mod outcome;
pub(crate) mod probe;
pub(crate) mod timer;
pub(crate) mod undetermined;
pub(crate) mod update;
