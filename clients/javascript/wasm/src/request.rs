//! The requests of `src/local.js`.

use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use weir_solver::advanced::{Alerts, InputDocument, UpdateDocument};
use weir_solver::{
    Change, Id, Matrix, NetworkDefinition, Options, OutputSelection, Report, Update,
};

use crate::arrays::Arrays;
use crate::rejection::Rejection;

#[derive(Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub(crate) enum Request {
    /// Returns the memory that all systems use.
    Usage,
    /// Takes a matrix unless the network has edges, then `b`, and optionally an initial guess.
    Open(OpenRequest),
    Replace {
        id: u64,
        size: usize,
        layout: Layout,
        free_bytes: u64,
    },
    /// Takes values, rows and, for entries of `A`, columns.
    Update {
        id: u64,
        change: ChangeKind,
    },
    /// Returns the size, and the positions and labels that have changed.
    Edit {
        id: u64,
        update: Box<UpdateDocument>,
    },
    Run {
        id: u64,
        milliseconds: u64,
        until: Goal,
    },
    Solution {
        id: u64,
    },
    /// Optionally takes the indices of the entries to return.
    State {
        id: u64,
    },
    /// Returns the own values of `A` and `b`, without the inputs.
    System {
        id: u64,
    },
    Network {
        id: u64,
    },
    /// Returns the values of the inputs with these `names`, or of all.
    Inputs {
        id: u64,
        names: Option<Vec<String>>,
    },
    Outputs {
        id: u64,
        selection: OutputSelection,
    },
    /// Returns the outputs whose state is not the `reported` one, which by default is `within`.
    Alerts {
        id: u64,
        reported: Alerts,
        dead_band: f64,
    },
    Sensitivities {
        id: u64,
        output: Id,
        largest: usize,
    },
    /// Takes a snapshot for a what-if query, and returns the number of the query.
    StartQuery {
        id: u64,
        cases: Option<Vec<UpdateDocument>>,
        report: Report,
    },
    ContinueQuery {
        id: u64,
        query: u64,
    },
    EndQuery {
        id: u64,
        query: u64,
    },
    Close {
        id: u64,
    },
}

#[derive(Deserialize)]
pub(crate) struct OpenRequest {
    pub size: usize,
    pub layout: Option<Layout>,
    pub network: Option<NetworkDefinition>,
    /// The inputs of `network`.
    #[serde(default)]
    pub inputs: Vec<InputDocument>,
    pub free_bytes: u64,
    pub options: Value,
    pub is_live: bool,
}

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Layout {
    Coo,
    Csr,
    Csc,
}

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum ChangeKind {
    Add,
    Set,
}

#[derive(Deserialize, PartialEq)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Goal {
    Settled,
    Idle,
}

impl Layout {
    pub(crate) fn take_matrix(self, size: usize, input: &mut Arrays) -> Matrix {
        let first = input.take_indices();
        let second = input.take_indices();
        let values = input.take_floats();
        match self {
            Self::Coo => Matrix::from_coo(size, first, second, values),
            Self::Csr => Matrix::from_csr(size, first, second, values),
            Self::Csc => Matrix::from_csc(size, first, second, values),
        }
    }
}

impl ChangeKind {
    pub(crate) fn of(&self, value: f64) -> Change {
        match self {
            Self::Add => Change::Add(value),
            Self::Set => Change::Set(value),
        }
    }

    pub(crate) fn take_update(self, input: &mut Arrays) -> Update {
        let values = input.take_floats();
        let rows = input.take_indices();
        let cols = input.indices.pop_front();
        let mut update = Update::new();
        for (k, (row, value)) in rows.into_iter().zip(values).enumerate() {
            let change = self.of(value);
            match &cols {
                Some(cols) => update.edit_entry(row as usize, cols[k] as usize, change, None),
                None => update.edit_b(row as usize, change, None),
            };
        }
        update
    }
}

/// Reads options by their names in the HTTP API. The solver checks their ranges.
pub(crate) fn parse_options(given: &Value) -> Result<Options, Rejection> {
    fn read<T: DeserializeOwned>(given: &Value, name: &str, slot: &mut T) -> Result<(), Rejection> {
        if let Some(value) = given.get(name) {
            let parsed = serde_json::from_value(value.clone());
            *slot =
                parsed.map_err(|error| Rejection::invalid_option(format!("{name}: {error}")))?;
        }
        Ok(())
    }
    // Like a server, the solver may switch to another method if the requested one fails.
    let mut options = Options { auto_correction: true, ..Options::default() };
    read(given, "method", &mut options.method)?;
    read(given, "preconditioner", &mut options.preconditioner)?;
    read(given, "tolerance", &mut options.tolerance)?;
    read(given, "update_tolerance", &mut options.update_tolerance)?;
    read(given, "max_iterations", &mut options.max_iterations)?;
    read(given, "consecutive_iterations", &mut options.consecutive_iterations)?;
    read(given, "restart", &mut options.restart)?;
    read(given, "damping", &mut options.damping)?;
    read(given, "max_memory_bytes", &mut options.max_memory_bytes)?;
    Ok(options)
}
