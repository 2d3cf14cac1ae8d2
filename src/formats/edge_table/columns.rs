//! What the columns of an edge table mean, in weir's own names and in those of MATPOWER, PyPSA and
//! pandapower. The names here are [keys](column_key).

use super::unapplied::{OF_ALL_EDGES, OF_GRID_EDGES, UnappliedColumns};
use super::voltage::VoltageColumns;
use crate::table::{Row, Table, TableError, column_key, column_words};

/// The names of one meaning. A name of a later list counts only if none of an earlier list is there:
/// beside `from`, a column `source` says where the data comes from.
type Names = &'static [&'static [&'static str]];

const FROM: Names =
    &[&["from", "frombus"], &["fbus", "bus0", "fromnode", "busfrom"], &["source", "node1"]];
const TO: Names = &[&["to", "tobus"], &["tbus", "bus1", "tonode", "busto"], &["target", "node2"]];
const LIMIT: Names = &[&["limit"], &["rating", "ratea", "snom"]];
const LENGTH: Names = &[&["lengthkm"], &["length"]];
pub(super) const STATUS: Names =
    &[&["status", "brstatus", "genstatus", "inservice", "active", "enabled", "closed", "online"]];
pub(super) const OUTAGE: Names = &[&["outofservice", "open", "disabled"]];

const CONDUCTANCE: &[&str] = &["weight", "siemens", "conductance"];
const OHM: &[&str] = &["ohm", "ohms"];
const REACTANCE: &[&str] = &["reactance", "brx", "xohm"];
const REACTANCE_PER_KM: &[&str] = &["xohmperkm", "xohmkm", "xperkm", "reactanceohmkm"];
const RESISTANCE: &[&str] = &["r", "brr", "rohm"];
const RESISTANCE_PER_KM: &[&str] =
    &["rohmperkm", "rohmkm", "rperkm", "ohmperkm", "resistanceohmkm"];

const TAP: &[&str] = &["tap", "tapratio"];
/// The columns that PyPSA writes only if a table can have transformers.
const PYPSA_TRANSFORMER: &[&str] =
    &["tapratio", "tapside", "tapposition", "phaseshift", "model", "component"];

/// What the column that gives the weight holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Quantity {
    Conductance,
    Resistance,
    Reactance,
}

/// The positions of the columns of an edge table.
#[derive(Debug)]
pub(super) struct Columns {
    pub is_pypsa: bool,
    pub ends: [usize; 2],
    pub value: usize,
    pub quantity: Quantity,
    /// Present if `value` is per kilometer.
    pub length: Option<usize>,
    pub voltage: VoltageColumns,
    pub name: Option<usize>,
    pub offset: Option<usize>,
    pub min: Option<usize>,
    pub max: Option<usize>,
    pub limit: Option<usize>,
    /// PyPSA's `s_max_pu`, which multiplies `s_nom`.
    pub limit_factor: Option<usize>,
    pub status: Option<usize>,
    /// The opposite of `status`.
    pub outage: Option<usize>,
    pub tap: Option<usize>,
    pub parallel: Option<usize>,
    // Columns of PyPSA, which have values for which the table is refused.
    pub line_type: Option<usize>,
    pub carrier: Option<usize>,
}

const EXPECTED_HEADER: &str = "a header with the columns `from`, `to` and one of `weight`, `siemens`, \
                               `ohm`, `x` or `reactance`, separated by commas, semicolons or tabs";

/// Finds the header of an edge table.
pub(super) fn find_table(text: &str) -> Result<Table<'_>, TableError> {
    let has = |row: &Row, names: Names| names.iter().any(|keys| row.has_column(keys));
    let has_ends = |row: &Row| has(row, FROM) && has(row, TO);
    // A title can have the first two as well, as in `From;1 May;To;31 May`.
    Table::find(text, |row| has_ends(row) && find_value(row) != Ok(None))
        .or_else(|| Table::find(text, has_ends))
        .ok_or_else(|| Table::header_error(text, 3, EXPECTED_HEADER))
}

fn missing_weight(header: &Row) -> TableError {
    let expected = "one of the columns `weight`, `siemens`, `ohm`, `x` or `reactance`";
    TableError::unexpected(header.line, expected, header.list_columns(|_| true).unwrap_or_default())
}

