//! The rounding errors of entries of `A` in a backup. They decide whether a later addition cancels, so
//! without them `0.005 + 1e13`, a restore, and `− 1e13` would give 0.

use serde::{Deserialize, Serialize};
use weir_solver::advanced::{EntryError, RoundingErrors};

use super::error::BackupError;

/// A table with one row per entry.
#[derive(Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct BackupRounding {
    rows: Vec<u32>,
    cols: Vec<u32>,
    lost: Vec<f64>,
    initial: Vec<f64>,
}

impl BackupRounding {
    pub(crate) fn new(rounding: &RoundingErrors) -> Self {
        Self {
            rows: rounding.iter().map(|((row, _), _)| row).collect(),
            cols: rounding.iter().map(|((_, col), _)| col).collect(),
            lost: rounding.iter().map(|(_, error)| error.lost).collect(),
            initial: rounding.iter().map(|(_, error)| error.initial).collect(),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    pub(crate) fn decode(self) -> Result<RoundingErrors, BackupError> {
        let Self { rows, cols, lost, initial } = self;
        if [cols.len(), lost.len(), initial.len()] != [rows.len(); 3] {
            return Err(BackupError::invalid("the lists of `rounding_errors` differ in length"));
        }
        let positions = rows.into_iter().zip(cols);
        let errors = lost.into_iter().zip(initial);
        Ok(positions.zip(errors.map(|(lost, initial)| EntryError { lost, initial })).collect())
    }
}
