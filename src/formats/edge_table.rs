//! Reads a resistor network from a CSV table of edges and builds its nodal system.
//!
//! The unknowns are the node potentials. Each equation is Kirchhoff's current law: the current that
//! leaves a node through its resistors equals the current injected into it.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufRead, BufReader, Read};
use std::path::Path;

use csv::{ReaderBuilder, StringRecord, Trim};
use weir_solver::advanced::{LinearSystem, MatrixArrays, SystemError};

/// Accepted header names for the column with an edge's first node. All header names are matched
/// case-insensitively.
const FROM_COLUMNS: [&str; 2] = ["from", "from_bus"];
const TO_COLUMNS: [&str; 2] = ["to", "to_bus"];
const RESISTANCE_COLUMNS: [&str; 5] = ["ohm", "ohms", "resistance", "x", "reactance"];
const CONDUCTANCE_COLUMNS: [&str; 3] = ["siemens", "conductance", "weight"];

/// An error from reading an edge table or building its system. Line numbers are 1-based.
#[derive(Debug, thiserror::Error)]
pub enum EdgeTableError {
    #[error("{}", describe_csv_error(.0))]
    Csv(#[from] csv::Error),
    #[error(
        "line 1: expected a header with the columns `from`, `to` and `ohm` (or `siemens`), found \
         `{found}`; name the columns in the first line, separated by commas or semicolons"
    )]
    MissingColumns { found: String },
    #[error("line {line}: expected {expected}, found `{found}`")]
    InvalidValue { line: u64, expected: &'static str, found: String },
    #[error("cannot ground or inject into the unknown node `{name}`: expected a name from the `from` or `to` column{}", format_suggestion(.suggestion.as_deref()))]
    UnknownNode { name: String, suggestion: Option<String> },
    #[error(
        "cannot inject current into node `{name}` because it is grounded; ground another node, or \
         inject into another node"
    )]
    InjectionAtGround { name: String },
    #[error(
        "every node is grounded or the table is empty, so there are no unknowns; list at least one \
         edge and leave at least one node ungrounded"
    )]
    AllGrounded,
    #[error(
        "the conductances or the injected currents at a node add up to more than 1.8e308, the \
         largest supported number; correct the extreme values or use other units"
    )]
    InvalidSystem(Vec<SystemError>),
}

fn describe_csv_error(error: &csv::Error) -> String {
    let line = error.position().map_or(1, csv::Position::line);
    match error.kind() {
        csv::ErrorKind::Io(error) => {
            format!("{error}; check that the file exists and is readable")
        }
        csv::ErrorKind::Utf8 { .. } => {
            format!("line {line}: invalid UTF-8; save the file as UTF-8")
        }
        csv::ErrorKind::UnequalLengths { expected_len, len, .. } => {
            format!("line {line}: expected {expected_len} fields as in the header, found {len}")
        }
        _ => format!("{error}; check that the file is valid CSV"),
    }
}

fn format_suggestion(suggestion: Option<&str>) -> String {
    suggestion.map(|suggestion| format!("; did you mean `{suggestion}`?")).unwrap_or_default()
}

/// A resistor network. `nodes` lists the node names in order of first appearance in the table.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct EdgeTable {
    pub nodes: Vec<String>,
    /// The two node indices and the conductance of each edge, in siemens.
    edges: Vec<(u32, u32, f64)>,
}

/// A node name and the current injected into that node, in amperes.
pub type Injection = (String, f64);

/// Parses an injection of the form `NODE=AMPERES`.
///
/// # Errors
/// Returns a description of the expected form.
pub fn parse_injection(text: &str) -> Result<Injection, &'static str> {
    let parsed = text.split_once('=').and_then(|(node, current)| {
        let current = current.trim().parse().ok().filter(|current: &f64| current.is_finite())?;
        Some((node.trim().to_owned(), current))
    });
    parsed.ok_or("a single NODE=AMPERES pair, such as battery=1")
}

/// The arrays of a [`NodalSystem`], before they are validated and assembled.
#[derive(Debug)]
pub struct NodalArrays {
    pub matrix: MatrixArrays,
    pub rhs: Vec<f64>,
    pub unknowns: Vec<Option<u32>>,
}

/// The nodal system of a network. Its unknowns are the potentials of the ungrounded nodes.
#[derive(Debug)]
pub struct NodalSystem {
    pub system: LinearSystem,
    /// The index of each node's unknown, or `None` if the node is grounded.
    pub unknowns: Vec<Option<u32>>,
}

impl EdgeTable {
    /// Reads a CSV file with a header line. O(edges · log nodes).
    ///
    /// # Errors
    /// Fails if the file cannot be read, a required column is missing or a value is invalid. Only
    /// the first error is reported.
    pub fn open(path: &Path) -> Result<Self, EdgeTableError> {
        Self::read(File::open(path).map_err(csv::Error::from)?)
    }

