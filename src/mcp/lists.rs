//! Edges and injections as lists of objects, and their conversion to the arrays of the HTTP API.

use std::collections::BTreeSet;

use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Value, json};
use weir_protocol::network::edges::{DefaultName, Edges, name_after_ends, name_after_position};
use weir_protocol::network::outputs::to_limits;
use weir_protocol::parse::{Findings, Json, Request};
use weir_protocol::problem::{Problem, ProblemKind};
use weir_protocol::solve::build_network;
use weir_protocol::values::id::{Id, Name};
use weir_solver::advanced::{Decimal, MAX_VALUE};
use weir_solver::{Edge, NetworkDefinition};

use crate::tool::invalid_arguments;

#[derive(Deserialize, JsonSchema)]
#[schemars(deny_unknown_fields, extend("required" = ["from", "to", "weight"]))]
pub(crate) struct EdgeItem {
    name: Option<Name>,
    from: Option<Id>,
    to: Option<Id>,
    weight: f64,
    shift: Option<f64>,
    offset: Option<f64>,
    min: Option<f64>,
    max: Option<f64>,
    limit: Option<f64>,
}

#[derive(Deserialize, JsonSchema)]
#[schemars(deny_unknown_fields)]
pub(crate) struct Injection {
    pub node: Name,
    pub amount: f64,
}

/// Parses the list at `pointer`.
///
/// # Errors
/// Points to the invalid fields of its items, as do the other functions of this module.
pub(crate) fn parse<T: Request>(list: &Value, pointer: &str) -> Result<Vec<T>, Problem> {
    Json::new(list.to_string().as_bytes()).at(pointer).read(|items: Vec<T>, _| Some(items))
}

/// Converts a list of edges to columns. Anything else is left to the parser of columns.
pub(crate) fn edges_to_columns(
    edges: &mut Value,
    pointer: &str,
    default_name: DefaultName,
) -> Result<(), Problem> {
    if !edges.is_array() {
        return Ok(());
    }
    let text = edges.take().to_string();
    let list = Json::new(text.as_bytes()).at(pointer).read(|items: Vec<EdgeItem>, findings| {
        let items = items.into_iter().enumerate();
        Some(Vec::from_iter(
            items.map(|(index, item)| item.validate(index, default_name, findings)),
        ))
    })?;
    let column = |field: fn(&Edge) -> Value| Value::from_iter(list.iter().map(field));
    *edges = Value::from_iter([
        ("name", column(|edge| json!(edge.name))),
        ("from", column(|edge| json!(edge.from))),
        ("to", column(|edge| json!(edge.to))),
        ("weight", column(|edge| json!(edge.weight))),
        ("shift", column(|edge| json!(edge.shift))),
        ("offset", column(|edge| json!(edge.offset))),
        ("min", column(|edge| json!(edge.limits.min))),
        ("max", column(|edge| json!(edge.limits.max))),
    ]);
    Ok(())
}

impl EdgeItem {
    fn validate(self, index: usize, default_name: DefaultName, findings: &mut Findings) -> Edge {
        let from = self.from.map(|Id(from)| from);
        let to = self.to.map(|Id(to)| to);
        let limits = [self.min, self.max, self.limit];
        Edge {
            name: self.name.map_or_else(|| default_name(index, [&from, &to]), |Name(name)| name),
            from,
            to,
            weight: self.weight,
            shift: self.shift.unwrap_or_default(),
            offset: self.offset.unwrap_or_default(),
            limits: to_limits(limits, format_args!("/{index}/limit"), findings),
        }
    }
}

/// Returns the nodes that the `columns` of edges name, in order of first appearance.
pub(crate) fn node_labels(columns: &Value) -> Result<Vec<String>, Problem> {
    let text = columns.to_string();
    let edges = Json::new(text.as_bytes())
        .at("/edges")
        .read(|edges: Edges, findings| Some(edges.validate("", name_after_position, findings)))?;
    let mut seen = BTreeSet::new();
    let mut labels = vec![];
    for (index, edge) in edges.iter().enumerate() {
        for end in edge.from.iter().chain(&edge.to) {
            let weir_solver::Id::Name(label) = end else {
                let detail = format!("edges[{index}]: expected the label of a node, found {end}");
                return Err(invalid_arguments(detail)
                    .with_hint("name the nodes with strings, or pass `labels`"));
            };
            if seen.insert(label) {
                labels.push(label.clone());
            }
        }
    }
    Ok(labels)
}

/// Returns the `b` that has the sum of the injections at each of `labels`.
pub(crate) fn injections_to_vector(inject: &Value, labels: &[String]) -> Result<Vec<f64>, Problem> {
    let order = labels.len();
    let labels = Some(labels.to_vec());
    let network = build_network(NetworkDefinition { order, labels, ..Default::default() })?;
    let kind = ProblemKind::InvalidSystem;
    let mut b = vec![0.0_f64; order];
    for (index, injection) in parse::<Injection>(inject, "/inject")?.into_iter().enumerate() {
        let row = network.unknown(&injection.node.0.into()).map_err(|error| {
            Problem::from_network_error(kind, format!("/inject/{index}/node"), &error)
        })?;
        b[row] += injection.amount;
        if b[row].abs() > MAX_VALUE {
            let expected = format!("a total magnitude of at most {}", Decimal(MAX_VALUE));
            let found = Decimal(b[row]).to_string();
            return Err(Problem::at(kind, format!("/inject/{index}/amount"), expected, found));
        }
    }
    Ok(b)
}

/// The form in which the caller sent `delta_costs`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum CostsForm {
    Columns,
    List,
}

/// Converts the lists in the update or what-if case at `pointer` to columns.
pub(crate) fn edits_to_columns(edits: &mut Value, pointer: &str) -> Result<CostsForm, Problem> {
    if let Some(edges) = edits.get_mut("add_edges") {
        edges_to_columns(edges, &format!("{pointer}/add_edges"), name_after_ends)?;
    }
    let Some(costs) = edits.get_mut("delta_costs").filter(|costs| costs.is_array()) else {
        return Ok(CostsForm::Columns);
    };
    let injections: Vec<Injection> = parse(costs, &format!("{pointer}/delta_costs"))?;
    let amounts = Value::from_iter(injections.iter().map(|injection| injection.amount));
    let nodes = Value::from_iter(injections.into_iter().map(|injection| injection.node.0));
    *costs = Value::from_iter([("indices", nodes), ("values", amounts)]);
    Ok(CostsForm::List)
}

impl CostsForm {
    /// Makes the errors in the columns of `delta_costs` point to what the caller sent.
    pub(crate) fn relocate(self, problem: &mut Problem) {
        if self == Self::Columns {
            return;
        }
        let to_item = |text: &str| {
            text.replacen("/delta_costs/indices/", "/delta_costs/", 1).replacen(
                "/delta_costs/values/",
                "/delta_costs/",
                1,
            )
        };
        problem.detail = to_item(&problem.detail);
        for error in &mut problem.errors {
            error.pointer = to_item(&error.pointer);
        }
    }
}
