//! Makes the reactances of a grid with several voltage levels comparable.
//!
//! An ohm at 220 kV hinders a flow three times as much as an ohm at 380 kV. Reactances per unit need
//! no correction. If a table shows several levels, but not how to correct for them, it is refused.

use super::cells::Cells;
use crate::table::{Row, TableError, column_key, column_unit, parse_with_either_mark, quoted};

/// The names of a nominal voltage.
const NOMINAL: &[&str] = &[
    "voltage",
    "voltagev",
    "voltagelevel",
    "voltlvl",
    "nominalvoltage",
    "ratedvoltage",
    "basevoltage",
    "vbase",
    "vnom",
    "vn",
    "un",
];
/// What else names it before or after `kv`.
const BESIDE_KV: &[&str] = &["", "u", "v", "base", "level", "nom", "nominal", "rated"];

/// The relative difference that rounding can cause between two rows of one level.
const ROUNDING: f64 = 0.02;

/// The columns that show the voltage level of an edge.
#[derive(Debug, Default)]
pub(super) struct VoltageColumns {
    /// The voltage, if the reactance is in ohms. Its square multiplies the weight.
    pub applied: Option<usize>,
    /// Voltages that cannot be applied, so they must all be the same.
    uniform: Vec<usize>,
    /// `x_pu` beside the reactance. Their ratio depends on the level.
    pub per_unit: Option<usize>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Unit {
    Ohm,
    PerUnit,
}

/// Returns the unit of the column `reactance`, if its name or the tool that wrote the table says it.
fn unit(header: &Row, reactance: usize) -> Option<Unit> {
    let name = header.cell(reactance);
    let key = column_key(name);
    match (&*key, column_unit(name).as_deref()) {
        ("xpu" | "brx", _) | (_, Some("pu")) => Some(Unit::PerUnit),
        (_, Some("ohm" | "ohms" | "ω")) => Some(Unit::Ohm),
        _ if key.contains("ohm") => Some(Unit::Ohm),
        ("x", _) if header.has_column(&["fbus"]) => Some(Unit::PerUnit),
        ("x", _) if header.has_column(&["bus0"]) => Some(Unit::Ohm),
        _ => None,
    }
}

fn is_nominal(key: &str) -> bool {
    match key.strip_prefix("kv").or_else(|| key.strip_suffix("kv")) {
        Some(rest) => NOMINAL.contains(&rest) || BESIDE_KV.contains(&rest),
        None => NOMINAL.contains(&key),
    }
}

impl VoltageColumns {
    /// Finds the columns that matter for the column `reactance`.
    pub(super) fn find(header: &Row, reactance: usize) -> Self {
        let keys = header.cells().map(column_key).enumerate();
        // A voltage per unit is about 1 at every level.
        let keys =
            keys.filter(|&(column, _)| column_unit(header.cell(column)).as_deref() != Some("pu"));
        let voltages =
            Vec::from_iter(keys.filter(|(_, key)| is_nominal(key) || key.ends_with("kv")));
        let nominal = Vec::from_iter(voltages.iter().filter(|(_, key)| is_nominal(key)));

        match (unit(header, reactance), &nominal[..]) {
            (Some(Unit::PerUnit), _) => Self::default(),
            (Some(Unit::Ohm), [(voltage, _)]) => {
                Self { applied: Some(*voltage), ..Self::default() }
            }
            (Some(Unit::Ohm) | None, _) => Self {
                applied: None,
                uniform: voltages.iter().map(|(column, _)| *column).collect(),
                per_unit: header.columns(&["xpu"]).next(),
            },
        }
    }
}

/// Checks that the rows of a table are of one level. Each field has the first value, and its line.
#[derive(Debug, Default)]
pub(super) struct LevelCheck {
    voltage: Option<(usize, String)>,
    ratio: Option<(usize, f64)>,
}

impl LevelCheck {
    /// Compares a row, whose whole line has this `reactance`, with the earlier ones.
    pub(super) fn add(
        &mut self,
        cells: &Cells<'_>,
        columns: &VoltageColumns,
        reactance: f64,
    ) -> Result<(), TableError> {
        let line = cells.row.line;
        let present = columns.uniform.iter().take_while(|&&column| column < cells.row.width());
        for voltage in present.filter_map(|&column| cells.text(Some(column))) {
            let (first_line, first) =
                self.voltage.get_or_insert_with(|| (line, voltage.to_owned()));
            let number = parse_with_either_mark(voltage);
            if first != voltage && (number.is_none() || number != parse_with_either_mark(first)) {
                return Err(TableError::Ambiguous {
                    line,
                    readings: format!(
                        "the voltage {} differs from {} in line {first_line}, which changes the \
                         flows if the reactances are in ohms",
                        quoted(voltage),
                        quoted(first)
                    ),
                    hint: "name their column `x_pu` if they are per unit on one base, or else \
                           `x_ohm`, with one column `voltage` for the side to which they refer; \
                           remove a column that is no nominal voltage",
                });
            }
        }

        // PyPSA writes 0 until it has calculated the column.
        let per_unit = cells.number(columns.per_unit)?.filter(|per_unit| *per_unit != 0.0);
        let Some(ratio) = per_unit.map(|per_unit| reactance / per_unit) else { return Ok(()) };
        let (first_line, first) = *self.ratio.get_or_insert((line, ratio));
        if (ratio / first - 1.0).abs() > ROUNDING {
            return Err(TableError::Ambiguous {
                line,
                readings: format!(
                    "the reactance and `x_pu` have another ratio than in line {first_line}, as with \
                     a transformer, another voltage level or an outdated value"
                ),
                hint: "remove the column that must not count; across levels, only `x_pu` is right",
            });
        }
        Ok(())
    }
}