    /// Reads a CSV table with a header line from `input`.
    ///
    /// # Errors
    /// Fails like [`open`](Self::open).
    pub fn read(input: impl Read) -> Result<Self, EdgeTableError> {
        let mut input = BufReader::new(input);
        let start = input.fill_buf().map_err(csv::Error::from)?;
        let first_line = start.split(|&byte| byte == b'\n').next().unwrap_or_default();
        // Locales with a decimal comma separate columns with semicolons.
        let delimiter = if first_line.contains(&b';') { b';' } else { b',' };
        let mut reader = ReaderBuilder::new();
        let mut reader = reader.trim(Trim::All).delimiter(delimiter).from_reader(input);
        let columns = Columns::find(reader.headers()?)?;
        let mut table = Self::default();
        let mut node_indices = BTreeMap::<String, u32>::new();
        for record in reader.records() {
            let record = record?;
            let line = record.position().map_or(0, csv::Position::line);
            if columns.ends.iter().any(|&end| record.get(end).is_none_or(str::is_empty)) {
                let found = record.iter().collect::<Vec<_>>().join(",");
                return Err(EdgeTableError::InvalidValue {
                    line,
                    expected: "the names of two nodes",
                    found,
                });
            }
            let ends = columns.ends.map(|column| {
                let name = record.get(column).unwrap_or_default();
                if let Some(&index) = node_indices.get(name) {
                    return index;
                }
                let index = table.nodes.len() as u32;
                table.nodes.push(name.to_owned());
                node_indices.insert(name.to_owned(), index);
                index
            });
            let conductance = columns.conductance(&record, line)?;
            table.edges.push((ends[0], ends[1], conductance));
        }
        Ok(table)
    }

    /// Builds the nodal system, with the potentials of `grounds` fixed at 0 and `injections` as the
    /// right-hand side. Without a ground, the potentials are determined only up to a constant.
    /// O(edges).
    ///
    /// # Errors
    /// Fails if a node name is unknown, current is injected into a grounded node, every node is
    /// grounded, or the assembled system is invalid.
    pub fn to_system(
        &self,
        grounds: &[String],
        injections: &[Injection],
    ) -> Result<NodalSystem, EdgeTableError> {
        let NodalArrays { matrix, rhs, unknowns } = self.to_arrays(grounds, injections)?;
        let system = LinearSystem::assemble(rhs.len(), rhs.len(), matrix, rhs)
            .map_err(EdgeTableError::InvalidSystem)?;
        Ok(NodalSystem { system, unknowns })
    }

    /// Like [`to_system`](Self::to_system), but leaves the assembly to the caller.
    ///
    /// # Errors
    /// Fails if a node name is unknown, current is injected into a grounded node, or every node is
    /// grounded.
    pub fn to_arrays(
        &self,
        grounds: &[String],
        injections: &[Injection],
    ) -> Result<NodalArrays, EdgeTableError> {
        let mut is_grounded = vec![false; self.nodes.len()];
        for name in grounds {
            is_grounded[self.node_index(name)?] = true;
        }
        let mut order = 0;
        let unknowns = is_grounded.iter().map(|&is_grounded| {
            (!is_grounded).then(|| {
                order += 1;
                order - 1
            })
        });
        let unknowns: Vec<Option<u32>> = unknowns.collect();
        if order == 0 {
            return Err(EdgeTableError::AllGrounded);
        }
        let mut rhs = vec![0.0; order as usize];
        for (name, current) in injections {
            let Some(unknown) = unknowns[self.node_index(name)?] else {
                return Err(EdgeTableError::InjectionAtGround { name: name.clone() });
            };
            rhs[unknown as usize] += current;
        }
        let (mut row_indices, mut col_indices, mut values) = (vec![], vec![], vec![]);
        let mut add = |row: Option<u32>, col: Option<u32>, value| {
            if let (Some(row), Some(col)) = (row, col) {
                row_indices.push(row);
                col_indices.push(col);
                values.push(value);
            }
        };
        for &(from, to, conductance) in self.edges.iter().filter(|(from, to, _)| from != to) {
            let (from, to) = (unknowns[from as usize], unknowns[to as usize]);
            add(from, from, conductance);
            add(to, to, conductance);
            add(from, to, -conductance);
            add(to, from, -conductance);
        }
        let matrix = MatrixArrays::Coordinates { row_indices, col_indices, values };
        Ok(NodalArrays { matrix, rhs, unknowns })
    }

    /// Returns the current imbalance at each ungrounded node for the potentials `x`: injected
    /// current minus outflow. `unknowns` is [`NodalSystem::unknowns`]; `injections` and `x` have
    /// one element per unknown.
    ///
    /// Currents are computed from potential differences. This preserves a small conductance next to
    /// a large one, which the diagonal of the matrix loses to rounding.
    pub fn residual(&self, unknowns: &[Option<u32>], injections: &[f64], x: &[f64]) -> Vec<f64> {
        let mut residual = injections.to_vec();
        let potential = |unknown: Option<u32>| unknown.map_or(0.0, |unknown| x[unknown as usize]);
        for &(from, to, conductance) in &self.edges {
            let ends = [from, to].map(|node| unknowns[node as usize]);
            let current = conductance * (potential(ends[0]) - potential(ends[1]));
            for (end, outflow) in ends.into_iter().zip([current, -current]) {
                end.into_iter().for_each(|unknown| residual[unknown as usize] -= outflow);
            }
        }
        residual
    }

