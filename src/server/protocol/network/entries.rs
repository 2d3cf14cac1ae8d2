//! Entries of `A` on the wire, in an update or in the definition of an input.

use schemars::JsonSchema;
use serde::Deserialize;
use weir_solver::{Change, Update};

use crate::parse::{Findings, Numbers};
use crate::values::id::Ids;

/// Positions in `A`, and one value for each.
#[derive(Debug, Deserialize, JsonSchema)]
pub struct SparseMatrix {
    pub rows: Ids,
    pub cols: Ids,
    pub values: Numbers<f64>,
}

impl SparseMatrix {
    pub(crate) fn check(&self, field: &str, findings: &mut Findings) -> usize {
        let length = self.values.0.len();
        let rows = self.rows.count();
        findings.check_length(format_args!("/{field}/cols"), self.cols.count(), rows, "row index");
        findings.check_length(format_args!("/{field}/values"), length, rows, "index");
        length
    }

    pub(crate) fn to_triplets(&self) -> Option<Vec<(u32, u32, f64)>> {
        let positions = self.rows.as_indices()?.iter().zip(self.cols.as_indices()?);
        Some(
            positions.zip(&self.values.0).map(|((&row, &col), &value)| (row, col, value)).collect(),
        )
    }

    pub(crate) fn add_edits(self, change: impl Fn(f64) -> Change, update: &mut Update) {
        let mut cols = self.cols.into_ids();
        let mut values = self.values.0.into_iter();
        self.rows.into_ids().for_each(|row| {
            if let (Some(col), Some(value)) = (cols.next(), values.next()) {
                update.edit_entry(row, col, change(value), None);
            }
        });
    }
}
