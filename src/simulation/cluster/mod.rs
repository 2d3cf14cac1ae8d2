//! The simulated machines, their network and their store, with the faults that are injected into
//! them.

pub(crate) mod audit;
pub(crate) mod byzantine;
pub(crate) mod client_link;
pub mod cpu;
pub(crate) mod injector;
pub mod machine;
pub(crate) mod network;
pub mod store;
pub(crate) mod validators;
pub(crate) mod version;
