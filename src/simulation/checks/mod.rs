//! Reference models against which responses are checked, and the results of the checks. They know
//! nothing of the simulated cluster.

pub(crate) mod checker;
mod dense_solve;
pub(crate) mod edge_table;
pub mod findings;
pub(crate) mod input_model;
pub(crate) mod losses;
pub(crate) mod reference_model;
pub(crate) mod subscriber_copy;