impl Columns {
    /// Assigns the meanings in a `header` from [`find_table`].
    ///
    /// # Errors
    /// Fails if a column is missing or seems misnamed, or two compete for a meaning.
    pub(super) fn find(header: &Row) -> Result<Self, TableError> {
        let own = |name: &str| header.find_column(&format!("`{name}`"), &[&[name]]);
        let from = header.find_column("the first node", FROM)?.expect("the header has both ends");
        let to = header.find_column("the second node", TO)?.expect("the header has both ends");
        let is_pypsa = column_key(header.cell(from)) == "bus0";
        let mut value = find_value(header)?.ok_or_else(|| missing_weight(header))?;
        if is_pypsa && column_key(header.cell(value)) == "x" {
            value = find_pypsa_reactance(header, value)?;
        }
        let key = column_key(header.cell(value));
        let quantity = Quantity::of(&key);

        // MATPOWER's `ratio` is a common word, which other tables use for other things.
        let in_grid = |keys: &'static [&'static str]| match quantity {
            Quantity::Reactance => keys,
            Quantity::Conductance | Quantity::Resistance => &[],
        };

        let columns = Self {
            is_pypsa,
            ends: [from, to],
            value,
            quantity,
            length: find_length(header, &key)?,
            voltage: match quantity {
                Quantity::Reactance => VoltageColumns::find(header, value),
                Quantity::Conductance | Quantity::Resistance => VoltageColumns::default(),
            },
            name: own("name")?,
            offset: own("offset")?,
            min: own("min")?,
            max: own("max")?,
            limit: header.find_column("the limit", LIMIT)?,
            limit_factor: own("smaxpu")?,
            status: header.find_column("the status", STATUS)?,
            outage: header.find_column("the status", OUTAGE)?,
            tap: header.find_column("the tap ratio", &[TAP, in_grid(&["ratio"])])?,
            parallel: own("parallel")?,
            line_type: own("type").ok().flatten().filter(|_| is_pypsa && key != "xpu"),
            carrier: own("carrier")?.filter(|_| is_pypsa && quantity == Quantity::Reactance),
        };
        columns.reject_misnamed(header)?;
        columns.reject_rating_as_max(header)?;
        Ok(columns)
    }

    /// Returns the columns that hold numbers.
    pub(super) fn numeric(&self) -> Vec<usize> {
        let limits = [self.min, self.max, self.limit, self.limit_factor];
        let factors = [self.length, self.tap, self.parallel, self.voltage.applied];
        let others = [Some(self.value), self.offset, self.voltage.per_unit];
        limits.into_iter().chain(factors).chain(others).flatten().collect()
    }

    /// Returns the columns that determine the network.
    pub(super) fn used(&self) -> Vec<usize> {
        let texts = [self.name, self.status, self.outage, self.line_type];
        let read = texts.into_iter().flatten().chain(self.ends).chain(self.numeric());
        read.filter(|&column| Some(column) != self.voltage.per_unit).collect()
    }

    /// Finds the ignored columns that seem to change the flows.
    pub(super) fn unapplied(&self, header: &Row) -> UnappliedColumns {
        let used = self.used();
        // PyPSA uses `num_parallel` only for a line with a `type`.
        let is_inert = |column| self.is_pypsa && column_key(header.cell(column)) == "numparallel";
        let is_ignored = |column| !used.contains(&column) && !is_inert(column);
        match self.quantity {
            Quantity::Reactance => {
                UnappliedColumns::find(header, &[OF_ALL_EDGES, OF_GRID_EDGES], is_ignored)
            }
            Quantity::Conductance | Quantity::Resistance => {
                UnappliedColumns::find(header, &[OF_ALL_EDGES], is_ignored)
            }
        }
    }

    /// Returns warnings about what the table may mean to say, but does not.
    pub(super) fn warnings(&self, header: &Row) -> impl Iterator<Item = String> {
        let is_x = column_key(header.cell(self.value)) == "x";
        let is_one_sided = self.max.is_some() && self.min.is_none();
        let warnings = [
            (
                self.is_pypsa && is_x && self.voltage.applied.is_none(),
                "took all rows for lines of one voltage level; for transformers or several levels, \
                 call PyPSA's `calculate_dependent_values()` before the export",
            ),
            (
                header.has_column(&["stdtype"]) && self.length.is_some(),
                "pandapower's table of lines has no switches or transformers; if the grid has any, \
                 use `weir.from_pandapower` in Python",
            ),
            (
                is_one_sided && self.quantity == Quantity::Reactance,
                "`max` bounds the flow in one direction only; name a rating `limit`",
            ),
        ];
        warnings.into_iter().filter(|(applies, _)| *applies).map(|(_, warning)| warning.to_owned())
    }
}

