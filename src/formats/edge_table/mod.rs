//! Reads a network, such as one of resistors, from a CSV table of edges.
//!
//! The unknowns are the node potentials. Each equation is Kirchhoff's current law: the current that
//! leaves a node through its resistors equals the current injected into it.

mod cells;
mod columns;
mod misnamed;
mod node_values;
mod nodes;
mod unapplied;
mod units;
mod voltage;

use std::path::Path;

use cells::{Cells, EdgeCells};
use columns::Columns;
pub use node_values::InjectionTable;
use nodes::Nodes;
use units::FlowUnit;
use voltage::LevelCheck;
use weir_solver::advanced::Diagnosis;
use weir_solver::{Edge, Id, Network, NetworkDefinition, NetworkField};

use crate::table::{self, TableError, column_key, parse_with_either_mark};

/// Maximum length of an unknown name for which a similar one is suggested.
const MAX_COMPARED_BYTES: usize = 256;

/// An error from building the network of an edge table.
#[derive(Debug, thiserror::Error)]
pub enum EdgeTableError {
    /// A node to ground or to inject current into is not in the table.
    #[error("cannot ground or inject into the unknown node `{name}`: expected a name from the `from` or `to` column of an edge in service{}", format_suggestion(.suggestion.as_deref()))]
    UnknownNode {
        /// The name as the caller gave it.
        name: String,
        /// The most similar node name in the table, if one is close.
        suggestion: Option<String>,
    },
    /// Current is injected into a grounded node, which has no entry in `b`.
    #[error(
        "cannot inject current into node `{name}` because it is grounded; ground another node, or \
         inject into another node"
    )]
    InjectionAtGround {
        /// The name of the grounded node.
        name: String,
    },
    /// The system would have no unknowns, because the table is empty or every node is grounded.
    #[error(
        "every node is grounded or the table is empty, so there are no unknowns; list at least one \
         edge and leave at least one node ungrounded"
    )]
    AllGrounded,
    /// The solver rejects an edge, for example because an earlier one has its name.
    #[error("line {line}: expected {expected}, found {found}")]
    InvalidEdge {
        /// The line at which the edge's row starts.
        line: usize,
        /// A description of the valid input.
        expected: String,
        /// What was found instead.
        found: String,
    },
    /// The table was read, but the solver rejects the network that it defines.
    #[error(transparent)]
    InvalidNetwork(#[from] weir_solver::Error),
}

fn format_suggestion(suggestion: Option<&str>) -> String {
    suggestion.map(|suggestion| format!("; did you mean `{suggestion}`?")).unwrap_or_default()
}

/// A network as its table lists it, without the edges that are out of service.
#[derive(Debug, Clone, Default)]
pub struct EdgeTable {
    nodes: Nodes,
    /// The names of the columns that are read, in quotes and separated by commas.
    pub used_columns: String,
    /// What may be a mistake, such as an ignored column or two similar node names.
    pub warnings: Vec<String>,
    edges: Vec<ListedEdge>,
    flow_unit: FlowUnit,
}

#[derive(Debug, Clone)]
struct ListedEdge {
    /// The indices into `nodes`.
    ends: [u32; 2],
    edge: EdgeCells,
    /// The index among all rows, which names an edge without a name.
    row: u32,
    line: u32,
    /// Whether the row starts like a comment.
    is_marked: bool,
}

/// A node name and the current injected into that node, in amperes.
pub type Injection = (String, f64);

/// Parses an injection of the form `NODE=AMOUNT`.
///
/// # Errors
/// Returns a description of the expected form.
pub fn parse_injection(text: &str) -> Result<Injection, &'static str> {
    let parsed = text.rsplit_once('=').and_then(|(node, current)| {
        let current = current.trim().parse().ok().filter(|current: &f64| current.is_finite())?;
        Some((node.trim().to_owned(), current))
    });
    parsed.ok_or("a single NODE=AMOUNT pair, such as battery=1")
}

