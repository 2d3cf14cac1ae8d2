//! What-if queries and sensitivities. Their results have the fields of the HTTP API.

use std::collections::VecDeque;

use serde::Deserialize;
use serde_json::{Value, json};
use weir_solver::{
    CancelToken, CaseResult, Error, Id, Network, OutputSelection, OutputValue, Report, Sensitivity,
    Update, WhatIf,
};

use crate::network::{Edit, IdJson, into_ids, into_update};
use crate::rejection::Rejection;

/// The most cases and values of one call, which bound its time and the size of its reply.
const BATCH_CASES: usize = 64;
const BATCH_VALUES: usize = 4096;

#[derive(Deserialize)]
pub struct Case {
    name: Option<String>,
    edits: Vec<Edit>,
}

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ReportJson {
    Limits,
    /// `None` for all.
    Outputs(Option<Vec<IdJson>>),
    Entries(Vec<IdJson>),
    LargestMoves(usize),
}

/// A what-if query in progress.
pub struct Screening {
    pub snapshot: WhatIf,
    report: Report,
    batch_size: usize,
    remaining: VecDeque<(Option<String>, Update)>,
}

pub fn selection(names: Option<Vec<IdJson>>) -> OutputSelection {
    names.map_or(OutputSelection::All, |names| OutputSelection::Listed(into_ids(names)))
}

impl Screening {
    /// Without `cases`, screens the outage of each edge.
    pub fn new(
        snapshot: WhatIf,
        cases: Option<Vec<Case>>,
        report: ReportJson,
    ) -> Result<Self, Rejection> {
        let report = match report {
            ReportJson::Limits => Report::Limits,
            ReportJson::Outputs(names) => Report::Outputs(selection(names)),
            ReportJson::Entries(entries) => Report::Entries(into_ids(entries)),
            ReportJson::LargestMoves(count) => Report::LargestMoves(count),
        };
        let batch_size = BATCH_VALUES / snapshot.report_length(&report)?.max(1);
        let remaining = match cases {
            Some(cases) => cases.into_iter().map(|it| (it.name, into_update(it.edits))).collect(),
            None if snapshot.network().has_edges() => {
                snapshot.each_edge().map(|(name, case)| (Some(name.to_owned()), case)).collect()
            }
            None => {
                let message = "cases: `each_edge` needs a system that is defined by edges";
                return Err(Rejection::invalid_option(message.to_owned()));
            }
        };
        Ok(Self { snapshot, report, batch_size: batch_size.clamp(1, BATCH_CASES), remaining })
    }

    /// Evaluates the next cases. The result is empty after the last one.
    pub fn next_batch(&mut self) -> Result<Vec<Value>, Error> {
        let count = self.batch_size.min(self.remaining.len());
        let (names, cases): (Vec<_>, Vec<_>) = self.remaining.drain(..count).unzip();
        let results = self.snapshot.evaluate(&cases, &self.report, &CancelToken::new())?;
        let lines = names.into_iter().zip(results).map(|(name, result)| match result {
            Ok(result) => case_json(name, &result, self.snapshot.network()),
            Err(error) => json!({"name": name, "error": Rejection::from(error)}),
        });
        Ok(lines.collect())
    }
}

/// Returns the label of an unknown, or else its index.
fn unknown_json(network: &Network, index: usize) -> Value {
    network.labels().map_or(json!(index), |labels| json!(labels[index]))
}

pub fn value_json(output: &OutputValue) -> Value {
    json!({
        "name": output.name,
        "value": output.value,
        "error_bound": output.error_bound,
        "error_bound_kind": output.error_bound_kind.as_str(),
        "state": output.state.as_str(),
        "min": output.limits.min,
        "max": output.limits.max,
        "loading": output.loading(),
        "base": output.base,
    })
}

fn case_json(name: Option<String>, result: &CaseResult, network: &Network) -> Value {
    let islands = result.islands.iter().map(|island| {
        let unknowns = island.unknowns.iter().map(|&index| unknown_json(network, index as usize));
        json!({
            "unknowns": Value::from_iter(unknowns),
            "count": island.count,
            "imbalance": island.imbalance,
            "balanced": island.is_balanced,
        })
    });
    json!({
        "name": name,
        "values": Value::from_iter(result.values.iter().map(value_json)),
        "violations": result.violations,
        "islands": Value::from_iter(islands),
        "island_count": result.island_count,
    })
}

pub fn sensitivities(snapshot: &WhatIf, output: &Id, largest: usize) -> Result<Value, Error> {
    let found = snapshot.sensitivities(output, largest, &CancelToken::new())?;
    let unknown = |index| unknown_json(snapshot.network(), index);
    let rhs = |it: &Sensitivity| json!({"unknown": unknown(it.index), "derivative": it.derivative});
    let edge = |it: &Sensitivity| json!({"edge": it.name, "derivative": it.derivative});
    let entries = found.entries.iter().map(
        |it| json!({"row": unknown(it.row), "col": unknown(it.col), "derivative": it.derivative}),
    );
    Ok(json!({
        "output": value_json(&found.output),
        "rhs": Value::from_iter(found.rhs.iter().map(rhs)),
        "edges": Value::from_iter(found.edges.iter().map(edge)),
        "entries": Value::from_iter(entries),
    }))
}
