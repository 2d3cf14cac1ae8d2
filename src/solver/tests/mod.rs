//! Tests of the solver against independent oracles. `api` uses only the public API. The other
//! modules use private items, which is why the tests are compiled with the library.

mod amg_hierarchy;
mod amg_solve;
mod analysis;
mod api;
mod assembly;
mod dense_rows;
mod drift;
mod error_bounds;
mod factorization;
mod hard_systems;
mod live_state;
mod live_system;
mod methods;
mod networks;
mod oracle;
mod replacement;
mod support;
mod updatable_factor;
