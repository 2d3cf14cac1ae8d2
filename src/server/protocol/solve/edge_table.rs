//! Parsing of a resistor network that is uploaded as an edge table, with the nodes to ground and
//! the currents to inject.

use weir_formats::edge_table::{EdgeTable, EdgeTableError, Injection, parse_injection};

use crate::problem::warning::Warning;
use crate::problem::{Problem, ProblemEntry, ProblemKind};
use crate::solve::SolveRequest;
use crate::solve::options::RequestOptions;

/// Maximum length of a `ground` or `inject` part, which bounds the search for a similar node name.
const MAX_PART_BYTES: usize = 256;
/// Maximum length of an error message, which may quote the table.
const MAX_DETAIL_CHARS: usize = 400;
/// Number of unknowns whose nodes are named in the first frame.
const MAX_LISTED_NODES: usize = 10;

/// The unparsed parts of a network upload.
#[derive(Debug)]
pub struct NetworkParts {
    /// A CSV table of edges.
    pub edges: Vec<u8>,
    /// The names of the nodes at potential 0.
    pub ground: Vec<Vec<u8>>,
    /// The injected currents, each as `NODE=AMOUNT` or as a [table](is_injection_table).
    pub inject: Vec<Vec<u8>>,
}

/// Returns whether an `inject` part is a table, which unlike a `NODE=AMOUNT` pair has a line end.
pub fn is_injection_table(part: &[u8]) -> bool {
    let is_pair = part.len() <= MAX_PART_BYTES
        && std::str::from_utf8(part).is_ok_and(|text| parse_injection(text).is_ok());
    !is_pair && (part.contains(&b'\n') || part.contains(&b'\r'))
}

impl SolveRequest {
    /// Parses the parts of an upload for [`from_edge_table`](Self::from_edge_table).
    ///
    /// # Errors
    /// Returns a problem that names the invalid part.
    pub fn from_network(parts: &NetworkParts, options: RequestOptions) -> Result<Self, Problem> {
        let ground = Vec::from_iter(parts.ground.iter().map(Vec::as_slice));
        let grounds = parse_parts("ground", &ground, |node| Ok(node.trim().to_owned()))?;
        let (tables, pairs): (Vec<_>, Vec<_>) =
            parts.inject.iter().map(Vec::as_slice).partition(|part| is_injection_table(part));
        let injections = parse_parts("inject", &pairs, parse_injection)?;
        if parts.inject.is_empty() {
            let detail = "no current is injected into the network; specify a node and a current, \
                 such as battery=1";
            return Err(part_problem(ProblemKind::InvalidRequest, "inject", detail));
        }
        Self::from_edge_table(&parts.edges, &grounds, injections, &tables, options)
    }

    /// Builds the nodal system of a network. Its unknowns are the potentials of the ungrounded
    /// nodes, in order of first appearance in the table, and their labels are the node names. The
    /// `injection_tables` add to the `injections`.
    ///
    /// # Errors
    /// Returns a problem that names `edges`, `ground` or `inject`.
    pub fn from_edge_table(
        csv: &[u8],
        grounds: &[String],
        mut injections: Vec<Injection>,
        injection_tables: &[&[u8]],
        mut options: RequestOptions,
    ) -> Result<Self, Problem> {
        let table = EdgeTable::read(csv).map_err(|error| {
            part_problem(ProblemKind::MalformedBody, "edges", &error.to_string())
        })?;
        for file in injection_tables {
            let read = table.read_injections(file, grounds).map_err(|error| {
                part_problem(ProblemKind::InvalidRequest, "inject", &error.to_string())
            })?;
            injections.extend(read.injections);
            let warning = |detail| Warning { pointer: "inject".to_owned(), detail };
            options.warnings.extend(read.warnings.into_iter().map(warning));
        }

        let network = table.to_network(grounds, &injections).map_err(|error| {
            let part = match &error {
                EdgeTableError::UnknownNode { name, .. } if grounds.contains(name) => "ground",
                EdgeTableError::AllGrounded => "ground",
                EdgeTableError::InvalidEdge { .. } | EdgeTableError::InvalidNetwork(_) => "edges",
                _ => "inject",
            };
            part_problem(ProblemKind::InvalidSystem, part, &error.to_string())
        })?;
        options.warnings.extend(table_warnings(&table, network.labels().unwrap_or_default()));
        Ok(Self::from_edges(network, options))
    }
}

/// Parses every part called `name`. `parse` fails with a description of the expected form.
fn parse_parts<T>(
    name: &str,
    parts: &[&[u8]],
    parse: fn(&str) -> Result<T, &'static str>,
) -> Result<Vec<T>, Problem> {
    let invalid = |detail: String| part_problem(ProblemKind::InvalidRequest, name, &detail);
    let parse_part = |part: &&[u8]| {
        let text = std::str::from_utf8(part).ok().filter(|text| text.len() <= MAX_PART_BYTES);
        let text = text
            .ok_or_else(|| invalid(format!("expected at most {MAX_PART_BYTES} bytes of UTF-8")))?;
        parse(text).map_err(|expected| invalid(format!("expected {expected}, found `{text}`")))
    };
    parts.iter().map(parse_part).collect()
}

/// Returns warnings about the nodes that `x` refers to, the columns, and likely mistakes.
fn table_warnings(table: &EdgeTable, labels: &[String]) -> impl Iterator<Item = Warning> + use<> {
    let listed = labels.iter().take(MAX_LISTED_NODES);
    let listed = Vec::from_iter(listed.map(|node| format!("{node:.40}"))).join(", ");
    let rest = if labels.len() > MAX_LISTED_NODES { ", …" } else { "" };
    let order = format!(
        "the unknowns are the potentials of the ungrounded nodes, in order of first appearance: \
         {listed}{rest}"
    );
    let columns = format!("used the columns {}", table.used_columns);
    let scaling = table.is_badly_scaled().then(|| {
        "the resistances differ by a factor of more than 100,000, so the matrix loses digits; \
         `weir solve` corrects for this"
            .to_owned()
    });
    let details = [order, columns].into_iter().chain(table.warnings.clone()).chain(scaling);
    details.map(|detail| Warning { pointer: "edges".to_owned(), detail })
}

fn part_problem(kind: ProblemKind, part: &str, detail: &str) -> Problem {
    let detail: String = detail.chars().take(MAX_DETAIL_CHARS).collect();
    let problem = Problem::new(kind, format!("{part}: {detail}"));
    let pointer = part.to_owned();
    let entry = ProblemEntry { pointer, detail, expected: None, found: None, current: None };
    Problem { errors: vec![entry], ..problem }
}
