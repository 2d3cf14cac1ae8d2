//! The diagnosis of a singular system.

use std::fmt;

use crate::types::decimal::Decimal;

/// Maximum number of unknowns named in a message. The rest are only counted.
const MAX_NAMED_UNKNOWNS: usize = 5;

/// Maximum number of indices listed in [`Undetermined::unknowns`] for one group of unknowns that a
/// singular matrix does not determine.
pub(crate) const MAX_LISTED_UNKNOWNS: usize = 100;

/// A group of unknowns that a singular `A` does not determine: one direction of its null space.
#[derive(Debug, Clone, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct Undetermined {
    /// What can be added to these unknowns without changing `A x`.
    pub freedom: Freedom,
    /// The indices of the unknowns in this group, which the singular matrix does not determine. In
    /// ascending order, truncated to 100.
    pub unknowns: Vec<u32>,
    /// The total number of undetermined unknowns in the group, including those cut from the
    /// truncated list of indices.
    pub count: usize,
    /// The index of a row of the singular `A` that is a linear combination of other rows.
    pub row: u32,
    /// The unknown to ground: adding a value to entry `(row, col)` of `A` removes this group's
    /// direction from the null space.
    pub col: u32,
    /// The amount by which `b[row]` exceeds the value that the other rows imply. 0 if a solution
    /// exists.
    pub excess: f64,
}

/// How a group of unknowns can vary without changing `A x` for a singular `A`: by a common
/// constant, arbitrarily, or along one null vector.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "serde", serde(rename_all = "snake_case"))]
pub enum Freedom {
    /// The same constant can be added to all unknowns of the group. Their rows sum to 0.
    Constant,
    /// The unknown can have any value, because its column is empty.
    Arbitrary,
    /// Any multiple of one null vector of `A` can be added to the unknowns without changing `A x`.
    Vector,
}

impl Undetermined {
    /// Returns whether `b` is consistent for this group, so that its equations have a solution.
    pub fn is_balanced(&self) -> bool {
        self.excess == 0.0
    }

    /// Returns whether `unknown` may belong to this group of unknowns that a singular `A` does not
    /// determine. Always true if the group's list of indices is truncated.
    pub fn may_contain(&self, unknown: usize) -> bool {
        self.unknowns.binary_search(&(unknown as u32)).is_ok() || self.count > self.unknowns.len()
    }

    /// Returns a hint on how to make the solution unique or, if `b` is inconsistent, how to make
    /// the system solvable.
    pub fn hint(&self) -> String {
        let Self { row, col, excess, .. } = self;
        if self.is_balanced() {
            format!(
                "ground x[{col}] by adding a value of typical magnitude to matrix entry ({row}, \
                 {col})"
            )
        } else {
            let change = Decimal(-excess);
            format!(
                "change b[{row}] by {change:.12} to balance the system, or ground x[{col}] by \
                     adding a value of typical magnitude to matrix entry ({row}, {col})"
            )
        }
    }
}

impl fmt::Display for Undetermined {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.describe(|unknown| format!("x[{unknown}]")))
    }
}

impl Undetermined {
    /// Describes in one sentence which unknowns a singular `A` leaves undetermined, using
    /// `name(index)` as the name of each unknown.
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
                format!(
                    "{names} are not grounded, so they are determined only up to an additive constant"
                )
            }
            // The dependent row is a combination of this group's rows only.
            (Freedom::Constant, false) if row == col => {
                format!(
                    "{names} are not grounded and their right-hand sides are out of balance by \
                     {excess}"
                )
            }
            (Freedom::Arbitrary, true) => {
                format!("{names} is disconnected, so it can take any value")
            }
            (Freedom::Vector, true) => format!(
                "row {row} depends linearly on the other rows, so {names} can vary along a null \
                 vector"
            ),
            (Freedom::Arbitrary, false) => {
                format!(
                    "{names} is disconnected and the right-hand side of row {row} is out of \
                     balance by {excess}"
                )
            }
            (Freedom::Constant | Freedom::Vector, false) => format!(
                "row {row} depends linearly on the other rows, but its right-hand side differs by \
                 {excess} from the value they imply"
            ),
        }
    }
}
