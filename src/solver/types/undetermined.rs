//! The diagnosis of a singular system.

use std::fmt;

use crate::types::decimal::Decimal;

/// Unknowns that are named in a sentence; of more the number is told.
const MAX_NAMED_UNKNOWNS: usize = 5;

/// Unknowns that are listed of a part.
pub const MAX_LISTED_UNKNOWNS: usize = 100;

/// A group of unknowns that a singular `A` does not determine: one direction of its null space.
#[derive(Debug, Clone, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct Undetermined {
    /// What can be added to these unknowns without changing `A x`.
    pub freedom: Freedom,
    /// Their indices in ascending order, at most 100.
    pub unknowns: Vec<u32>,
    /// Their total number.
    pub count: usize,
    /// A row that depends linearly on the others.
    pub row: u32,
    /// Adding an entry at `(row, col)` removes this direction from the null space.
    pub col: u32,
    /// The amount by which `b[row]` exceeds the value that the other rows imply. 0 if a solution exists.
    pub excess: f64,
}

/// The form of a null vector of `A`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "serde", serde(rename_all = "snake_case"))]
pub enum Freedom {
    /// The same constant can be added to all unknowns of the part. Their rows sum to 0.
    Constant,
    /// The unknown can have any value, because its column is empty.
    Arbitrary,
    /// Multiples of one vector.
    Vector,
}

impl Undetermined {
    /// Returns whether `b` is consistent in this part.
    pub fn is_balanced(&self) -> bool {
        self.excess == 0.0
    }

    /// Returns whether `unknown` may belong to this part. Always true if the list is truncated.
    pub fn may_contain(&self, unknown: usize) -> bool {
        self.unknowns.binary_search(&(unknown as u32)).is_ok() || self.count > self.unknowns.len()
    }

    /// Returns a hint on how to make the solution unique.
    pub fn hint(&self) -> String {
        let Self { row, col, excess, .. } = self;
        match self.is_balanced() {
            true => format!(
                "hold x[{col}], such as by adding to the entry at ({row}, {col}) as much as there is"
            ),
            false => {
                let change = Decimal(-excess);
                format!(
                    "change b[{row}] by {change:.12} to bring b into balance, or hold x[{col}], such as by adding to the entry at ({row}, {col}) as much as there is"
                )
            }
        }
    }
}

impl fmt::Display for Undetermined {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.describe(|unknown| format!("x[{unknown}]")))
    }
}

impl Undetermined {
    /// Describes the part in one sentence, calling each unknown `name(index)`.
    pub fn describe(&self, name: impl Fn(u32) -> String) -> String {
        let Self { freedom, unknowns, count, row, col, excess } = self;
        let excess = Decimal(*excess);
        let names = unknowns.iter().take(MAX_NAMED_UNKNOWNS).map(|unknown| name(*unknown));
        let mut names = names.collect::<Vec<_>>().join(", ");
        if let more @ 1.. = count.saturating_sub(MAX_NAMED_UNKNOWNS) {
            names += &format!(" and {more} more");
        }
        match (freedom, self.is_balanced()) {
            (Freedom::Constant, true) => {
                format!("nothing holds {names}: any constant may be added to all of them")
            }
            // The row follows from those of this part alone.
            (Freedom::Constant, false) if row == col => {
                format!(
                    "nothing holds {names}, and their b is not in balance: it is off by {excess}"
                )
            }
            (Freedom::Arbitrary, true) => format!("no row names {names}: any value will do"),
            (Freedom::Vector, true) => format!(
                "row {row} follows from the others: multiples of one vector may be added to {names}"
            ),
            (Freedom::Arbitrary, false) => {
                format!("nothing holds {names}, and row {row} leaves {excess} of its b unexplained")
            }
            (Freedom::Constant | Freedom::Vector, false) => format!(
                "row {row} follows from the others, which leave {excess} of its b unexplained"
            ),
        }
    }
}
