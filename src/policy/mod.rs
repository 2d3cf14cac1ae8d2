//! Pure decisions: a state and an input go in, a decision comes out. No clock, no actor.

pub mod access;
pub mod admission;
pub mod convergence;
pub mod correction;
pub mod cost_merge;
pub mod durability;
pub mod epochs;
pub mod idempotency;
pub mod invariants;
pub mod ownership;
pub mod publish_interval;
pub mod quorum;
pub mod quota;
pub mod reports;
pub mod residuals;
pub mod roster;
pub mod scheduling;
pub mod verification;
