//! The path engine: an exact factorisation `P A Pᵀ = L D Mᵀ` without pivoting, whose elimination tree
//! makes every change local. A change of one `bᵢ`, a read of one `xᵢ` and a change of one entry of `A`
//! each touch only the columns on one path from a node to its root, whatever the condition of `A`; `A`
//! may be asymmetric or indefinite.
//!
//! The way through the files: [`FactorUpdatePlan`] orders and forecasts before anything is computed (`graph`,
//! `tree`, `structure`), [`UpdatableFactor`] holds the factor (`factor`), `y = L⁻¹ P b` and the reads
//! (`strategy`), works changes of `A` in (`rank_one`) and measures itself (`accuracy`). The loops that
//! time is spent in stand in `groups`. When to use a path, and when to factorise anew, is decided by
//! the caller.
//!
//! Sources: Tinney, Brandwajn and Chan 1985 (sparse vector methods); Bennett, *Triangular factors of
//! modified matrices*, Numerische Mathematik 7 (1965); Davis and Hager 1999 (paths of a modification).

mod accuracy;
mod elimination_tree;
mod error;
mod graph;
mod numeric;
mod plan;
mod rank_one;
mod simd;
mod substitution;
mod symbolic;
mod undo;
mod updatable_factor;

pub use error::{FactorUpdateError, FactorizationError};
pub use plan::{FactorUpdateForecast, FactorUpdateLimits, FactorUpdatePlan};
pub use updatable_factor::UpdatableFactor;
