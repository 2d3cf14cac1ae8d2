//! An updatable sparse factorization, `P A Pᵀ = L D Mᵀ`, without pivoting.
//!
//! Updating one `bᵢ`, reading one `xᵢ` and updating one entry of `A` each touch only the columns on
//! one path to a root of the elimination tree, regardless of the condition number. `A` may be
//! nonsymmetric or indefinite.
//!
//! [`FactorUpdatePlan`] computes the ordering and predicts the cost before any numeric work
//! (`graph`, `elimination_tree`, `symbolic`). [`UpdatableFactor`] stores the factor (`numeric`) and
//! `y = L⁻¹ P b`, serves reads (`updatable_factor`), applies updates of `A` (`rank_one`) and
//! measures its own residual (`accuracy`). The substitution kernels are in `substitution`. The
//! caller decides when to update the factor and when to refactorize.
//!
//! Sources: Tinney, Brandwajn and Chan 1985 (sparse vector methods); Bennett, *Triangular factors
//! of modified matrices*, Numerische Mathematik 7 (1965); Davis and Hager 1999 (paths of a
//! modification).

mod accuracy;
mod block;
mod elimination_tree;
mod error;
mod graph;
mod numeric;
mod placement;
mod plan;
mod rank_one;
mod simd;
mod substitution;
mod symbolic;
mod undo;
mod updatable_factor;

pub(crate) use block::{BlockFactor, subtract_scaled};
pub use error::{FactorUpdateError, FactorizationError};
pub use plan::{FactorUpdateForecast, FactorUpdateLimits, FactorUpdatePlan};
pub use updatable_factor::UpdatableFactor;
