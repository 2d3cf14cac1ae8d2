//! The network that `weir solve` and `weir what-if` read from a table of edges and one of injections.

use std::path::{Path, PathBuf};

use clap::Args;
use weir_formats::edge_table::{self, EdgeTable, EdgeTableError, Injection};
use weir_formats::table::TableError;
use weir_runtime::system_files::{FileError, read_bytes};
use weir_solver::Network;

#[derive(Debug, Args)]
#[command(next_help_heading = "Networks (edge table: .csv)")]
pub(crate) struct NetworkArguments {
    /// Node to ground at potential 0, such as the slack bus. May be repeated. The table has the
    /// columns from, to, and either weight (also siemens) or its inverse ohm (also x, reactance).
    /// Optional columns: name, offset, status, and limit or min and max
    #[arg(long, value_name = "NODE")]
    pub ground: Vec<String>,
    /// Current or power to inject into a node; negative for a load. May be repeated. Adds to those
    /// of a second file, a table with the columns node and injection
    #[arg(long, value_name = "NODE=AMOUNT", value_parser = parse_injection)]
    pub inject: Vec<Injection>,
}

fn parse_injection(text: &str) -> Result<Injection, String> {
    edge_table::parse_injection(text)
        .map_err(|expected| format!("expected {expected}; repeat --inject for more nodes"))
}

/// An error in the files or flags that define a network.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NetworkError {
    #[error(transparent)]
    File(#[from] FileError),
    #[error("{}: {source}", path.display())]
    Table { path: PathBuf, source: TableError },
    #[error("{}: {source}", path.display())]
    Network { path: PathBuf, source: EdgeTableError },
}

impl NetworkArguments {
    pub(crate) fn has_flags(&self) -> bool {
        !self.ground.is_empty() || !self.inject.is_empty()
    }

    /// Returns whether `path` is an edge table. Unless its extension tells, the flags do.
    pub(crate) fn is_table(&self, path: &Path) -> bool {
        match &*edge_table::extension(path) {
            "csv" | "tsv" => true,
            "mtx" | "npz" | "npy" | "json" => false,
            _ => self.has_flags(),
        }
    }

    /// Reads the network, and prints the warnings about its tables.
    pub(crate) fn read(
        &self,
        edges: &Path,
        injections: Option<&Path>,
    ) -> Result<(EdgeTable, Network), NetworkError> {
        let table = EdgeTable::read(&read_bytes(edges)?).map_err(table_error(edges))?;
        warn(edges, &table.warnings);

        let mut inject = self.inject.clone();
        if let Some(path) = injections {
            let read = table.read_injections(&read_bytes(path)?, &self.ground);
            let read = read.map_err(table_error(path))?;
            warn(path, &read.warnings);
            inject.extend(read.injections);
        }

        let network = table.to_network(&self.ground, &inject);
        let network =
            network.map_err(|source| NetworkError::Network { path: edges.to_owned(), source })?;
        Ok((table, network))
    }
}

pub(crate) fn table_error(path: &Path) -> impl FnOnce(TableError) -> NetworkError {
    move |source| NetworkError::Table { path: path.to_owned(), source }
}

fn warn(path: &Path, warnings: &[String]) {
    for warning in warnings {
        errln!("warning: {}: {warning}", path.display());
    }
}
