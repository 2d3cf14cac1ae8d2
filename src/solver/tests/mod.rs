//! Tests of the solver against independent oracles. `api` uses only the public API. The others may look inside, which
//! is why they are compiled with the library.

mod amg;
mod analysis;
mod api;
mod dense_rows;
mod drift;
mod kinds;
mod live;
mod live_engine;
mod methods;
mod multigrid;
mod oracle;
mod path;
mod proof;
mod support;
mod systems;
