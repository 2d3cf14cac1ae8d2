//! Reads tables with a value for each node of a network: injections, and potentials.

use super::cells::Cells;
use super::columns::{OUTAGE, STATUS};
use super::unapplied::{OF_GENERATION, OF_INJECTIONS, OF_LOADS, UnappliedColumns};
use super::{EdgeTable, Injection};
use crate::table::{self, Row, Table, TableError, is_number, quoted};
use crate::vector_table::without_formula_prefix;

const NODE: &[&[&str]] = &[
    &["node", "bus", "busi", "genbus", "label"],
    &["busid", "nodeid", "busnumber", "busnum", "busno"],
    &["busname", "nodename"],
    &["name", "id"],
];
const INJECTION: &[&str] =
    &["injection", "inject", "amount", "current", "power", "p", "value", "generation", "pg"];
const LOAD: &[&str] = &["load", "demand", "pd"];

/// The injections of a table.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct InjectionTable {
    /// The injections into ungrounded nodes. A node can occur more than once.
    pub injections: Vec<Injection>,
    /// What has been ignored.
    pub warnings: Vec<String>,
}

/// The positions of the columns in a table of injections.
struct Columns {
    node: usize,
    injection: Option<usize>,
    load: Option<usize>,
    status: Option<usize>,
    outage: Option<usize>,
    /// The first line that can hold data.
    first_line: usize,
}

impl EdgeTable {
    /// Reads a table with the columns `node`, and `injection` or `load` or both. A table of two
    /// columns needs no header. Rows for the `grounds` are ignored, with a warning. O(file).
    ///
    /// # Errors
    /// Fails if a column is missing, a value is invalid or a node is unknown.
    pub fn read_injections(
        &self,
        file: &[u8],
        grounds: &[String],
    ) -> Result<InjectionTable, TableError> {
        let text = table::decode(file)?;
        let (table, columns) = find_injections(&text)?;
        let header = &table.header;
        let numeric = Vec::from_iter(columns.injection.into_iter().chain(columns.load));
        let mut is_grounded = vec![false; self.nodes().len()];
        for node in grounds.iter().filter_map(|name| self.nodes.index(name)) {
            is_grounded[node] = true;
        }

        self.flow_unit.clone().with_columns(header, &numeric)?;
        let flags = [columns.status, columns.outage];
        let is_ignored = |column| {
            column != columns.node && !flags.contains(&Some(column)) && !numeric.contains(&column)
        };
        let sign = if columns.injection.is_some() { OF_GENERATION } else { OF_LOADS };
        let mut unapplied = UnappliedColumns::find(header, &[OF_INJECTIONS, sign], is_ignored);

        let mut injections = vec![];
        let mut at_ground = None;
        let mut has_rows = false;
        table.read_rows(columns.first_line, &numeric, |row, mark| {
            let cells = Cells { header, row, mark };
            has_rows = true;
            let amount = match (cells.number(columns.injection)?, cells.number(columns.load)?) {
                (None, None) => return Err(cells.invalid(numeric[0], "a finite number")),
                (injection, load) => injection.unwrap_or_default() - load.unwrap_or_default(),
            };
            if !cells.is_in_service(columns.status, columns.outage)? {
                return Ok(());
            }
            unapplied.check(header, row)?;
            // A bus without an injection may well have no edge in service.
            if amount != 0.0 {
                let node = self.node_in(row, columns.node)?;
                if is_grounded[node] {
                    at_ground.get_or_insert(row.line);
                } else {
                    injections.push((self.nodes()[node].clone(), amount));
                }
            }
            Ok(())
        })?;

        unapplied.finish(header)?;
        if !has_rows {
            return Err(TableError::unexpected(header.line, "rows below the header", "none"));
        }

        let ignored =
            header.list_columns(is_ignored).map(|names| format!("ignored the columns {names}"));
        let at_ground = at_ground.map(|line| {
            format!(
                "line {line}: ignored the injection at a grounded node, which takes the balance"
            )
        });
        Ok(InjectionTable { injections, warnings: ignored.into_iter().chain(at_ground).collect() })
    }

