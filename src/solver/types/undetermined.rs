//! What a singular matrix leaves open: unknowns that may move together without any row noticing, and what such a
//! part lacks where no `x` solves it.

use std::fmt;

/// Unknowns that are named in a sentence; of more the number is told.
const NAMED_MAX: usize = 5;

/// Unknowns that are listed of a part.
pub const LISTED_MAX: usize = 100;

/// Unknowns that `A` does not determine.
#[derive(Debug, Clone, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct Undetermined {
    /// What may be added to them.
    pub freedom: Freedom,
    /// The first of those that can move, ascending, at most 100.
    pub unknowns: Vec<u32>,
    /// How many can.
    pub count: usize,
    /// A row that follows from the others, so that `b` cannot be chosen for it.
    pub row: u32,
    /// With an entry of its own at `(row, col)` the matrix leaves these unknowns no freedom.
    pub col: u32,
    /// What `b` has in that row beyond what the others leave for it; 0 where a solution exists.
    pub excess: f64,
}

/// What may be added to unknowns without any row noticing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "serde", serde(rename_all = "snake_case"))]
pub enum Freedom {
    /// The same constant to all: their rows add up to 0.
    Constant,
    /// Anything: nothing is stored in their column.
    Anything,
    /// Multiples of one vector.
    Vector,
}

impl Undetermined {
    /// Whether a solution exists, as far as these unknowns go.
    pub fn is_balanced(&self) -> bool {
        self.excess == 0.0
    }

    /// Whether this unknown is one of them. Of a large part only the first are listed, and others count as such.
    pub fn may_move(&self, unknown: usize) -> bool {
        self.unknowns.binary_search(&(unknown as u32)).is_ok() || self.count > self.unknowns.len()
    }

    /// What would give it one solution.
    pub fn way_out(&self) -> String {
        let Self { row, col, excess, .. } = self;
        match self.is_balanced() {
            true => format!(
                "hold x[{col}], such as by adding to the entry at ({row}, {col}) as much as there is"
            ),
            false => {
                let change = -excess;
                format!(
                    "change b[{row}] by {change:e} to bring b into balance, or hold x[{col}], such as by adding to the entry at ({row}, {col}) as much as there is"
                )
            }
        }
    }
}

impl fmt::Display for Undetermined {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.told(|unknown| format!("x[{unknown}]")))
    }
}

impl Undetermined {
    /// What it is, in a sentence that calls the unknowns by their names.
    pub fn told(&self, name: impl Fn(u32) -> String) -> String {
        let Self { freedom, unknowns, count, row, col, excess } = self;
        let named = unknowns.iter().take(NAMED_MAX).map(|unknown| name(*unknown));
        let mut named = named.collect::<Vec<_>>().join(", ");
        if let more @ 1.. = count.saturating_sub(NAMED_MAX) {
            named += &format!(" and {more} more");
        }
        match (freedom, self.is_balanced()) {
            (Freedom::Constant, true) => {
                format!("nothing holds {named}: any constant may be added to all of them")
            }
            // The row follows from those of this part alone.
            (Freedom::Constant, false) if row == col => {
                format!(
                    "nothing holds {named}, and their b is not in balance: it is off by {excess:.6e}"
                )
            }
            (Freedom::Anything, true) => format!("no row names {named}: any value will do"),
            (Freedom::Vector, true) => format!(
                "row {row} follows from the others: multiples of one vector may be added to {named}"
            ),
            (Freedom::Anything, false) => format!(
                "nothing holds {named}, and row {row} leaves {excess:.6e} of its b unexplained"
            ),
            (Freedom::Constant | Freedom::Vector, false) => format!(
                "row {row} follows from the others, which leave {excess:.6e} of its b unexplained"
            ),
        }
    }
}