impl Quantity {
    fn of(key: &str) -> Self {
        if CONDUCTANCE.contains(&key) {
            Self::Conductance
        } else if key.starts_with('x')
            || REACTANCE.contains(&key)
            || REACTANCE_PER_KM.contains(&key)
        {
            Self::Reactance
        } else {
            Self::Resistance
        }
    }
}

/// Finds the column that gives the weight. A reactance wins over a resistance, as in a DC power
/// flow. `x` beside `y` is a coordinate.
fn find_value(header: &Row) -> Result<Option<usize>, TableError> {
    let is_coordinate = header.has_column(&["x"]) && header.has_column(&["y"]);
    let x: &[&str] = if is_coordinate { &[] } else { &["x"] };
    let reactance = [x, REACTANCE, REACTANCE_PER_KM].concat();
    // A resistance must not stand in for a reactance whose name is unknown, such as `X (%)`.
    let has_reactance = header.has_column(&reactance) || resembles_reactance(header);
    let resistance: &[&str] = if has_reactance { &[] } else { &["resistance"] };
    let first = [CONDUCTANCE, OHM, &reactance, resistance].concat();

    let value = header.find_column("the weight", &[&first, &["xpu"]])?;
    // Beside `r`, or alone, that `x` may be a reactance after all.
    if value.is_none() && is_coordinate {
        return Err(TableError::Ambiguous {
            line: header.line,
            readings: "beside `y`, the column `x` can be a coordinate or a reactance".to_owned(),
            hint: "name the column that gives the weight `reactance`, `ohm` or `weight`",
        });
    }
    if value.is_some() || has_reactance {
        return Ok(value);
    }
    header.find_column("the weight", &[&[RESISTANCE, RESISTANCE_PER_KM].concat()])
}

/// Returns whether a column may be a reactance. If another has the word `y`, an `x` is a coordinate.
fn resembles_reactance(header: &Row) -> bool {
    let has_word = |is_word: fn(&str) -> bool| {
        header.cells().any(|name| column_words(name).iter().any(|word| is_word(word)))
    };
    has_word(|word| word.starts_with("react") || word == "xpu")
        || (has_word(|word| word.starts_with('x')) && !has_word(|word| word.starts_with('y')))
}

/// Finds the length, if the column `value_key` is per kilometer. Any other value is for the whole line.
fn find_length(header: &Row, value_key: &str) -> Result<Option<usize>, TableError> {
    if !REACTANCE_PER_KM.contains(&value_key) && !RESISTANCE_PER_KM.contains(&value_key) {
        return Ok(None);
    }
    let expected = "a column `length_km` for the values per kilometer";
    let length = header.find_column("the length", LENGTH)?;
    length.map(Some).ok_or_else(|| TableError::unexpected(header.line, expected, "none"))
}

/// Replaces PyPSA's column `x` with `x_pu` if the table can have transformers, whose `x` is in
/// another unit than that of lines.
fn find_pypsa_reactance(header: &Row, x: usize) -> Result<usize, TableError> {
    let transformer = header.columns(PYPSA_TRANSFORMER).next();
    let Some(column) = transformer.filter(|_| header.has_column(&["snom"])) else { return Ok(x) };
    header.columns(&["xpu"]).next().ok_or_else(|| TableError::Unsupported {
        line: header.line,
        column: header.cell(column).to_owned(),
        reason: "the `x` of a PyPSA transformer is per unit of its own `s_nom`; call \
                 `calculate_dependent_values()` before the export, which adds `x_pu`",
    })
}