/// Returns the extension of `path` in lowercase, before any `.gz`.
pub fn extension(path: &Path) -> String {
    let name = path.file_name().unwrap_or_default().to_string_lossy().to_lowercase();
    let parts = name.strip_suffix(".gz").unwrap_or(&name).rsplit_once('.');
    parts.map(|(_, extension)| extension.to_owned()).unwrap_or_default()
}

impl EdgeTable {
    /// Reads the contents of a file, which must not be compressed. O(file).
    ///
    /// # Errors
    /// Fails if a required column is missing, or a value is invalid or ambiguous. Only the first
    /// error is reported.
    pub fn read(file: &[u8]) -> Result<Self, TableError> {
        let text = table::decode(file)?;
        let table = columns::find_table(&text)?;
        let header = &table.header;
        let columns = Columns::find(header)?;
        // The ratings of the grid tools are 0 by convention, whereas a `limit` of 0 may be meant.
        let own_limit = columns.limit.filter(|&limit| column_key(header.cell(limit)) == "limit");

        let flow_unit = FlowUnit::of_edges(header, &columns)?;
        let mut unapplied = columns.unapplied(header);

        let (mark, row_count) = table.scan(header.line + 1, &columns.numeric())?;
        if row_count == 0 {
            return Err(TableError::unexpected(header.line, "rows below the header", "none"));
        }

        let mut nodes = Nodes::with_capacity(row_count + 1);
        let mut edges = Vec::with_capacity(row_count);
        let mut rows_read = 0;
        let mut zero_limit_line = None;
        let mut levels = LevelCheck::default();
        table.for_each_row(header.line + 1, |row| {
            let cells = Cells { header, row, mark };
            rows_read += 1;
            let names = [cells.node(columns.ends[0])?, cells.node(columns.ends[1])?];
            if !cells.is_in_service(columns.status, columns.outage)? {
                return Ok(());
            }
            unapplied.check(header, row)?;
            if cells.text(own_limit).and_then(parse_with_either_mark) == Some(0.0) {
                zero_limit_line.get_or_insert(row.line);
            }
            edges.push(ListedEdge {
                ends: names.map(|name| nodes.add(name, row.line)),
                edge: cells.edge(&columns)?,
                row: rows_read - 1,
                line: row.line as u32,
                is_marked: row.has_comment_mark(),
            });
            levels.add(&cells, &columns.voltage, cells.whole_value(&columns)?)
        })?;
        unapplied.finish(header)?;
        check_comment_marks(&edges, &nodes, columns.ends)?;

        let used = columns.used();
        let used_columns = header.list_columns(|column| used.contains(&column)).unwrap_or_default();
        let ignored = header.list_columns(|column| !used.contains(&column));
        let mut warnings = nodes.check_lookalikes()?;
        warnings.extend(ignored.map(|names| format!("ignored the columns {names}")));
        warnings.extend(zero_limit_line.map(|line| {
            format!(
                "line {line}: a `limit` of 0 means none; to allow no flow, set `min` and `max` to 0"
            )
        }));
        warnings.extend(columns.warnings(header));
        Ok(Self { nodes, used_columns, warnings, edges, flow_unit })
    }

    /// Returns the names of the nodes, in order of first appearance.
    pub fn nodes(&self) -> &[String] {
        &self.nodes.names
    }

