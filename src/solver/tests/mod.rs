//! Tests of the solver against independent oracles. Those of the analysis, multigrid and error
//! bounds use private items, which is why the tests are compiled with the library.

mod amg_hierarchy;
mod amg_solve;
mod analysis;
mod api;
mod assembly;
mod consecutive_iterations;
mod dense_rows;
mod drift;
mod engine;
mod error_bounds;
mod factorization;
mod hard_systems;
mod kernels;
mod live;
mod methods;
mod networks;
pub(crate) mod oracle;
mod replacement;
mod selection;
mod single_precision;
mod support;
mod sweep;
