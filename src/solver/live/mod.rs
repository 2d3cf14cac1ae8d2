//! The live solver, which keeps a system solved while `A` and `b` change.
//!
//! [`system`] holds `A`, `b`, `x` and the residual. Three strategies reduce that residual:
//! [`relax`], [`factor_update`] and [`warm`]. [`state`] runs them and decides when the system is
//! settled, [`planner`] chooses among them, and [`solve`] is the loop that connects the two.

pub(crate) mod factor_update;
pub(crate) mod planner;
pub(crate) mod proof;
pub(crate) mod relax;
pub(crate) mod report;
pub(crate) mod solve;
pub(crate) mod state;
pub(crate) mod system;
pub(crate) mod tolerance;
pub(crate) mod warm;