    /// Reads the potentials of the nodes `labels` from a table with the columns `node` and
    /// `potential`, as `weir solve` writes it. Returns `None` for any other file. O(file).
    ///
    /// # Errors
    /// Fails if a value is invalid, or a node is unknown, repeated or missing.
    pub fn read_potentials(
        &self,
        file: &[u8],
        labels: &[String],
    ) -> Result<Option<Vec<f64>>, TableError> {
        let Ok(text) = table::decode(file) else { return Ok(None) };
        let Some(table) = Table::find(&text, |row| has_node(row) && row.width() > 1) else {
            return Ok(None);
        };
        let header = &table.header;
        let node = header.find_column("the node", NODE)?;
        let value = header.find_column("the potential", &[&["potential", "x", "value"]])?;
        let (Some(node), Some(value)) = (node, value) else {
            let expected = "the columns `node` and `potential`";
            return Err(TableError::unexpected(header.line, expected, "others"));
        };

        let mut potentials = vec![None; self.nodes().len()];
        table.read_rows(header.line + 1, &[value], |row, mark| {
            let cells = Cells { header, row, mark };
            let potential = cells.number(Some(value))?;
            match std::mem::replace(&mut potentials[self.node_in(row, node)?], potential) {
                Some(_) => Err(cells.invalid(node, "each node once")),
                None => Ok(()),
            }
        })?;

        let potential = |label: &String| {
            self.nodes.index(label).and_then(|node| potentials[node]).ok_or_else(|| {
                let expected = format!("a potential for the node {}", quoted(label));
                TableError::unexpected(header.line, expected, "none")
            })
        };
        labels.iter().map(potential).collect::<Result<_, _>>().map(Some)
    }

    /// Returns the index of the node that a cell names.
    fn node_in(&self, row: &Row, column: usize) -> Result<usize, TableError> {
        let cell = row.cell(column);
        let node = self.nodes.index(without_formula_prefix(cell));
        node.or_else(|| self.nodes.index(cell)).ok_or_else(|| {
            let integer = cell.strip_suffix(".0").filter(|name| self.nodes.index(name).is_some());
            let closest = integer.map(str::to_owned).or_else(|| self.closest_node(cell));
            let suggestion = super::format_suggestion(closest.as_deref());
            let found = format!("{}{suggestion}", quoted(cell));
            TableError::unexpected(row.line, "a node of an edge that is in service", found)
        })
    }
}

fn has_node(row: &Row) -> bool {
    NODE.iter().any(|keys| row.has_column(keys))
}

fn find_injections(text: &str) -> Result<(Table<'_>, Columns), TableError> {
    let has_amount = |row: &Row| row.has_column(INJECTION) || row.has_column(LOAD);
    if let Some(table) = Table::find(text, |row| has_node(row) && has_amount(row)) {
        let header = &table.header;
        let columns = Columns {
            node: header.find_column("the node", NODE)?.expect("the header has a node"),
            injection: header.find_column("the injection", &[INJECTION])?,
            load: header.find_column("the load", &[LOAD])?,
            status: header.find_column("the status", STATUS)?,
            outage: header.find_column("the status", OUTAGE)?,
            first_line: header.line + 1,
        };
        // PyPSA has written the names of its loads in a first column `Load`.
        if columns.load.is_some_and(|load| load < columns.node && header.width() > 2) {
            return Err(TableError::Ambiguous {
                line: header.line,
                readings: "before the node, a column of loads can hold their names".to_owned(),
                hint: "move it behind the node if it holds amounts, or else remove it",
            });
        }
        return Ok((table, columns));
    }

    // An unknown header is no title: `p_mw`, for example, is positive for a load in pandapower.
    let is_first = |row: &Row| row.filled().count() >= 2 && !row.has_comment_mark();
    match Table::find(text, is_first) {
        Some(table) if table.header.width() == 2 && is_number(table.header.cell(1)) => {
            let columns = Columns {
                node: 0,
                injection: Some(1),
                load: None,
                status: None,
                outage: None,
                first_line: table.header.line,
            };
            Ok((table, columns))
        }
        _ => {
            let expected = "a header with the columns `node`, and `injection` (positive into the \
                            node) or `load` (positive out of it), to which `p_mw` or `p_set` \
                            must be renamed";
            Err(Table::header_error(text, 2, expected))
        }
    }
}
