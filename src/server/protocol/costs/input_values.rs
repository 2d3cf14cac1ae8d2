//! The short form of an update that only sets inputs: `{"name": value}`.

use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Value, json};
use weir_policy::ids::SessionName;
use weir_solver::Update;

use crate::costs::receipt::Layout;
use crate::costs::{CostUpdate, InvalidUpdate, ParsedUpdate, Propagation, Receipt, Target};
use crate::network::inputs::NamedValues;
use crate::parse::Json;

/// New values of inputs, by name. They are applied atomically.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(transparent)]
#[schemars(example = Self::example())]
pub struct InputValues(NamedValues);

impl InputValues {
    pub fn example() -> Value {
        json!({ "load": 7.2, "breaker": 0 })
    }
}

/// Parses [`InputValues`] as an update of `session`. `time` is when they were measured, in
/// microseconds since the Unix epoch.
///
/// # Errors
/// Returns a problem that lists the errors found.
pub fn read_input_values(text: &[u8], session: SessionName, time: Option<i64>) -> ParsedUpdate {
    let receipt = Receipt { layout: Layout::InputValues, ..Receipt::default() };
    let values = match Json::new(text).read(|InputValues(values), _| Some(values.0)) {
        Ok(values) => values,
        Err(problem) => return Err(InvalidUpdate::boxed(receipt, problem)),
    };

    let mut delta = Update::new();
    if !values.is_empty() {
        let edits = delta.input_edits_mut();
        edits.set = values.into_iter().collect();
        edits.time = time;
    }
    Ok(CostUpdate {
        target: Target::Session(session),
        delta,
        report: None,
        source: None,
        sender: None,
        propagation: Propagation::ToOwner,
        receipt,
    })
}