    /// Builds the network, with the potentials of `grounds` fixed at 0. The other nodes are its
    /// unknowns, in the order of `nodes`, and their names are its labels. An edge without a `name`
    /// is named by its row, counted from 0. O(edges + injections).
    ///
    /// # Errors
    /// Fails if a node name is unknown, current is injected into a grounded node, every node is
    /// grounded, or the network is invalid, for example because two edges have the same name.
    pub fn to_network(
        &self,
        grounds: &[String],
        injections: &[Injection],
    ) -> Result<Network, EdgeTableError> {
        let mut is_grounded = vec![false; self.nodes().len()];
        for name in grounds {
            is_grounded[self.node_index(name)?] = true;
        }

        // The index of each node's unknown, or `None` if it is grounded.
        let mut unknowns: Vec<Option<u32>> = Vec::with_capacity(self.nodes().len());
        let mut labels = Vec::with_capacity(self.nodes().len());
        for (node, is_grounded) in self.nodes().iter().zip(is_grounded) {
            if is_grounded {
                unknowns.push(None);
            } else {
                unknowns.push(Some(labels.len() as u32));
                labels.push(node.clone());
            }
        }
        if labels.is_empty() {
            return Err(EdgeTableError::AllGrounded);
        }

        let mut injection = vec![0.0; labels.len()];
        for (name, current) in injections {
            let Some(unknown) = unknowns[self.node_index(name)?] else {
                return Err(EdgeTableError::InjectionAtGround { name: name.clone() });
            };
            injection[unknown as usize] += current;
        }

        let edges = self.edges.iter().map(|listed| {
            let EdgeCells { ref name, weight, offset, limits } = listed.edge;
            let name = name.as_deref().map_or_else(|| listed.row.to_string(), str::to_owned);
            let end = |node: u32| Some(Id::Index(unknowns[node as usize]? as usize));
            let [from, to] = listed.ends.map(end);
            Edge { name, from, to, weight, shift: 0.0, offset, limits }
        });
        Network::from_edges(labels, injection, edges).map_err(|error| match error.diagnosis() {
            Diagnosis::Network(invalid) if invalid.field == NetworkField::Edges => {
                EdgeTableError::InvalidEdge {
                    line: self.edges[invalid.index].line as usize,
                    expected: invalid.expected.clone(),
                    found: invalid.found.clone(),
                }
            }
            _ => error.into(),
        })
    }

    /// Returns whether the conductances differ by a factor of more than 1e5, so that their sums
    /// lose significant digits.
    pub fn is_badly_scaled(&self) -> bool {
        let conductances =
            self.edges.iter().map(|listed| listed.edge.weight.abs()).filter(|&value| value > 0.0);
        let (smallest, largest) = conductances
            .fold((f64::INFINITY, 0.0_f64), |(low, high), value| (low.min(value), high.max(value)));
        largest > 1e5 * smallest
    }

    fn node_index(&self, name: &str) -> Result<usize, EdgeTableError> {
        self.nodes.index(name).ok_or_else(|| EdgeTableError::UnknownNode {
            name: name.to_owned(),
            suggestion: self.closest_node(name),
        })
    }

    fn closest_node(&self, name: &str) -> Option<String> {
        // The edit distance takes quadratic time.
        if name.len() > MAX_COMPARED_BYTES {
            return None;
        }
        // A network with these labels finds the most similar one.
        let order = self.nodes().len();
        let labels = Some(self.nodes().to_vec());
        let nodes = Network::new(NetworkDefinition { order, labels, ..Default::default() });
        nodes.ok()?.unknown(&name.into()).err()?.closest
    }
}

/// Rejects a row such as `#a,b,1` among rows without such a mark, because it may have been commented
/// out. It has not, if the name `#a` also stands in a later cell. `columns` are those of the ends.
fn check_comment_marks(
    edges: &[ListedEdge],
    nodes: &Nodes,
    columns: [usize; 2],
) -> Result<(), TableError> {
    if edges.iter().all(|edge| edge.is_marked) {
        return Ok(());
    }
    let [left, right] = if columns[0] < columns[1] { [0, 1] } else { [1, 0] };
    let mut is_marked_name = vec![false; nodes.names.len()];
    for edge in edges {
        let node = edge.ends[right] as usize;
        is_marked_name[node] = nodes.names[node].starts_with(['#', '%']);
    }

    let is_unclear =
        |edge: &&ListedEdge| edge.is_marked && !is_marked_name[edge.ends[left] as usize];
    edges.iter().find(is_unclear).map_or(Ok(()), |edge| {
        Err(TableError::Ambiguous {
            line: edge.line as usize,
            readings: "a row that starts with `#` or `%` can be a comment or an edge".to_owned(),
            hint: "delete the row, or remove that character",
        })
    })
}
