//! The input of `weir solve`: matrix and vector files, or the edge table of a network.

use std::path::Path;

use weir_formats::edge_table::EdgeTable;
use weir_formats::matrix_file::read_b;
use weir_runtime::system_files::{BSource, FileError, read_bytes, read_system};
use weir_solver::advanced::LinearSystem;
use weir_solver::{Edge, Id, Options, Undetermined, solve};

use crate::cli::network_files::table_error;
use crate::cli::solve::report::Potential;
use crate::cli::solve::{InputError, SolveArguments};

/// The system to solve and where it came from.
pub(crate) struct Input {
    pub system: LinearSystem,
    pub b: BSource,
    pub network: Option<Network>,
}

/// A resistor network and its table, which also has the grounded nodes.
pub(crate) struct Network {
    table: EdgeTable,
    network: weir_solver::Network,
}

/// Maximum number of iterative refinement steps. A step is expected to gain at least five digits.
const MAX_REFINEMENTS: usize = 4;

/// Size of a correction, relative to `x`, at which the refinement stops.
const NEGLIGIBLE_CORRECTION: f64 = 1e-14;

impl SolveArguments {
    /// Returns whether the input is an edge table rather than a matrix.
    pub(crate) fn is_network(&self) -> bool {
        self.network.is_table(&self.matrix)
    }

    pub(super) fn read_input(&self) -> Result<Input, InputError> {
        if !self.is_network() {
            if self.network.has_flags() {
                return Err(InputError::NotANetwork { path: self.matrix.clone() });
            }
            let (system, b) = read_system(&self.matrix, self.b.as_deref())?;
            return Ok(Input { system, b, network: None });
        }

        let (table, network) = self.network.read(&self.matrix, self.b.as_deref())?;
        let b = match &self.b {
            Some(path) => BSource::Explicit(path.clone()),
            None if self.network.inject.is_empty() => return Err(InputError::NoInjection),
            None => BSource::Injections(self.network.inject.len()),
        };
        let system = network.system().expect("a table has edges");
        Ok(Input { system, b, network: Some(Network { table, network }) })
    }
}

impl Input {
    /// Reads an initial guess. For a network, it can be a table of potentials by node.
    pub(super) fn read_guess(&self, path: &Path) -> Result<Vec<f64>, InputError> {
        let file = read_bytes(path)?;
        if let Some(network) = &self.network {
            let potentials = network.table.read_potentials(&file, network.labels());
            if let Some(potentials) = potentials.map_err(table_error(path))? {
                return Ok(potentials);
            }
        }
        let guess = read_b(&file[..], self.system.order());
        Ok(guess.map_err(|source| FileError::Malformed { path: path.to_owned(), source })?)
    }
}

impl Network {
    /// Returns the names of the columns that were read from the table.
    pub(crate) fn used_columns(&self) -> &str {
        &self.table.used_columns
    }

    /// Describes an undetermined component by its node names. Returns the description and a hint.
    pub(crate) fn describe_undetermined(&self, undetermined: &Undetermined) -> (String, String) {
        let name = |unknown: u32| self.labels()[unknown as usize].clone();
        let node = name(undetermined.col);
        let is_plain = node.chars().all(|c| c.is_alphanumeric() || "-_.".contains(c));
        let node = if is_plain { node } else { format!("'{node}'") };
        let hint = format!("ground a node of that component, for example with --ground {node}");
        (undetermined.describe(name), hint)
    }

    fn labels(&self) -> &[String] {
        self.network.labels().expect("a table names its nodes")
    }

    /// Returns the injected current minus the outflow at each unknown. Computing currents from
    /// potential differences preserves a small conductance next to a large one.
    fn residual(&self, b: &[f64], x: &[f64]) -> Vec<f64> {
        let mut residual = b.to_vec();
        for Edge { from, to, weight, .. } in self.network.definition().edges.into_iter().flatten() {
            let index = |end: Option<Id>| self.network.unknown(&end?).ok();
            let ends = [index(from), index(to)];
            let [from, to] = ends.map(|end| end.map_or(0.0, |unknown| x[unknown]));
            let current = weight * (from - to);
            for (end, outflow) in ends.into_iter().zip([current, -current]) {
                if let Some(unknown) = end {
                    residual[unknown] -= outflow;
                }
            }
        }
        residual
    }

    /// Applies iterative refinement to the potentials `x` if the resistances are badly scaled.
    /// Returns the max norm of the last correction, or `None` if no refinement was needed or a
    /// correction could not be computed.
    ///
    /// Summing conductances of very different magnitudes loses digits in the matrix, so the
    /// residual is computed from the edge currents instead.
    pub(crate) fn refine(&self, x: &mut [f64]) -> Option<f64> {
        if !self.table.is_badly_scaled() {
            return None;
        }

        let system = self.network.system()?;
        let mut last_correction: Option<f64> = None;
        for _ in 0..MAX_REFINEMENTS {
            if last_correction.is_some_and(|size| size <= NEGLIGIBLE_CORRECTION * max_norm(x)) {
                break;
            }
            let residual = self.residual(system.b(), x);
            let correction = solve(system.matrix(), residual, Options::default()).ok()?.x;
            for (x, correction) in x.iter_mut().zip(&correction) {
                *x += correction;
            }
            last_correction = Some(max_norm(&correction));
        }
        last_correction
    }

    /// Returns the potential of each node, which is 0 for grounded nodes.
    pub(crate) fn potentials(self, x: &[f64]) -> Vec<Potential> {
        // The labels are the ungrounded nodes, in the same order.
        let mut unknowns = self.labels().iter().zip(x).peekable();
        let potentials = self.table.nodes().iter().map(|node| {
            let potential = unknowns
                .next_if(|(label, _)| *label == node)
                .map_or(0.0, |(_, potential)| *potential);
            Potential { node: node.clone(), potential }
        });
        potentials.collect()
    }
}

fn max_norm(x: &[f64]) -> f64 {
    x.iter().fold(0.0, |max, value| max.max(value.abs()))
}

pub(crate) fn is_csv(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("csv"))
}
