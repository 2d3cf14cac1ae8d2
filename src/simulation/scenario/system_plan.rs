//! The linear systems that a scenario can use.

use std::path::{Path, PathBuf};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use weir_runtime::system_files::{FileError, parse_system, read_system};
use weir_solver::advanced::LinearSystem;
use weir_solver::gallery::{self, GalleryError};

use crate::checks::edge_table::EdgeTable;
use crate::scenario::recorded_history::{HistoryFileError, RecordedHistory};

const IEEE118: &[u8] = include_bytes!("../../../scenarios/systems/ieee118.mtx");
const IEEE118_B: &[u8] = include_bytes!("../../../scenarios/systems/ieee118_b.mtx");

/// A generated test system, or a system read from a file.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "snake_case", deny_unknown_fields)]
pub enum SystemPlan {
    /// The Poisson equation on a square grid, with `side²` unknowns.
    #[serde(rename = "poisson_2d")]
    Poisson2d { side: usize },
    /// The Poisson equation on a cubic grid, with `side³` unknowns.
    #[serde(rename = "poisson_3d")]
    Poisson3d { side: usize },
    /// A random diagonally dominant matrix.
    DiagonallyDominant { unknowns: usize, nonzeros: usize },
    /// A nonsymmetric flow on a square grid, with `side²` unknowns.
    ConvectionDiffusion { side: usize, peclet: f64 },
    /// A square grid of random resistors, with `side² − 1` unknowns, because one node is grounded.
    ResistorGrid { side: usize },
    /// PageRank on a random graph.
    PageRank { scale: u32, links: usize },
    /// A cyclic system.
    Cycle { unknowns: usize },
    /// A network of 6 to 60 buses with offsets, limits and bridges. Its client sends `costs` as
    /// storms of `burst` outages and other changes, and checks watches, alarms and queries. It can have
    /// `inputs` instead.
    Network { buses: usize },
    /// The DC model of the IEEE 118-bus power grid, with 117 unknowns. It is built in.
    Ieee118 {},
    /// `A` from a Matrix Market file `NAME.mtx`, and `b` from `NAME_b.mtx` in the same directory.
    /// Without that file, `b` is the right-hand side embedded in the matrix file, or else all ones.
    File {
        /// Path relative to the scenario file.
        path: PathBuf,
    },
    /// A history that a server has exported. The session starts with its first system, and the client
    /// sends its updates at their recorded intervals. At the end, `A` and `b` must be those of the history.
    History {
        /// Path relative to the scenario file.
        path: PathBuf,
        /// How many times as fast as they were recorded the updates are sent. Defaults to 1.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        speed: Option<f64>,
    },
}

/// The error returned when a session's system cannot be generated or read.
#[derive(Debug, thiserror::Error)]
pub enum SystemError {
    #[error(transparent)]
    Gallery(#[from] GalleryError),
    #[error(transparent)]
    File(#[from] FileError),
    #[error(transparent)]
    History(#[from] HistoryFileError),
}

impl SystemPlan {
    /// Returns the edges of the system that [`build`](Self::build) generates, if it is a network.
    pub(crate) fn edge_table(&self, seed: u64) -> Option<EdgeTable> {
        let Self::Network { buses } = *self else { return None };
        Some(EdgeTable::generate(buses, seed))
    }

    /// Returns how many times as fast as it was recorded a history is replayed.
    pub(crate) fn replay_speed(&self) -> f64 {
        if let Self::History { speed: Some(speed), .. } = self { *speed } else { 1.0 }
    }

    /// Reads the history, if the system comes from one.
    pub(crate) fn history(&self) -> Result<Option<RecordedHistory>, SystemError> {
        let Self::History { path, .. } = self else { return Ok(None) };
        Ok(Some(RecordedHistory::read(path)?))
    }

    /// Generates the system with random values from `seed`, or reads it from its file.
    pub fn build(&self, seed: u64) -> Result<LinearSystem, SystemError> {
        let system = match *self {
            Self::File { ref path } => return Ok(read_system(path, None)?.0),
            Self::History { ref path, .. } => {
                return Ok(LinearSystem::clone(&RecordedHistory::read(path)?.start.system));
            }
            Self::Ieee118 {} => return Ok(parse_system(Path::new("ieee118"), IEEE118, IEEE118_B)?),
            Self::Poisson2d { side } => gallery::poisson_2d(side, seed),
            Self::Poisson3d { side } => gallery::poisson_3d(side, seed),
            Self::DiagonallyDominant { unknowns, nonzeros } => {
                gallery::diagonally_dominant(unknowns, nonzeros, seed).map_err(|error| {
                    let parameter =
                        if error.parameter == "order" { "unknowns" } else { "nonzeros" };
                    GalleryError { parameter, ..error }
                })
            }
            Self::ConvectionDiffusion { side, peclet } => {
                gallery::convection_diffusion(side, peclet, seed)
            }
            Self::ResistorGrid { side } => gallery::resistor_grid(side, seed),
            Self::PageRank { scale, links } => gallery::page_rank(scale, links, seed),
            Self::Cycle { unknowns } => gallery::cycle(unknowns),
            Self::Network { buses } => {
                let network = EdgeTable::generate(buses, seed).network(vec![]);
                return Ok(network.system().expect("the network has edges"));
            }
        };
        Ok(system?)
    }
}
