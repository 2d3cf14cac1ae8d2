//! The request bodies as types, from which their JSON Schemas are derived.
//!
//! No request is deserialized into these types. The hand-written readers (`solve`, `costs`,
//! `entries` and others) report several errors at once and fill arrays directly. The tests here
//! check that the schemas and the readers have the same fields. A schema accepts everything that
//! its reader accepts.

mod costs;
mod network;
mod queries;
mod socket;
mod solve;
#[cfg(test)]
mod tests;
mod what_if;

pub use costs::{
    BUpdate, CostReport, CostRequest, CostUpdate, JoinRequest, MatrixUpdate, SparseMatrix,
    SparseVector,
};
pub use network::{EdgeUpdate, Edges, Id, Name, Output, OutputsRequest};
pub use queries::{BlockSolveRequest, EntriesRequest, EntriesUpload, VerifyRequest};
pub use socket::SocketRequest;
pub use solve::{Follow, Matrix, Options, SolveRequest, System, SystemUpload, Vector};
pub use what_if::{SensitivitiesRequest, WhatIfRequest};
