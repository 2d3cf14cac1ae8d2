//! A system that stays solved while `A` and `b` change.
//!
//! [`system`] holds `A`, `b`, `x` and the residual. Three strategies reduce that residual: [`relax`], [`update`] and
//! [`warm`]. [`engine`] runs them and decides when the system is settled, [`planner`] chooses among them, and [`solve`]
//! is the loop that joins the two.

pub(crate) mod engine;
pub mod planner;
pub(crate) mod proof;
pub(crate) mod relax;
pub(crate) mod report;
pub(crate) mod solve;
pub(crate) mod system;
pub(crate) mod tolerance;
pub(crate) mod update;
pub(crate) mod warm;

pub use crate::types::update::{EntryPlace, FAULTS_MAX, RhsPlace};
pub use engine::{LiveInquiry, PUSH_ENTRIES_MAX};
pub use relax::push::Relaxed;
pub use relax::relaxation_proof::{Ground, RelaxationProof, RelaxationRefusal};
pub use report::{RelaxationEnd, RelaxationFailure};
pub use system::healing::Repaired;
pub use system::matrix::{ENTRIES_MAX, LiveMatrix};
pub use system::{Applied, EntryChange, LiveFault, Measurement, ReplayFault, RhsChange};