    /// Returns whether the conductances differ by a factor of more than 1e5, so that their sums
    /// lose significant digits.
    pub fn is_badly_scaled(&self) -> bool {
        let conductances = self.edges.iter().map(|edge| edge.2).filter(|&value| value > 0.0);
        let (smallest, largest) = conductances
            .fold((f64::INFINITY, 0.0_f64), |(low, high), value| (low.min(value), high.max(value)));
        largest > 1e5 * smallest
    }

    fn node_index(&self, name: &str) -> Result<usize, EdgeTableError> {
        self.nodes.iter().position(|node| node == name).ok_or_else(|| {
            let similarity = |node: &&String| (1e3 * strsim::jaro_winkler(node, name)) as u32;
            let suggestion =
                self.nodes.iter().max_by_key(similarity).filter(|node| similarity(node) > 800);
            EdgeTableError::UnknownNode { name: name.to_owned(), suggestion: suggestion.cloned() }
        })
    }
}

/// The positions of the required columns in a CSV table of resistors: the two end nodes, and the
/// resistance or conductance.
struct Columns {
    ends: [usize; 2],
    value: usize,
    is_resistance: bool,
}

impl Columns {
    fn find(names: &StringRecord) -> Result<Self, EdgeTableError> {
        let find_column = |aliases: &[&str]| {
            names
                .iter()
                .position(|name| aliases.iter().any(|alias| alias.eq_ignore_ascii_case(name)))
        };
        let (resistance, conductance) =
            (find_column(&RESISTANCE_COLUMNS), find_column(&CONDUCTANCE_COLUMNS));
        match (find_column(&FROM_COLUMNS), find_column(&TO_COLUMNS), resistance.or(conductance)) {
            (Some(from), Some(to), Some(value)) => {
                Ok(Self { ends: [from, to], value, is_resistance: resistance.is_some() })
            }
            _ => {
                let found: String = names.iter().collect::<Vec<_>>().join(",");
                Err(EdgeTableError::MissingColumns { found: found.chars().take(80).collect() })
            }
        }
    }

    fn conductance(&self, record: &StringRecord, line: u64) -> Result<f64, EdgeTableError> {
        let text = record.get(self.value).unwrap_or_default();
        let expected = match self.is_resistance {
            true => "a resistance above 0 (for a short circuit, give both nodes the same name)",
            false => "a conductance of 0 or more",
        };
        let invalid = || EdgeTableError::InvalidValue { line, expected, found: text.to_owned() };
        let value: f64 = text.replace(',', ".").parse().map_err(|_| invalid())?;
        let conductance = if self.is_resistance { 1.0 / value } else { value };
        let is_valid =
            conductance.is_finite() && conductance >= 0.0 && !(self.is_resistance && value <= 0.0);
        is_valid.then_some(conductance).ok_or_else(invalid)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error_message(table: &str, grounds: &[&str], injections: &[(&str, f64)]) -> String {
        let grounds: Vec<String> = grounds.iter().map(|&name| name.to_owned()).collect();
        let injections: Vec<Injection> =
            injections.iter().map(|&(name, amount)| (name.to_owned(), amount)).collect();
        let system = EdgeTable::read(table.as_bytes())
            .and_then(|table| table.to_system(&grounds, &injections));
        system.unwrap_err().to_string()
    }

    #[test]
    fn errors_describe_the_problem() {
        for (table, grounds, injections, expected) in [
            ("a,b,3\n", &[][..], &[][..], "expected a header with the columns"),
            ("from,to,ohm\na,b,0\n", &[], &[], "line 2: expected a resistance above 0"),
            ("from,to,ohm\na,b,1\nb,c,x\n", &[], &[], "line 3"),
            ("from,to,ohm\nbattery,b,1\n", &["batery"], &[], "did you mean `battery`"),
            ("from,to,ohm\na,b,1\n", &["a"], &[("a", 1.0)], "is grounded"),
            ("from,to,ohm\na,b,1\n", &["a", "b"], &[], "every node"),
            ("from,to,ohm\na,b\n", &[], &[], "line 2: expected 3 fields"),
            ("from,to,ohm\na,,1\n", &[], &[], "line 2: expected the names of two nodes"),
            ("from,to,ohm\n#1,0,2\n", &["#1", "0"], &[], "every node"),
        ] {
            let error = error_message(table, grounds, injections);
            assert!(error.contains(expected), "{table:?}: {error}");
        }
    }

    #[test]
    fn reads_spreadsheet_csv_dialects() {
        let english = EdgeTable::read(&b"from,to,ohm\na,b,0.5\n"[..]).unwrap();
        let german = EdgeTable::read(&b"\xef\xbb\xbffrom_bus;to_bus;x\r\na;b;0,5\r\n"[..]).unwrap();
        assert_eq!(english, german);
    }
}
