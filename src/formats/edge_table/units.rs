//! Checks the units that the names of columns state. weir converts none, so they must agree.

use super::columns::{Columns, Quantity};
use crate::table::{Row, TableError, column_unit, quoted};

/// The unit of the injections, the offsets and the limits, with the column that states it.
#[derive(Debug, Clone, Default)]
pub(super) struct FlowUnit(Option<(String, String)>);

impl FlowUnit {
    /// Returns the unit that the `columns` of edges state.
    ///
    /// # Errors
    /// Fails if a unit does not fit its column, or two differ.
    pub(super) fn of_edges(header: &Row, columns: &Columns) -> Result<Self, TableError> {
        let (units, reason): (&[&str], _) = match columns.quantity {
            Quantity::Conductance => (
                &["s", "siemens", "pu", "mw"],
                "a weight is a conductance; name a resistance `ohm`",
            ),
            Quantity::Resistance | Quantity::Reactance => (
                &["ohm", "ohms", "ω", "pu"],
                "an impedance is in ohms or per unit; name a conductance `weight`",
            ),
        };
        require_unit(header, columns.value, units, reason)?;

        let flows = [columns.offset, columns.min, columns.max, columns.limit];
        let flows = Vec::from_iter(flows.into_iter().flatten());
        if columns.quantity == Quantity::Reactance {
            let reason = "the flows of a grid are powers; convert the column to their unit, as \
                          √3 × kV × kA does for a current";
            for &column in &flows {
                require_unit(header, column, &["w", "kw", "mw", "kva", "mva", "pu"], reason)?;
            }
        }
        Self::default().with_columns(header, &flows)
    }

    /// Adds the units of `columns` that hold flows or injections.
    ///
    /// # Errors
    /// Fails if one differs from an earlier one, or is no unit of a flow.
    pub(super) fn with_columns(
        mut self,
        header: &Row,
        columns: &[usize],
    ) -> Result<Self, TableError> {
        for &column in columns {
            let reason = "a flow is a current or a power; convert the column to one";
            let units = ["a", "amps", "ka", "w", "kw", "mw", "kva", "mva", "pu"];
            require_unit(header, column, &units, reason)?;
            let name = header.cell(column);
            let Some(unit) = column_unit(name) else { continue };

            // A DC power flow has no reactive power.
            let unit = unit.replace("va", "w").replace("amps", "a");
            let (first_unit, first_name) =
                self.0.get_or_insert_with(|| (unit.clone(), quoted(name)));
            if *first_unit != unit {
                return Err(TableError::Ambiguous {
                    line: header.line,
                    readings: format!("{first_name} and {} have different units", quoted(name)),
                    hint: "convert the injections and the limits to one unit",
                });
            }
        }
        Ok(self)
    }
}

fn require_unit(
    header: &Row,
    column: usize,
    units: &[&str],
    reason: &'static str,
) -> Result<(), TableError> {
    let name = header.cell(column);
    if column_unit(name).is_none_or(|unit| units.contains(&&*unit)) {
        return Ok(());
    }
    Err(TableError::Unsupported { line: header.line, column: format!("{name:.40}"), reason })
}
