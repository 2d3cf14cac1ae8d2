//! Tests of solves and queries.

mod block_solves;
mod criteria;
mod degenerate_systems;
pub(super) mod drift;
mod entries;
pub(super) mod file_formats;
mod graph_growth;
mod networks;
mod pictures;
mod what_if;
